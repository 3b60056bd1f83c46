//! What happened in a round, with times.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fault::Fault;
use crate::trigger_point::TriggerPoint;

/// Something that happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimelineEvent {
    /// A fault began: with this message, or when somebody asked for it.
    FaultInjected { fault: Fault, point: Option<TriggerPoint>, node: NodeId },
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
    NodeRecovered { node: NodeId },
    /// Another node began to fence this one, which it could not reach any more.
    FenceStarted { node: NodeId, by: NodeId },
    /// Another node had the proof that this one can do nothing any more.
    Fenced { node: NodeId, by: NodeId },
}

/// An event with its time since the start of the round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimelineEntry {
    pub at: Duration,
    pub event: TimelineEvent,
}

/// Records the events of the current round.
pub struct RoundTimeline(Mutex<TimelineState>);

struct TimelineState {
    started_at: Instant,
    entries: Vec<TimelineEntry>,
    /// Answers count as service on connections that were made later than this.
    outage_started_at: Option<Instant>,
    /// A fault began, and no request was answered since.
    waits_for_service: bool,
    /// A fault began, and no data was written since.
    waits_for_write: bool,
}

/// Events that are kept. A command can connect again without end.
const ENTRIES_MAX: usize = 1000;

impl TimelineState {
    fn new() -> TimelineState {
        TimelineState {
            started_at: Instant::now(),
            entries: Vec::new(),
            outage_started_at: None,
            waits_for_service: false,
            waits_for_write: false,
        }
    }
}

impl RoundTimeline {
    pub fn new() -> RoundTimeline {
        RoundTimeline(Mutex::new(TimelineState::new()))
    }

    /// Begins a round.
    pub fn restart(&self) {
        *self.0.lock() = TimelineState::new();
    }

    /// Time since the start of the round.
    pub fn elapsed(&self) -> Duration {
        self.0.lock().started_at.elapsed()
    }

    pub fn record(&self, event: TimelineEvent) {
        self.record_past(event, Duration::ZERO);
    }

    /// Notes an event that happened some time ago.
    pub fn record_past(&self, event: TimelineEvent, ago: Duration) {
        let mut state = self.0.lock();
        let at = state.started_at.elapsed().saturating_sub(ago);
        if matches!(event, TimelineEvent::FaultInjected { .. } | TimelineEvent::NodeEnded { .. }) {
            state.waits_for_service = true;
            state.waits_for_write = true;
        }
        if let TimelineEvent::FaultInjected { fault, .. } = event {
            state.outage_started_at = fault.ends_connections().then(Instant::now);
        }
        if state.entries.len() >= ENTRIES_MAX {
            // Everything else tells something about a fault.
            let is_connection = |entry: &TimelineEntry| {
                matches!(entry.event, TimelineEvent::Connected { .. } | TimelineEvent::Disconnected)
            };
            let oldest = state.entries.iter().position(is_connection).unwrap_or(0);
            state.entries.remove(oldest);
        }
        state.entries.push(TimelineEntry { at, event });
    }

    /// Notes that a request was answered with success, and whether data was written, on a connection that was made at
    /// this time. Only the first ones after a fault matter.
    pub fn record_response(&self, connected_at: Instant, is_write: bool) {
        let mut state = self.0.lock();
        if state.outage_started_at.is_some_and(|started_at| connected_at < started_at) {
            // The answer was under way when the fault began.
            return;
        }
        let is_first = std::mem::take(&mut state.waits_for_service);
        let is_first_write = is_write && std::mem::take(&mut state.waits_for_write);
        drop(state);
        if is_first {
            self.record(TimelineEvent::Served);
        }
        if is_first_write {
            self.record(TimelineEvent::Written);
        }
    }

    /// The events since the start of the round, in their order.
    pub fn entries(&self) -> Vec<TimelineEntry> {
        let mut entries = self.0.lock().entries.clone();
        entries.sort_by_key(|entry| entry.at);
        entries
    }
}

/// For how long the command had no service after the first fault. None if nothing was answered any more.
pub fn outage(entries: &[TimelineEntry]) -> Option<Duration> {
    let injected =
        entries.iter().find(|entry| matches!(entry.event, TimelineEvent::FaultInjected { .. }))?;
    let served = entries.iter().find(|entry| entry.event == TimelineEvent::Served)?;
    Some(served.at.saturating_sub(injected.at))
}
