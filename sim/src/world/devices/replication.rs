//! The two copies of a replicated device, which behave like DRBD's with the fencing policy `resource-and-stonith`.
//!
//! The data exists only once, in the volume. This module tracks which copy would have it.

use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_device::{CopyPolicy, CopyState, GenerationStamp};

use crate::event::SimTime;

const RESYNC_DURATION: Duration = Duration::from_millis(300);
/// After this time a primary drops a peer whose disk completes no write.
const PEER_DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// The other one of the hosts 1 and 2.
pub fn peer_of(host: u64) -> u64 {
    3 - host
}

#[derive(Default)]
pub struct Replication {
    copies: [DeviceCopy; 2],
    link: Link,
    /// Disks that were taken out of their hosts with the only current copy.
    removed_disks: [Option<DeviceCopy>; 2],
}

#[derive(Default)]
struct DeviceCopy {
    /// The other host has completed writes that this copy lacks. Only the simulation knows that.
    lacks_writes: bool,
    /// The device's metadata says that this copy has changed since both were equal.
    has_changes: bool,
    /// A resynchronization to this copy has begun, and has not ended.
    is_inconsistent: bool,
    /// The host completes writes without its peer.
    writes_alone: bool,
    /// `None` while the host does not try to connect.
    connects_with: Option<CopyPolicy>,
    /// The device's metadata calls the copy outdated.
    is_marked_outdated: bool,
    stamp: Option<GenerationStamp>,
    progress: u64,
    /// The disk is new, and no resynchronization to it has begun.
    is_empty: bool,
    /// The start and the end of a time in which the disk completes nothing.
    hang: Option<(SimTime, SimTime)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Link {
    #[default]
    Disconnected,
    Resyncing {
        target: u64,
        until: SimTime,
    },
    InSync,
}

impl Replication {
    fn copy(&self, host: u64) -> &DeviceCopy {
        &self.copies[host as usize - 1]
    }

    fn copy_mut(&mut self, host: u64) -> &mut DeviceCopy {
        &mut self.copies[host as usize - 1]
    }

    pub fn is_in_sync(&self) -> bool {
        self.link == Link::InSync
    }

    pub fn is_inconsistent(&self, host: u64) -> bool {
        self.copy(host).is_inconsistent
    }

    pub fn lacks_writes(&self, host: u64) -> bool {
        self.copy(host).lacks_writes
    }

    pub fn is_connected(&self) -> bool {
        self.link != Link::Disconnected
    }

    pub fn is_marked_outdated(&self, host: u64) -> bool {
        self.copy(host).is_marked_outdated
    }

    pub fn is_confirmed_by_peer(&self, host: u64) -> bool {
        self.is_connected() && !self.is_inconsistent(host)
    }

    /// False while the I/O of the host's mount is suspended, or waits for the peer's disk.
    pub fn may_write(&self, host: u64) -> bool {
        let waits_for_peer = self.is_connected() && self.copy(peer_of(host)).hang.is_some();
        !waits_for_peer && (self.is_in_sync() || self.copy(host).writes_alone)
    }

    pub fn copy_state(&self, host: u64) -> CopyState {
        match self.link {
            Link::InSync => CopyState::InSync,
            _ if self.is_inconsistent(host) || self.is_marked_outdated(host) => {
                CopyState::LocalBehind
            }
            Link::Resyncing { .. } => CopyState::PeerBehind,
            Link::Disconnected if self.copy(host).writes_alone => CopyState::PeerBehind,
            Link::Disconnected => CopyState::Unknown,
        }
    }

    pub fn apply_policy(&mut self, host: u64, policy: CopyPolicy) {
        let is_connected = self.is_connected();
        let copy = self.copy_mut(host);
        match policy {
            CopyPolicy::Isolate => return self.disconnect(host),
            _ if is_connected => return,
            CopyPolicy::Keep => {}
            CopyPolicy::Outdate | CopyPolicy::Discard => copy.is_marked_outdated = true,
            CopyPolicy::Overwrite => copy.is_inconsistent = true,
        }
        copy.connects_with = Some(policy);
    }

    pub fn stamp(&self, host: u64) -> Option<GenerationStamp> {
        self.copy(host).stamp
    }

    pub fn write_stamp(&mut self, host: u64, stamp: GenerationStamp) {
        self.copy_mut(host).stamp = Some(stamp);
        if self.is_connected() {
            self.copy_mut(peer_of(host)).stamp = Some(stamp);
        }
    }

    pub fn progress(&self, host: u64) -> u64 {
        self.copy(host).progress
    }

    pub fn write_progress(&mut self, host: u64, counter: u64) {
        self.copy_mut(host).progress = counter;
        if self.is_connected() {
            self.copy_mut(peer_of(host)).progress = counter;
        }
    }

    pub fn hang_disk(&mut self, host: u64, now: SimTime, until: SimTime) {
        self.copy_mut(host).hang = Some((now, until));
    }

    /// Gives a host without power an empty disk. True if the old one is kept, because no other copy has every write.
    pub fn replace_disk(&mut self, host: u64) -> bool {
        let empty = DeviceCopy {
            lacks_writes: true,
            is_inconsistent: true,
            is_empty: true,
            ..DeviceCopy::default()
        };
        let old = std::mem::replace(self.copy_mut(host), empty);
        let peer = self.copy(peer_of(host));
        let is_needed = (peer.lacks_writes || peer.is_inconsistent) && !old.lacks_writes;
        if is_needed {
            self.removed_disks[host as usize - 1] = Some(old);
        }
        is_needed
    }

    /// Gives a host without power the disk back that was kept.
    pub fn return_disk(&mut self, host: u64) {
        if let Some(old) = self.removed_disks[host as usize - 1].take() {
            *self.copy_mut(host) = DeviceCopy { has_changes: true, hang: None, ..old };
        }
    }

    /// Drops the connection. The host stays disconnected until it is told otherwise.
    pub fn disconnect(&mut self, host: u64) {
        self.link = Link::Disconnected;
        self.copy_mut(host).connects_with = None;
    }

    /// The log has confirmed the host as the owner. A copy that is being resynchronized keeps its connection.
    pub fn begin_writing_alone(&mut self, host: u64) {
        let copy = self.copy_mut(host);
        copy.writes_alone = true;
        copy.has_changes = true;
    }

    /// Clients use the host's mount. Only their writes count as lost, not those of a mount that is never served.
    pub fn record_client_writes(&mut self, host: u64) {
        if self.copy(host).writes_alone && !self.is_connected() {
            self.copy_mut(peer_of(host)).lacks_writes = true;
        }
    }

    pub fn record_unmount(&mut self, host: u64) {
        self.copy_mut(host).writes_alone = false;
    }

    /// Writes that were never completed have reached this copy alone.
    pub fn record_failed_writes(&mut self, host: u64) {
        self.copy_mut(host).has_changes = true;
    }

    /// Connects, resynchronizes or disconnects. `has_mount` tells whether a host is a primary.
    pub fn advance(&mut self, now: SimTime, has_path: bool, has_mount: impl Fn(u64) -> bool) {
        for copy in &mut self.copies {
            copy.hang.take_if(|(_, until)| *until <= now);
        }
        let are_both_connecting =
            self.copies.iter().all(|copy| copy.connects_with.is_some() && copy.hang.is_none());
        let is_dropped = |host| {
            let is_overdue = |(since, _): (SimTime, SimTime)| since + PEER_DISK_TIMEOUT <= now;
            has_mount(peer_of(host)) && self.copy(host).hang.is_some_and(is_overdue)
        };
        match self.link {
            _ if !has_path || is_dropped(1) || is_dropped(2) => self.link = Link::Disconnected,
            Link::Disconnected if are_both_connecting => self.connect(now, has_mount),
            Link::Resyncing { target, until } if until <= now => self.finish_resync(target),
            Link::Disconnected | Link::Resyncing { .. } | Link::InSync => {}
        }
    }

    fn connect(&mut self, now: SimTime, has_mount: impl Fn(u64) -> bool) {
        let discards = |host| self.copy(host).connects_with == Some(CopyPolicy::Discard);
        let is_older = |host| {
            let own = self.copy(host);
            let peer = self.copy(peer_of(host));
            let loses_split_brain = discards(host) && !discards(peer_of(host));
            own.is_inconsistent || peer.has_changes && (!own.has_changes || loses_split_brain)
        };
        let are_equal = self.copies.iter().all(|copy| !copy.has_changes && !copy.is_inconsistent);
        let target = [1, 2].into_iter().filter(|host| is_older(*host));
        // The helper fills an empty disk only from a server. An administrator also connects it to an outdated copy here, so
        // that the generation is needed.
        let may_fill = |source| {
            has_mount(source) || self.copy(source).connects_with == Some(CopyPolicy::Outdate)
        };
        let target = target.max_by_key(|host| self.is_inconsistent(*host));
        let target = target.filter(|host| !self.copy(*host).is_empty || may_fill(peer_of(*host)));
        self.link = match target {
            Some(target) if !has_mount(target) && !self.is_inconsistent(peer_of(target)) => {
                sometimes!("split_brain_is_resolved_by_the_log", self.copy(target).has_changes);
                self.copy_mut(target).is_inconsistent = true;
                self.copy_mut(target).is_empty = false;
                self.copy_mut(peer_of(target)).writes_alone = has_mount(peer_of(target));
                Link::Resyncing { target, until: now + RESYNC_DURATION }
            }
            None if are_equal && !(has_mount(1) && has_mount(2)) => Link::InSync,
            Some(_) | None => Link::Disconnected,
        };
        let connects_with = self.is_connected().then_some(CopyPolicy::Keep);
        let is_in_sync = self.is_in_sync();
        for copy in &mut self.copies {
            copy.connects_with = connects_with;
            copy.is_marked_outdated &= !is_in_sync;
        }
    }

    fn finish_resync(&mut self, target: u64) {
        let DeviceCopy { lacks_writes, stamp, progress, .. } = *self.copy(peer_of(target));
        for copy in &mut self.copies {
            let DeviceCopy { connects_with, hang, .. } = *copy;
            *copy = DeviceCopy {
                lacks_writes,
                stamp,
                progress,
                connects_with,
                hang,
                ..DeviceCopy::default()
            };
        }
        self.link = Link::InSync;
    }
}
