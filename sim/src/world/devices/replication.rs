//! The two copies of a replicated device, which behave like DRBD's with the fencing policy `resource-and-stonith`.
//!
//! The data exists only once, in the volume. This module tracks which copy would have it.

use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_device::{CopyState, LocalChanges};

use crate::event::SimTime;

const RESYNC_DURATION: Duration = Duration::from_millis(300);

/// The other one of the hosts 1 and 2.
pub fn peer_of(host: u64) -> u64 {
    3 - host
}

#[derive(Default)]
pub struct Replication {
    copies: [DeviceCopy; 2],
    link: Link,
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
    connects_with: Option<LocalChanges>,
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

    /// False while the I/O of the host's mount is suspended.
    pub fn may_write(&self, host: u64) -> bool {
        self.is_in_sync() || self.copy(host).writes_alone
    }

    pub fn copy_state(&self, host: u64) -> CopyState {
        match self.link {
            Link::InSync => CopyState::InSync,
            _ if self.is_inconsistent(host) => CopyState::LocalBehind,
            Link::Resyncing { .. } => CopyState::PeerBehind,
            Link::Disconnected if self.copy(host).writes_alone => CopyState::PeerBehind,
            Link::Disconnected => CopyState::Unknown,
        }
    }

    /// Has no effect on a host that tries to connect already.
    pub fn start_connecting(&mut self, host: u64, local_changes: LocalChanges) {
        self.copy_mut(host).connects_with.get_or_insert(local_changes);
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
        self.copy_mut(peer_of(host)).lacks_writes = true;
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
        let are_both_connecting = self.copies.iter().all(|copy| copy.connects_with.is_some());
        match self.link {
            _ if !has_path => self.link = Link::Disconnected,
            Link::Disconnected if are_both_connecting => self.connect(now, has_mount),
            Link::Resyncing { target, until } if until <= now => self.finish_resync(target),
            Link::Disconnected | Link::Resyncing { .. } | Link::InSync => {}
        }
    }

    fn connect(&mut self, now: SimTime, has_mount: impl Fn(u64) -> bool) {
        let discards = |host| self.copy(host).connects_with == Some(LocalChanges::Discard);
        let is_older = |host| {
            let own = self.copy(host);
            let peer = self.copy(peer_of(host));
            let loses_split_brain = discards(host) && !discards(peer_of(host));
            own.is_inconsistent || peer.has_changes && (!own.has_changes || loses_split_brain)
        };
        let are_equal = self.copies.iter().all(|copy| !copy.has_changes && !copy.is_inconsistent);
        let target = [1, 2].into_iter().filter(|host| is_older(*host));
        let target = target.max_by_key(|host| self.is_inconsistent(*host));
        self.link = match target {
            Some(target) if !has_mount(target) => {
                sometimes!("split_brain_is_resolved_by_the_log", self.copy(target).has_changes);
                self.copy_mut(target).is_inconsistent = true;
                self.copy_mut(peer_of(target)).writes_alone = has_mount(peer_of(target));
                Link::Resyncing { target, until: now + RESYNC_DURATION }
            }
            None if are_equal && !(has_mount(1) && has_mount(2)) => Link::InSync,
            Some(_) | None => Link::Disconnected,
        };
        let connects_with = (self.link != Link::Disconnected).then_some(LocalChanges::Keep);
        self.copies.iter_mut().for_each(|copy| copy.connects_with = connects_with);
    }

    fn finish_resync(&mut self, target: u64) {
        let lacks_writes = self.lacks_writes(peer_of(target));
        for copy in &mut self.copies {
            let connects_with = copy.connects_with;
            *copy = DeviceCopy { lacks_writes, connects_with, ..DeviceCopy::default() };
        }
        self.link = Link::InSync;
    }
}
