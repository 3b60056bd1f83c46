//! Scenarios. They compose a world, clients, faults and the end of the faults, and decide nothing else.

mod contention;
mod failure_case;
mod final_checks;
mod histories;
mod initial_setup;
mod pairs;
mod upgrade_probe;
mod view_recorder;

pub use contention::run;
