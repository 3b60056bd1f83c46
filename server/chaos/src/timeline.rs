//! What happened in a round, with times.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::client_waits::{ClientPause, ClientWaits, ResponseKind};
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
    /// The response that has ended the longest pause of a client in this failover. A longer pause replaces the event.
    Served { outage: Duration },
    /// Data was written, for the first time since that response.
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

/// Neither a node's exit nor a pause that begins later than this after a fault is attributed to that fault.
const FAILOVER_DURATION_MAX: Duration = Duration::from_secs(60);
/// Maximum number of entries. A command can reconnect indefinitely.
const ENTRIES_MAX: usize = 1000;
/// The times of ordinary responses differ by up to this much.
pub const PAUSE_RESOLUTION: Duration = Duration::from_millis(100);

/// The time and nodes to which a failover extends.
struct FailoverScope {
    started_at: Duration,
    /// None for a fault of all nodes.
    node: Option<NodeId>,
    /// Nodes that serve again. Another exit of one of them starts a new failover.
    recovered_nodes: Vec<NodeId>,
}

impl FailoverScope {
    /// True if the end of `node` at this time is a consequence of the fault.
    fn explains(&self, node: NodeId, at: Duration) -> bool {
        let is_concerned = self.node.is_none_or(|concerned| concerned == node);
        is_concerned
            && !self.recovered_nodes.contains(&node)
            && at.saturating_sub(self.started_at) < FAILOVER_DURATION_MAX
    }
}

/// Finds the events with which failovers begin: a fault, or the end of a node that no fault explains.
#[derive(Default)]
pub struct FailoverTracker(Option<FailoverScope>);

impl FailoverTracker {
    pub fn begins_failover(&mut self, entry: TimelineEntry) -> bool {
        let node = match entry.event {
            TimelineEvent::FaultInjected { fault, node, .. } => match fault {
                Fault::Crash | Fault::Freeze | Fault::Restart => Some(node),
                Fault::RestartAll => None,
                // No other fault explains the end of a node.
                _ => {
                    self.0 = None;
                    return true;
                }
            },
            TimelineEvent::NodeEnded { node } | TimelineEvent::FenceStarted { node, .. } => {
                if self.0.as_ref().is_some_and(|scope| scope.explains(node, entry.at)) {
                    return false;
                }
                Some(node)
            }
            TimelineEvent::NodeRecovered { node } => {
                self.0.iter_mut().for_each(|scope| scope.recovered_nodes.push(node));
                return false;
            }
            _ => return false,
        };
        self.0 = Some(FailoverScope { started_at: entry.at, node, recovered_nodes: Vec::new() });
        true
    }
}

/// Records the events of the current round.
pub struct RoundTimeline {
    state: Mutex<TimelineState>,
    /// The proxy reports its connections and requests here, and its responses to [`RoundTimeline::record_response`].
    pub waits: Mutex<ClientWaits>,
}

struct TimelineState {
    started_at: Instant,
    entries: Vec<TimelineEntry>,
    failovers: FailoverTracker,
    latest: Option<LatestFailover>,
}

struct LatestFailover {
    began_at: Instant,
    /// None until the failover has its event `Served`.
    longest_pause: Option<Duration>,
    /// The failover has its event `Written`.
    is_written: bool,
}

impl TimelineState {
    fn new() -> TimelineState {
        TimelineState {
            started_at: Instant::now(),
            entries: Vec::new(),
            failovers: FailoverTracker::default(),
            latest: None,
        }
    }

    fn push(&mut self, event: TimelineEvent, time: Instant) -> TimelineEntry {
        if self.entries.len() >= ENTRIES_MAX {
            // Connection events are dropped first: all others describe a fault.
            let is_connection = |entry: &TimelineEntry| {
                matches!(entry.event, TimelineEvent::Connected { .. } | TimelineEvent::Disconnected)
            };
            let oldest = self.entries.iter().position(is_connection).unwrap_or(0);
            self.entries.remove(oldest);
        }
        let entry = TimelineEntry { at: time.saturating_duration_since(self.started_at), event };
        self.entries.push(entry);
        entry
    }

    fn remove_last(&mut self, is_removed: impl Fn(TimelineEvent) -> bool) {
        if let Some(index) = self.entries.iter().rposition(|entry| is_removed(entry.event)) {
            self.entries.remove(index);
        }
    }

    fn record_pause(&mut self, pause: ClientPause, is_write: bool, now: Instant) {
        let Some(mut failover) = self.latest.take() else { return };
        if failover.is_new_longest(pause, now) {
            if failover.longest_pause.is_some() {
                self.remove_last(|event| matches!(event, TimelineEvent::Served { .. }));
            }
            if std::mem::take(&mut failover.is_written) {
                self.remove_last(|event| event == TimelineEvent::Written);
            }
            let outage = failover.longest_pause.unwrap_or_default().max(now - pause.since);
            failover.longest_pause = Some(outage);
            self.push(TimelineEvent::Served { outage }, now);
        }
        if is_write && failover.longest_pause.is_some() && !failover.is_written {
            failover.is_written = true;
            self.push(TimelineEvent::Written, now);
        }
        self.latest = Some(failover);
    }
}

impl LatestFailover {
    fn is_new_longest(&self, pause: ClientPause, now: Instant) -> bool {
        let length = now - pause.since;
        match self.longest_pause {
            _ if pause.since > self.began_at + FAILOVER_DURATION_MAX => false,
            _ if pause.has_reconnected => true,
            Some(longest) => length > longest + PAUSE_RESOLUTION,
            // The node may have sent a quick response before the fault took effect.
            None => pause.since >= self.began_at || length > PAUSE_RESOLUTION,
        }
    }
}

impl RoundTimeline {
    pub fn new() -> RoundTimeline {
        RoundTimeline { state: Mutex::new(TimelineState::new()), waits: Mutex::default() }
    }

    /// Begins a round.
    pub fn restart(&self) {
        *self.state.lock() = TimelineState::new();
        self.waits.lock().forget_interrupted();
    }

    /// Time since the start of the round.
    pub fn elapsed(&self) -> Duration {
        self.state.lock().started_at.elapsed()
    }

    pub fn record(&self, event: TimelineEvent) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let entry = state.push(event, now);
        if state.failovers.begins_failover(entry) {
            state.latest =
                Some(LatestFailover { began_at: now, longest_pause: None, is_written: false });
        }
    }

    /// Records an event that happened `ago` before now.
    pub fn record_past(&self, event: TimelineEvent, ago: Duration) {
        let mut state = self.state.lock();
        let time = state.started_at + state.started_at.elapsed().saturating_sub(ago);
        state.push(event, time);
    }

    /// `is_last` says that no other request of the connection waits for its response.
    pub fn record_response(&self, connection: u64, kind: ResponseKind, is_last: bool) {
        let now = Instant::now();
        let pause = self.waits.lock().on_response(connection, kind, is_last, now);
        if let Some(pause) = pause {
            let is_write = kind == ResponseKind::Service { is_write: true };
            self.state.lock().record_pause(pause, is_write, now);
        }
    }

    /// For how long the client that waits longest has been waiting.
    pub fn current_wait(&self) -> Duration {
        let now = Instant::now();
        self.waits.lock().waiting_since(now).map_or(Duration::ZERO, |since| now - since)
    }

    /// The events since the start of the round, in their order.
    pub fn entries(&self) -> Vec<TimelineEntry> {
        let mut entries = self.state.lock().entries.clone();
        entries.sort_by_key(|entry| entry.at);
        entries
    }
}

/// The longest pause of a client. None if nothing was served after a fault.
pub fn outage(entries: &[TimelineEntry]) -> Option<Duration> {
    let pauses = entries.iter().filter_map(|entry| match entry.event {
        TimelineEvent::Served { outage } => Some(outage),
        _ => None,
    });
    pauses.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The events after a restart of node 1 and these writes, each with its beginning and its end in milliseconds.
    fn events_after(writes: &[(i64, u64)]) -> Vec<TimelineEvent> {
        let timeline = RoundTimeline::new();
        let node = NodeId(1);
        timeline.record(TimelineEvent::FaultInjected { fault: Fault::Restart, point: None, node });
        let mut state = timeline.state.lock();
        let fault_at = state.latest.as_ref().unwrap().began_at;
        for (begin, end) in writes {
            let end_at = fault_at + Duration::from_millis(*end);
            let since = end_at - Duration::from_millis((*end as i64 - begin) as u64);
            state.record_pause(ClientPause { since, has_reconnected: false }, true, end_at);
        }
        state.entries[1..].iter().map(|entry| entry.event).collect()
    }

    fn served_after(millis: u64) -> [TimelineEvent; 2] {
        [TimelineEvent::Served { outage: Duration::from_millis(millis) }, TimelineEvent::Written]
    }

    #[test]
    fn a_failover_has_one_figure_which_is_its_longest_pause() {
        assert_eq!(events_after(&[(0, 5), (10, 900), (950, 960)]), served_after(890));
        assert_eq!(events_after(&[(0, 5), (70_000, 80_000)]), served_after(5));
    }

    #[test]
    fn a_response_in_flight_at_a_fault_does_not_end_the_outage() {
        assert_eq!(events_after(&[(-1, 1)]), []);
        assert_eq!(events_after(&[(-1, 500)]), served_after(501));
    }
}
