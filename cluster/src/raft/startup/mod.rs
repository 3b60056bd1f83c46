//! How a node comes up: its data directory, a new cluster or the join to an existing one.

pub mod context;
pub mod data_directory;
pub mod error;
pub mod founders;
mod founding_version;
pub mod joining;
mod readmission;
pub mod recovery;
pub mod start;
#[cfg(not(madsim))]
pub mod thread;
mod update_wait;
pub mod view;
