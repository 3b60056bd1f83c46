//! What the product's source files import from other crates and from their own, under the paths that they use.
//!
//! The root of this crate has all these names, and is also known by the names of those crates.

#[allow(unused_imports, reason = "only the code that the overlay inserts uses it")]
pub(crate) use holdfast_machine::planted;
pub(crate) use holdfast_machine::{command, outcome, sometimes, state, version};
pub(crate) use holdfast_mounter::{FenceTest, MovingVolume, Risk};
pub(crate) use real_tokio::{select, sync};

pub(crate) use crate::node::volume::{ProbeDepth, VfsError};
pub(crate) use crate::node::{Node, volume, volume as ports};
pub(crate) use crate::runtime::mutex::{Mutex, MutexGuard};
pub(crate) use crate::runtime::time;

pub(crate) mod request {
    pub(crate) use crate::node::cluster as submit;
}

pub(crate) mod shared_ticks {
    pub(crate) use crate::node::cluster::sleep_until_poll as sleep;
}

pub(crate) mod config {
    use std::time::Duration;

    /// The defaults of `server/host/src/config/timers.rs`.
    #[derive(Clone, Copy, Debug)]
    pub struct StorageTimers {
        pub stall: Duration,
        pub failover: Duration,
        pub call: Duration,
        pub peer_silence: Duration,
    }

    impl Default for StorageTimers {
        fn default() -> StorageTimers {
            let [stall, failover, call, peer_silence] = [3, 10, 180, 5].map(Duration::from_secs);
            StorageTimers { stall, failover, call, peer_silence }
        }
    }
}
