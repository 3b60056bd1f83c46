//! Coverage marks: rare situations that simulated runs must meet.
//!
//! A run without a broken promise shows little if no rare situation put a promise to the test. Code therefore marks
//! such situations by name: `sometimes!("scavenger_lost_the_race")`. The simulator counts how often each mark is
//! reached. It reads the list of marks from the sources, so it also finds those that no run reaches. In other builds,
//! not even a mark's condition is evaluated.
//!
//! Invariant: a mark changes no behaviour, so the state machine may contain marks.

/// Marks a situation. With a condition, the mark is reached only if the condition holds. The name is a unique literal
/// in `snake_case`.
#[macro_export]
macro_rules! sometimes {
    ($name:literal) => {
        $crate::coverage::record_hit($name)
    };
    ($name:literal, $met:expr) => {
        if $crate::coverage::ENABLED && $met {
            $crate::coverage::record_hit($name);
        }
    };
}

/// True if marks are counted.
pub const ENABLED: bool = cfg!(madsim);

/// Records that a mark was reached: only in builds for the simulator.
#[cfg(not(madsim))]
#[inline(always)]
pub fn record_hit(_name: &'static str) {}

/// Runs a trial whose marks are not counted.
#[cfg(not(madsim))]
#[inline(always)]
pub fn without_recording<T>(action: impl FnOnce() -> T) -> T {
    action()
}

#[cfg(madsim)]
pub use simulated::{hit_counts, record_hit, set_hit_observer, without_recording};

#[cfg(madsim)]
mod simulated {
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeMap;
    use std::rc::Rc;

    // One simulation runs on one thread.
    thread_local! {
        static HIT_COUNTS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
        static SUPPRESSED: Cell<bool> = const { Cell::new(false) };
        static OBSERVER: RefCell<Option<Rc<dyn Fn(&'static str, u64)>>> = const { RefCell::new(None) };
    }

    /// Sets the function that is called at each mark, with its name and how often it was reached. The function
    /// must not wait for anything that a node could hold.
    pub fn set_hit_observer(observer: Rc<dyn Fn(&'static str, u64)>) {
        OBSERVER.set(Some(observer));
    }

    /// Records that a mark was reached.
    pub fn record_hit(name: &'static str) {
        if SUPPRESSED.get() {
            return;
        }
        let count = HIT_COUNTS.with_borrow_mut(|hit_counts| {
            let count = hit_counts.entry(name).or_default();
            *count += 1;
            *count
        });
        if let Some(observer) = OBSERVER.with_borrow(Clone::clone) {
            observer(name, count);
        }
    }

    /// Runs a trial whose marks are not counted.
    pub fn without_recording<T>(action: impl FnOnce() -> T) -> T {
        let before = SUPPRESSED.replace(true);
        let result = action();
        SUPPRESSED.set(before);
        result
    }

    /// The marks that were reached so far, and how often.
    pub fn hit_counts() -> BTreeMap<&'static str, u64> {
        HIT_COUNTS.with_borrow(Clone::clone)
    }
}
