//! The switch for bugs that are planted on purpose, so that the simulator can show that it finds each of them.
//!
//! The bugs are in `sim/overlay`, from where they go into a copy of the workspace. With the cargo feature `planted`, that copy
//! chooses one by its name at run time, for the whole process: the simulator runs one process per seed.
//!
//! Invariant: no bug is planted unless `plant` was called.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

/// Spares runs without a bug the lock.
static IS_ANY_PLANTED: AtomicBool = AtomicBool::new(false);
static PLANTED_NAME: RwLock<String> = RwLock::new(String::new());

/// Runs the first block if the bug is planted, and otherwise the second. The overlay inserts the calls.
#[macro_export]
macro_rules! planted_switch {
    ($name:literal, $wrong:block, $right:block) => {
        if $crate::planted::is($name) $wrong else $right
    };
}
pub use planted_switch as switch;

/// Whether the bug with this name is planted in this process.
pub fn is(name: &str) -> bool {
    is_any() && *PLANTED_NAME.read().unwrap_or_else(PoisonError::into_inner) == name
}

/// Whether any bug is planted in this process.
pub(crate) fn is_any() -> bool {
    IS_ANY_PLANTED.load(Ordering::Relaxed)
}

/// Plants the bug with this name in this process, in place of any other.
///
/// # Panics
/// The program was built without the overlay, so that the bug would have no effect.
#[cfg(feature = "planted")]
pub fn plant(name: &str) {
    assert!(
        option_env!("HOLDFAST_OVERLAY").is_some(),
        "this build lacks the code of planted bugs: replace `cargo` by `cargo run -p holdfast-overlay --`"
    );
    name.clone_into(&mut PLANTED_NAME.write().unwrap_or_else(PoisonError::into_inner));
    IS_ANY_PLANTED.store(true, Ordering::Relaxed);
}

/// Removes the planted bug.
#[cfg(feature = "planted")]
pub fn clear() {
    IS_ANY_PLANTED.store(false, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    #[test]
    fn nothing_is_planted_by_default() {
        assert!(!super::is_any() && !super::is(""));
    }
}
