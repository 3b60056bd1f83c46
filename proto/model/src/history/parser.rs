//! Reads a history from its dialogue. Everything after `#` is a comment, so the server's messages are ignored.

use std::str::FromStr;
use std::time::Duration;

use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileAttributes, LeaseState, ShareAccess,
};

use super::dialogue::{
    ACCESS, ATTRIBUTES, CACHING, DENIED_ACCESS, DISPOSITIONS, FlagLetters, SHARE,
};
use super::{ClientCommand, CompoundCommand, History, HistoryStep, StepPacing};
use crate::operation::{
    BLOCKS_MAX, BlockRange, CachingRequest, HandleOperation, HistoryClientId, HistoryHandleId,
    LeaseNumber, LockSequenceNumber, MacRelease, ModelAppInstance, ModelDurability, ModelFileKind,
    OpenParameters, RangeLockRequest, WatchFilter,
};

/// Bytes of a block at most. A request then needs one credit.
const BLOCK_SIZE_MAX: u32 = 4096;
/// LockSequenceNumber has four bits.
const LOCK_SEQUENCE_MAX: u8 = 15;
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A line that is no step of a history.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is no step of a history; write it as a violation's dialogue does")]
pub struct HistorySyntaxError {
    pub line: usize,
}

impl FromStr for History {
    type Err = HistorySyntaxError;

    fn from_str(text: &str) -> Result<History, HistorySyntaxError> {
        let mut history = History { block_size: 1, steps: Vec::new() };
        for (index, line) in text.lines().enumerate() {
            let code = line.split('#').next().unwrap_or_default();
            let mut words = LineWords(code.split_whitespace().collect());
            let is_valid = words.0.is_empty() || add_line(&mut history, &mut words).is_some();
            if !is_valid || !words.0.is_empty() {
                return Err(HistorySyntaxError { line: index + 1 });
            }
        }
        Ok(history)
    }
}

/// The words of a line that have not been read.
struct LineWords<'a>(Vec<&'a str>);

impl<'a> LineWords<'a> {
    fn next(&mut self) -> Option<&'a str> {
        (!self.0.is_empty()).then(|| self.0.remove(0))
    }

    fn parse<T: FromStr>(&mut self) -> Option<T> {
        self.next()?.parse().ok()
    }

    fn flag(&mut self, flag: &str) -> bool {
        self.0.iter().position(|word| *word == flag).map(|index| self.0.remove(index)).is_some()
    }

    /// The value of `name=value`. A word with an invalid value stays unread.
    fn setting<T>(&mut self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let value = |word: &&str| parse(word.strip_prefix(name)?.strip_prefix('=')?);
        let index = self.0.iter().position(|word| value(word).is_some())?;
        value(&self.0.remove(index))
    }

    fn number<T: FromStr>(&mut self, name: &str) -> Option<T> {
        self.setting(name, |value| value.parse().ok())
    }

    fn letters(&mut self, name: &str, letters: FlagLetters) -> Option<u32> {
        self.setting(name, |value| bits(value, letters))
    }

    /// A state that a client may ask for. Any other stays unread.
    fn caching(&mut self, name: &str) -> Option<LeaseState> {
        let state = |value: &str| bits(value, CACHING).map(LeaseState);
        self.setting(name, |value| state(value).filter(|state| state.contains(LeaseState::READ)))
    }

    fn range(&mut self) -> Option<BlockRange> {
        let (start, end) = self.next()?.split_once("..")?;
        let offset: u16 = start.parse().ok()?;
        let end: u16 = end.parse().ok()?;
        (offset < end && end <= BLOCKS_MAX).then(|| BlockRange { offset, length: end - offset })
    }

    fn lock_range(&mut self) -> Option<BlockRange> {
        self.number("batch").map(BlockRange::lock_batch).or_else(|| self.range())
    }

    fn mac_release(&mut self) -> Option<MacRelease> {
        if self.flag("apple") {
            return Some(MacRelease::MacOs14And15);
        }
        self.flag("apple=26").then_some(MacRelease::MacOs26)
    }

    fn lock_sequence(&mut self) -> Option<LockSequenceNumber> {
        let parse = |value: &str| value.parse().ok().filter(|number| *number <= LOCK_SEQUENCE_MAX);
        self.setting("sequence", parse).map(LockSequenceNumber)
    }
}

fn bits(value: &str, letters: FlagLetters) -> Option<u32> {
    let bit =
        |requested| letters.iter().find(|(letter, _)| *letter == requested).map(|(_, bit)| *bit);
    if value == "-" {
        Some(0)
    } else {
        value.chars().try_fold(0, |bits, letter| Some(bits | bit(letter)?))
    }
}

fn add_line(history: &mut History, words: &mut LineWords<'_>) -> Option<()> {
    match words.next()? {
        "block-size" => {
            history.block_size =
                words.parse().filter(|size| (1..=BLOCK_SIZE_MAX).contains(size))?;
        }
        "pause" => {
            let pause = Duration::from_micros(words.next()?.strip_suffix("us")?.parse().ok()?);
            history
                .steps
                .push(HistoryStep::Pause(Some(pause).filter(|pause| *pause <= PAUSE_MAX)?));
        }
        client => {
            let client = HistoryClientId(client.strip_prefix('c')?.parse().ok()?);
            let pace = if words.flag("&") {
                StepPacing::Overlap
            } else if words.flag("&&") {
                StepPacing::AwaitResponse
            } else {
                StepPacing::Settle
            };
            history.steps.push(HistoryStep::Act(client, command(words)?, pace));
        }
    }
    Some(())
}

fn command(words: &mut LineWords<'_>) -> Option<ClientCommand> {
    let handle = match words.next()? {
        "logon" => {
            return Some(ClientCommand::LogOn {
                node: words.number("node")?,
                share: words.number("share")?,
            });
        }
        "logoff" => return Some(ClientCommand::LogOff),
        "disconnect-tree" => return Some(ClientCommand::DisconnectTree),
        "drop" => return Some(ClientCommand::Drop),
        "echo" => return Some(ClientCommand::Echo),
        handle => HistoryHandleId(handle.strip_prefix('h')?.parse().ok()?),
    };
    let verb = words.next()?;
    if let Some(disposition) = disposition(verb) {
        return Some(ClientCommand::Open(handle, open_request(disposition, words)?));
    }
    Some(match verb {
        "reclaim" => ClientCommand::Reclaim(handle),
        "stat" => ClientCommand::Stat(handle, words.parse()?),
        "acknowledge" => ClientCommand::Acknowledge { handle, give_up: words.flag("none") },
        "cancel" => ClientCommand::Cancel(handle),
        "compound" => ClientCommand::Compound(handle, compound(words)?),
        _ if words.flag("second-channel") => {
            ClientCommand::OnSecondChannel(handle, handle_operation(verb, words)?)
        }
        _ if words.flag("unreclaimed") => {
            ClientCommand::BeforeReclaim(handle, handle_operation(verb, words)?)
        }
        _ if words.flag("resent") => ClientCommand::Resent(handle, handle_operation(verb, words)?),
        _ if words.flag("pipelined") => {
            ClientCommand::Pipelined(handle, handle_operation(verb, words)?)
        }
        _ => ClientCommand::OnHandle(handle, handle_operation(verb, words)?),
    })
}

fn disposition(verb: &str) -> Option<CreateDisposition> {
    DISPOSITIONS.iter().find(|(word, _)| *word == verb).map(|(_, disposition)| *disposition)
}

/// Reads requests that are separated by `;`.
fn compound(words: &mut LineWords<'_>) -> Option<CompoundCommand> {
    let is_related = !words.flag("unrelated");
    let mut compound = CompoundCommand { open: None, operations: Vec::new(), is_related };
    for (index, part) in std::mem::take(&mut words.0).split(|word| *word == ";").enumerate() {
        let mut part = LineWords(part.to_vec());
        let verb = part.next()?;
        match disposition(verb).filter(|_| index == 0) {
            Some(disposition) => compound.open = Some(open_request(disposition, &mut part)?),
            None => compound.operations.push(handle_operation(verb, &mut part)?),
        }
        words.0.extend(part.0);
    }
    compound.is_valid().then_some(compound)
}

fn open_request(
    disposition: CreateDisposition,
    words: &mut LineWords<'_>,
) -> Option<OpenParameters> {
    let path = words.parse()?;
    let caching = if let Some(state) = words.caching("lease") {
        let key = LeaseNumber(words.number("key")?);
        CachingRequest::Lease { key, state, parent: words.number("parent").map(LeaseNumber) }
    } else {
        match words.caching("oplock") {
            Some(LeaseState::RH) => return None,
            state => state.map_or(CachingRequest::None, CachingRequest::Oplock),
        }
    };
    let durability = match (words.flag("persistent"), words.flag("durable")) {
        (true, _) => ModelDurability::Persistent,
        (false, true) => ModelDurability::Durable,
        (false, false) => ModelDurability::Volatile,
    };
    let request = OpenParameters {
        path,
        kind: if words.flag("directory") { ModelFileKind::Directory } else { ModelFileKind::File },
        disposition,
        access: AccessMask(words.letters("access", ACCESS)?),
        share: ShareAccess(words.letters("share", SHARE)?),
        caching,
        durability,
        delete_on_close: words.flag("delete-on-close"),
        app_instance: words
            .flag("app-instance")
            .then(|| ModelAppInstance { version: words.number("version") }),
        attributes: FileAttributes(words.letters("attributes", ATTRIBUTES).unwrap_or(0)),
        write_dac: words.flag("write-dac"),
        apple: words.mac_release(),
    };
    // The model has no rules for invalid parameters, and its directory must stay.
    let may_delete = request.access.contains(AccessMask::DELETE);
    let is_invalid = request.kind == ModelFileKind::Directory
        && (disposition.overwrites()
            || request.path.stream.is_some()
            || !request.attributes.is_empty())
        || request.write_dac && request.access.is_empty()
        || request.delete_on_close && !may_delete
        || request.path.names.is_empty() && may_delete;
    (!is_invalid).then_some(request)
}

fn handle_operation(verb: &str, words: &mut LineWords<'_>) -> Option<HandleOperation> {
    Some(match verb {
        "close" if words.flag("with-size") => HandleOperation::CloseWithSize,
        "close" => HandleOperation::Close,
        "read" => HandleOperation::Read(words.range()?),
        "write" => HandleOperation::Write(words.range()?, words.parse()?),
        "append" => HandleOperation::Append(words.parse()?),
        "zero" => HandleOperation::Zero(words.range()?),
        "resize" => HandleOperation::Resize(words.parse().filter(|size| *size <= BLOCKS_MAX)?),
        "flush" => HandleOperation::Flush,
        "lock" => {
            let range = words.lock_range()?;
            HandleOperation::Lock(RangeLockRequest {
                range,
                exclusive: !words.flag("shared"),
                // [MS-SMB2] 3.3.5.14.2: a request with several ranges cannot wait.
                wait: range.lock_batch_number().is_none() && words.flag("wait"),
                sequence: words.lock_sequence(),
            })
        }
        "unlock" => HandleOperation::Unlock(words.lock_range()?, words.lock_sequence()),
        "resilient" => HandleOperation::MakeResilient,
        "rename" => HandleOperation::Rename { to: words.parse()?, replace: words.flag("replace") },
        "link" => HandleOperation::Link(words.parse()?),
        "delete" => HandleOperation::SetDeletePending(true),
        "undelete" => HandleOperation::SetDeletePending(false),
        "touch" => HandleOperation::Touch(words.parse()?),
        "set" => {
            HandleOperation::SetAttributes(FileAttributes(words.letters("attributes", ATTRIBUTES)?))
        }
        "deny" => HandleOperation::Deny(AccessMask(words.letters("access", DENIED_ACCESS)?)),
        "query" => HandleOperation::Query,
        "streams" => HandleOperation::ListStreams,
        "list" => HandleOperation::List,
        "watch" => HandleOperation::Watch {
            tree: words.flag("tree"),
            filter: if words.flag("metadata") { WatchFilter::Metadata } else { WatchFilter::Names },
        },
        _ => return None,
    })
}
