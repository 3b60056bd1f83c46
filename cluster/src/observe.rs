//! Events that a node reports to the simulator. In production, reporting does nothing.
//!
//! Observers change nothing, and nodes never wait for them.

use crate::command::NodeLife;
use crate::state::{Applied, Entry, State};

/// An event that an observer may record.
pub enum Observed<'a> {
    /// The state machine applied the entry at `index`.
    Applied {
        index: u64,
        term: u64,
        /// The entry as it stands in the log.
        content: &'a [u8],
        entry: &'a Entry,
        applied: &'a Applied,
        state: &'a State,
    },
    /// A node cannot read a committed entry: it halts.
    Unreadable { index: u64 },
    /// A successful answer about an open's data is handed to the network now.
    Replied { life: NodeLife },
    /// A node has opened its log, and found a vote in this term and this last entry.
    LogOpened { voted_in: Option<u64>, last: Option<u64> },
    /// A node cannot open its log: something is gone that had been durable.
    LogDamaged { why: String },
    /// A node's log reports that the vote in this term is durable.
    VoteSaved { term: u64 },
    /// A node's log reports that all entries up to this one are durable.
    EntriesSaved { term: u64, last: u64 },
    /// A node's log drops its entries from `first` on. The last of them is of that term.
    EntriesDropped { first: u64, term: u64 },
}

/// Reports an event. Does nothing outside the simulator.
#[cfg(not(madsim))]
#[inline(always)]
pub fn tell(_observed: Observed<'_>) {}

#[cfg(madsim)]
pub use simulated::{Watcher, set_watcher, tell};

#[cfg(madsim)]
mod simulated {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::Observed;

    /// The function that receives events.
    pub type Watcher = Rc<dyn Fn(&Observed<'_>)>;

    thread_local! {
        static WATCHER: RefCell<Option<Watcher>> = const { RefCell::new(None) };
    }

    /// Installs the simulation's watcher. One simulation runs on one thread.
    pub fn set_watcher(watcher: Watcher) {
        WATCHER.with(|slot| *slot.borrow_mut() = Some(watcher));
    }

    /// Reports an event to the simulation's watcher.
    pub fn tell(observed: Observed<'_>) {
        let watcher = WATCHER.with(|slot| slot.borrow().clone());
        if let Some(watcher) = watcher {
            watcher(&observed);
        }
    }
}
