//! `holdfast doctor`: tests whether clocks, disks, network and shared storage can keep the promises
//! to clients.
//!
//! Each check has a file of its own, with two independent parts. A probe measures through a port: a
//! clock, a disk, the cluster, a volume. An `evaluate` function is pure, and turns the measurement
//! into [`DoctorFinding`]s.
//!
//! The command itself examines its host. What concerns the cluster is examined by the node to which
//! the command connects, with help of the others ([`peer_requests`]).

pub mod availability;
#[cfg(not(madsim))]
pub mod cephfs_fence;
pub mod clock;
pub mod clock_rate;
pub mod coherence;
pub mod coherence_keeper;
#[cfg(not(madsim))]
pub mod domain;
pub mod filesystem;
mod finding;
#[cfg(not(madsim))]
pub mod host;
#[cfg(not(madsim))]
pub mod mac_metadata;
pub mod network;
pub mod peer_requests;
#[cfg(not(madsim))]
pub mod reachability;
pub mod space;
pub mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use coherence::ExaminationSides;
pub use finding::{DoctorFinding, Severity, worst_severity};
