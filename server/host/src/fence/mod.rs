//! Fencing. Other nodes make sure that a node can do no more, and the node's own watchdog does, too.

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
mod node_fencer;
#[cfg(not(madsim))]
mod recovery;
#[cfg(not(madsim))]
mod same_host;
pub mod watchdog;
#[cfg(not(madsim))]
mod watchdog_device;

#[cfg(not(madsim))]
pub use crate::process::{ProcessHandle, Signal};
#[cfg(not(madsim))]
pub use crate::process::{boot_id, machine_id, process_start_time};
#[cfg(not(madsim))]
pub use cephfs::fence_trial_client;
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
pub use watchdog_device::WatchdogFeeder;
