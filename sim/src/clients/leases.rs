//! The leases of a client, and its cache. It keeps blocks that it has read or written as long as the lease
//! includes READ.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags};
use holdfast_proto::msg::oplock_break::LeaseBreakNotification;
use holdfast_proto::types::{FileId, LeaseKey, LeaseState};
use tokio::time::Instant;

use crate::event::{BlockAddress, ClientEvent, OperationId, SimHandleId, Stamp};

/// If the response that grants a lease takes longer than this, a notification may come before it.
const GRANT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct ClientLease {
    state: LeaseState,
    /// None until the server has sent one.
    epoch: Option<u16>,
    /// Counts events that may have made cached data stale.
    cache_version: u64,
    cached: BTreeMap<u32, Stamp>,
    /// Since when the client waits for the first response about the lease, on the connection on which it asked.
    requested_at: Option<Instant>,
    /// Number of breaks that arrived and are not processed yet.
    deferred_breaks: u32,
    /// Blocks that are written in the cache, but not at the server.
    dirty: BTreeMap<u32, DirtyBlock>,
    /// Number of such blocks that are being written to the server.
    writes_in_flight: u32,
}

/// A block in the cache that the client must still write to the server.
#[derive(Clone, Debug)]
pub struct DirtyBlock {
    pub handle: SimHandleId,
    pub file_id: FileId,
    pub block: BlockAddress,
    pub op: OperationId,
    pub stamp: Stamp,
    /// True if the block was sent before. The outcome is unknown.
    pub was_sent: bool,
}

/// A client's leases, by key.
#[derive(Default)]
pub struct LeaseCache {
    leases: BTreeMap<LeaseKey, ClientLease>,
    /// True if the client handles leases like Linux.
    linux: bool,
    /// True if the client takes long to write its cache back.
    slow: bool,
}

impl LeaseCache {
    pub fn new(linux: bool, slow: bool) -> LeaseCache {
        LeaseCache { leases: BTreeMap::new(), linux, slow: slow && !linux }
    }

    pub fn is_slow(&self) -> bool {
        self.slow
    }

    pub fn is_linux(&self) -> bool {
        self.linux
    }

    /// Writes a block only to the cache. Returns false if the lease does not allow it or is about to end.
    pub fn buffer_write(&mut self, key: LeaseKey, dirty: DirtyBlock) -> bool {
        let Some(lease) = self.leases.get_mut(&key) else { return false };
        let is_allowed = lease.state.contains(LeaseState::WRITE)
            && lease.deferred_breaks == 0
            && lease.writes_in_flight == 0;
        if is_allowed {
            lease.cached.remove(&dirty.block.index);
            lease.dirty.insert(dirty.block.index, dirty);
        }
        is_allowed
    }

    pub fn is_block_dirty(&self, key: LeaseKey, index: u32) -> bool {
        self.leases.get(&key).is_some_and(|lease| lease.dirty.contains_key(&index))
    }

    /// True while blocks must still be written to the server.
    pub fn has_dirty_blocks(&self, key: LeaseKey) -> bool {
        self.leases
            .get(&key)
            .is_some_and(|lease| !lease.dirty.is_empty() || lease.writes_in_flight > 0)
    }

    /// Takes the next block to write to the server.
    pub fn take_dirty_block(&mut self, key: LeaseKey) -> Option<DirtyBlock> {
        let lease = self.leases.get_mut(&key)?;
        let (_, dirty) = lease.dirty.pop_first()?;
        lease.writes_in_flight += 1;
        Some(dirty)
    }

    /// Ends the write of a block. `retry` is the block if it must be written again. Returns true if no block is
    /// left.
    pub fn finish_write_back(&mut self, key: LeaseKey, retry: Option<DirtyBlock>) -> bool {
        let Some(lease) = self.leases.get_mut(&key) else { return false };
        lease.writes_in_flight = lease.writes_in_flight.saturating_sub(1);
        lease.dirty.extend(retry.map(|dirty| (dirty.block.index, dirty)));
        lease.dirty.is_empty() && lease.writes_in_flight == 0
    }

    /// Sets the new FileId after the open was reclaimed.
    pub fn update_file_id(&mut self, key: LeaseKey, file_id: FileId) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.dirty.values_mut().for_each(|dirty| dirty.file_id = file_id);
        }
    }

    /// Counts a break that arrived and will be processed later.
    pub fn defer_break(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.deferred_breaks += 1;
        }
    }

    /// Ends the wait of such a break. It is processed now, or has become void.
    pub fn end_deferred_break(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.deferred_breaks = lease.deferred_breaks.saturating_sub(1);
        }
    }

    /// True while a break is not processed yet.
    pub fn has_deferred_break(&self, key: LeaseKey) -> bool {
        self.leases.get(&key).is_some_and(|lease| lease.deferred_breaks > 0)
    }

    /// Prepares for a lease that the client is about to request.
    pub fn expect_grant(&mut self, key: LeaseKey) {
        self.leases.entry(key).or_default().requested_at = Some(Instant::now());
    }

    /// Prepares for a lease that the client has requested on an earlier connection. The server may have granted it
    /// then.
    pub fn expect_replayed_grant(&mut self, key: LeaseKey) {
        self.leases.entry(key).or_default();
    }

    /// True if the response that grants the lease is still to come.
    pub fn is_grant_pending(&self, key: LeaseKey) -> bool {
        let requested_at = self.leases.get(&key).and_then(|lease| lease.requested_at);
        requested_at.is_some_and(|requested_at| requested_at.elapsed() < GRANT_TIMEOUT)
    }

    pub fn forget(&mut self, key: LeaseKey) {
        self.leases.remove(&key);
    }

    /// Records the lease in the response to a CREATE.
    pub fn on_granted(&mut self, context: &LeaseContext, record: impl Fn(ClientEvent)) {
        let linux = self.linux;
        let Some(lease) = self.leases.get_mut(&context.lease_key) else { return };
        lease.requested_at = None;
        let epoch = context.v2.map_or(0, |v2| v2.epoch);
        let key = context.lease_key;
        let state = context.lease_state;
        record(ClientEvent::LeaseGranted { key, state, epoch });
        if linux {
            return lease.on_granted_to_linux(context.flags, state, epoch);
        }
        if lease.epoch.is_none_or(|known| epoch >= known) {
            lease.state = state;
            lease.epoch = Some(epoch);
        }
        lease.invalidate();
    }

    /// Records a lease break. Returns the state to acknowledge, or none if the lease is unknown.
    pub fn on_break(
        &mut self,
        notification: &LeaseBreakNotification,
        record: impl Fn(ClientEvent),
    ) -> Option<LeaseState> {
        let linux = self.linux;
        let lease = self.leases.get_mut(&notification.lease_key)?;
        let epoch = notification.new_epoch;
        sometimes!("break_is_received_again", lease.epoch == Some(epoch));
        record(ClientEvent::BreakReceived {
            key: notification.lease_key,
            from: notification.current_lease_state,
            to: notification.new_lease_state,
            epoch,
        });
        let is_new_epoch = lease.epoch.is_none_or(|known| epoch > known);
        if is_new_epoch {
            lease.state = notification.new_lease_state;
            lease.epoch = Some(epoch);
        }
        // Linux ignores a break with an epoch that it knows already, and acknowledges it.
        if is_new_epoch || !linux {
            lease.invalidate();
        }
        Some(lease.state)
    }

    /// Gives the lease up: its break may have timed out ([MS-SMB2] 3.2.5.19.4).
    pub fn on_acknowledgement_refused(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.state = LeaseState::NONE;
            lease.invalidate();
        }
    }

    /// Empties the cache. After a lost connection, cached data may be stale.
    pub fn purge(&mut self) {
        for lease in self.leases.values_mut() {
            lease.requested_at = None;
            lease.invalidate();
        }
    }

    pub fn epoch(&self, key: LeaseKey) -> u16 {
        self.leases.get(&key).and_then(|lease| lease.epoch).unwrap_or(0)
    }

    /// The lease state that the server last sent.
    pub fn state(&self, key: LeaseKey) -> LeaseState {
        self.leases.get(&key).map(|lease| lease.state).unwrap_or_default()
    }

    /// Number of events that may have made cached data stale. Pass it to `cache_block`: data read before such an event
    /// must not be cached after it.
    pub fn cache_version(&self, key: LeaseKey) -> u64 {
        self.leases.get(&key).map_or(0, |lease| lease.cache_version)
    }

    /// The cached contents of a block.
    pub fn cached_block(&self, key: LeaseKey, block: u32) -> Option<Stamp> {
        self.leases.get(&key)?.cached.get(&block).copied()
    }

    /// Caches a block if the lease includes READ and no event came since `cache_version` was read.
    pub fn cache_block(&mut self, key: LeaseKey, block: u32, stamp: Stamp, cache_version: u64) {
        if let Some(lease) = self.leases.get_mut(&key)
            && lease.cache_version == cache_version
            && lease.state.contains(LeaseState::READ)
        {
            lease.cached.insert(block, stamp);
        }
    }

    /// Drops a cached block that the client is about to write.
    pub fn drop_block(&mut self, key: LeaseKey, block: u32) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.cached.remove(&block);
        }
    }
}

impl ClientLease {
    /// Linux accepts the epoch of every response, and the state unless a break is in flight. It keeps its cache,
    /// unless the epoch shows that it missed a change.
    fn on_granted_to_linux(&mut self, flags: LeaseFlags, state: LeaseState, epoch: u16) {
        let before = self.epoch.replace(epoch);
        if flags.contains(LeaseFlags::BREAK_IN_PROGRESS) {
            sometimes!("linux_opens_again_while_its_lease_breaks");
            return;
        }
        let expected = u16::from(state != self.state);
        let missed = before.is_none_or(|before| epoch > before.saturating_add(expected));
        if missed || !state.contains(LeaseState::READ) {
            self.invalidate();
        }
        self.state = state;
    }

    fn invalidate(&mut self) {
        self.cache_version += 1;
        self.cached.clear();
    }
}
