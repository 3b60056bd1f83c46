//! Puts a file, a folder or a share back from a snapshot or a backup, while the cluster runs.
//!
//! Root stages a complete copy beside the share (`staging`). The node moves it in as a step of the log. Root then keeps what was
//! replaced for some days (`keeping`). Each of these can be interrupted: `settling` finishes or removes what is left.

pub mod command;
mod fixed_directories;
mod job;
mod keeping;
mod limits;
mod locked_volume;
mod lookup;
pub mod replaced;
mod restorer;
mod settling;
mod staging;

pub(crate) use job::needs_tidying;
pub use locked_volume::LockedVolume;
pub use restorer::{Placement, RestoreRequest, RestoreSource};
