//! Stands in for `tokio::time`, on the virtual clock.

use std::future::poll_fn;
use std::ops::{Add, Sub};
use std::task::Poll;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Instant(Duration);

#[derive(PartialEq, Eq, Debug)]
pub struct Elapsed;

impl Instant {
    pub fn now() -> Instant {
        Instant(super::now())
    }

    pub fn elapsed(&self) -> Duration {
        Instant::now() - *self
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0 + duration)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

pub fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let deadline = super::now() + duration;
    let mut has_timer = false;
    poll_fn(move |_| {
        if super::now() >= deadline {
            return Poll::Ready(());
        }
        if !std::mem::replace(&mut has_timer, true) {
            super::wake_current_task_at(deadline);
        }
        Poll::Pending
    })
}

pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    real_tokio::select! {
        biased;
        result = work => Ok(result),
        () = sleep(limit) => Err(Elapsed),
    }
}
