//! What happened in a round, with times.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fault::Fault;
use super::moment::Moment;

/// Something that happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// A fault began: with this message, or when somebody asked for it.
    Struck { fault: Fault, moment: Option<Moment>, node: NodeId },
    /// A connection of the command ended.
    Disconnected,
    /// The command connected, and its requests go to this node.
    Connected { node: NodeId },
    /// A request was answered with success, the first one since the fault.
    Served,
    /// Data was written, for the first time since the fault.
    Written,
    /// The process of a node ended.
    NodeEnded { node: NodeId },
    /// A node serves again after its process ended.
    NodeBack { node: NodeId },
    /// Another node began to fence this one, which it could not reach any more.
    Missed { node: NodeId, by: NodeId },
    /// Another node had the proof that this one can do nothing any more.
    Fenced { node: NodeId, by: NodeId },
}

/// An event with its time since the start of the round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    pub at: Duration,
    pub event: Event,
}

/// Records the events of the current round.
pub struct Timeline(Mutex<Record>);

struct Record {
    begun: Instant,
    entries: Vec<Entry>,
    /// Answers count as service on connections that were made later than this.
    outage_begun: Option<Instant>,
    /// A fault began, and no request was answered since.
    waits_for_service: bool,
    /// A fault began, and no data was written since.
    waits_for_write: bool,
}

/// Events that are kept. A command can connect again without end.
const ENTRIES_MAX: usize = 1000;

impl Record {
    fn new() -> Record {
        Record {
            begun: Instant::now(),
            entries: Vec::new(),
            outage_begun: None,
            waits_for_service: false,
            waits_for_write: false,
        }
    }
}

impl Timeline {
    pub fn new() -> Timeline {
        Timeline(Mutex::new(Record::new()))
    }

    /// Begins a round.
    pub fn restart(&self) {
        *self.0.lock() = Record::new();
    }

    /// Time since the start of the round.
    pub fn elapsed(&self) -> Duration {
        self.0.lock().begun.elapsed()
    }

    pub fn note(&self, event: Event) {
        self.note_past(event, Duration::ZERO);
    }

    /// Notes an event that happened some time ago.
    pub fn note_past(&self, event: Event, ago: Duration) {
        let mut record = self.0.lock();
        let at = record.begun.elapsed().saturating_sub(ago);
        if matches!(event, Event::Struck { .. } | Event::NodeEnded { .. }) {
            record.waits_for_service = true;
            record.waits_for_write = true;
        }
        if let Event::Struck { fault, .. } = event {
            record.outage_begun = fault.ends_connections().then(Instant::now);
        }
        if record.entries.len() >= ENTRIES_MAX {
            // Everything else tells something about a fault.
            let is_connection = |entry: &Entry| {
                matches!(entry.event, Event::Connected { .. } | Event::Disconnected)
            };
            let oldest = record.entries.iter().position(is_connection).unwrap_or(0);
            record.entries.remove(oldest);
        }
        record.entries.push(Entry { at, event });
    }

    /// Notes that a request was answered with success, and whether data was written, on a connection that was made at
    /// this time. Only the first ones after a fault matter.
    pub fn served(&self, connected: Instant, is_write: bool) {
        let mut record = self.0.lock();
        if record.outage_begun.is_some_and(|begun| connected < begun) {
            // The answer was under way when the fault began.
            return;
        }
        let is_first = std::mem::take(&mut record.waits_for_service);
        let is_first_write = is_write && std::mem::take(&mut record.waits_for_write);
        drop(record);
        if is_first {
            self.note(Event::Served);
        }
        if is_first_write {
            self.note(Event::Written);
        }
    }

    /// The events since the start of the round, in their order.
    pub fn entries(&self) -> Vec<Entry> {
        let mut entries = self.0.lock().entries.clone();
        entries.sort_by_key(|entry| entry.at);
        entries
    }
}

/// For how long the command had no service after the first fault. None if nothing was answered any more.
pub fn outage(entries: &[Entry]) -> Option<Duration> {
    let struck = entries.iter().find(|entry| matches!(entry.event, Event::Struck { .. }))?;
    let served = entries.iter().find(|entry| entry.event == Event::Served)?;
    Some(served.at.saturating_sub(struck.at))
}
