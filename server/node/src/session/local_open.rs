//! An open of a file or directory as this node serves it ([MS-SMB2] 3.3.1.10).
//!
//! The cluster's state, under [`LocalOpen::open_ref`], contains all that decisions depend on. This
//! module contains what is needed to serve the open: its descriptor, the granted access, and fields
//! that requests change.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_cluster::command::{FileLocation, OpenDurability, OpenRef};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{
    AccessMask, CreateGuid, CreateOptions, FileKey, LeaseKey, OpenId, SessionId, ShareAccess,
    ShareId,
};
use holdfast_vfs::unix_rights::share_root_descriptor;
use holdfast_vfs::{DirEntry, OpenAccess, VolumePath};
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore};

use super::{ChannelSequenceState, FrozenTimes, OpenRequests, open_alias};
use crate::descriptors::OpenDescriptor;

/// One open of this node. CREATE adds it. CLOSE, or whatever else ends it, removes it.
#[derive(Debug)]
pub struct LocalOpen {
    /// FileId.Volatile: a number from [`crate::Node::next_volatile_id`].
    pub volatile: u64,
    /// The open's id in the log, and the generation in which this node holds it.
    pub open_ref: OpenRef,
    pub session: SessionId,
    /// TreeId of the tree connect through which the file was opened.
    pub tree: u32,
    pub share: ShareId,
    /// Paths that the client gets are relative to this directory: the share's own, now or in a
    /// snapshot.
    pub root: VolumePath,
    pub file: FileKey,
    /// Used only through [`crate::descriptors`].
    pub descriptor: OpenDescriptor,
    /// Only for a transient open: the file's entry at the moment of the open. Queries then need no
    /// call to the storage.
    pub entry: Option<DirEntry>,
    /// Only for a transient open: the unreclaimed open whose query it answers.
    pub stands_for: Option<OpenId>,
    pub directory: bool,
    /// GrantedAccess.
    pub access: AccessMask,
    pub share_access: ShareAccess,
    /// CreateOptions, including those that the server forces.
    pub create_options: CreateOptions,
    pub durability: OpenDurability,
    pub create_guid: Option<CreateGuid>,
    /// Key of the lease that the open belongs to.
    pub lease_key: Option<LeaseKey>,
    /// Every write is synced before its response, because of a continuously available share or
    /// FILE_WRITE_THROUGH.
    pub stable_writes: bool,
    /// Open.ChannelSequence and the counts of outstanding requests.
    pub channel_sequence: Mutex<ChannelSequenceState>,
    pub requests: OpenRequests,
    /// Fields that requests change. Never locked across an await.
    pub state: Mutex<LocalOpenState>,
    /// Lets one QUERY_DIRECTORY run at a time.
    pub listing_lock: Semaphore,
    /// Shared by changes of the file while the open has no times to keep. Whatever sets or restores times holds it alone, because
    /// a change that is under way would overwrite them.
    pub times_lock: RwLock<()>,
    /// Result of the sync after the open was sealed: true if all its writes are stable.
    pub final_sync: tokio::sync::OnceCell<bool>,
    /// A request has named the open: its client has received the response to the CREATE.
    pub used: AtomicBool,
    /// Raised when the response that gave the open out was queued.
    pub response_queued: OnceSignal,
    /// Set by [`crate::caching::breaks::BreakSender::allow_breaks`].
    pub allows_breaks: AtomicBool,
}

impl LocalOpen {
    /// FileId.Persistent. Only an open with an [alias](open_alias) has another one than its id in the log.
    pub fn persistent_id(&self) -> u64 {
        let alias = self.create_guid.and_then(open_alias::from_create_guid);
        alias.unwrap_or(self.open_ref.open).0
    }

    /// True if the CREATE has made the open durable or persistent.
    pub fn is_reclaimable(&self) -> bool {
        self.durability != OpenDurability::None
    }

    /// True if the client has asked not to cache the file's data.
    pub fn is_unbuffered(&self) -> bool {
        self.create_options.contains(CreateOptions::NO_INTERMEDIATE_BUFFERING)
    }

    /// Access that the open's descriptor needs.
    pub fn descriptor_access(&self) -> OpenAccess {
        if self.directory {
            return OpenAccess::METADATA;
        }
        let write = self.access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
        let read = write || self.access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE);
        OpenAccess { read, write }
    }

    /// The security descriptor that applies to the file. `stored` is the one in the storage.
    pub fn security(&self, stored: Option<Bytes>) -> Option<Bytes> {
        match self.state.lock().location.path == self.root.as_str() {
            true => share_root_descriptor(stored),
            false => stored,
        }
    }

    /// Updates the open's location if a directory above it was renamed while it was open.
    pub fn follow_directory_renames(&self, state: &ClusterState) {
        let Some(record) = state.open_by_ref(self.open_ref) else { return };
        if record.former_path.is_none() {
            return;
        }
        let location = &mut self.state.lock().location;
        let has_same_name =
            location.parent == record.location.parent && location.name() == record.location.name();
        if has_same_name && *location != record.location {
            *location = record.location.clone();
        }
    }

    /// Records that a request has named the open.
    pub fn mark_used(&self) {
        self.used.store(true, Ordering::Relaxed);
    }

    /// True once a request has named the open.
    pub fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }
}

/// Fields of an open that requests change.
#[derive(Clone, Debug, Default)]
pub struct LocalOpenState {
    /// Location of the file, which a rename changes.
    pub location: FileLocation,
    /// FilePositionInformation.
    pub position: u64,
    /// The bits of FileModeInformation that a client can change.
    pub mode: u32,
    /// Times that changes through the open leave alone.
    pub frozen_times: FrozenTimes,
    /// Number of extended attributes that the client has read. Open.CurrentEaIndex, which begins
    /// with 1, is one more.
    pub eas_returned: usize,
    /// The directory listing in progress.
    pub search: Option<SearchState>,
    /// A break notification of the open's lease has followed the response to its reclaim.
    pub is_notified_since_reclaim: bool,
}

/// Open.EnumerationLocation and Open.EnumerationSearchPattern. A listing resumes by name, so that
/// another node can continue it.
#[derive(Clone, Debug, Default)]
pub struct SearchState {
    pub pattern: String,
    /// The last name that was sent to the client.
    pub last_name: Option<String>,
    /// No name follows the last one.
    pub end: bool,
}

impl SearchState {
    /// A listing that continues after a name, maybe one that another node has sent. Without a name
    /// it starts at the beginning.
    pub fn resumed(pattern: &str, last_name: &str) -> SearchState {
        SearchState {
            pattern: pattern.to_owned(),
            last_name: Some(last_name.to_owned()).filter(|name| !name.is_empty()),
            ..SearchState::default()
        }
    }
}
