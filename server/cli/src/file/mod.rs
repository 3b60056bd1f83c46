//! `holdfast file`: lists and closes the files that clients have open.

mod format;
pub mod paths;
mod why;

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Subcommand;
use holdfast_admin::{AdminClient, pb};
use holdfast_proto::types::FoldedName;
use holdfast_terminal::listing::ListFormat;
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};

use self::format::{COLUMNS, format_open_file, open_file_json};
use self::paths::resolve_paths;
use self::why::FileWhyArguments;

/// Commands for open files.
#[derive(Subcommand)]
pub enum FileCommand {
    /// List files and directories that clients have open
    #[command(long_about = "List files and directories that clients have open, on all nodes.\n\n\
        Each line shows, in this order:\n  \
        - the number of the open file, for `holdfast file close`\n  \
        - the node that serves it, or how long it still waits for a client that lost its connection\n  \
        - the user\n  \
        - what the client may do: r (read), w (write), d (delete)\n  \
        - what it denies to other clients, and how many byte ranges it has locked\n  \
        - the path, which begins with the share\n\n\
        If a client is away, its files stay in use until it returns, the time is over, or you close them.")]
    List {
        /// Show only this path and what is below it, such as data/reports, \\server\data\reports or
        /// a path on this host
        #[arg(default_value = "", hide_default_value = true)]
        path: String,
        /// Show only the files of this user
        #[arg(long, default_value = "", hide_default_value = true)]
        user: String,
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Explain why a file keeps clients waiting: who holds it, what they cache, and who waits
    Why(FileWhyArguments),
    /// Close open files. Data that their clients have not written yet is lost
    #[command(
        long_about = "Close open files, whichever node serves them, and even while their clients are away.\n\n\
        The application gets an error when it next uses the file. Data that its client has not written yet is lost, \
        so ask the user first."
    )]
    Close {
        /// Numbers from `holdfast file list`, or paths of files
        #[arg(required = true, value_name = "NUMBER|PATH")]
        files: Vec<String>,
        #[command(flatten)]
        node: NodeSelector,
    },
}

pub fn run(command: FileCommand) -> CommandResult {
    block_on(async {
        match command {
            FileCommand::List { path, user, format, node } => {
                let mut client = node.connect().await?;
                let paths = resolve_paths(&mut client, &path, &node).await?;
                let files = list_files_under(&mut client, &paths, &user).await?;
                format.print(&files, open_file_json, COLUMNS, format_open_file);
                if files.is_empty() && !format.is_json() {
                    eprintln!("{}", explain_empty_list(&mut client, &paths, &user).await?);
                }
                Ok(())
            }
            FileCommand::Why(arguments) => why::run(arguments).await,
            FileCommand::Close { files, node } => {
                let mut client = node.connect().await?;
                for file in files {
                    close(&mut client, &file, &node).await?;
                }
                Ok(())
            }
        }
    })
}

/// The open files at and below all of the paths, by number.
async fn list_files_under(
    client: &mut AdminClient,
    paths: &[String],
    user: &str,
) -> anyhow::Result<Vec<pb::OpenFile>> {
    let mut files = BTreeMap::new();
    for path in paths {
        files.extend(client.files(path, user).await?.into_iter().map(|file| (file.id, file)));
    }
    Ok(files.into_values().collect())
}

/// Explains why a list of open files is empty.
async fn explain_empty_list(
    client: &mut AdminClient,
    paths: &[String],
    user: &str,
) -> anyhow::Result<String> {
    // Users of a domain are in no list.
    if !user.is_empty() && !user.contains('\\') && !has_user(client, user).await? {
        return Ok(format!("there is no user \"{user}\"; `holdfast user list` lists them"));
    }
    if let Some(reason) = paths::explain_missing_share(client, paths).await? {
        return Ok(reason);
    }
    let is_everywhere = paths.first().is_some_and(String::is_empty);
    Ok(if is_everywhere { "nothing is open" } else { "nothing is open there" }.to_owned())
}

async fn has_user(client: &mut AdminClient, name: &str) -> anyhow::Result<bool> {
    let name = FoldedName::new(name);
    Ok(client.users().await?.iter().any(|user| FoldedName::new(&user.name) == name))
}

/// Closes an open file by its number, or everything that is open at a path, but not below it.
async fn close(client: &mut AdminClient, file: &str, node: &NodeSelector) -> anyhow::Result<()> {
    if let Ok(id) = file.parse() {
        client.close_file(id).await?;
        return print_success(format_args!("{id} is closed."));
    }
    let paths = resolve_paths(client, file, node).await?;
    let files = list_files_under(client, &paths, "").await?;
    let (exact, below): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|file| is_at_any_path(file, &paths));
    if exact.is_empty() {
        bail!(match below.len() {
            0 => explain_empty_list(client, &paths, "").await?,
            count => format!(
                "\"{file}\" itself is not open, but {count} below it: `holdfast file list` shows their numbers"
            ),
        });
    }
    for file in exact {
        client.close_file(file.id).await?;
        print_success(format_args!("{} is closed: {}", file.id, file.path))?;
    }
    Ok(())
}

/// True if a file, or one of its streams, is open at one of the paths.
fn is_at_any_path(file: &pb::OpenFile, paths: &[String]) -> bool {
    let (open, _) = file.path.split_once(':').unwrap_or((&file.path, ""));
    paths.iter().any(|path| FoldedName::new(path) == FoldedName::new(open))
}
