//! Events that a node reports to the simulator. In production, reporting does nothing.
//!
//! Observers change nothing, and nodes never wait for them.

use crate::command::NodeIncarnation;
use crate::state::{ApplyResult, ClusterState, CommandEntry};

/// An event that an observer may record.
pub enum NodeEvent<'a> {
    /// A leader has stamped an entry with its elapsed time.
    EntryStamped { entry: &'a CommandEntry },
    /// The state machine applied the entry at `index`.
    EntryApplied {
        index: u64,
        term: u64,
        /// The entry as it stands in the log.
        content: &'a [u8],
        entry: &'a CommandEntry,
        applied: &'a ApplyResult,
        state: &'a ClusterState,
    },
    /// A node cannot read a committed entry: it halts.
    EntryUnreadable { index: u64 },
    /// A successful answer about an open's data is handed to the network now.
    Replied { incarnation: NodeIncarnation },
    /// A node has opened its log, and found a vote in this term and this last entry.
    LogOpened { vote_term: Option<u64>, last: Option<u64> },
    /// A node cannot open its log: something is gone that had been durable.
    LogDamaged { reason: String },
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
pub fn report(_event: NodeEvent<'_>) {}

#[cfg(madsim)]
pub use simulated::{EventObserver, report, set_observer};

#[cfg(madsim)]
mod simulated {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::NodeEvent;

    /// The function that receives events.
    pub type EventObserver = Rc<dyn Fn(&NodeEvent<'_>)>;

    thread_local! {
        static OBSERVER: RefCell<Option<EventObserver>> = const { RefCell::new(None) };
    }

    /// Installs the simulation's observer. One simulation runs on one thread.
    pub fn set_observer(observer: EventObserver) {
        OBSERVER.with(|slot| *slot.borrow_mut() = Some(observer));
    }

    /// Reports an event to the simulation's observer.
    pub fn report(event: NodeEvent<'_>) {
        let observer = OBSERVER.with(|slot| slot.borrow().clone());
        if let Some(observer) = observer {
            observer(&event);
        }
    }
}
