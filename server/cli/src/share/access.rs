//! `holdfast share allow | deny | revoke | access`: who may use a share.

use clap::Args;
use holdfast_admin::pb;
use holdfast_node::access::{SHARE_CHANGE, SHARE_READ};
use holdfast_proto::types::AccessMask;
use holdfast_terminal::CommandResult;
use holdfast_terminal::json;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use serde_json::{Value, json};

use super::overlap;

/// What to allow, and to whom.
#[derive(Args)]
pub struct AllowArguments {
    /// Name of the share
    share: String,
    /// Users and groups: names, or SIDs of a domain such as S-1-5-21-1-2-3-1000. Everyone stands
    /// for all users
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Allow to read only
    #[arg(long, conflicts_with_all = ["change", "full"])]
    read: bool,
    /// Allow to read, change and delete files, but not to change their access control lists and
    /// owners
    #[arg(long, conflicts_with = "full")]
    change: bool,
    /// Allow everything that the access control lists of the files allow. This is the default
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    node: NodeSelector,
}

/// Whom to keep out of a share.
#[derive(Args)]
pub struct DenyArguments {
    /// Name of the share
    share: String,
    /// Users and groups: names, or SIDs of a domain such as S-1-5-21-1-2-3-1000
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    node: NodeSelector,
}

/// Whose entries to remove.
#[derive(Args)]
pub struct RevokeArguments {
    /// Name of the share
    share: String,
    /// Users and groups whose entries are removed
    #[arg(required_unless_present = "all", value_name = "NAME")]
    names: Vec<String>,
    /// Remove every entry. All users may then use the share
    #[arg(long, conflicts_with = "names")]
    all: bool,
    #[command(flatten)]
    node: NodeSelector,
}

/// Which share to show.
#[derive(Args)]
pub struct ShowAccessArguments {
    /// Name of the share
    share: String,
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn allow(arguments: AllowArguments) -> CommandResult {
    let AllowArguments { share, names, read, change, node, .. } = arguments;
    let access = match (read, change) {
        (true, _) => SHARE_READ,
        (_, true) => SHARE_CHANGE,
        _ => AccessMask::FILE_ALL,
    };
    let change = pb::ChangeShareAccessRequest { share, names, access: access.0, ..no_change() };
    apply(change, &node).await
}

pub async fn deny(arguments: DenyArguments) -> CommandResult {
    let DenyArguments { share, names, node } = arguments;
    let access = AccessMask::FILE_ALL.0;
    let change = pb::ChangeShareAccessRequest { share, names, access, denied: true, ..no_change() };
    apply(change, &node).await
}

pub async fn revoke(arguments: RevokeArguments) -> CommandResult {
    let RevokeArguments { share, names: removed, all: opened, node } = arguments;
    apply(pb::ChangeShareAccessRequest { share, removed, opened, ..no_change() }, &node).await
}

fn no_change() -> pb::ChangeShareAccessRequest {
    pb::ChangeShareAccessRequest::default()
}

/// Makes a change, and prints who may use the share after it.
async fn apply(change: pb::ChangeShareAccessRequest, node: &NodeSelector) -> CommandResult {
    let share = change.share.clone();
    let mut client = node.connect().await?;
    client.change_share_access(change).await?;
    let reply = client.share_access(&share).await?;
    println!("{}", format_summary(&reply));
    reply.entries.iter().for_each(|entry| println!("  {}", format_entry(entry)));
    overlap::warn(&mut client, Some(&share)).await;
    Ok(())
}

pub async fn show(arguments: ShowAccessArguments) -> CommandResult {
    let ShowAccessArguments { share, format, node } = arguments;
    let reply = node.connect().await?.share_access(&share).await?;
    if format.is_json() {
        return print_success(json::to_string(&share_access_json(&reply)));
    }
    println!("{}", format_summary(&reply));
    if reply.entries.is_empty() {
        return Ok(());
    }
    for (entry, number) in reply.entries.iter().zip(1..) {
        println!("  {number}. {}", format_entry(entry));
    }
    println!("For the users of the cluster this means:");
    format.print(&reply.users, user_access_json, COLUMNS, format_user_access);
    Ok(())
}

fn format_summary(reply: &pb::ShareAccessReply) -> String {
    let share = &reply.share;
    match reply.entries.is_empty() {
        true => format!("Every user may use the share \"{share}\": it has no entries."),
        false => format!("The share \"{share}\" is open only to users whom these entries allow:"),
    }
}

fn format_entry(entry: &pb::ShareAccessEntry) -> String {
    let right = if entry.denied { "denied" } else { access_name(entry.access) };
    match entry.name.is_empty() {
        true => format!("{}  {right}", entry.sid),
        false => {
            format!("{}  {right}  ({})", holdfast_system::input::printable(&entry.name), entry.sid)
        }
    }
}

/// The name of a right, as the options of `share allow` have it.
pub fn access_name(access: u32) -> &'static str {
    match AccessMask(access) {
        AccessMask::NONE => "none",
        SHARE_READ => "read",
        SHARE_CHANGE => "change",
        AccessMask::FILE_ALL => "full",
        _ => "some rights",
    }
}

const COLUMNS: TableColumns<'static, pb::UserAccess> = &[
    ("NAME", |user| user.name.clone()),
    ("MAY", |user| access_name(user.access).to_owned()),
    ("BECAUSE OF", format_matching_entries),
];

fn format_matching_entries(user: &pb::UserAccess) -> String {
    let numbers: Vec<String> = user.entries.iter().map(u32::to_string).collect();
    match &numbers[..] {
        [] => "no entry".to_owned(),
        [one] => format!("entry {one}"),
        _ => format!("entries {}", numbers.join(", ")),
    }
}

fn format_user_access(user: &pb::UserAccess) -> String {
    format!("{}  {}  ({})", user.name, access_name(user.access), format_matching_entries(user))
}

fn user_access_json(user: &pb::UserAccess) -> Value {
    json!({
        "name": user.name,
        "access": access_name(user.access),
        "entries": user.entries,
    })
}

fn share_access_json(reply: &pb::ShareAccessReply) -> Value {
    let entry = |entry: &pb::ShareAccessEntry| {
        json!({
            "name": json::nonempty(&entry.name),
            "sid": entry.sid,
            "access": access_name(entry.access),
            "denied": entry.denied,
        })
    };
    json!({
        "share": reply.share,
        "open_to_all": reply.entries.is_empty(),
        "entries": json::array(&reply.entries, entry),
        "users": json::array(&reply.users, user_access_json),
    })
}
