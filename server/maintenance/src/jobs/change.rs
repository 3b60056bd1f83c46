//! What a job that changes a volume must provide.

use holdfast_admin::pb;
use holdfast_terminal::CommandResult;

use crate::restore::LockedVolume;
use crate::volume_job::ServedVolume;

pub trait Change {
    /// Says what would happen, or why the change would be refused. Changes nothing, and waits for no lock.
    fn preview(&self, volume: &ServedVolume) -> anyhow::Result<pb::JobPreview>;

    /// Prints its progress and its result. The process can be ended at any moment.
    fn carry_out(&self, volume: &LockedVolume) -> CommandResult;

    /// Whether the volume has the change, whichever host has run the job. After `false`, nothing that an earlier run has left
    /// may still lead to the change. An error means that this is not known yet.
    fn has_happened(&self, volume: &LockedVolume) -> anyhow::Result<bool>;
}

/// A preview that needs a confirmation.
pub fn warning(consequence: String) -> pb::JobPreview {
    pb::JobPreview { consequences: vec![consequence], needs_confirmation: true, has_gaps: false }
}
