//! State of a handle at its client.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::msg::create::{AppInstanceId, AppInstanceVersion};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateGuid, CreateOptions, FileId, LeaseKey, ShareAccess,
};

use crate::event::{BlockAddress, SimHandleId, SimTime};

const ACCESS: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_WRITE.0);

const SHARE_ALL: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

/// Purpose of a CREATE.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OpenSpec {
    /// Creates a file that no other client uses.
    pub create_new: bool,
    /// Deletes the file when the handle is closed.
    pub delete_on_close: bool,
    /// The file will be renamed.
    pub for_rename: bool,
    pub directory: bool,
    /// Opens the file without sharing it.
    pub unshared: bool,
    /// Opens the file for an application. If the application opens it through another client, this open is
    /// closed.
    pub application: Option<(AppInstanceId, Option<AppInstanceVersion>)>,
    /// Asks for nothing that survives the connection.
    pub volatile: bool,
}

impl OpenSpec {
    pub fn access(self) -> AccessMask {
        match self.directory {
            true => AccessMask::FILE_GENERIC_READ,
            false if self.delete_on_close || self.for_rename => ACCESS | AccessMask::DELETE,
            false => ACCESS,
        }
    }

    pub fn share(self) -> ShareAccess {
        if self.unshared { ShareAccess::NONE } else { SHARE_ALL }
    }

    pub fn disposition(self) -> CreateDisposition {
        match self.create_new {
            true => CreateDisposition::CREATE,
            false if self.delete_on_close || self.for_rename => CreateDisposition::OPEN,
            false => CreateDisposition::OPEN_IF,
        }
    }

    pub fn options(self) -> CreateOptions {
        let kind = match self.directory {
            true => CreateOptions::DIRECTORY_FILE,
            false => CreateOptions::NON_DIRECTORY_FILE,
        };
        if self.delete_on_close { kind | CreateOptions::DELETE_ON_CLOSE } else { kind }
    }
}

/// A handle, or a CREATE whose response is not known.
pub struct ClientHandle {
    pub id: SimHandleId,
    pub file: String,
    pub spec: OpenSpec,
    pub create_guid: CreateGuid,
    pub lease: Option<LeaseKey>,
    /// When the CREATE was first sent.
    pub created_at: SimTime,
    /// None until the CREATE was answered.
    pub file_id: Option<FileId>,
    /// True if the handle is bound to the current connection.
    pub is_attached: bool,
    /// The node through which the handle was last opened or reclaimed.
    pub node: u64,
    /// All nodes through which the handle was opened or reclaimed.
    pub visited_nodes: BTreeSet<u64>,
    /// True if the server granted a persistent handle.
    pub is_persistent: bool,
    /// True after CLOSE was sent: the handle may be gone.
    pub is_closing: bool,
    /// When the last request was sent whose response proved that the handle exists.
    pub confirmed_at: SimTime,
    /// Blocks that are locked.
    pub locks: BTreeSet<u32>,
    /// Last LockSequenceNumber of each bucket.
    pub lock_sequences: BTreeMap<u32, u8>,
}

impl ClientHandle {
    pub fn block(&self, index: u32) -> BlockAddress {
        BlockAddress { file: self.file.clone(), index }
    }

    /// The LockSequenceNumber for the next operation on a bucket.
    pub fn next_lock_sequence(&mut self, bucket: u32) -> u8 {
        let number = self.lock_sequences.entry(bucket).or_insert(0);
        *number = (*number + 1) % 16;
        *number
    }
}
