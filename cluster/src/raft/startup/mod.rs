//! How a node comes up: its data directory, a new cluster or the join to an existing one.

pub mod folder;
pub mod founders;
pub mod joining;
mod readmission;
pub mod recovery;
pub mod start;
pub mod starting_view;
#[cfg(not(madsim))]
pub mod thread;
