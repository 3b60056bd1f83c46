//! Failover of real processes: nodes of a `holdfast dev` cluster fail while clients contend, and
//! nothing that was promised may be lost.

mod arguments;
mod checkers;
mod faults;
mod history;
pub mod machine;
mod many_opens;
mod measure;
mod progress;
mod results;
mod round;
mod round_state;
mod runner;
pub mod scripts;
pub mod slow_node;
mod summary;
mod workload;

pub use arguments::{AFTER_HELP, FailoverArguments, LONG_ABOUT};
pub use runner::main;
