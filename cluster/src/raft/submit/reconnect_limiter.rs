//! Limits how many opens this node reclaims at one time: enough to keep the log busy, and no more.
//!
//! When a node has died, clients reclaim thousands of its opens at once. A queue in front of the log delays all other
//! requests, and finishes nothing sooner. With a fast disk, a few reclaims at a time are enough. A slow disk takes as
//! many as have gathered during a sync, and a leader on another node as many as are on their way.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of reclaims that keeps the CPUs busy, although each waits for several nodes. Those that are under way
/// together share messages and syncs.
const RECONNECTS_MIN: usize = 48;
/// Processing time of one reclaim on all nodes together. For each such time that a reclaim waits, another one may
/// begin.
const RECONNECT_COST: Duration = Duration::from_micros(200);
/// The most reclaims at one time. More would not help on an even slower disk.
pub const RECONNECTS_MAX: usize = 256;
/// How long a command takes to a leader on another node, and the committed entry back.
pub const ROUND_TRIP: Duration = Duration::from_millis(1);

/// Limits reclaims to the pace of the log.
pub struct ReconnectLimiter {
    permits: Semaphore,
    permit_count: Mutex<usize>,
    idle_latency: Box<dyn Fn() -> Duration + Send + Sync>,
}

/// Permission for one reclaim, until it is dropped.
pub struct ReconnectPermit<'a> {
    limiter: &'a ReconnectLimiter,
    permit: Option<SemaphorePermit<'a>>,
}

impl ReconnectLimiter {
    /// `idle_latency` returns how long a reclaim has lately waited while no CPU worked for it.
    pub fn new(idle_latency: impl Fn() -> Duration + Send + Sync + 'static) -> ReconnectLimiter {
        let idle_latency = Box::new(idle_latency);
        ReconnectLimiter {
            permits: Semaphore::new(RECONNECTS_MIN),
            permit_count: Mutex::new(RECONNECTS_MIN),
            idle_latency,
        }
    }

    /// Waits until the next open may be reclaimed; first come, first served.
    pub async fn acquire(&self) -> ReconnectPermit<'_> {
        // The semaphore is never closed.
        let permit = self.permits.acquire().await.ok();
        ReconnectPermit { limiter: self, permit }
    }

    fn target_permit_count(&self) -> usize {
        let extra = (self.idle_latency)().as_micros() / RECONNECT_COST.as_micros();
        (RECONNECTS_MIN + usize::try_from(extra).unwrap_or(RECONNECTS_MAX)).min(RECONNECTS_MAX)
    }
}

impl Drop for ReconnectPermit<'_> {
    /// Adapts the number of permits to the disk, by one at a time.
    fn drop(&mut self) {
        let target = self.limiter.target_permit_count();
        let mut count = self.limiter.permit_count.lock();
        if *count < target {
            *count += 1;
            self.limiter.permits.add_permits(1);
        } else if *count > target
            && let Some(permit) = self.permit.take()
        {
            *count -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_slow_disk_gets_more_reconnects_at_a_time() {
        let micros = Arc::new(AtomicU64::new(150));
        let time = micros.clone();
        let limiter =
            ReconnectLimiter::new(move || Duration::from_micros(time.load(Ordering::Relaxed)));
        let all =
            || std::iter::from_fn(|| limiter.acquire().now_or_never()).collect::<Vec<_>>().len();
        let settled = || {
            for _ in 0..40 {
                all();
            }
            all()
        };
        assert_eq!(settled(), RECONNECTS_MIN);
        micros.store(4_000, Ordering::Relaxed);
        assert_eq!(settled(), RECONNECTS_MIN + 20);
        micros.store(10_000_000, Ordering::Relaxed);
        assert_eq!(settled(), RECONNECTS_MAX);
        micros.store(0, Ordering::Relaxed);
        assert_eq!(settled(), RECONNECTS_MIN);
    }
}
