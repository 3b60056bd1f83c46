//! Counts panics in tasks, which the code that spawned them does not notice.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

thread_local! {
    static PANICS: Cell<u32> = const { Cell::new(0) };
}

static HOOK: Once = Once::new();

/// Counts the panics of this thread: those of a test, and of all its tasks, which `tokio::test`
/// runs on the test's own thread.
pub struct PanicCounter {
    before: u32,
}

impl PanicCounter {
    /// Starts to count.
    pub fn start() -> PanicCounter {
        HOOK.call_once(|| {
            let previous = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                PANICS.with(|panics| panics.set(panics.get() + 1));
                previous(info);
            }));
        });
        PanicCounter { before: PANICS.get() }
    }

    /// Number of panics since then.
    pub fn count(&self) -> u32 {
        PANICS.get() - self.before
    }
}
