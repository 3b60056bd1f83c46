//! Lets many readers share one request for the leader's read index.
//!
//! One request is under way at a time. A reader cannot use that one, because its index may be older than the reader.
//! All readers that arrive meanwhile share the next.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// The requests of one node for a read index, numbered from 1.
#[derive(Default)]
pub struct ReadIndexBatcher {
    last_started: AtomicU64,
    /// The last request that has succeeded. Locked while a request is under way.
    last_succeeded: Mutex<u64>,
}

impl ReadIndexBatcher {
    /// Returns once a request has succeeded that began after this call. Runs `request` unless another reader's will do.
    ///
    /// # Errors
    /// The error of this reader's own request.
    pub async fn join<E>(&self, request: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let started_before_call = self.last_started.load(Ordering::SeqCst);
        let mut succeeded = self.last_succeeded.lock().await;
        if *succeeded <= started_before_call {
            let number = self.last_started.fetch_add(1, Ordering::SeqCst) + 1;
            request.await?;
            *succeeded = number;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn readers_share_the_first_successful_request_after_their_arrival() {
        let batcher = ReadIndexBatcher::default();
        let reader = || {
            let (reply, replied) = oneshot::channel::<Result<(), u8>>();
            let mut joined = Box::pin(batcher.join(async { replied.await.unwrap() }));
            assert!(joined.as_mut().now_or_never().is_none());
            (reply, joined)
        };
        let [first, second, third, fourth] = [reader(), reader(), reader(), reader()];
        for ((reply, mut joined), result) in [(first, Ok(())), (second, Err(7)), (third, Ok(()))] {
            assert!(joined.as_mut().now_or_never().is_none(), "it needs a request of its own");
            reply.send(result).unwrap();
            assert_eq!(joined.now_or_never(), Some(result));
        }
        assert_eq!(fourth.1.now_or_never(), Some(Ok(())));
    }
}
