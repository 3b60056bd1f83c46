//! The leases of a client, and its cache. It keeps blocks that it has read or written as long as the lease
//! includes READ.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags};
use holdfast_proto::msg::oplock_break::LeaseBreakNotification;
use holdfast_proto::types::{FileId, LeaseKey, LeaseState};
use tokio::time::Instant;

use crate::event::{Block, ClientEvent, HandleId, OpNumber, Stamp};

/// If the response that grants a lease takes longer than this, a notification may come before it.
const GRANTED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Lease {
    state: LeaseState,
    /// None until the server has sent one.
    epoch: Option<u16>,
    /// Counts events that may have made cached data stale.
    turns: u64,
    cached: BTreeMap<u32, Stamp>,
    /// Since when the client waits for the first response about the lease, on the connection on which it asked.
    asked_for: Option<Instant>,
    /// Number of breaks that arrived and are not processed yet.
    waiting: u32,
    /// Blocks that are written in the cache, but not at the server.
    kept: BTreeMap<u32, Kept>,
    /// Number of such blocks that are being written to the server.
    leaving: u32,
}

/// A block in the cache that the client must still write to the server.
#[derive(Clone, Debug)]
pub struct Kept {
    pub handle: HandleId,
    pub file_id: FileId,
    pub block: Block,
    pub op: OpNumber,
    pub stamp: Stamp,
    /// True if the block was sent before. The outcome is unknown.
    pub sent: bool,
}

/// A client's leases, by key.
#[derive(Default)]
pub struct Leases {
    leases: BTreeMap<LeaseKey, Lease>,
    /// True if the client handles leases like Linux.
    linux: bool,
    /// True if the client takes long to write its cache back.
    slow: bool,
}

impl Leases {
    pub fn new(linux: bool, slow: bool) -> Leases {
        Leases { leases: BTreeMap::new(), linux, slow: slow && !linux }
    }

    pub fn is_slow(&self) -> bool {
        self.slow
    }

    pub fn is_linux(&self) -> bool {
        self.linux
    }

    /// Writes a block only to the cache. Returns false if the lease does not allow it or is about to end.
    pub fn keep_back(&mut self, key: LeaseKey, kept: Kept) -> bool {
        let Some(lease) = self.leases.get_mut(&key) else { return false };
        let may =
            lease.state.contains(LeaseState::WRITE) && lease.waiting == 0 && lease.leaving == 0;
        if may {
            lease.cached.remove(&kept.block.index);
            lease.kept.insert(kept.block.index, kept);
        }
        may
    }

    pub fn keeps_block(&self, key: LeaseKey, index: u32) -> bool {
        self.leases.get(&key).is_some_and(|lease| lease.kept.contains_key(&index))
    }

    /// True while blocks must still be written to the server.
    pub fn keeps_back(&self, key: LeaseKey) -> bool {
        self.leases.get(&key).is_some_and(|lease| !lease.kept.is_empty() || lease.leaving > 0)
    }

    /// Takes the next block to write to the server.
    pub fn next_kept(&mut self, key: LeaseKey) -> Option<Kept> {
        let lease = self.leases.get_mut(&key)?;
        let (_, kept) = lease.kept.pop_first()?;
        lease.leaving += 1;
        Some(kept)
    }

    /// Ends the write of a block. `back` is the block if it must be written again. Returns true if no block is
    /// left.
    pub fn left(&mut self, key: LeaseKey, back: Option<Kept>) -> bool {
        let Some(lease) = self.leases.get_mut(&key) else { return false };
        lease.leaving = lease.leaving.saturating_sub(1);
        lease.kept.extend(back.map(|kept| (kept.block.index, kept)));
        lease.kept.is_empty() && lease.leaving == 0
    }

    /// Sets the new FileId after the open was reclaimed.
    pub fn given_back(&mut self, key: LeaseKey, file_id: FileId) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.kept.values_mut().for_each(|kept| kept.file_id = file_id);
        }
    }

    /// Counts a break that arrived and will be processed later.
    pub fn put_off(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.waiting += 1;
        }
    }

    /// Ends the wait of such a break. It is processed now, or has become void.
    pub fn take_up(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.waiting = lease.waiting.saturating_sub(1);
        }
    }

    /// True while a break is not processed yet.
    pub fn is_waiting(&self, key: LeaseKey) -> bool {
        self.leases.get(&key).is_some_and(|lease| lease.waiting > 0)
    }

    /// Prepares for a lease that the client is about to request.
    pub fn expect(&mut self, key: LeaseKey) {
        self.leases.entry(key).or_default().asked_for = Some(Instant::now());
    }

    /// Prepares for a lease that the client has requested on an earlier connection. The server may have granted it then.
    pub fn expect_again(&mut self, key: LeaseKey) {
        self.leases.entry(key).or_default();
    }

    /// True if the response that grants the lease is still to come.
    pub fn is_expected(&self, key: LeaseKey) -> bool {
        let asked = self.leases.get(&key).and_then(|lease| lease.asked_for);
        asked.is_some_and(|asked| asked.elapsed() < GRANTED_WITHIN)
    }

    pub fn forget(&mut self, key: LeaseKey) {
        self.leases.remove(&key);
    }

    /// Records the lease in the response to a CREATE.
    pub fn granted(&mut self, context: &LeaseContext, tell: impl Fn(ClientEvent)) {
        let linux = self.linux;
        let Some(lease) = self.leases.get_mut(&context.lease_key) else { return };
        lease.asked_for = None;
        let epoch = context.v2.map_or(0, |v2| v2.epoch);
        let key = context.lease_key;
        let state = context.lease_state;
        tell(ClientEvent::LeaseSeen { key, state, epoch });
        if linux {
            return lease.granted_to_linux(context.flags, state, epoch);
        }
        if lease.epoch.is_none_or(|known| epoch >= known) {
            lease.state = state;
            lease.epoch = Some(epoch);
        }
        lease.turn();
    }

    /// Records a lease break. Returns the state to acknowledge, or none if the lease is unknown.
    pub fn broken(
        &mut self,
        notification: &LeaseBreakNotification,
        tell: impl Fn(ClientEvent),
    ) -> Option<LeaseState> {
        let linux = self.linux;
        let lease = self.leases.get_mut(&notification.lease_key)?;
        let epoch = notification.new_epoch;
        sometimes!("break_is_received_again", lease.epoch == Some(epoch));
        tell(ClientEvent::BreakReceived {
            key: notification.lease_key,
            from: notification.current_lease_state,
            to: notification.new_lease_state,
            epoch,
        });
        let is_news = lease.epoch.is_none_or(|known| epoch > known);
        if is_news {
            lease.state = notification.new_lease_state;
            lease.epoch = Some(epoch);
        }
        // Linux ignores a break with an epoch that it knows already, and acknowledges it.
        if is_news || !linux {
            lease.turn();
        }
        Some(lease.state)
    }

    /// Gives the lease up: its break may have timed out ([MS-SMB2] 3.2.5.19.4).
    pub fn acknowledgement_refused(&mut self, key: LeaseKey) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.state = LeaseState::NONE;
            lease.turn();
        }
    }

    /// Empties the cache. After a lost connection, cached data may be stale.
    pub fn purge(&mut self) {
        for lease in self.leases.values_mut() {
            lease.asked_for = None;
            lease.turn();
        }
    }

    pub fn epoch(&self, key: LeaseKey) -> u16 {
        self.leases.get(&key).and_then(|lease| lease.epoch).unwrap_or(0)
    }

    /// The lease state that the server last sent.
    pub fn state(&self, key: LeaseKey) -> LeaseState {
        self.leases.get(&key).map(|lease| lease.state).unwrap_or_default()
    }

    /// Number of events that may have made cached data stale. Pass it to `keep`: data read before such an event
    /// must not be cached after it.
    pub fn turns(&self, key: LeaseKey) -> u64 {
        self.leases.get(&key).map_or(0, |lease| lease.turns)
    }

    /// The cached contents of a block.
    pub fn cached(&self, key: LeaseKey, block: u32) -> Option<Stamp> {
        self.leases.get(&key)?.cached.get(&block).copied()
    }

    /// Caches a block if the lease includes READ and no event came since `turns` was read.
    pub fn keep(&mut self, key: LeaseKey, block: u32, stamp: Stamp, turns: u64) {
        if let Some(lease) = self.leases.get_mut(&key)
            && lease.turns == turns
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

impl Lease {
    /// Linux accepts the epoch of every response, and the state unless a break is under way. It keeps its
    /// cache, unless the epoch shows that it missed a change.
    fn granted_to_linux(&mut self, flags: LeaseFlags, state: LeaseState, epoch: u16) {
        let before = self.epoch.replace(epoch);
        if flags.contains(LeaseFlags::BREAK_IN_PROGRESS) {
            sometimes!("linux_opens_again_while_its_lease_breaks");
            return;
        }
        let expected = u16::from(state != self.state);
        let missed = before.is_none_or(|before| epoch > before.saturating_add(expected));
        if missed || !state.contains(LeaseState::READ) {
            self.turn();
        }
        self.state = state;
    }

    fn turn(&mut self) {
        self.turns += 1;
        self.cached.clear();
    }
}
