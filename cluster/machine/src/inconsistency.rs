//! States that the code rules out. One that occurs is a bug, and must not pass for a client's error.
//!
//! Tests and the simulator panic. A production node goes on, because a panic in the state machine would stop every replica at
//! the same entry. Reporting changes no result, so the state machine stays pure.

use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::planted;

/// Asserts a rule that no input can break: `invariant!(open.is_closing, "only a closing open waits for a guard")`.
///
/// A violation is [reported](report), and in production the code goes on. The condition is evaluated in every build, so it
/// must be cheap and change nothing. Where going on would do harm, call [`report`] and refuse the request.
#[macro_export]
macro_rules! invariant {
    ($condition:expr, $rule:literal $(,)?) => {
        if !$condition {
            $crate::inconsistency::report(concat!("violated invariant: ", $rule));
        }
    };
}

static COUNT: AtomicU64 = AtomicU64::new(0);

/// Logs and counts an impossible state. The caller refuses its request.
///
/// # Panics
/// With debug assertions, unless a bug is planted: that run must show that a checker finds the bug from outside.
#[cold]
#[track_caller]
pub fn report(description: &str) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    let location = Location::caller();
    tracing::error!(%location, "internal error: {description}. This is a bug in Holdfast; please report it");
    debug_assert!(planted::is_any(), "internal error: {description}");
}

/// The number of reports in this process.
pub fn count() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

#[cfg(all(test, debug_assertions))]
mod tests {
    #[test]
    fn a_report_is_counted_and_fails_a_test() {
        let check =
            |opens: u32| std::panic::catch_unwind(|| invariant!(opens > 0, "a lease has an open"));
        assert!(check(1).is_ok());
        assert_eq!(super::count(), 0);
        assert!(check(0).is_err());
        assert_eq!(super::count(), 1);
    }
}
