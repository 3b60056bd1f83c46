//! Work that needs root or a volume, and that any host can ask for: restores, listings and sizes.
//!
//! A command runs a job itself where it can, and otherwise has the maintenance service of the acting host run it (`runner`). Both
//! ways end in `dispatch`. docs/design/jobs.md has the reasons.

mod assignment;
mod browse;
mod change;
mod convert;
mod dispatch;
mod meter;
mod replaced;
mod restore;
mod runner;
mod shares;
mod space;

pub(crate) use assignment::run_for_service;
pub use restore::LATEST_BACKUP;
pub use runner::JobRunner;
pub use space::BACKUP_SNAPSHOT_PREFIX;
