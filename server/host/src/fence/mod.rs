//! Fencing: obtaining the proof that an incarnation of a node can no longer write to the shared storage. The cluster
//! takes the incarnation's opens over only after such a proof. A false proof lets two nodes write to one file.
//!
//! [`NodeFencer`] chooses among the sources of a proof:
//!
//! - `same_host` kills a process of this host and observes its exit, or proves that this host has rebooted.
//! - `command`, `agent` and `cephfs` are the configurable methods: a program of the administrator, a Pacemaker fence
//!   agent that turns the host off, and the eviction of a CephFS client.
//! - `watchdog_device` waits until a watchdog device must have reset the host.
//!
//! Two modules run on the fenced side. [`watchdog`] terminates this process when it was fenced, and [`FenceRecovery`]
//! restores its mounts before the next incarnation joins.

#[cfg(not(madsim))]
mod agent;
#[cfg(not(madsim))]
mod cephfs;
#[cfg(not(madsim))]
mod command;
#[cfg(not(madsim))]
mod error;
#[cfg(not(madsim))]
mod history;
#[cfg(not(madsim))]
mod method;
#[cfg(not(madsim))]
pub mod missing;
#[cfg(not(madsim))]
mod node_fencer;
#[cfg(not(madsim))]
mod recovery;
#[cfg(not(madsim))]
mod same_host;
pub mod watchdog;
#[cfg(not(madsim))]
mod watchdog_device;

#[cfg(not(madsim))]
pub use cephfs::{fence_trial_client, run_mds_client};
#[cfg(not(madsim))]
pub use command::unfence;
#[cfg(not(madsim))]
pub use error::FenceMethodError;
#[cfg(not(madsim))]
pub use history::{
    FENCE_TROUBLE_PREFIX, FenceCommandRun, FenceEvidence, FenceFailure, FenceHistory, FenceRecord,
    ProcessExitTimes,
};
#[cfg(not(madsim))]
pub use method::FenceContext;
#[cfg(not(madsim))]
pub use node_fencer::NodeFencer;
#[cfg(not(madsim))]
pub use recovery::FenceRecovery;
#[cfg(not(madsim))]
pub use same_host::SameHostFencer;
#[cfg(not(madsim))]
pub use watchdog::{TERMINATION_MESSAGE, start_watchdog, terminate_process};
#[cfg(not(madsim))]
pub use watchdog_device::{WatchdogFeeder, declared_watchdog_seconds};
