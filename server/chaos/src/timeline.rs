//! What happened in a round, with times.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::fault::Fault;
use crate::trigger_point::TriggerPoint;

/// An event of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimelineEvent {
    /// A fault was injected: at a trigger point, or at once on request.
    FaultInjected { fault: Fault, point: Option<TriggerPoint>, node: NodeId },
    /// A connection of the command ended.
    Disconnected,
    /// The command connected, and its requests go to this node.
    Connected { node: NodeId },
    /// The first successful response since the fault, and for how long clients have waited for it.
    Served { outage: Duration },
    /// Data was written, for the first time since the fault.
    Written,
    /// The process of a node ended.
    NodeEnded { node: NodeId },
    /// A node is in service again after its process ended.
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

/// An entry in JSON.
#[derive(Serialize)]
pub struct EventRecord {
    seconds: f64,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fault: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage_seconds: Option<f64>,
}

impl From<&TimelineEntry> for EventRecord {
    fn from(entry: &TimelineEntry) -> EventRecord {
        let record = |event, node: Option<NodeId>| EventRecord {
            seconds: entry.at.as_secs_f64(),
            event,
            node: node.map(|node| node.0),
            fault: None,
            outage_seconds: None,
        };
        match entry.event {
            TimelineEvent::FaultInjected { fault, node, .. } => {
                EventRecord { fault: Some(fault.name()), ..record("fault", Some(node)) }
            }
            TimelineEvent::Disconnected => record("disconnected", None),
            TimelineEvent::Connected { node } => record("connected", Some(node)),
            TimelineEvent::Served { outage } => {
                EventRecord { outage_seconds: Some(outage.as_secs_f64()), ..record("served", None) }
            }
            TimelineEvent::Written => record("written", None),
            TimelineEvent::NodeEnded { node } => record("node_ended", Some(node)),
            TimelineEvent::NodeRecovered { node } => record("node_back", Some(node)),
            TimelineEvent::FenceStarted { node, .. } => record("missed", Some(node)),
            TimelineEvent::Fenced { node, .. } => record("fenced", Some(node)),
        }
    }
}

/// When the connection of a response was made, and when its request was passed on to the node.
#[derive(Clone, Copy, Debug)]
pub struct RequestTimes {
    pub connected_at: Instant,
    pub forwarded_at: Instant,
}

/// Records the events of the current round.
pub struct RoundTimeline(Mutex<TimelineState>);

struct TimelineState {
    started_at: Instant,
    entries: Vec<TimelineEntry>,
    latest_fault: Option<(Fault, Instant)>,
    /// No request has succeeded since the last fault.
    waits_for_service: bool,
    /// When a client last connected or sent a request.
    last_demand_at: Option<Instant>,
    /// Since when clients wait for service. None while no client wants any.
    outage_started_at: Option<Instant>,
    /// No WRITE has succeeded since the last fault.
    waits_for_write: bool,
}

/// Maximum number of entries. A command can reconnect indefinitely.
const ENTRIES_MAX: usize = 1000;
/// A client that has been silent for longer before a fault waits only from its next request on.
const IDLE_AFTER: Duration = Duration::from_secs(1);

impl TimelineState {
    fn new() -> TimelineState {
        TimelineState {
            started_at: Instant::now(),
            entries: Vec::new(),
            latest_fault: None,
            waits_for_service: false,
            last_demand_at: None,
            outage_started_at: None,
            waits_for_write: false,
        }
    }

    /// True if the node may have sent the response to this request before the latest fault took effect.
    fn may_precede_fault(&self, request: RequestTimes) -> bool {
        match self.latest_fault {
            Some((Fault::Freeze, injected_at)) => request.forwarded_at < injected_at,
            Some((fault, injected_at)) => {
                fault.ends_connections() && request.connected_at < injected_at
            }
            None => false,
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
            if state.last_demand_at.is_some_and(|at| at.elapsed() < IDLE_AFTER) {
                state.outage_started_at.get_or_insert_with(Instant::now);
            }
            state.waits_for_service = true;
            state.waits_for_write = true;
        }
        if let TimelineEvent::FaultInjected { fault, .. } = event {
            state.latest_fault = Some((fault, Instant::now()));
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

    /// Records that a client has connected, or sent a request.
    pub fn record_demand(&self) {
        let mut state = self.0.lock();
        state.last_demand_at = Some(Instant::now());
        if state.waits_for_service {
            state.outage_started_at.get_or_insert_with(Instant::now);
        }
    }

    /// Records a successful response. Only the first response and the first WRITE after a fault become events.
    pub fn record_response(&self, request: RequestTimes, is_write: bool) {
        let mut state = self.0.lock();
        if state.may_precede_fault(request) {
            return;
        }
        let is_first = std::mem::take(&mut state.waits_for_service);
        let is_first_write = is_write && std::mem::take(&mut state.waits_for_write);
        let outage = state.outage_started_at.take().map_or(Duration::ZERO, |at| at.elapsed());
        drop(state);
        if is_first {
            self.record(TimelineEvent::Served { outage });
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

/// For how long clients have waited after the first fault. None if nothing was served since.
pub fn outage(entries: &[TimelineEntry]) -> Option<Duration> {
    let is_fault =
        |entry: &TimelineEntry| matches!(entry.event, TimelineEvent::FaultInjected { .. });
    entries[entries.iter().position(is_fault)?..].iter().find_map(|entry| match entry.event {
        TimelineEvent::Served { outage } => Some(outage),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_only_while_a_client_waits() {
        const PAUSE: Duration = Duration::from_millis(20);
        for is_client_active in [true, false] {
            let timeline = RoundTimeline::new();
            // A time in the future keeps the client active however slowly this test runs.
            timeline.0.lock().last_demand_at =
                is_client_active.then(|| Instant::now() + Duration::from_secs(3600));
            timeline.record(TimelineEvent::FaultInjected {
                fault: Fault::Crash,
                point: None,
                node: NodeId(1),
            });
            #[expect(clippy::disallowed_methods, reason = "the timeline reads the host's clock")]
            std::thread::sleep(PAUSE);
            let now = Instant::now();
            timeline.record_demand();
            timeline.record_response(RequestTimes { connected_at: now, forwarded_at: now }, false);
            let outage = outage(&timeline.entries()).unwrap();
            assert!(if is_client_active { outage >= PAUSE } else { outage <= now.elapsed() });
        }
    }

    #[test]
    fn a_response_in_flight_at_a_fault_does_not_end_the_outage() {
        for (fault, may_keep_connection) in [(Fault::Freeze, true), (Fault::Crash, false)] {
            let timeline = RoundTimeline::new();
            let before = Instant::now() - Duration::from_millis(1);
            timeline.record(TimelineEvent::FaultInjected { fault, point: None, node: NodeId(1) });
            let after = Instant::now();
            let ends_outage = |connected_at, forwarded_at| {
                timeline.record_response(RequestTimes { connected_at, forwarded_at }, true);
                outage(&timeline.entries()).is_some()
            };
            assert!(!ends_outage(before, before), "{fault}");
            assert_eq!(ends_outage(before, after), may_keep_connection, "{fault}");
            assert!(ends_outage(after, after), "{fault}");
        }
    }
}
