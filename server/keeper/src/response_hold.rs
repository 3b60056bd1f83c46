//! Holds a node's responses while a moving volume needs a new generation.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A response does not say which volume it concerns, so all of them wait. That lasts for one sync and one log entry.
#[derive(Debug, Default)]
pub struct ResponseHold {
    volumes: Mutex<BTreeSet<VolumeId>>,
    /// True while `volumes` is not empty. Spares each response the lock.
    is_active: AtomicBool,
    released: Notify,
}

impl ResponseHold {
    /// Holds or releases responses for a volume. `must_hold` runs under a lock, so that an older result never replaces a newer.
    pub fn update(&self, volume: VolumeId, must_hold: impl FnOnce() -> bool) {
        let mut volumes = self.volumes.lock();
        let has_changed =
            if must_hold() { volumes.insert(volume) } else { volumes.remove(&volume) };
        if has_changed {
            self.is_active.store(!volumes.is_empty(), Ordering::SeqCst);
            self.released.notify_waiters();
        }
    }

    pub async fn wait_until_released(&self) {
        while self.is_active.load(Ordering::SeqCst) {
            // Created before the flag is read again, so that a release in between wakes this task.
            let released = self.released.notified();
            if self.is_active.load(Ordering::SeqCst) {
                released.await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn responses_wait_until_no_volume_holds_them() {
        let hold = ResponseHold::default();
        hold.update(VolumeId(1), || true);
        hold.update(VolumeId(2), || true);
        let mut response = Box::pin(hold.wait_until_released());
        assert_eq!((&mut response).now_or_never(), None);
        hold.update(VolumeId(1), || false);
        assert_eq!((&mut response).now_or_never(), None);
        hold.update(VolumeId(2), || false);
        assert_eq!(response.now_or_never(), Some(()));
    }
}
