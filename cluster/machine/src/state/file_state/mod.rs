//! The state of a file that is in use: its opens, leases, share modes, byte-range locks and waiting requests.
//!
//! All decisions about one file are methods of this value. They use no clock, no node and no other file.

mod byte_locks;
mod contention;
mod lease;
mod lease_break;
mod names;
mod open;
mod opens;
mod oplock;
mod share_modes;
mod sorted_locks;

use std::sync::{Arc, LazyLock};

use holdfast_proto::types::{FileKey, LeaseState, OpenId, ShareId};
use imbl::OrdSet;

use super::limits;
use super::wait::WaitNumber;
use crate::collections::{EmptyValue, LazyBox, SmallMap};
use crate::command::{DirectoryVersion, DutyId, FileLocation, IntentId, NodeIncarnation, OpenRef};
use crate::outcome::GrantBarrier;

pub use byte_locks::{ByteLock, is_addressable};
pub use contention::{ConflictResolution, Contender};
pub use lease::{BreakTimer, Lease, LeaseId, PendingBreak};
pub(crate) use names::DeletePendingName;
pub use open::{CloseCause, Open, OpenBinding};
use opens::OpenTable;
pub use oplock::{level_of_state, state_of_level};
pub use share_modes::{ShareMode, is_stat_only};
pub(crate) use sorted_locks::SortedLocks;

/// The state of one file while it is open, waited for, or about to be changed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FileState {
    pub(crate) directory: bool,
    pub(crate) directory_version: DirectoryVersion,
    pub(crate) opens: OpenTable,
    pub(crate) leases: LazyBox<LeaseTable>,
    pub(crate) locks: LazyBox<Vec<ByteLock>>,
    pub(crate) waiters: LazyBox<OrdSet<WaitNumber>>,
    /// The file is deleted with its last open, whatever its names. Set only before version 8 of the machine.
    pub(crate) delete_pending: bool,
    /// Names that are deleted with the last open by them.
    pub(crate) delete_pending_names: LazyBox<Vec<DeletePendingName>>,
    /// An intent is about to replace its content.
    pub(crate) overwriting: LazyBox<Option<IntentId>>,
    /// A rename or deletion of it is being carried out.
    pub(crate) duty: Option<DutyId>,
    /// Names whose last open is closed, and which are deleted as soon as nothing reserves them. At most one before
    /// version 8.
    pub(crate) queued_deletions: LazyBox<Vec<(ShareId, FileLocation)>>,
    /// The lease on the parent directory of the client that causes the pending rename or deletion. That change breaks
    /// all other leases on the directory.
    pub(crate) exempt_lease: LazyBox<Option<LeaseId>>,
}

type LeaseTable = SmallMap<LeaseId, Arc<Lease>>;

impl EmptyValue for LeaseTable {
    fn empty() -> &'static Self {
        static EMPTY: LazyLock<LeaseTable> = LazyLock::new(LeaseTable::default);
        &EMPTY
    }
}

impl EmptyValue for OrdSet<WaitNumber> {
    fn empty() -> &'static Self {
        static EMPTY: LazyLock<OrdSet<WaitNumber>> = LazyLock::new(OrdSet::new);
        &EMPTY
    }
}

// With the two counters of its `Arc`, a file's state fits the allocator's size class of 128 bytes.
const _: () = assert!(size_of::<FileState>() <= 112);

impl FileState {
    /// True for a directory.
    pub fn is_directory(&self) -> bool {
        self.directory
    }

    /// True if the file is open with DELETE access.
    pub(crate) fn may_be_deleted(&self) -> bool {
        self.opens.any_may_delete()
    }

    /// The step on the storage that is being carried out.
    pub fn duty(&self) -> Option<DutyId> {
        self.duty
    }

    /// True while a CREATE is about to replace its content.
    pub fn is_being_overwritten(&self) -> bool {
        self.overwriting.is_some()
    }

    /// The opens of the file, by id.
    pub fn opens(&self) -> impl Iterator<Item = &Open> {
        self.opens.iter()
    }

    /// True if no more requests may wait for the file.
    pub fn has_max_waiters(&self) -> bool {
        self.waiters.len() >= limits::FILE_WAITS
    }

    pub fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    pub fn open_count(&self) -> usize {
        self.opens.len()
    }

    /// An open of the file, by id.
    pub fn open(&self, id: OpenId) -> Option<&Open> {
        self.opens.get(id)
    }

    /// An open, to change what is neither its lease, nor its share mode, nor its binding.
    pub(crate) fn open_mut(&mut self, id: OpenId) -> Option<&mut Open> {
        self.opens.get_mut(id)
    }

    /// The incarnations that serve an open of the file, in order.
    pub fn serving_incarnations(&self) -> Vec<NodeIncarnation> {
        self.opens.incarnations()
    }

    /// The incarnations that must drain before a grant to `open` is answered. None if no other open is served.
    pub(crate) fn barrier(&self, file: FileKey, open: OpenRef, index: u64) -> GrantBarrier {
        let has_other_opens = self.opens.has_other_bound_open(open.open);
        let nodes = if has_other_opens { self.serving_incarnations() } else { Vec::new() };
        GrantBarrier { file, index, nodes }
    }

    /// The barrier for what an open holds: a lease with READ, or byte-range locks. Empty if its barriers were passed
    /// before, and for the lease of a directory.
    pub(crate) fn grant_barrier(&self, file: FileKey, id: OpenId, index: u64) -> GrantBarrier {
        let empty = GrantBarrier { file, index, nodes: Vec::new() };
        let Some(open) = self.open(id).filter(|open| !open.barrier_passed) else { return empty };
        let reads = !self.directory
            && open
                .lease_id()
                .and_then(|lease| self.lease(lease))
                .is_some_and(|lease| lease.state.contains(LeaseState::READ));
        if reads || self.locks.iter().any(|lock| lock.open == id) {
            self.barrier(file, open.open_ref(), index)
        } else {
            empty
        }
    }

    /// True if the file is not in use any more.
    pub(crate) fn is_idle(&self) -> bool {
        self.opens.is_empty()
            && self.waiters.is_empty()
            && self.overwriting.is_none()
            && self.duty.is_none()
            && self.queued_deletions.is_empty()
    }
}
