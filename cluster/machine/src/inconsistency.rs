//! States that the code rules out. One that occurs is a bug, and must not pass for a client's error.
//!
//! Tests and the simulator panic. A production node goes on, because a panic in the state machine would stop every replica at
//! the same entry. Reporting changes no result, so the state machine stays pure.

use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering};

static COUNT: AtomicU64 = AtomicU64::new(0);

/// Logs and counts an impossible state. The caller refuses its request.
///
/// # Panics
/// With debug assertions.
#[cold]
#[track_caller]
pub fn report(description: &str) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    let location = Location::caller();
    tracing::error!(%location, "internal error: {description}. This is a bug in Holdfast; please report it");
    debug_assert!(false, "internal error: {description}");
}

/// The number of reports in this process.
pub fn count() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

#[cfg(all(test, debug_assertions))]
mod tests {
    #[test]
    fn a_report_is_counted_and_fails_a_test() {
        assert!(std::panic::catch_unwind(|| super::report("an open has no file")).is_err());
        assert_eq!(super::count(), 1);
    }
}
