//! Requests from the handles of a log to its flusher.

use super::{LogEntry, LogPosition, StoredVote, WalError};

/// Called once, when a request is durable or has failed for good.
pub type WalCompletion = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// A completion for a request whose caller does not wait. Its later calls return the failure, if there is one.
pub(super) fn no_op_completion() -> WalCompletion {
    Box::new(|_| {})
}

/// A change of the log.
pub(super) enum WalOperation {
    Entries(Vec<LogEntry>),
    Vote(StoredVote),
    Truncate { first: u64 },
    Purge(LogPosition),
    Close,
}

impl WalOperation {
    /// About how many bytes it adds to a group.
    pub(super) fn estimated_bytes(&self) -> usize {
        match self {
            WalOperation::Entries(entries) => entries.iter().map(|e| e.body.len() + 40).sum(),
            _ => 40,
        }
    }
}

/// An operation in the flusher's queue.
pub(super) struct WalRequest {
    pub(super) operation: WalOperation,
    /// Its place in the order of all requests, from 1.
    pub(super) number: u64,
    pub(super) done: WalCompletion,
}
