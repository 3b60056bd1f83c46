//! Faults of the network: paths that drop all packets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId as SimId;
use parking_lot::Mutex;

/// Paths that are cut, each in one direction, with the number of cuts. A path works again when its last cut is
/// gone.
#[derive(Clone)]
pub struct SimNetwork {
    net: Arc<NetSim>,
    cuts: Arc<Mutex<BTreeMap<(SimId, SimId), u32>>>,
}

impl SimNetwork {
    pub fn new(_handle: &Handle) -> SimNetwork {
        SimNetwork { net: NetSim::current(), cuts: Arc::default() }
    }

    /// Cuts the path from one host to the other.
    pub fn cut(&self, from: SimId, to: SimId) {
        let mut cuts = self.cuts.lock();
        let count = cuts.entry((from, to)).or_default();
        *count += 1;
        if *count == 1 {
            self.net.clog_link(from, to);
        }
    }

    /// True if the path from one host to the other is cut.
    pub fn is_cut(&self, from: SimId, to: SimId) -> bool {
        self.cuts.lock().contains_key(&(from, to))
    }

    /// Removes one cut of a path.
    pub fn restore(&self, from: SimId, to: SimId) {
        let mut cuts = self.cuts.lock();
        if let Some(count) = cuts.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                cuts.remove(&(from, to));
                self.net.unclog_link(from, to);
            }
        }
    }

    /// Sets the shortest and the longest time that a message takes.
    pub fn set_latency(&self, (min, max): (Duration, Duration)) {
        self.net.update_config(|config| config.send_latency = min..max);
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        for (from, to) in std::mem::take(&mut *self.cuts.lock()).into_keys() {
            self.net.unclog_link(from, to);
        }
    }
}
