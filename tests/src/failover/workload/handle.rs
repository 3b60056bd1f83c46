//! State of a handle at its client.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::{CreateGuid, FileId, LeaseKey};

use super::super::history::{FileBlock, HandleId, RoundTime, WriteStamp};

/// What a handle is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandlePurpose {
    /// The client's own file.
    Own,
    /// A file that all clients use.
    Shared,
    /// A file that this handle has created.
    Created,
    /// Another client's own file, to try operations that must be refused.
    Intruder,
}

/// A handle, or a CREATE whose answer is not known.
pub struct ClientHandle {
    pub id: HandleId,
    pub purpose: HandlePurpose,
    pub file: String,
    pub create_guid: CreateGuid,
    pub lease: Option<LeaseKey>,
    /// None until the CREATE was answered.
    pub file_id: Option<FileId>,
    /// True if the handle is bound to the current connection.
    pub attached: bool,
    /// True after CLOSE was sent: the handle may be gone.
    pub closing: bool,
    /// Blocks that are locked.
    pub locks: BTreeSet<u32>,
    /// Last LockSequenceNumber of each bucket.
    pub lock_numbers: BTreeMap<u32, u8>,
}

impl ClientHandle {
    pub fn block(&self, index: u32) -> FileBlock {
        FileBlock { file: self.file.clone(), index }
    }

    /// The LockSequenceNumber for the next operation on a bucket.
    pub fn next_lock_number(&mut self, bucket: u32) -> u8 {
        let number = self.lock_numbers.entry(bucket).or_insert(0);
        *number = (*number + 1) % 16;
        *number
    }
}

/// Times of the operation that a client is running.
#[derive(Clone, Copy, Debug)]
pub struct AttemptTimes {
    pub invoked: RoundTime,
    /// When the latest request of the operation was sent.
    pub sent: RoundTime,
}

/// Result of reading a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadOutcome {
    Stamp(WriteStamp),
    /// The block was torn, or the read was refused or not answered.
    Nothing,
}
