//! What happened in a round, with times.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fault::Fault;
use crate::trigger_point::TriggerPoint;

/// An event of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimelineEvent {
    /// A fault was injected: at a trigger point, or from the live page.
    FaultInjected { fault: Fault, point: Option<TriggerPoint>, node: NodeId },
    /// A connection of the command ended.
    Disconnected,
    /// The command connected, and its requests go to this node.
    Connected { node: NodeId },
    /// The first successful response since the fault.
    Served,
    /// Data was written, for the first time since the fault.
    Written,
    /// The process of a node ended.
    NodeEnded { node: NodeId },
    /// A node serves again after its process ended.
    NodeRecovered { node: NodeId },
    /// Node `by` could not reach `node` any more, and started to fence it.
    FenceStarted { node: NodeId, by: NodeId },
    /// Node `by` obtained the fence proof for `node`.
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
    /// Only responses on connections made after this time count as service.
    outage_started_at: Option<Instant>,
    /// No request has succeeded since the last fault.
    waits_for_service: bool,
    /// No WRITE has succeeded since the last fault.
    waits_for_write: bool,
}

/// Maximum number of entries. A command can reconnect indefinitely.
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

    /// Records an event that happened `ago` before now.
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
            // Connection events are dropped first: all others describe a fault.
            let is_connection = |entry: &TimelineEntry| {
                matches!(entry.event, TimelineEvent::Connected { .. } | TimelineEvent::Disconnected)
            };
            let oldest = state.entries.iter().position(is_connection).unwrap_or(0);
            state.entries.remove(oldest);
        }
        state.entries.push(TimelineEntry { at, event });
    }

    /// Records a successful response on a connection made at `connected_at`. Only the first
    /// response and the first WRITE after a fault become events.
    pub fn record_response(&self, connected_at: Instant, is_write: bool) {
        let mut state = self.0.lock();
        if state.outage_started_at.is_some_and(|started_at| connected_at < started_at) {
            // The response was in flight when the fault was injected.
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

/// Time from the first fault to the first successful response. None if there was none.
pub fn outage(entries: &[TimelineEntry]) -> Option<Duration> {
    let injected =
        entries.iter().find(|entry| matches!(entry.event, TimelineEvent::FaultInjected { .. }))?;
    let served = entries.iter().find(|entry| entry.event == TimelineEvent::Served)?;
    Some(served.at.saturating_sub(injected.at))
}
