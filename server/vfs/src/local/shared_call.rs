//! Group commit for blocking calls: threads that wait at the same time share one call.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Runs one call at a time. A caller gets a result only from a call that began after its own request.
#[derive(Debug)]
pub(super) struct SharedCall<T> {
    requested: AtomicU64,
    /// The last request that a call has served, and its result. Locked during a call.
    last: Mutex<Option<(u64, T)>>,
}

impl<T: Clone> SharedCall<T> {
    pub(super) fn new() -> SharedCall<T> {
        SharedCall { requested: AtomicU64::new(0), last: Mutex::new(None) }
    }

    /// Runs `call`, unless another thread's call serves this request, too. Blocks.
    pub(super) fn run(&self, call: impl FnOnce() -> T) -> T {
        let request = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut last = self.last.lock();
        if let Some((served, result)) = &*last
            && *served >= request
        {
            return result.clone();
        }
        let served = self.requested.load(Ordering::SeqCst);
        let result = call();
        *last = Some((served, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_during_a_call_share_the_next_one() {
        let shared = SharedCall::new();
        let calls = AtomicU64::new(0);
        let call = || calls.fetch_add(1, Ordering::SeqCst) + 1;
        std::thread::scope(|scope| {
            let mut waiters = Vec::new();
            let first = shared.run(|| {
                waiters.extend((0..3).map(|_| scope.spawn(|| shared.run(call))));
                while shared.requested.load(Ordering::SeqCst) < 4 {
                    std::thread::yield_now();
                }
                call()
            });
            let later: Vec<u64> =
                waiters.into_iter().map(|waiter| waiter.join().unwrap()).collect();
            assert_eq!((first, later), (1, vec![2, 2, 2]));
        });
    }
}
