//! An open file as a row of a table, as a line and as JSON.

use holdfast_admin::pb;
use holdfast_proto::types::{AccessMask, ShareAccess};
use holdfast_terminal::listing::TableColumns;
use serde_json::{Value, json};

pub const COLUMNS: TableColumns<'static, pb::OpenFile> = &[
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

pub fn format_open_file(file: &pb::OpenFile) -> String {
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
