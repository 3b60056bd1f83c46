//! `holdfast file`: lists and closes the files that clients have open.

use std::collections::BTreeMap;

use clap::Subcommand;
use holdfast_admin::{AdminClient, pb};
use holdfast_cli::json::Json;
use holdfast_cli::node_selector::{NodeSelector, done};
use holdfast_cli::{CommandResult, block_on};
use holdfast_proto::types::{AccessMask, FoldedName, ShareAccess};

use super::file_paths;
use super::file_use::{self, WhyArguments};
use super::listing::{Columns, ListFormat};

/// Commands for open files.
#[derive(Subcommand)]
pub enum FileCommand {
    /// List files and folders that clients have open
    #[command(long_about = "List files and folders that clients have open, on all nodes.\n\n\
        Each line shows, in this order:\n  \
        - the number of the open file, for `holdfast file close`\n  \
        - the node that serves it, or how long it still waits for a client that lost its connection\n  \
        - the user\n  \
        - what the client may do: r (read), w (write), d (delete)\n  \
        - what it denies to other clients, and how many byte ranges it has locked\n  \
        - the path, which begins with the share\n\n\
        If a client is away, its files stay in use until it returns, the time is over, or you close them.")]
    List {
        /// Show only this path and what is below it, such as data/reports, \\server\data\reports or a path on this host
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
    Why(WhyArguments),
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
                let paths = paths(&mut client, &path, &node).await?;
                let files = files_at(&mut client, &paths, &user).await?;
                format.print(&files, record_of, COLUMNS, line_of);
                if files.is_empty() && !format.is_json() {
                    eprintln!("{}", explain_none(&mut client, &paths, &user).await?);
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

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The paths that the administrator means, as the node knows them.
pub async fn paths(
    client: &mut AdminClient,
    path: &str,
    node: &NodeSelector,
) -> Result<Vec<String>, Error> {
    if path.is_empty() {
        return Ok(vec![String::new()]);
    }
    Ok(file_paths::in_shares(path, &client.shares().await?, &node.volumes()?))
}

/// The open files at and below all of the paths, by number.
async fn files_at(
    client: &mut AdminClient,
    paths: &[String],
    user: &str,
) -> Result<Vec<pb::OpenFile>, Error> {
    let mut files = BTreeMap::new();
    for path in paths {
        files.extend(client.files(path, user).await?.into_iter().map(|file| (file.id, file)));
    }
    Ok(files.into_values().collect())
}

/// Explains why a list of open files is empty.
async fn explain_none(
    client: &mut AdminClient,
    paths: &[String],
    user: &str,
) -> Result<String, Error> {
    let is_known = |names: &[String], wanted: &str| {
        names.iter().any(|name| FoldedName::new(name) == FoldedName::new(wanted))
    };
    let users: Vec<String> = client.users().await?.into_iter().map(|user| user.name).collect();
    // Users of a domain are in no list.
    if !user.is_empty() && !user.contains('\\') && !is_known(&users, user) {
        return Ok(format!("there is no user \"{user}\"; `holdfast user list` lists them"));
    }
    let shares: Vec<String> = client.shares().await?.into_iter().map(|share| share.name).collect();
    let share = paths.first().map(|path| file_paths::share_of(path));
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
async fn close(client: &mut AdminClient, file: &str, node: &NodeSelector) -> Result<(), Error> {
    if let Ok(id) = file.parse() {
        client.close_file(id).await?;
        return done(format_args!("{id} is closed."));
    }
    let paths = paths(client, file, node).await?;
    let files = files_at(client, &paths, "").await?;
    let (at, below): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| is_at(file, &paths));
    if at.is_empty() {
        return Err(match below.len() {
            0 => explain_none(client, &paths, "").await?,
            many => format!(
                "\"{file}\" itself is not open, but {many} below it: `holdfast file list` shows their numbers"
            ),
        }
        .into());
    }
    for file in at {
        client.close_file(file.id).await?;
        done(format_args!("{} is closed: {}", file.id, file.path))?;
    }
    Ok(())
}

/// True if a file, or one of its streams, is open at one of the paths.
fn is_at(file: &pb::OpenFile, paths: &[String]) -> bool {
    let (open, _) = file.path.split_once(':').unwrap_or((&file.path, ""));
    paths.iter().any(|path| FoldedName::new(path) == FoldedName::new(open))
}

const COLUMNS: Columns<'static, pb::OpenFile> = &[
    ("NUMBER", |file| file.id.to_string()),
    ("SERVED BY", server_of),
    ("USER", |file| file.user.clone()),
    ("CLIENT", |file| file.client.clone()),
    ("ACCESS", |file| letters(|right| has(file, right))),
    ("DENIES", |file| letters(|right| !shares(file, right))),
    ("LOCKS", |file| file.locks.to_string()),
    ("PATH", |file| file.path.clone()),
];

/// The node that serves the file, or how long it waits for its client.
pub fn server_of(file: &pb::OpenFile) -> String {
    match file.node {
        0 => format!("client away, waits {} s", file.waits_millis.div_ceil(1000)),
        node => format!("node {node}"),
    }
}

fn line_of(file: &pb::OpenFile) -> String {
    let server = server_of(file);
    let denied = letters(|right| !shares(file, right));
    let denied = if denied.is_empty() { denied } else { format!("  denies {denied}") };
    let locks = match file.locks {
        0 => String::new(),
        1 => "  1 lock".to_owned(),
        many => format!("  {many} locks"),
    };
    let access = letters_of_access(file);
    format!("{}  {server}  {}  {access}{denied}{locks}  {}", file.id, file.user, file.path)
}

/// An open as JSON. `node` is null if no node serves the open. Times are in milliseconds.
pub fn record_of(file: &pb::OpenFile) -> Json {
    let away = file.node == 0;
    Json::Record(vec![
        ("id", file.id.into()),
        ("path", file.path.as_str().into()),
        ("user", file.user.as_str().into()),
        ("node", if away { Json::Null } else { file.node.into() }),
        ("waits_millis", if away { file.waits_millis.into() } else { Json::Null }),
        ("access", letters(|right| has(file, right)).as_str().into()),
        ("denies", letters(|right| !shares(file, right)).as_str().into()),
        ("locks", file.locks.into()),
        ("client", file.client.as_str().into()),
    ])
}

/// What the client may do, as letters. A hyphen stands for nothing.
pub fn letters_of_access(file: &pb::OpenFile) -> String {
    let access = letters(|right| has(file, right));
    if access.is_empty() { "-".to_owned() } else { access }
}

/// Rights that an open has, or shares with others.
#[derive(Clone, Copy)]
enum Right {
    Read,
    Write,
    Delete,
}

fn letters(is: impl Fn(Right) -> bool) -> String {
    let all = [(Right::Read, 'r'), (Right::Write, 'w'), (Right::Delete, 'd')];
    all.into_iter().filter(|(right, _)| is(*right)).map(|(_, letter)| letter).collect()
}

fn has(file: &pb::OpenFile, right: Right) -> bool {
    AccessMask(file.access).intersects(match right {
        Right::Read => AccessMask::READ_DATA | AccessMask::EXECUTE,
        Right::Write => AccessMask::WRITE_DATA | AccessMask::APPEND_DATA,
        Right::Delete => AccessMask::DELETE,
    })
}

fn shares(file: &pb::OpenFile, right: Right) -> bool {
    ShareAccess(file.share_access).contains(match right {
        Right::Read => ShareAccess::READ,
        Right::Write => ShareAccess::WRITE,
        Right::Delete => ShareAccess::DELETE,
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
            line_of(&file),
            "12  node 2  jane  rw  denies wd  1 lock  data/reports/May.xlsx"
        );
        let away = pb::OpenFile {
            node: 0,
            waits_millis: 34_100,
            access: 0x0010_0080,
            share_access: 7,
            locks: 0,
            ..file
        };
        assert_eq!(line_of(&away), "12  client away, waits 35 s  jane  -  data/reports/May.xlsx");
    }
}
