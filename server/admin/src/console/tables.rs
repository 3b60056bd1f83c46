//! Sessions and open files for the console. The node filters and pages them, so a browser gets few rows of any number.

use std::collections::BTreeMap;

use holdfast_cluster::state::{ClusterState, NodeStatus, Open, WaitTarget};
use holdfast_proto::types::{AccessMask, FileKey, ShareAccess};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use super::client_addresses::ClientAddresses;
use crate::file_use::describe_request;
use crate::files::{open_to_proto, user_names_by_sid};
use crate::pb;

pub(super) const PAGE_ROWS: usize = 50;

#[derive(Default, Serialize)]
pub(super) struct TableRow {
    pub id: String,
    #[serde(serialize_with = "serialize_printable")]
    pub cells: Vec<String>,
    #[serde(serialize_with = "serialize_printable")]
    pub problems: Vec<String>,
    /// The request that the row's button sends with `id`.
    pub action: Option<&'static str>,
    /// The bytes in use and in all, for a row about storage.
    pub space: Option<(u64, u64)>,
}

/// Browsers obey direction controls even in text nodes, so that a name could show as another one.
fn serialize_printable<S: Serializer>(texts: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(texts.iter().map(|text| holdfast_system::input::printable(text)))
}

#[derive(Deserialize)]
pub(super) struct TableQuery {
    pub filter: String,
    /// Counted from 0.
    pub page: usize,
}

impl TableQuery {
    pub fn matches<const N: usize>(&self, texts: impl FnOnce() -> [String; N]) -> bool {
        let normalize = |text: &str| text.trim().to_lowercase().replace('\\', "/");
        self.filter.is_empty() || normalize(&texts().join("\n")).contains(&normalize(&self.filter))
    }

    fn page_of<T>(&self, items: &[T], row: impl Fn(&T) -> TableRow) -> Value {
        self.page_json(self.items_on_page(items).map(row).collect(), items.len())
    }

    pub fn items_on_page<'i, T>(&self, items: &'i [T]) -> impl Iterator<Item = &'i T> + use<'i, T> {
        items.iter().skip(self.existing_page(items.len()) * PAGE_ROWS).take(PAGE_ROWS)
    }

    /// `rows` are those of [`Self::items_on_page`], for `total` items.
    pub fn page_json(&self, rows: Vec<impl Serialize>, total: usize) -> Value {
        let page = self.existing_page(total);
        json!({ "rows": rows, "total": total, "page": page, "pages": page_count(total) })
    }

    pub fn existing_page(&self, total: usize) -> usize {
        self.page.min(page_count(total) - 1)
    }
}

fn page_count(total: usize) -> usize {
    total.div_ceil(PAGE_ROWS).max(1)
}

pub(super) fn sessions(all: &[pb::Session], query: &TableQuery) -> Value {
    let found: Vec<_> = all
        .iter()
        .filter(|session| query.matches(|| [session.user.clone(), session.address.clone()]))
        .collect();
    query.page_of(&found, |session| TableRow {
        id: session.id.to_string(),
        cells: vec![
            session.user.clone(),
            session.address.clone(),
            session.node.to_string(),
            session.opens.to_string(),
        ],
        problems: Vec::new(),
        action: Some("close_session"),
        space: None,
    })
}

/// Files for which requests wait come first, then those whose client or node is lost.
pub(super) fn files(
    state: &ClusterState,
    addresses: &BTreeMap<u64, String>,
    last_addresses: &ClientAddresses,
    query: &TableQuery,
) -> Value {
    let users = user_names_by_sid(state);
    let lookup = (&users, addresses);
    let mut waiters: BTreeMap<FileKey, Vec<String>> = BTreeMap::new();
    for (_, wait) in state.waits() {
        if let WaitTarget::File(file) = wait.target {
            waiters
                .entry(file)
                .or_default()
                .push(format!("waiting: {}", describe_request(lookup, &wait.command)));
        }
    }
    let describe = |key: FileKey, open: &Open| {
        let mut file = open_to_proto(state, lookup, key, open);
        if file.client.is_empty() {
            file.client = last_addresses.get(open.client_guid).unwrap_or_default().to_owned();
        }
        file
    };
    let matches = |(key, open): &(FileKey, &Open)| {
        query.matches(|| {
            let file = describe(*key, open);
            [file.path, file.user, file.client]
        })
    };
    let mut found: Vec<(FileKey, &Open)> = state.opens().filter(matches).collect();
    found.sort_by_cached_key(|(key, open)| (!waiters.contains_key(key), is_served(state, open)));
    query.page_of(&found, |(key, open)| {
        let file = describe(*key, open);
        let mut problems = blocking_reasons(&file, is_served(state, open));
        problems.extend(waiters.get(key).cloned().unwrap_or_default());
        let node = if file.node == 0 { "none".to_owned() } else { file.node.to_string() };
        let usage = describe_use(open, file.locks);
        TableRow {
            id: file.id.to_string(),
            cells: vec![file.path, file.user, file.client, node, usage],
            problems,
            action: Some("close_file"),
            space: None,
        }
    })
}

fn is_served(state: &ClusterState, open: &Open) -> bool {
    let node = open.bound_to().and_then(|(incarnation, _)| state.node(incarnation.node));
    node.is_some_and(|node| node.status == NodeStatus::Live)
}

fn blocking_reasons(file: &pb::OpenFile, is_served: bool) -> Vec<String> {
    let mut reasons = Vec::new();
    if file.node == 0 {
        reasons.push(format!(
            "reserved for its disconnected client for another {} s",
            file.waits_millis / 1_000
        ));
    } else if !is_served {
        reasons.push(format!("blocked until node {} replies or is fenced", file.node));
    }
    if let Some(lease_break) = file.r#break.as_ref().filter(|lease_break| lease_break.sent) {
        reasons.push(format!(
            "the client has {} s left to acknowledge a lease break",
            lease_break.left_millis / 1_000
        ));
    }
    reasons
}

/// What the open may do, and what it denies to others.
fn describe_use(open: &Open, locks: u32) -> String {
    let kinds = [
        ("read", AccessMask::READ_DATA | AccessMask::EXECUTE, ShareAccess::READ),
        ("write", AccessMask::WRITE_DATA | AccessMask::APPEND_DATA, ShareAccess::WRITE),
        ("delete", AccessMask::DELETE, ShareAccess::DELETE),
    ];
    let granted: Vec<&str> = kinds
        .iter()
        .filter(|(_, access, _)| open.access.intersects(*access))
        .map(|(name, ..)| *name)
        .collect();
    if granted.is_empty() {
        return "attributes".to_owned();
    }
    let denied: Vec<&str> = kinds
        .iter()
        .filter(|(.., share)| !open.share_access.contains(*share))
        .map(|(name, ..)| *name)
        .collect();
    let mut text = granted.join(", ");
    if !denied.is_empty() {
        text += &format!("; others cannot {}", denied.join(", "));
    }
    if locks > 0 {
        text += &format!("; locked ranges: {locks}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_reorder_its_cell() {
        let session = pb::Session { user: "a\u{202e}bc".to_owned(), ..pb::Session::default() };
        let page = sessions(&[session], &TableQuery { filter: String::new(), page: 0 });
        assert_eq!(page["rows"][0]["cells"][0], "a\u{fffd}bc");
    }
}
