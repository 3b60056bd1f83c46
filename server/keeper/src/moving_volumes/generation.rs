//! Compares the generation on a volume with the log's, and advances it.
//!
//! A new generation is stable on the volume before the log records it, and its stamp also names the log's generation until
//! then. So a copy with every acknowledged write is recognized after a crash at any step.

use std::time::Duration;

use holdfast_cluster::command::{GenerationChange, VolumeStep};
use holdfast_cluster::inconsistency;
use holdfast_cluster::state::MovingVolume;
use holdfast_device::{DeviceError, GenerationStamp, StampError};
use tracing::{info, warn};

use super::{POLL_INTERVAL, VolumeKeeper, decisions};
use crate::ports::Node;

/// Pause after a stamp could not be written.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a full volume without a generation is tried again.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(30);

impl<N: Node> VolumeKeeper<N> {
    /// True if the mount has every acknowledged write, as far as the generation shows.
    pub(super) async fn has_current_generation(&self) -> Result<bool, DeviceError> {
        let Some(generation) = self.record().and_then(|volume| volume.generation) else {
            return Ok(true);
        };
        let stamp = self.ports.opener.read_stamp().await?;
        Ok(stamp.is_some_and(|stamp| stamp.covers(generation)))
    }

    /// Makes a new generation stable on the volume. The caller holds `stamp_turn` until the log has decided about it.
    pub(super) async fn write_generation(
        &self,
        volume: &MovingVolume,
    ) -> Result<GenerationChange, DeviceError> {
        let previous = volume.generation;
        let stamp = GenerationStamp { current: self.node.random_number(), previous };
        // A copy that has fallen behind would still have the new generation.
        if Some(stamp.current) == previous {
            inconsistency::report("a new generation equals the one before it");
            return Err(DeviceError("The source of random numbers repeats itself.".to_owned()));
        }
        let next = match self.ports.opener.write_stamp(stamp).await {
            Ok(()) => Some(stamp.current),
            Err(StampError::NoSpace) => {
                warn!(
                    volume = volume.id.0,
                    "the volume is too full for its generation, so a stale copy might not be recognized: free some space"
                );
                None
            }
            Err(StampError::Failed(error)) => return Err(error),
        };
        Ok(GenerationChange { previous, next, copy_revision: volume.copy_revision })
    }

    /// Must be called before a device may write without its peer, and before a mount is served.
    pub(super) fn update_response_hold(&self) {
        let must_hold =
            || self.served_record().is_some_and(|volume| decisions::must_hold_responses(&volume));
        self.node.response_hold().update(self.ports.id, must_hold);
    }

    /// Gives the served volume a new generation whenever a copy has fallen behind, and its first one after an update.
    pub(super) async fn advance_generations(&self) {
        loop {
            self.node.sleep_until_poll(POLL_INTERVAL).await;
            self.update_response_hold();
            if let Some(pause) = self.advance_generation_if_due().await {
                self.node.sleep(pause).await;
            }
        }
    }

    /// Returns how long to wait before another attempt, if this one has failed.
    async fn advance_generation_if_due(&self) -> Option<Duration> {
        let _turn = self.stamp_turn.lock().await;
        let volume = self
            .served_record()
            .filter(|volume| volume.is_generation_due || volume.generation.is_none())?;
        let generation = match self.write_generation(&volume).await {
            Ok(generation) => generation,
            Err(error) => {
                warn!(volume = volume.id.0, %error, "cannot write a new generation: trying again");
                return Some(RETRY_PAUSE);
            }
        };
        if generation.next != generation.previous {
            let outcome =
                self.submit(volume.epoch, VolumeStep::AdvanceGeneration { generation }).await;
            info!(volume = volume.id.0, ?outcome, "submitted a new generation of the volume");
            self.update_response_hold();
            // The copies may be in sync again already, if the log was asked late.
            self.inspection_requested.notify_one();
        }
        generation.next.is_none().then_some(NO_SPACE_PAUSE)
    }

    /// The log's record, if this incarnation serves the volume.
    fn served_record(&self) -> Option<MovingVolume> {
        let state = self.node.state();
        let is_server = state.volume_server(self.ports.id) == Some(self.node.incarnation());
        state.moving_volume(self.ports.id).filter(|_| is_server).cloned()
    }
}
