//! `holdfast share list`: the shares with their options, and the space that each one takes.

use std::collections::BTreeMap;

use holdfast_admin::pb;
use holdfast_maintenance::quota::share_limits::limit_of;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::listing::TableColumns;
use serde_json::{Value, json};

use super::{host_options, policy_options};
use crate::sizes::{SizedListArguments, Subject, format_size};

pub const LONG_ABOUT: &str = "List the shares, with the space that each one takes.\n\n\
    USED includes the recycle bin, and no snapshot. It is known at once on CephFS, and where a quota enforces a size limit. \
    Other sizes take a visit of every file: a table waits a second for that, and --measure as long as it takes.";

/// The warning of `status` and `list` about a volume with timed fencing.
pub const TIMED_FENCING_WARNING: &str = "a lost node that was only paused can overwrite newer data of others (`holdfast share add --help`)";

struct Row {
    share: pb::Share,
    used: Option<u64>,
    recycled: Option<u64>,
}

const COLUMNS: TableColumns<'static, Row> = &[
    ("NAME", |row| row.share.name.clone()),
    ("VOLUME", |row| row.share.volume.to_string()),
    ("PATH", |row| row.share.path.clone()),
    ("USED", |row| format_size(row.used)),
    ("LIMIT", |row| limit_of(&row.share).map(format_bytes).unwrap_or_default()),
    ("BIN", |row| match row.recycled.is_some() || has_bin(&row.share) {
        true => format_size(row.recycled),
        false => String::new(),
    }),
    ("OPTIONS", |row| describe_options(&row.share).join(", ")),
    ("COMMENT", |row| row.share.comment.clone()),
];

pub async fn run(arguments: SizedListArguments) -> CommandResult {
    let shares = arguments.node.connect().await?.shares().await?;
    let sizes = arguments.sizes(Subject::Shares).await?;
    let measured = sizes.values().flat_map(|usage| &usage.shares);
    let measured = BTreeMap::from_iter(measured.map(|space| (&space.share, space)));
    let row = |share: pb::Share| {
        let space = measured.get(&share.name);
        let used = space.and_then(|space| space.used_bytes);
        Row { used, recycled: space.and_then(|space| space.recycled_bytes), share }
    };
    arguments.format.print(
        &Vec::from_iter(shares.into_iter().map(row)),
        to_json,
        COLUMNS,
        format_line,
    );
    Ok(())
}

fn has_bin(share: &pb::Share) -> bool {
    share.policy.as_ref().is_some_and(|policy| policy.recycle_days.is_some())
}

fn format_line(Row { share, used, recycled }: &Row) -> String {
    let mut properties = vec![format!("volume {}", share.volume)];
    if !share.path.is_empty() {
        properties.push(format!("path {}", share.path));
    }
    properties.extend(describe_options(share));
    properties.extend(used.map(|bytes| format!("{} used", format_bytes(bytes))));
    let recycled = recycled.filter(|bytes| *bytes > 0);
    properties.extend(recycled.map(|bytes| format!("{} in the recycle bin", format_bytes(bytes))));
    if !share.comment.is_empty() {
        properties.push(share.comment.clone());
    }
    format!("{}  {}", share.name, properties.join(", "))
}

fn describe_options(share: &pb::Share) -> Vec<String> {
    let available = format!("continuously available ({} s)", share.ca_timeout_millis / 1000);
    let options = [
        (share.continuously_available, available),
        (share.encrypt, "encrypted".to_owned()),
        (share.read_only, "read-only".to_owned()),
        (share.accept_unsigned, "accepts unsigned requests".to_owned()),
        (share.follow_links, "follows symbolic links".to_owned()),
        (share.record_durable_first, "records durable handles first".to_owned()),
        (share.hide_unreadable, "hides what a user may not read".to_owned()),
        (share.timed, format!("fenced by time alone: {TIMED_FENCING_WARNING}")),
    ];
    let enabled = options.into_iter().filter(|(is_on, _)| *is_on).map(|(_, option)| option);
    enabled.chain(host_options::describe(share)).chain(policy_options::describe(share)).collect()
}

/// A share as JSON. `fencing` is "proof" or "timed", as for `share add`.
fn to_json(Row { share, used, recycled }: &Row) -> Value {
    json!({
        "name": share.name,
        "volume": share.volume,
        "path": share.path,
        "comment": share.comment,
        "continuously_available": share.continuously_available,
        "ca_timeout_millis": share.ca_timeout_millis,
        "encrypt": share.encrypt,
        "read_only": share.read_only,
        "accept_unsigned": share.accept_unsigned,
        "follow_links": share.follow_links,
        "record_durable_first": share.record_durable_first,
        "hide_unreadable": share.hide_unreadable,
        "fencing": if share.timed { "timed" } else { "proof" },
        "file_mode": host_options::format_mode(share.file_mode),
        "directory_mode": host_options::format_mode(share.directory_mode),
        "directory_leases": host_options::directory_leases_name(share),
        "policy": policy_options::to_json(share),
        "used_bytes": used,
        "limit_bytes": limit_of(share),
        "recycle_bin_bytes": recycled,
    })
}
