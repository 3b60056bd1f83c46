//! Puts a file, a folder or a share back from a snapshot or a backup, while the cluster runs.
//!
//! Root stages a complete copy beside the share (`staging`). The node moves it in as a step of the log. Root then keeps what was
//! replaced for some days (`keeping`). Each of these can be interrupted: `settling` finishes or removes what is left.

mod conversion;
mod fixed_directories;
mod job;
mod keeping;
mod limits;
mod locked_volume;
mod locks;
mod lookup;
mod needed_subvolumes;
mod receipts;
mod replaced;
mod restorer;
mod settling;
mod staging;

pub(crate) use conversion::Conversion;
pub(crate) use job::DAYS_KEPT;
pub(crate) use job::needs_tidying;
pub use locked_volume::LockedVolume;
pub(crate) use locks::{PausedRefills, PausedRestores};
pub(crate) use lookup::{HiddenNames, look_up};
pub use replaced::UNKNOWN_NAME;
pub(crate) use replaced::list_replaced;
pub(crate) use restorer::{Placement, RestoreRequest, RestoreSource};
