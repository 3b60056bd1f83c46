//! Groups timeline events into failovers and their steps, and renders them as HTML.

use std::fmt::Write as _;
use std::mem::discriminant;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_seconds;
use quick_xml::escape::escape;

use super::fault::Fault;
use super::timeline::{FailoverTracker, TimelineEntry, TimelineEvent, outage};

/// The style sheet of the live page and the HTML report.
pub const STYLE: &str = holdfast_admin::console::BASE_STYLE;

/// A step of a failover.
#[derive(Debug)]
pub struct FailoverStep {
    /// Time since the fault.
    pub since_fault: Duration,
    pub name: &'static str,
    pub description: String,
}

/// Splits events into failovers: each begins with a fault, or with the end of a node that no fault
/// explains.
pub fn split_failovers(entries: &[TimelineEntry]) -> Vec<&[TimelineEntry]> {
    let mut tracker = FailoverTracker::default();
    let starts: Vec<usize> =
        (0..entries.len()).filter(|index| tracker.begins_failover(entries[*index])).collect();
    let ends = starts.iter().skip(1).copied().chain([entries.len()]);
    starts.iter().zip(ends).map(|(begin, end)| &entries[*begin..end]).collect()
}

/// What is known of the takeover after one fault. A client may connect to another node at once,
/// but its opens can move there only when the lost node is fenced.
#[derive(Default)]
struct TakeoverTracker {
    fenced: Option<NodeId>,
    /// The node of the client's latest connection.
    connected: Option<NodeId>,
    is_reported: bool,
}

impl TakeoverTracker {
    /// Records an event. Returns the node that takes over if the event completes the takeover.
    fn record(&mut self, event: TimelineEvent) -> Option<NodeId> {
        match event {
            TimelineEvent::FaultInjected { .. } => *self = TakeoverTracker::default(),
            TimelineEvent::Fenced { node, .. } => self.fenced = Some(node),
            TimelineEvent::Connected { node } => self.connected = Some(node),
            _ => {}
        }
        let fenced = self.fenced?;
        let successor = self.connected.filter(|node| *node != fenced && !self.is_reported)?;
        self.is_reported = true;
        Some(successor)
    }
}

/// The steps of a failover in order: fault, noticed, reconnected, fenced, taken over, first write.
pub fn steps(events: &[TimelineEntry]) -> Vec<FailoverStep> {
    let is_start = |entry: &TimelineEntry| {
        matches!(
            entry.event,
            TimelineEvent::FaultInjected { .. }
                | TimelineEvent::NodeEnded { .. }
                | TimelineEvent::FenceStarted { .. }
        )
    };
    let Some(begin) = events.iter().position(is_start) else { return Vec::new() };
    let mut steps: Vec<FailoverStep> = Vec::new();
    // A client may connect many times; only the first time after a fault is a step.
    let mut seen = Vec::new();
    let mut takeover = TakeoverTracker::default();
    for entry in &events[begin..] {
        if matches!(entry.event, TimelineEvent::FaultInjected { .. }) {
            seen.clear();
        }
        let since_fault = entry.at - events[begin].at;
        let successor = takeover.record(entry.event);
        let is_first_only = matches!(
            entry.event,
            TimelineEvent::Disconnected
                | TimelineEvent::Connected { .. }
                | TimelineEvent::Served { .. }
                | TimelineEvent::Written
        );
        let is_repeated = is_first_only && seen.contains(&discriminant(&entry.event));
        seen.push(discriminant(&entry.event));
        // A connection that completes the takeover is one step, not two.
        let is_takeover =
            successor.is_some() && matches!(entry.event, TimelineEvent::Connected { .. });
        if !is_repeated && !is_takeover {
            let (name, description) = describe(entry.event);
            steps.push(FailoverStep { since_fault, name, description });
        }
        if let Some(node) = successor {
            let description = format!("the client continues on node {}", node.0);
            steps.push(FailoverStep { since_fault, name: "Taken over", description });
        }
    }
    steps
}

/// The name of the step for an event, and what happened in it.
fn describe(event: TimelineEvent) -> (&'static str, String) {
    match event {
        TimelineEvent::FaultInjected { fault, point, node } => {
            ("Fault", fault_text(fault, point, node))
        }
        TimelineEvent::Disconnected => ("Noticed", "the client lost its connection".to_owned()),
        TimelineEvent::FenceStarted { node, by } => {
            ("Noticed", format!("node {} does not reach node {}", by.0, node.0))
        }
        TimelineEvent::Connected { node } => {
            ("Reconnected", format!("the client is connected to node {}", node.0))
        }
        TimelineEvent::Fenced { node, by } => (
            "Fenced",
            format!("node {} has the proof that node {} can do nothing any more", by.0, node.0),
        ),
        TimelineEvent::NodeEnded { node } => ("Ended", format!("the process of node {}", node.0)),
        TimelineEvent::NodeRecovered { node } => {
            ("Back", format!("node {} is in the cluster again", node.0))
        }
        TimelineEvent::Served { .. } => ("Served", "the longest pause of a client ends".to_owned()),
        TimelineEvent::Written => ("First write", "data is stored again".to_owned()),
    }
}

fn fault_text(
    fault: Fault,
    point: Option<crate::trigger_point::TriggerPoint>,
    node: NodeId,
) -> String {
    let target = if fault.has_target() { format!(" of node {}", node.0) } else { String::new() };
    let point = point.map(|point| format!(" with {point}")).unwrap_or_default();
    format!("{fault}{target}{point}")
}

/// The steps as a list, connected by a line that shows how much time passed. Empty if there are
/// none.
pub fn timeline_html(events: &[TimelineEntry]) -> String {
    let steps = steps(events);
    let mut text = String::new();
    let mut is_down = false;
    for (index, step) in steps.iter().enumerate() {
        let until_next =
            steps.get(index + 1).map_or(Duration::ZERO, |next| next.since_fault - step.since_fault);
        let kind = match step.name {
            "Fault" => "fault",
            "Served" | "First write" => "served",
            _ => "",
        };
        is_down = (is_down || index == 0 || kind == "fault") && kind != "served";
        let down = if is_down { " down" } else { "" };
        let _ = writeln!(
            text,
            "<li class=\"{kind}{down}\" style=\"--gap:{:.2}rem\"><time>{}</time><p><b>{}</b> {}</p></li>",
            gap_height(until_next),
            format_seconds(step.since_fault),
            step.name,
            escape(step.description.as_str())
        );
    }
    if text.is_empty() { text } else { format!("<ol class=\"steps\">\n{text}</ol>\n") }
}

/// Height of the line between two steps, logarithmic in the time.
fn gap_height(time: Duration) -> f64 {
    0.2 + 0.45 * (1.0 + time.as_secs_f64() * 1000.0).log10()
}

/// The longest pause of a client, as a figure. Empty if nothing was served since.
pub fn outage_html(events: &[TimelineEntry]) -> String {
    let figure = |time| {
        format!("<p class=\"figure\">{} <small>without service</small></p>\n", format_seconds(time))
    };
    outage(events).map(figure).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(events: &[TimelineEvent]) -> Vec<TimelineEntry> {
        let at = |index: usize| Duration::from_millis(100 * index as u64);
        events
            .iter()
            .enumerate()
            .map(|(index, event)| TimelineEntry { at: at(index), event: *event })
            .collect()
    }

    #[test]
    fn a_failover_begins_with_a_fault_or_with_an_unexpected_end() {
        let one = NodeId(1);
        let two = NodeId(2);
        let injected = |fault, node| TimelineEvent::FaultInjected { fault, point: None, node };
        let entries = entries(&[
            TimelineEvent::Connected { node: one },
            injected(Fault::Freeze, one),
            TimelineEvent::FenceStarted { node: one, by: two },
            TimelineEvent::NodeEnded { node: one },
            TimelineEvent::Served { outage: Duration::ZERO },
            TimelineEvent::NodeEnded { node: two },
            TimelineEvent::NodeRecovered { node: two },
            injected(Fault::RestartAll, one),
            TimelineEvent::NodeEnded { node: one },
            TimelineEvent::NodeEnded { node: two },
        ]);
        let lengths: Vec<usize> = split_failovers(&entries).iter().map(|part| part.len()).collect();
        assert_eq!(lengths, [4, 2, 3]);
    }

    #[test]
    fn what_repeats_is_told_once_for_each_fault() {
        let node = NodeId(1);
        let injected = TimelineEvent::FaultInjected { fault: Fault::Reset, point: None, node };
        let lost = TimelineEvent::Disconnected;
        let connected = TimelineEvent::Connected { node };
        let events = [
            lost,
            injected,
            lost,
            connected,
            lost,
            connected,
            TimelineEvent::Served { outage: Duration::ZERO },
            injected,
            lost,
        ];
        let names: Vec<&str> = steps(&entries(&events)).iter().map(|step| step.name).collect();
        assert_eq!(names, ["Fault", "Noticed", "Reconnected", "Served", "Fault", "Noticed"]);
    }

    #[test]
    fn a_takeover_never_precedes_the_fence() {
        let injected =
            TimelineEvent::FaultInjected { fault: Fault::Freeze, point: None, node: NodeId(1) };
        let fenced = TimelineEvent::Fenced { node: NodeId(1), by: NodeId(3) };
        let connected = |node| TimelineEvent::Connected { node: NodeId(node) };
        let names = |events: &[TimelineEvent]| -> Vec<&str> {
            steps(&entries(events)).iter().map(|step| step.name).collect()
        };
        let early = ["Fault", "Reconnected", "Fenced", "Taken over"];
        assert_eq!(names(&[injected, connected(2)]), early[..2]);
        assert_eq!(names(&[injected, connected(2), fenced, connected(2)]), early);
        // The kernel accepts connections for a frozen node.
        assert_eq!(names(&[injected, connected(1), fenced]), early[..3]);
        assert_eq!(names(&[injected, connected(1), fenced, connected(2)]), early);
        assert_eq!(names(&[injected, fenced, connected(2)]), ["Fault", "Fenced", "Taken over"]);
    }
}
