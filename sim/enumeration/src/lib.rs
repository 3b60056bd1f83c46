//! Plays every fault of two servers, and every ordered pair of faults, in each phase of a moving volume.
//!
//! The logic is the product's own: the state machine as a dependency, and the node's keeper and the helper's drivers as
//! source files of this crate. What those files import is supplied here under the same names, on a virtual clock and over a
//! model of the kernel. See `docs/design/fault-enumeration.md`.

// The unit tests of the product's files belong to their own crates.
#![cfg(not(test))]

extern crate self as holdfast_cluster;
extern crate self as holdfast_host;
extern crate self as holdfast_vfs;
extern crate self as parking_lot;
extern crate self as tokio;
extern crate tokio as real_tokio;

mod case;
mod faults;
mod helper;
mod host;
mod kernel;
mod log;
mod node;
mod oracles;
mod play;
mod rules;
mod runtime;
mod search;
mod server;
mod stand_ins;
mod world;

#[path = "../../../server/mounter/src/driver/mod.rs"]
#[allow(dead_code, reason = "the search calls no checks of the configuration")]
mod driver;
#[path = "../../../server/mounter/src/volume/mod.rs"]
#[allow(dead_code, reason = "the search does not test the fence")]
mod helper_volume;
#[path = "../../../server/node/src/moving_volumes/mod.rs"]
mod moving_volumes;
#[path = "../../../server/node/src/gate/response_hold.rs"]
mod response_hold;
#[path = "../../../cluster/src/signal.rs"]
#[allow(dead_code, reason = "only the health of the storage uses it")]
mod signal;
#[path = "../../../server/node/src/storage_health.rs"]
#[allow(dead_code, reason = "the search has no shared volumes, and no requests between nodes")]
mod storage_health;
#[path = "../../../server/node/src/tasks/storage_monitor.rs"]
mod storage_monitor;

pub use self::case::{Case, Phase, Timing};
pub use self::faults::{Fault, Kind, Part};
pub use self::oracles::{Oracle, Violation};
pub use self::play::{Played, Settings, play};
pub use self::rules::Rule;
pub use self::search::{Coverage, Search};
use self::stand_ins::*;
pub use self::world::DeviceType;
