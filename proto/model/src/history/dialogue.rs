//! Histories and messages as text. [`super::parser`] reads the text of a history.

use std::fmt::{self, Display, Formatter};

use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileAttributes, LeaseState, ShareAccess,
};

use super::{ClientCommand, CompoundCommand, History, HistoryStep, StepPacing};
use crate::event::{
    BreakNotification, CreateGrant, ListingEntry, ModelResponse, ModelValue, ReportedChange,
};
use crate::operation::{
    BlockRange, CachingRequest, HandleOperation, HistoryClientId, HistoryHandleId,
    LockSequenceNumber, MacRelease, ModelDurability, ModelFileKind, ModelLeaseId, OpenParameters,
    WatchFilter,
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
pub(super) type FlagLetters = &'static [(char, u32)];
pub(super) const ACCESS: FlagLetters =
    &[('r', AccessMask::READ_DATA.0), ('w', AccessMask::WRITE_DATA.0), ('d', AccessMask::DELETE.0)];
pub(super) const SHARE: FlagLetters =
    &[('r', ShareAccess::READ.0), ('w', ShareAccess::WRITE.0), ('d', ShareAccess::DELETE.0)];
pub(super) const CACHING: FlagLetters =
    &[('R', LeaseState::READ.0), ('W', LeaseState::WRITE.0), ('H', LeaseState::HANDLE.0)];
pub(super) const ATTRIBUTES: FlagLetters =
    &[('r', FileAttributes::READONLY.0), ('h', FileAttributes::HIDDEN.0)];
/// Deletion cannot be denied: the directory allows it.
pub(super) const DENIED_ACCESS: FlagLetters = ACCESS.split_at(2).0;

fn letters(letters: FlagLetters, bits: u32) -> String {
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

impl Display for HistoryStep {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            HistoryStep::Pause(pause) => write!(f, "pause {}us", pause.as_micros()),
            HistoryStep::Act(client, command, pace) => {
                let ending = match pace {
                    StepPacing::Settle => "",
                    StepPacing::AwaitResponse => " &&",
                    StepPacing::Overlap => " &",
                };
                write!(f, "{client} {command}{ending}")
            }
        }
    }
}

impl Display for HistoryClientId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

impl Display for HistoryHandleId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0)
    }
}

impl Display for BlockRange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.lock_batch_number() {
            Some(number) => write!(f, "batch={number}"),
            None => write!(f, "{}..{}", self.start(), self.end()),
        }
    }
}

impl Display for ClientCommand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            ClientCommand::LogOn { node, share } => write!(f, "logon node={node} share={share}"),
            ClientCommand::LogOff => f.write_str("logoff"),
            ClientCommand::DisconnectTree => f.write_str("disconnect-tree"),
            ClientCommand::Drop => f.write_str("drop"),
            ClientCommand::Echo => f.write_str("echo"),
            ClientCommand::Open(handle, request) => write!(f, "{handle} {request}"),
            ClientCommand::Reclaim(handle) => write!(f, "{handle} reclaim"),
            ClientCommand::Stat(handle, path) => write!(f, "{handle} stat {path}"),
            ClientCommand::Acknowledge { handle, give_up } => {
                write!(f, "{handle} acknowledge{}", flag(*give_up, "none"))
            }
            ClientCommand::Cancel(handle) => write!(f, "{handle} cancel"),
            ClientCommand::OnHandle(handle, operation) => write!(f, "{handle} {operation}"),
            ClientCommand::Pipelined(handle, operation) => {
                write!(f, "{handle} {operation} pipelined")
            }
            ClientCommand::OnSecondChannel(handle, operation) => {
                write!(f, "{handle} {operation} second-channel")
            }
            ClientCommand::BeforeReclaim(handle, operation) => {
                write!(f, "{handle} {operation} unreclaimed")
            }
            ClientCommand::Resent(handle, operation) => write!(f, "{handle} {operation} resent"),
            ClientCommand::Compound(handle, compound) => write!(f, "{handle} {compound}"),
        }
    }
}

impl Display for CompoundCommand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let open = self.open.iter().map(ToString::to_string);
        let parts: Vec<_> = open.chain(self.operations.iter().map(ToString::to_string)).collect();
        write!(f, "compound{} {}", flag(!self.is_related, "unrelated"), parts.join(" ; "))
    }
}

impl Display for OpenParameters {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let disposition = DISPOSITIONS.iter().find(|(_, value)| *value == self.disposition);
        write!(f, "{} {}", disposition.map_or("?", |(word, _)| word), self.path)?;
        f.write_str(&flag(self.kind == ModelFileKind::Directory, "directory"))?;
        write!(
            f,
            " access={} share={}",
            letters(ACCESS, self.access.0),
            letters(SHARE, self.share.0)
        )?;
        f.write_str(&attributes(self.attributes))?;
        f.write_str(&flag(self.write_dac, "write-dac"))?;
        f.write_str(match self.apple {
            None => "",
            Some(MacRelease::MacOs14And15) => " apple",
            Some(MacRelease::MacOs26) => " apple=26",
        })?;
        match self.caching {
            CachingRequest::None => {}
            CachingRequest::Oplock(state) => write!(f, " oplock={}", letters(CACHING, state.0))?,
            CachingRequest::Lease { key, state, parent } => {
                write!(f, " lease={} key={}", letters(CACHING, state.0), key.0)?;
                parent.map_or(Ok(()), |parent| write!(f, " parent={}", parent.0))?;
            }
        }
        if let Some(instance) = self.app_instance {
            f.write_str(" app-instance")?;
            instance.version.map_or(Ok(()), |version| write!(f, " version={version}"))?;
        }
        write!(
            f,
            "{}{}",
            durability(self.durability),
            flag(self.delete_on_close, "delete-on-close")
        )
    }
}

fn durability(durability: ModelDurability) -> &'static str {
    match durability {
        ModelDurability::Volatile => "",
        ModelDurability::Durable => " durable",
        ModelDurability::Resilient => " resilient",
        ModelDurability::Persistent => " persistent",
    }
}

fn attributes(attributes: FileAttributes) -> String {
    flag(!attributes.is_empty(), &format!("attributes={}", letters(ATTRIBUTES, attributes.0)))
}

fn lock_sequence(sequence: Option<LockSequenceNumber>) -> String {
    sequence.map_or(String::new(), |number| format!(" sequence={}", number.0))
}

impl Display for HandleOperation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            HandleOperation::Close => f.write_str("close"),
            HandleOperation::CloseWithSize => f.write_str("close with-size"),
            HandleOperation::Read(range) => write!(f, "read {range}"),
            HandleOperation::Write(range, value) => write!(f, "write {range} {value}"),
            HandleOperation::Append(value) => write!(f, "append {value}"),
            HandleOperation::Zero(range) => write!(f, "zero {range}"),
            HandleOperation::Resize(size) => write!(f, "resize {size}"),
            HandleOperation::Flush => f.write_str("flush"),
            HandleOperation::Lock(lock) => {
                write!(
                    f,
                    "lock {}{}{}{}",
                    lock.range,
                    flag(!lock.exclusive, "shared"),
                    flag(lock.wait, "wait"),
                    lock_sequence(lock.sequence)
                )
            }
            HandleOperation::Unlock(range, sequence) => {
                write!(f, "unlock {range}{}", lock_sequence(*sequence))
            }
            HandleOperation::MakeResilient => f.write_str("resilient"),
            HandleOperation::Rename { to, replace } => {
                write!(f, "rename {to}{}", flag(*replace, "replace"))
            }
            HandleOperation::Link(to) => write!(f, "link {to}"),
            HandleOperation::SetDeletePending(true) => f.write_str("delete"),
            HandleOperation::SetDeletePending(false) => f.write_str("undelete"),
            HandleOperation::Touch(time) => write!(f, "touch {time}"),
            HandleOperation::SetAttributes(attributes) => {
                write!(f, "set attributes={}", letters(ATTRIBUTES, attributes.0))
            }
            HandleOperation::Deny(denied) => {
                write!(f, "deny access={}", letters(DENIED_ACCESS, denied.0))
            }
            HandleOperation::Query => f.write_str("query"),
            HandleOperation::ListStreams => f.write_str("streams"),
            HandleOperation::List => f.write_str("list"),
            HandleOperation::Watch { tree, filter } => write!(
                f,
                "watch{}{}",
                flag(*tree, "tree"),
                flag(*filter == WatchFilter::Metadata, "metadata")
            ),
        }
    }
}

/// ` name=value`, or nothing for a value that is left open.
fn field<T: Display>(name: &str, value: &ModelValue<T>) -> String {
    match value {
        ModelValue::Any => String::new(),
        ModelValue::Is(value) => format!(" {name}={value}"),
    }
}

impl Display for ModelResponse {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            ModelResponse::Status(status) => write!(f, "{status}"),
            ModelResponse::Opened(grant) => write!(f, "{grant}"),
            ModelResponse::Closed(size) => write!(f, "closed{}", field("size", size)),
            ModelResponse::Data(blocks) => write!(f, "{blocks:?}"),
            ModelResponse::Info(info) => {
                write!(f, "SUCCESS{}{}", field("size", &info.size), field("links", &info.links))?;
                let delete_pending = field("delete-pending", &info.delete_pending);
                write!(
                    f,
                    "{delete_pending}{}{}{}",
                    field("touched", &info.creation_time),
                    field("written", &info.write_time),
                    attributes(info.attributes)
                )
            }
            ModelResponse::Entries(entries) => {
                let entry = |entry: &ListingEntry| match entry.kind {
                    ModelFileKind::Directory => format!("{}/", entry.name),
                    ModelFileKind::File => format!("{}{}", entry.name, field("size", &entry.size)),
                };
                write!(f, "[{}]", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
            }
            ModelResponse::Changes(ModelValue::Any) => f.write_str("any changes"),
            ModelResponse::Changes(ModelValue::Is(changes)) => {
                let change = |change: &ReportedChange| match change {
                    ReportedChange::Added(path) => format!("added {path}"),
                    ReportedChange::Removed(path) => format!("removed {path}"),
                    ReportedChange::Modified(path) => format!("modified {path}"),
                };
                write!(f, "[{}]", changes.iter().map(change).collect::<Vec<_>>().join(", "))
            }
            ModelResponse::Modified(paths) => {
                f.write_str("[")?;
                paths.iter().try_for_each(|path| write!(f, "modified {path}, "))?;
                f.write_str("any other modifications]")
            }
        }
    }
}

impl Display for CreateGrant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.action {
            ModelValue::Is(action) => write!(f, "{action:?}")?,
            ModelValue::Any => f.write_str("Reconnected")?,
        }
        write!(
            f,
            "{} caching={}",
            field("size", &self.size),
            letters(CACHING, self.caching.state.0)
        )?;
        f.write_str(&field("epoch", &self.caching.epoch))?;
        f.write_str(&flag(self.caching.is_breaking == ModelValue::Is(true), "breaking"))?;
        match self.durability {
            ModelValue::Is(granted) => f.write_str(durability(granted)),
            ModelValue::Any => Ok(()),
        }
    }
}

impl Display for BreakNotification {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.lease {
            ModelLeaseId::Key(_, key) => write!(f, "break key={} epoch={}", key.0, self.epoch)?,
            ModelLeaseId::Oplock(handle) => write!(f, "break {handle}")?,
        }
        write!(f, " {} to {}", letters(CACHING, self.from.0), letters(CACHING, self.to.0))?;
        f.write_str(&flag(!self.needs_acknowledgement, "at once"))
    }
}
