//! The mark on a moving volume by which the log recognizes its data.

use crate::DeviceError;

/// What a volume says about its generation. A server makes a new stamp stable before the log records its generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GenerationStamp {
    pub current: u64,
    /// The log's generation when the stamp was written. The log still has it if the writer was lost before its entry.
    pub previous: Option<u64>,
}

impl GenerationStamp {
    /// True if a copy with this stamp has every write that was acknowledged while the log had `generation`.
    pub fn covers(&self, generation: u64) -> bool {
        self.current == generation || self.previous == Some(generation)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StampError {
    /// Clients must still be able to delete files, so the volume is served without a generation until there is space.
    #[error("the volume is full")]
    NoSpace,
    #[error(transparent)]
    Failed(#[from] DeviceError),
}
