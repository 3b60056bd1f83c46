//! Counts the progress of a volume while clients use it, so that a snapshot of the present generation is recognized.
//!
//! A mark enters the log only after the next one is stable. A copy whose disk has failed just before a mark, unnoticed so
//! far, is therefore not expected to have that mark.

use std::time::Duration;

use holdfast_cluster::command::{ProgressMark, VolumeStep};
use holdfast_cluster::state::OwnerPhase;
use holdfast_cluster::version;
use holdfast_device::{DeviceError, StampError};
use tracing::warn;

use super::VolumeKeeper;
use crate::ports::Node;

const MARK_INTERVAL: Duration = Duration::from_secs(5);
/// How long marks continue after the last operation of a client. The kernel has written its cache back by then.
const IDLE_LIMIT: Duration = Duration::from_mins(1);
const GRANT_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl<N: Node> VolumeKeeper<N> {
    /// True if the mount has reached the last mark that the log has.
    pub(super) async fn has_current_progress(&self) -> Result<bool, DeviceError> {
        let Some(mark) = self.record().and_then(|volume| volume.progress) else { return Ok(true) };
        Ok(self.ports.opener.read_progress().await? >= mark.counter)
    }

    pub(super) async fn mark_progress(&self) {
        loop {
            self.node.sleep_until_poll(GRANT_POLL_INTERVAL).await;
            if let Some(epoch) = self.serving_epoch()
                && self.node.state().version() >= version::RELEASE_0_6
            {
                self.mark_progress_of_grant(epoch).await;
            }
        }
    }

    async fn mark_progress_of_grant(&self, epoch: u64) {
        let mut operations = self.node.operations_begun();
        let mut used_at = self.node.now();
        let mut unlogged = None;
        let mut last_error = None;
        while self.node.wait_for_lease().await && self.serving_epoch() == Some(epoch) {
            let earlier = std::mem::replace(&mut operations, self.node.operations_begun());
            if operations != earlier || self.node.oldest_operation_start().is_some() {
                used_at = self.node.now();
            }
            if self.node.now() < used_at + IDLE_LIMIT {
                let error = self.advance_progress(epoch, &mut unlogged).await.err();
                if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                    warn!(
                        volume = self.ports.id.0,
                        %error,
                        "cannot mark the progress of the volume, so a restored disk might not be recognized"
                    );
                }
                last_error = error;
            }
            self.node.sleep(MARK_INTERVAL).await;
        }
    }

    /// Writes a mark, and logs the one before it.
    async fn advance_progress(
        &self,
        epoch: u64,
        unlogged: &mut Option<ProgressMark>,
    ) -> Result<(), StampError> {
        // An unmount waits for this reference.
        let Some(volume) = self.node.volume(self.ports.id) else { return Ok(()) };
        let written = self.ports.opener.advance_progress().await?;
        drop(volume);
        // The counter begins anew if somebody has removed its file.
        if let Some(mark) = unlogged.replace(written).filter(|mark| mark.counter < written.counter)
        {
            self.submit(epoch, VolumeStep::RecordProgress { mark }).await;
        }
        Ok(())
    }

    fn serving_epoch(&self) -> Option<u64> {
        let (epoch, owner) = self.own_grant()?;
        (owner.phase == OwnerPhase::Serving).then_some(epoch)
    }
}
