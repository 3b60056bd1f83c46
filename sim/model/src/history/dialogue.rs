//! Histories and messages as text. [`super::parser`] reads the text of a history.

use std::fmt::{self, Display, Formatter};

use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, ShareAccess};

use super::{Command, History, Pace, Step};
use crate::event::{Break, Entry, Grant, NameChange, Reply, Value};
use crate::operation::{
    Caching, ClientId, Durability, FileKind, HandleId, HandleOperation, LeaseId, OpenRequest, Range,
};

pub(super) const DISPOSITIONS: [(&str, CreateDisposition); 6] = [
    ("open", CreateDisposition::OPEN),
    ("create", CreateDisposition::CREATE),
    ("open-if", CreateDisposition::OPEN_IF),
    ("overwrite", CreateDisposition::OVERWRITE),
    ("overwrite-if", CreateDisposition::OVERWRITE_IF),
    ("supersede", CreateDisposition::SUPERSEDE),
];

/// The letters of a set of flags. The empty set is `-`.
pub(super) type Letters = [(char, u32); 3];
pub(super) const ACCESS: Letters =
    [('r', AccessMask::READ_DATA.0), ('w', AccessMask::WRITE_DATA.0), ('d', AccessMask::DELETE.0)];
pub(super) const SHARE: Letters =
    [('r', ShareAccess::READ.0), ('w', ShareAccess::WRITE.0), ('d', ShareAccess::DELETE.0)];
pub(super) const CACHING: Letters =
    [('R', LeaseState::READ.0), ('W', LeaseState::WRITE.0), ('H', LeaseState::HANDLE.0)];

fn letters(letters: Letters, bits: u32) -> String {
    let set: String =
        letters.iter().filter(|(_, bit)| bits & bit != 0).map(|(letter, _)| letter).collect();
    if set.is_empty() { "-".to_owned() } else { set }
}

fn flag(is_set: bool, word: &str) -> String {
    if is_set { format!(" {word}") } else { String::new() }
}

impl Display for History {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "block-size {}", self.block_size)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Step::Pause(pause) => write!(f, "pause {}us", pause.as_micros()),
            Step::Act(client, command, pace) => {
                write!(f, "{client} {command}{}", flag(*pace == Pace::Overlap, "&"))
            }
        }
    }
}

impl Display for ClientId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

impl Display for HandleId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0)
    }
}

impl Display for Range {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.start(), self.end())
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Command::LogOn { node, share } => write!(f, "logon node={node} share={share}"),
            Command::LogOff => f.write_str("logoff"),
            Command::DisconnectTree => f.write_str("disconnect-tree"),
            Command::Drop => f.write_str("drop"),
            Command::Echo => f.write_str("echo"),
            Command::Open(handle, request) => write!(f, "{handle} {request}"),
            Command::Reclaim(handle) => write!(f, "{handle} reclaim"),
            Command::Stat(handle, path) => write!(f, "{handle} stat {path}"),
            Command::Acknowledge { handle, give_up } => {
                write!(f, "{handle} acknowledge{}", flag(*give_up, "none"))
            }
            Command::Cancel(handle) => write!(f, "{handle} cancel"),
            Command::OnHandle(handle, operation) => write!(f, "{handle} {operation}"),
        }
    }
}

impl Display for OpenRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let disposition = DISPOSITIONS.iter().find(|(_, value)| *value == self.disposition);
        write!(f, "{} {}", disposition.map_or("?", |(word, _)| word), self.path)?;
        f.write_str(&flag(self.kind == FileKind::Directory, "directory"))?;
        write!(
            f,
            " access={} share={}",
            letters(ACCESS, self.access.0),
            letters(SHARE, self.share.0)
        )?;
        match self.caching {
            Caching::None => {}
            Caching::Oplock(state) => write!(f, " oplock={}", letters(CACHING, state.0))?,
            Caching::Lease { key, state, parent } => {
                write!(f, " lease={} key={}", letters(CACHING, state.0), key.0)?;
                parent.map_or(Ok(()), |parent| write!(f, " parent={}", parent.0))?;
            }
        }
        write!(
            f,
            "{}{}",
            durability(self.durability),
            flag(self.delete_on_close, "delete-on-close")
        )
    }
}

fn durability(durability: Durability) -> &'static str {
    match durability {
        Durability::Volatile => "",
        Durability::Durable => " durable",
        Durability::Persistent => " persistent",
    }
}

impl Display for HandleOperation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            HandleOperation::Close => f.write_str("close"),
            HandleOperation::Read(range) => write!(f, "read {range}"),
            HandleOperation::Write(range, value) => write!(f, "write {range} {value}"),
            HandleOperation::Zero(range) => write!(f, "zero {range}"),
            HandleOperation::Resize(size) => write!(f, "resize {size}"),
            HandleOperation::Flush => f.write_str("flush"),
            HandleOperation::Lock(lock) => {
                write!(
                    f,
                    "lock {}{}{}",
                    lock.range,
                    flag(!lock.exclusive, "shared"),
                    flag(lock.wait, "wait")
                )
            }
            HandleOperation::Unlock(range) => write!(f, "unlock {range}"),
            HandleOperation::Rename { to, replace } => {
                write!(f, "rename {to}{}", flag(*replace, "replace"))
            }
            HandleOperation::Link(to) => write!(f, "link {to}"),
            HandleOperation::SetDeletePending(true) => f.write_str("delete"),
            HandleOperation::SetDeletePending(false) => f.write_str("undelete"),
            HandleOperation::Touch(time) => write!(f, "touch {time}"),
            HandleOperation::Query => f.write_str("query"),
            HandleOperation::ListStreams => f.write_str("streams"),
            HandleOperation::List => f.write_str("list"),
            HandleOperation::Watch { tree } => write!(f, "watch{}", flag(*tree, "tree")),
        }
    }
}

/// ` name=value`, or nothing for a value that is left open.
fn field<T: Display>(name: &str, value: &Value<T>) -> String {
    match value {
        Value::Any => String::new(),
        Value::Is(value) => format!(" {name}={value}"),
    }
}

impl Display for Reply {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Status(status) => write!(f, "{status}"),
            Reply::Opened(grant) => write!(f, "{grant}"),
            Reply::Data(blocks) => write!(f, "{blocks:?}"),
            Reply::Info(info) => {
                write!(f, "SUCCESS{}{}", field("size", &info.size), field("links", &info.links))?;
                let delete_pending = field("delete-pending", &info.delete_pending);
                write!(f, "{delete_pending}{}", field("touched", &info.creation_time))
            }
            Reply::Entries(entries) => {
                let entry = |entry: &Entry| match entry.kind {
                    FileKind::Directory => format!("{}/", entry.name),
                    FileKind::File => format!("{}{}", entry.name, field("size", &entry.size)),
                };
                write!(f, "[{}]", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
            }
            Reply::Changes(Value::Any) => f.write_str("any changes"),
            Reply::Changes(Value::Is(changes)) => {
                let change = |change: &NameChange| match change {
                    NameChange::Added(path) => format!("added {path}"),
                    NameChange::Removed(path) => format!("removed {path}"),
                };
                write!(f, "[{}]", changes.iter().map(change).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

impl Display for Grant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.action {
            Value::Is(action) => write!(f, "{action:?}")?,
            Value::Any => f.write_str("Reconnected")?,
        }
        write!(
            f,
            "{} caching={}",
            field("size", &self.size),
            letters(CACHING, self.caching.state.0)
        )?;
        f.write_str(&field("epoch", &self.caching.epoch))?;
        f.write_str(&flag(self.caching.is_breaking == Value::Is(true), "breaking"))?;
        match self.durability {
            Value::Is(granted) => f.write_str(durability(granted)),
            Value::Any => Ok(()),
        }
    }
}

impl Display for Break {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.lease {
            LeaseId::Key(_, key) => write!(f, "break key={} epoch={}", key.0, self.epoch)?,
            LeaseId::Oplock(handle) => write!(f, "break {handle}")?,
        }
        write!(f, " {} to {}", letters(CACHING, self.from.0), letters(CACHING, self.to.0))?;
        f.write_str(&flag(!self.needs_acknowledgement, "at once"))
    }
}
