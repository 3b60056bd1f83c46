//! A cluster of child processes on this machine, as `holdfast dev` and `holdfast chaos` run it.

pub mod layout;
mod ports;
pub mod readiness;
pub mod stop_signals;
pub mod supervisor;

use std::time::Duration;

/// Timeout for the graceful shutdown of all nodes.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);

/// Number of failed starts after which a command gives up, if the cluster was never ready. Further
/// attempts would not help.
pub const FAILED_STARTS_MAX: u32 = 6;
