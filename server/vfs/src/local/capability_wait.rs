//! Ends a read's wait for a CephFS capability that the metadata server does not grant by itself.
//!
//! A host opens a file for reading without a request if it has the capabilities cached. If another host then opens the
//! file for writing, the first one can lose them, and its next read waits although nobody uses the file. `fstat` sends
//! a request, after which the capabilities are granted.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use tokio::time::sleep;

/// Longer than a read of healthy storage, because the request interrupts hosts that write to the file.
const FIRST_REQUEST_DELAY: Duration = Duration::from_millis(250);
const REQUEST_DELAY_MAX: Duration = Duration::from_secs(4);

/// Waits for `read`, and runs `request_capabilities` at growing intervals until it has ended.
pub(super) async fn with_capability_requests<T, R: Future<Output = ()>>(
    read: impl Future<Output = T>,
    request_capabilities: impl Fn() -> R,
) -> T {
    let mut read = pin!(read);
    let mut delay = FIRST_REQUEST_DELAY;
    loop {
        let request = request_capabilities();
        let delayed_request = pin!(async move {
            sleep(delay).await;
            request.await;
        });
        if let Either::Left((result, _)) = select(read.as_mut(), delayed_request).await {
            return result;
        }
        delay = (2 * delay).min(REQUEST_DELAY_MAX);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_read_that_does_not_wait_causes_no_request() {
        let request = || async { panic!("a needless request") };
        assert_eq!(with_capability_requests(async { 7 }, request).await, 7);
    }

    #[tokio::test]
    async fn requests_are_repeated_until_the_read_ends() {
        let requests = Semaphore::new(0);
        let request = || async { requests.add_permits(1) };
        assert!(with_capability_requests(requests.acquire_many(2), request).await.is_ok());
    }

    #[tokio::test]
    async fn a_request_that_hangs_does_not_delay_the_result() {
        let requests = Semaphore::new(0);
        let request = || async {
            requests.add_permits(1);
            std::future::pending().await
        };
        assert!(with_capability_requests(requests.acquire(), request).await.is_ok());
    }
}
