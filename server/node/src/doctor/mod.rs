//! `holdfast doctor`: tests whether clocks, disks, network and shared storage can keep the promises
//! to clients.
//!
//! Each check has a file of its own, with two independent parts. A probe measures through a port: a
//! clock, a disk, the cluster, a volume. A judge is pure, and turns the figures into [`Finding`]s.
//!
//! The command itself examines its host. What concerns the cluster is examined by the node that the
//! command asks, with help of the others ([`answering`]).

pub mod answering;
pub mod availability;
#[cfg(not(madsim))]
pub mod cephfs_fence;
pub mod clock;
pub mod coherence;
#[cfg(not(madsim))]
pub mod domain;
pub mod filesystem;
mod finding;
#[cfg(not(madsim))]
pub mod host;
#[cfg(not(madsim))]
pub mod mac_metadata;
pub mod network;
pub mod pace;
#[cfg(not(madsim))]
pub mod reach;
pub mod space;
pub mod sync;

pub use coherence::Benches;
pub use finding::{Finding, Level, verdict};
