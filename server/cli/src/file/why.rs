//! `holdfast file why`: explains why a file keeps clients waiting.

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::json;
use holdfast_terminal::node_selector::NodeSelector;
use serde_json::{Value, json};

use super::format::{format_access, format_serving_node, open_file_json};
use super::paths::{explain_missing_share, resolve_paths};

/// Which file to explain.
#[derive(Args)]
pub struct FileWhyArguments {
    /// The file, in the same forms as for `holdfast file list`
    path: String,
    /// Print a JSON list, for programs
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn run(arguments: FileWhyArguments) -> CommandResult {
    let FileWhyArguments { path, json, node } = arguments;
    let mut client = node.connect().await?;
    let mut files = Vec::new();
    let paths = resolve_paths(&mut client, &path, &node).await?;
    if let Some(reason) = explain_missing_share(&mut client, &paths).await? {
        bail!(reason);
    }
    for path in &paths {
        files.extend(client.explain_file(path).await?);
    }
    if json {
        json::print(&json::array(&files, file_use_json));
    } else if files.is_empty() {
        println!("Nobody has {path} open, and nobody waits for it.");
    } else {
        files.iter().for_each(|file| print!("{}", format_file_use(file)));
    }
    Ok(())
}

fn format_file_use(file: &pb::FileUse) -> String {
    let mut text = format!("{}\n", printable(&file.path));
    for holder in &file.holders {
        let Some(open) = &holder.open else { continue };
        let client = if open.client.is_empty() { "" } else { &format!(" at {}", open.client) };
        text += &format!(
            "  open {} by {}{client}, {}, access {}{}\n",
            open.id,
            printable(&open.user),
            format_serving_node(open),
            format_access(open),
            format_caching(holder)
        );
        if holder.is_client_back {
            text += &format!(
                "  NOT RECLAIMED  its client is connected again, and may have forgotten this open. `holdfast file close {}` ends it, with its \
                 locks and unwritten data\n",
                open.id
            );
        }
    }
    if file.changing {
        text += "  a change of the file or of its name is being carried out\n";
    }
    if file.blocked_by != 0 {
        text += &format!(
            "  BLOCKED  its directory is delegated to node {}, which does not answer. Start that node, or have it fenced\n",
            file.blocked_by
        );
    }
    for waiter in &file.waiters {
        let remaining = match waiter.left_millis {
            0 => "until the client gives up".to_owned(),
            remaining => format!("for at most {} s", remaining.div_ceil(1000)),
        };
        text += &format!(
            "  WAITS  on node {}: {}, {remaining}\n",
            waiter.node,
            printable(&waiter.what)
        );
    }
    text
}

/// What the client caches, and what it was asked to give up.
fn format_caching(holder: &pb::FileHolder) -> String {
    let nothing_or = |letters: &str| match letters {
        "" => "nothing".to_owned(),
        letters => letters.to_owned(),
    };
    let mut text = match holder.caches.as_str() {
        "" => String::new(),
        caches => format!(", caches {caches}"),
    };
    if let Some(lease_break) = &holder.r#break {
        text += &format!("; asked to keep {}", nothing_or(&lease_break.keeps));
        text += &match lease_break.sent {
            true => {
                format!(", and has {} s left to answer", lease_break.left_millis.div_ceil(1000))
            }
            false => ", and not notified yet".to_owned(),
        };
    }
    text
}

fn file_use_json(file: &pb::FileUse) -> Value {
    let holder = |holder: &pb::FileHolder| {
        let open = holder.open.clone().unwrap_or_default();
        let lease_break = holder.r#break.as_ref().map(|lease_break| {
            json!({
                "keeps": lease_break.keeps,
                "sent": lease_break.sent,
                "left_millis": lease_break.left_millis,
            })
        });
        json!({
            "open": open_file_json(&open),
            "caches": holder.caches,
            "break": lease_break,
            "is_client_back": holder.is_client_back,
        })
    };
    let waiter = |waiter: &pb::FileWaiter| {
        json!({
            "node": waiter.node,
            "what": waiter.what,
            "left_millis": waiter.left_millis,
        })
    };
    json!({
        "path": file.path,
        "holders": json::array(&file.holders, holder),
        "waiters": json::array(&file.waiters, waiter),
        "changing": file.changing,
        "blocked_by": json::nonzero(file.blocked_by),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_break_is_shown_with_its_deadline() {
        let open = pb::OpenFile {
            id: 12,
            user: "jane".to_owned(),
            client: "192.0.2.7".to_owned(),
            node: 2,
            access: 1,
            ..pb::OpenFile::default()
        };
        let lease_break =
            pb::LeaseBreak { keeps: "RH".to_owned(), sent: true, left_millis: 33_100 };
        let holder = pb::FileHolder {
            open: Some(open),
            caches: "RWH".to_owned(),
            r#break: Some(lease_break),
            is_client_back: false,
        };
        let waiter =
            pb::FileWaiter { node: 1, what: "jim opens it".to_owned(), left_millis: 34_000 };
        let file = pb::FileUse {
            path: "data/plan".to_owned(),
            holders: vec![holder],
            waiters: vec![waiter],
            ..pb::FileUse::default()
        };
        assert_eq!(
            format_file_use(&file),
            "data/plan\n  open 12 by jane at 192.0.2.7, node 2, access r, caches RWH; asked to keep RH, and has 34 s \
             left to answer\n  WAITS  on node 1: jim opens it, for at most 34 s\n"
        );
    }
}
