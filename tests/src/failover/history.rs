//! The history of a round as its clients saw it. Checkers judge nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

pub use holdfast_model::invariants::WriteOutcome;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time since the round began.
pub type RoundTime = Duration;

/// Number of a client, from 0. The number after the last client is the verifier, which checks the work of the
/// others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId(pub u64);

/// Number of a handle, unique in its round. A CREATE has one number, however often it was sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HandleId(pub u64);

/// Value that a write repeats in a whole block, unique in its round. 0 means never written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct WriteStamp(pub u64);

impl fmt::Debug for WriteStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

/// A block of a file.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileBlock {
    pub file: String,
    pub index: u32,
}

impl fmt::Debug for FileBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.file, self.index)
    }
}

/// Contents of a block that does not hold exactly one whole write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornContents {
    /// Every stamp in the block, each once.
    pub stamps: Vec<WriteStamp>,
    /// Description for the report.
    pub what: String,
}

/// Kind of a request that was answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationKind {
    Create,
    Reclaim,
    Read,
    Write,
    Lock,
    Close,
}

/// A step of a client, or something that it observed.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// The client begins to connect to the share on this node.
    Connecting {
        node: u64,
    },
    /// The client is connected to the share on this node.
    Connected {
        node: u64,
    },
    /// The client has lost its connection to the share.
    Disconnected,
    /// Number of bytes that arrived from the node after the client had dropped the path to it.
    ReceivedAfterClose {
        bytes: usize,
    },
    /// A CREATE succeeded. `open` is FileId.Persistent.
    Opened {
        handle: HandleId,
        file: String,
        open: u64,
        persistent: bool,
        replayed: bool,
    },
    /// A CREATE with FILE_CREATE did not answer "created", although no other client uses the name.
    NotCreated {
        file: String,
        answer: String,
    },
    /// The handle was reclaimed. `before` and `after` are values of FileId.Persistent.
    Reclaimed {
        handle: HandleId,
        before: u64,
        after: u64,
    },
    /// The server answered that the handle does not exist.
    Lost {
        handle: HandleId,
        file: String,
        answer: String,
    },
    /// A handle that was not reclaimed within its timeout is gone, as it must be.
    Expired {
        handle: HandleId,
    },
    /// A handle that was not reclaimed within its timeout still exists.
    OutlivedTimeout {
        handle: HandleId,
        file: String,
    },
    WriteInvoked {
        handle: HandleId,
        block: FileBlock,
        stamp: WriteStamp,
    },
    WriteEnded {
        handle: HandleId,
        block: FileBlock,
        stamp: WriteStamp,
        end: WriteOutcome,
    },
    /// `invoked`: when the READ was sent that returned the data. For cached data, when the ECHO before it was
    /// sent.
    ReadReturned {
        block: FileBlock,
        stamp: WriteStamp,
        invoked: RoundTime,
        cached: bool,
    },
    /// A read returned a block that does not hold exactly one whole write.
    TornBlock {
        block: FileBlock,
        invoked: RoundTime,
        torn: TornContents,
    },
    /// An exclusive lock was granted. `invoked`: when the client first requested it.
    Locked {
        handle: HandleId,
        block: FileBlock,
        invoked: RoundTime,
    },
    UnlockInvoked {
        handle: HandleId,
        block: FileBlock,
    },
    CloseInvoked {
        handle: HandleId,
    },
    /// A request on a handle was answered in a way that proves that the handle exists. `invoked`: when the
    /// operation began. `sent`: when the answered request was sent.
    Answered {
        handle: HandleId,
        operation: OperationKind,
        invoked: RoundTime,
        sent: RoundTime,
    },
    /// An acknowledged change is not on the storage.
    Missing {
        what: String,
    },
    /// A response that no server may send.
    BadAnswer {
        what: String,
    },
}

/// One line of the history.
#[derive(Clone, Debug)]
pub struct HistoryRecord {
    pub at: RoundTime,
    pub client: ClientId,
    pub event: ClientEvent,
}

/// The history of a round. All of its clients write to it.
pub struct History {
    started_at: Instant,
    records: Mutex<Vec<HistoryRecord>>,
}

impl Default for History {
    fn default() -> History {
        History { started_at: Instant::now(), records: Mutex::default() }
    }
}

impl History {
    pub fn now(&self) -> RoundTime {
        self.started_at.elapsed()
    }

    /// Converts a moment to the time since the round began.
    pub fn round_time(&self, moment: Instant) -> RoundTime {
        moment.saturating_duration_since(self.started_at)
    }

    /// When the round began.
    pub fn started_at(&self) -> Instant {
        self.started_at
    }

    pub fn record(&self, client: ClientId, event: ClientEvent) {
        let mut records = self.records.lock();
        // Read under the lock, so that records are in the order of their times.
        let at = self.now();
        records.push(HistoryRecord { at, client, event });
    }

    /// Calls `inspect` with all records written so far.
    pub fn read<T>(&self, inspect: impl FnOnce(&[HistoryRecord]) -> T) -> T {
        inspect(&self.records.lock())
    }

    /// All records as text, one per line.
    pub fn text(&self) -> String {
        self.read(|records| records.iter().map(|record| format!("{record}\n")).collect())
    }

    /// Names of all files that a client has opened.
    pub fn opened_files(&self) -> BTreeSet<String> {
        self.read(|records| {
            let opened = records.iter().filter_map(|record| match &record.event {
                ClientEvent::Opened { file, .. } => Some(file.clone()),
                _ => None,
            });
            opened.collect()
        })
    }

    /// The node that each client was connected to at the time `at`.
    pub fn client_nodes_at(&self, at: RoundTime) -> BTreeMap<ClientId, u64> {
        let mut found = BTreeMap::new();
        self.read(|records| {
            for record in records.iter().take_while(|record| record.at <= at) {
                match record.event {
                    ClientEvent::Connected { node } => found.insert(record.client, node),
                    ClientEvent::Disconnected => found.remove(&record.client),
                    _ => continue,
                };
            }
        });
        found
    }
}

impl fmt::Display for HistoryRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.as_secs_f64();
        let client = self.client.0;
        let event = &self.event;
        write!(f, "{at:10.6} client {client}: {event:?}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_of_each_client_is_known_from_its_connections() {
        let history = History::default();
        history.record(ClientId(0), ClientEvent::Connected { node: 1 });
        history.record(ClientId(1), ClientEvent::Connected { node: 2 });
        let before = history.now();
        history.record(ClientId(0), ClientEvent::Disconnected);
        let after = history.now();
        assert_eq!(history.client_nodes_at(before), [(ClientId(0), 1), (ClientId(1), 2)].into());
        assert_eq!(history.client_nodes_at(after), [(ClientId(1), 2)].into());
    }
}
