//! A cluster of real processes for tests. `holdfast dev` creates it and keeps the nodes running. If each node
//! needs a storage or a network of its own, the runner keeps them running itself. Tests query the nodes and
//! cause faults.

mod admin;
mod boot;
mod dev;
mod floating;
mod leftovers;
mod power;
pub mod power_cuts;
mod process;
mod program;
mod running;
mod status;
mod supervisor;

pub use boot::{SimulatedBoot, boot_clock};
pub use leftovers::{HISTORY_EXTENSION, remove_leftovers};
pub use power::PowerCut;
pub use process::{ProcessHandle, is_runner};
pub use program::program_under_test;
pub use running::{ClusterKind, ClusterSettings, TestCluster};
pub use status::ClusterStatus;
