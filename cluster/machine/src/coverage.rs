//! Coverage points: rare situations that simulated runs must reach.
//!
//! A passing run shows little unless it has reached the rare situations. Code therefore names them:
//! `sometimes!("scavenger_lost_the_race")`. The simulator counts the hits of each coverage point. It reads the list of
//! points from the sources, so it also finds those that no run reaches. In other builds, not even a point's condition
//! is evaluated.
//!
//! Invariant: a coverage point changes no behaviour, so the state machine may contain them.

/// Declares a coverage point. With a condition, the point is hit only if the condition holds. The name is a unique
/// literal in `snake_case`.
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

/// True if hits are counted.
pub const ENABLED: bool = cfg!(madsim);

/// Records a hit of a coverage point. Does nothing outside the simulator.
#[cfg(not(madsim))]
#[inline(always)]
pub fn record_hit(_name: &'static str) {}

/// Runs `action` without recording its hits.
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

    /// Sets the function that is called at each hit, with the name of the coverage point and its number of hits. The
    /// function must not wait for anything that a node could hold.
    pub fn set_hit_observer(observer: Rc<dyn Fn(&'static str, u64)>) {
        OBSERVER.set(Some(observer));
    }

    /// Records a hit of a coverage point.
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

    /// Runs `action` without recording its hits.
    pub fn without_recording<T>(action: impl FnOnce() -> T) -> T {
        let before = SUPPRESSED.replace(true);
        let result = action();
        SUPPRESSED.set(before);
        result
    }

    /// The number of hits so far of each coverage point that was reached.
    pub fn hit_counts() -> BTreeMap<&'static str, u64> {
        HIT_COUNTS.with_borrow(Clone::clone)
    }
}
