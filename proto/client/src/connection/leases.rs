//! The leases of a client, and its cache. It keeps blocks that it has read or written as long as the lease
//! includes READ ([MS-SMB2] 3.2.5.19.2).

use std::collections::BTreeMap;

use holdfast_proto::msg::create::LeaseContext;
use holdfast_proto::msg::oplock_break::LeaseBreakNotification;
use holdfast_proto::types::{LeaseKey, LeaseState};
use tokio::time::Instant;

/// Contents of a cached block: the stamp that its writer filled it with.
pub type CachedBlock = u64;

#[derive(Default)]
struct CachedLease {
    state: LeaseState,
    /// None until the server has sent one.
    epoch: Option<u16>,
    /// Counts events that may have made cached data stale.
    invalidations: u64,
    cached: BTreeMap<u32, CachedBlock>,
}

impl CachedLease {
    fn invalidate(&mut self) {
        self.invalidations += 1;
        self.cached.clear();
    }
}

/// A client's leases, by key.
#[derive(Default)]
pub struct LeaseCache {
    leases: BTreeMap<LeaseKey, CachedLease>,
    /// Number of notifications that concerned a lease of this client.
    pub breaks: u64,
    /// When the last of them arrived.
    pub last_break: Option<Instant>,
}

impl LeaseCache {
    /// Prepares for a lease that the client is about to request.
    pub fn register(&mut self, key: LeaseKey) {
        self.leases.entry(key).or_default();
    }

    pub fn unregister(&mut self, key: LeaseKey) {
        self.leases.remove(&key);
    }

    /// Records the lease in the response to a CREATE.
    pub fn record_grant(&mut self, context: &LeaseContext) {
        let Some(lease) = self.leases.get_mut(&context.lease_key) else { return };
        let epoch = context.v2.map_or(0, |v2| v2.epoch);
        if lease.epoch.is_none_or(|current| epoch >= current) {
            lease.state = context.lease_state;
            lease.epoch = Some(epoch);
        }
        lease.invalidate();
    }

    /// Records a lease break. Returns the state to acknowledge, or none if the lease is unknown.
    pub fn record_break(&mut self, notification: &LeaseBreakNotification) -> Option<LeaseState> {
        let lease = self.leases.get_mut(&notification.lease_key)?;
        self.breaks += 1;
        self.last_break = Some(Instant::now());
        let epoch = notification.new_epoch;
        if lease.epoch.is_none_or(|current| epoch > current) {
            lease.state = notification.new_lease_state;
            lease.epoch = Some(epoch);
        }
        lease.invalidate();
        Some(lease.state)
    }

    /// Empties the cache. After a lost connection, cached data may be stale.
    pub fn purge(&mut self) {
        self.leases.values_mut().for_each(CachedLease::invalidate);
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
    pub fn invalidations(&self, key: LeaseKey) -> u64 {
        self.leases.get(&key).map_or(0, |lease| lease.invalidations)
    }

    /// The cached contents of a block.
    pub fn cached_block(&self, key: LeaseKey, block: u32) -> Option<CachedBlock> {
        self.leases.get(&key)?.cached.get(&block).copied()
    }

    /// Caches a block if the lease includes READ and no event came since `invalidations` was read.
    pub fn cache_block(
        &mut self,
        key: LeaseKey,
        block: u32,
        content: CachedBlock,
        invalidations: u64,
    ) {
        if let Some(lease) = self.leases.get_mut(&key)
            && lease.invalidations == invalidations
            && lease.state.contains(LeaseState::READ)
        {
            lease.cached.insert(block, content);
        }
    }

    /// Drops a cached block that the client is about to write.
    pub fn drop_block(&mut self, key: LeaseKey, block: u32) {
        if let Some(lease) = self.leases.get_mut(&key) {
            lease.cached.remove(&block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::msg::create::{LeaseFlags, LeaseV2};
    use holdfast_proto::types::Guid;

    #[test]
    fn a_lease_break_clears_the_cache() {
        let key = Guid([7; 16]);
        let mut leases = LeaseCache::default();
        leases.register(key);
        leases.record_grant(&LeaseContext {
            lease_key: key,
            lease_state: LeaseState::RWH,
            flags: LeaseFlags::NONE,
            v2: Some(LeaseV2 { epoch: 1, ..LeaseV2::default() }),
        });
        let before = leases.invalidations(key);
        leases.cache_block(key, 3, 33, before);
        assert_eq!(leases.cached_block(key, 3), Some(33));
        let notification = LeaseBreakNotification {
            lease_key: key,
            new_epoch: 2,
            current_lease_state: LeaseState::RWH,
            new_lease_state: LeaseState::RH,
            ..LeaseBreakNotification::default()
        };
        assert_eq!(leases.record_break(&notification), Some(LeaseState::RH));
        assert_eq!(leases.cached_block(key, 3), None);
        leases.cache_block(key, 3, 33, before);
        assert_eq!(leases.cached_block(key, 3), None, "it was read before the break");
        leases.cache_block(key, 3, 34, leases.invalidations(key));
        assert_eq!(leases.cached_block(key, 3), Some(34));
    }
}
