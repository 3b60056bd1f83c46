//! The work that all connections of a node have under way, and what each may add to it.
//!
//! Below [`limits::NODE_CHARGES_MAX`], only the limits of each connection apply. Above it, the node
//! is overloaded: more requests at a time would finish no sooner, and would only make all others
//! wait longer. Each connection then gets an equal share.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::limits;

/// Counts the requests that a node works on. Requests that wait for other clients do not count.
#[derive(Debug, Default)]
pub struct NodeLoad {
    charges: AtomicU32,
    /// Connections that have such requests.
    busy_connections: AtomicU32,
}

impl NodeLoad {
    /// Records that the charges of one connection have changed.
    pub(super) fn record_change(&self, before: u32, after: u32) {
        self.charges.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        match (before, after) {
            (0, 1..) => self.busy_connections.fetch_add(1, Ordering::Relaxed),
            (1.., 0) => self.busy_connections.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// The charges that each connection may have under way, at least 1. None unless the node is
    /// overloaded.
    pub(super) fn fair_share(&self) -> Option<u32> {
        let is_overloaded = self.charges.load(Ordering::Relaxed) >= limits::NODE_CHARGES_MAX;
        let busy = || self.busy_connections.load(Ordering::Relaxed).max(1);
        is_overloaded.then(|| limits::NODE_CHARGES_MAX.div_ceil(busy()))
    }
}
