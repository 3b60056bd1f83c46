//! Timers on the virtual clock.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

#[derive(PartialEq, Eq, Debug)]
pub struct Elapsed;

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
    tokio::select! {
        biased;
        result = work => Ok(result),
        () = sleep(limit) => Err(Elapsed),
    }
}
