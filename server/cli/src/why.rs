//! `holdfast why`: explains which rule allows or denies a user's access to a file.

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_terminal::json;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

use crate::file::paths;

pub const LONG_ABOUT: &str = "Explain what a user may do with a file or directory, and which rule decides that.\n\n\
    The rules are the rights to the share, directories on the way, the attribute READONLY, and the access control list of \
    the file, or its owner, mode and POSIX ACL. No user may do more than the account under which the node runs.";

/// Whom and what to explain.
#[derive(Args)]
pub struct AccessWhyArguments {
    /// Name of the user, or a SID
    user: String,
    /// Path as clients or this host write it, such as projects/plan.odt
    path: String,
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(arguments: &AccessWhyArguments) -> CommandResult {
    block_on(async {
        let AccessWhyArguments { user, path, format, node } = arguments;
        let volumes = node.volumes()?;
        let mut client = node.connect().await?;
        let paths = paths::to_share_paths(path, &client.shares().await?, &volumes);
        if paths.is_empty() {
            bail!("no share leads to \"{path}\"");
        }
        let mut replies = Vec::new();
        for path in paths {
            replies.push(client.explain_access(user, &path).await?);
        }
        if format.is_json() {
            json::print(&json::array(&replies, reply_json));
            return Ok(());
        }
        for reply in replies {
            println!("{}, \"{}\":", reply.path, reply.user);
            format.print(&reply.answers, answer_json, COLUMNS, format_answer);
        }
        Ok(())
    })
}

const COLUMNS: TableColumns<'static, pb::WhyAnswer> = &[
    ("RIGHT", |answer| answer.right.clone()),
    ("", |answer| verdict_label(answer).to_owned()),
    ("BECAUSE", |answer| answer.because.clone()),
];

fn verdict_label(answer: &pb::WhyAnswer) -> &'static str {
    if answer.allowed { "allowed" } else { "denied" }
}

fn format_answer(answer: &pb::WhyAnswer) -> String {
    format!("{}  {}  {}", answer.right, verdict_label(answer), answer.because)
}

fn reply_json(reply: &pb::WhyReply) -> Value {
    json!({
        "user": reply.user,
        "path": reply.path,
        "answers": json::array(&reply.answers, answer_json),
    })
}

fn answer_json(answer: &pb::WhyAnswer) -> Value {
    let entry = json::nonzero(answer.entry.into());
    json!({
        "right": answer.right,
        "allowed": answer.allowed,
        "rule": answer.rule,
        "entry": entry,
        "because": answer.because,
    })
}
