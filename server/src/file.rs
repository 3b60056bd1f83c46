//! `holdfast file`: lists and closes the files that clients have open.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Subcommand;
use holdfast_admin::{AdminClient, pb};
use holdfast_proto::types::{AccessMask, FoldedName, ShareAccess};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

use super::file_paths;
use super::file_use::{self, FileWhyArguments};
use super::listing::{ListFormat, TableColumns};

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
            FileCommand::Why(arguments) => file_use::run(arguments).await,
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

/// Converts a path in any accepted form to `share/path`, once for each share that contains it.
pub async fn resolve_paths(
    client: &mut AdminClient,
    path: &str,
    node: &NodeSelector,
) -> anyhow::Result<Vec<String>> {
    if path.is_empty() {
        return Ok(vec![String::new()]);
    }
    Ok(file_paths::to_share_paths(path, &client.shares().await?, &node.volumes()?))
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
    let is_known = |names: &[String], requested: &str| {
        names.iter().any(|name| FoldedName::new(name) == FoldedName::new(requested))
    };
    let users: Vec<String> = client.users().await?.into_iter().map(|user| user.name).collect();
    // Users of a domain are in no list.
    if !user.is_empty() && !user.contains('\\') && !is_known(&users, user) {
        return Ok(format!("there is no user \"{user}\"; `holdfast user list` lists them"));
    }
    let shares: Vec<String> = client.shares().await?.into_iter().map(|share| share.name).collect();
    let share = paths.first().map(|path| file_paths::share_component(path));
    Ok(match share {
        None => "no share leads there; `holdfast share list` lists them".to_owned(),
        Some("") => "nothing is open".to_owned(),
        Some(share) if !is_known(&shares, share) => {
            format!("there is no share \"{share}\"; `holdfast share list` lists them")
        }
        Some(_) => "nothing is open there".to_owned(),
    })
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

const COLUMNS: TableColumns<'static, pb::OpenFile> = &[
    ("NUMBER", |file| file.id.to_string()),
    ("SERVED BY", format_serving_node),
    ("USER", |file| file.user.clone()),
    ("CLIENT", |file| file.client.clone()),
    ("ACCESS", |file| right_letters(|right| has_right(file, right))),
    ("DENIES", |file| right_letters(|right| !shares_right(file, right))),
    ("LOCKS", |file| file.locks.to_string()),
    ("PATH", |file| file.path.clone()),
];

/// The node that serves the file, or how long it waits for its client.
pub fn format_serving_node(file: &pb::OpenFile) -> String {
    match file.node {
        0 => format!("client away, waits {} s", file.waits_millis.div_ceil(1000)),
        node => format!("node {node}"),
    }
}

fn format_open_file(file: &pb::OpenFile) -> String {
    let server = format_serving_node(file);
    let denied = right_letters(|right| !shares_right(file, right));
    let denied = if denied.is_empty() { denied } else { format!("  denies {denied}") };
    let locks = match file.locks {
        0 => String::new(),
        1 => "  1 lock".to_owned(),
        count => format!("  {count} locks"),
    };
    let access = format_access(file);
    format!("{}  {server}  {}  {access}{denied}{locks}  {}", file.id, file.user, file.path)
}

/// An open as JSON. `node` is null if no node serves the open. Times are in milliseconds.
pub fn open_file_json(file: &pb::OpenFile) -> Value {
    let is_disconnected = file.node == 0;
    json!({
        "id": file.id,
        "path": file.path,
        "user": file.user,
        "node": (!is_disconnected).then_some(file.node),
        "waits_millis": is_disconnected.then_some(file.waits_millis),
        "access": right_letters(|right| has_right(file, right)),
        "denies": right_letters(|right| !shares_right(file, right)),
        "locks": file.locks,
        "client": file.client,
    })
}

/// What the client may do, as letters. A hyphen stands for nothing.
pub fn format_access(file: &pb::OpenFile) -> String {
    let access = right_letters(|right| has_right(file, right));
    if access.is_empty() { "-".to_owned() } else { access }
}

/// Rights that an open has, or shares with others.
#[derive(Clone, Copy)]
enum FileRight {
    Read,
    Write,
    Delete,
}

fn right_letters(includes: impl Fn(FileRight) -> bool) -> String {
    let all = [(FileRight::Read, 'r'), (FileRight::Write, 'w'), (FileRight::Delete, 'd')];
    all.into_iter().filter(|(right, _)| includes(*right)).map(|(_, letter)| letter).collect()
}

fn has_right(file: &pb::OpenFile, right: FileRight) -> bool {
    AccessMask(file.access).intersects(match right {
        FileRight::Read => AccessMask::READ_DATA | AccessMask::EXECUTE,
        FileRight::Write => AccessMask::WRITE_DATA | AccessMask::APPEND_DATA,
        FileRight::Delete => AccessMask::DELETE,
    })
}

fn shares_right(file: &pb::OpenFile, right: FileRight) -> bool {
    ShareAccess(file.share_access).contains(match right {
        FileRight::Read => ShareAccess::READ,
        FileRight::Write => ShareAccess::WRITE,
        FileRight::Delete => ShareAccess::DELETE,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_show_who_denies_which_access() {
        let file = pb::OpenFile {
            id: 12,
            path: "data/reports/May.xlsx".to_owned(),
            user: "jane".to_owned(),
            node: 2,
            waits_millis: 0,
            access: 0x0012_019f,
            share_access: 1,
            locks: 1,
            client: "192.0.2.7".to_owned(),
            ..pb::OpenFile::default()
        };
        assert_eq!(
            format_open_file(&file),
            "12  node 2  jane  rw  denies wd  1 lock  data/reports/May.xlsx"
        );
        let is_disconnected = pb::OpenFile {
            node: 0,
            waits_millis: 34_100,
            access: 0x0010_0080,
            share_access: 7,
            locks: 0,
            ..file
        };
        assert_eq!(
            format_open_file(&is_disconnected),
            "12  client away, waits 35 s  jane  -  data/reports/May.xlsx"
        );
    }
}
