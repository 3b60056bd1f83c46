//! Failovers as people follow them: what happened, step by step, and as a part of a page.

use std::fmt::Write as _;
use std::mem::discriminant;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use quick_xml::escape::escape;

use super::fault::Fault;
use super::timeline::{Entry, Event, outage};

/// The looks of every page with failovers.
pub const STYLE: &str = include_str!("style.css");

/// What happens to a node later than this has another reason.
const EXTENT_MAX: Duration = Duration::from_secs(60);

/// A step of a failover.
#[derive(Debug)]
pub struct Step {
    /// Time since the fault.
    pub after: Duration,
    pub name: &'static str,
    pub what: String,
}

/// What belongs to a failover.
struct Extent {
    begin: Duration,
    /// None for a fault of all nodes.
    node: Option<NodeId>,
    /// Nodes that serve again. If one of them ends once more, that is another failover.
    back: Vec<NodeId>,
}

impl Extent {
    /// True if the end of `node` at this time is a consequence of the fault.
    fn explains(&self, node: NodeId, at: Duration) -> bool {
        let is_concerned = self.node.is_none_or(|concerned| concerned == node);
        is_concerned && !self.back.contains(&node) && at.saturating_sub(self.begin) < EXTENT_MAX
    }
}

/// Splits events into failovers: each begins with a fault, or with the end of a node that no fault explains.
pub fn failovers(entries: &[Entry]) -> Vec<&[Entry]> {
    let mut begins = Vec::new();
    let mut extent: Option<Extent> = None;
    for (index, entry) in entries.iter().enumerate() {
        let node = match entry.event {
            Event::Struck { fault, node, .. } => (fault != Fault::RestartAll).then_some(node),
            Event::NodeEnded { node } | Event::Missed { node, .. } => {
                if extent.as_ref().is_some_and(|extent| extent.explains(node, entry.at)) {
                    continue;
                }
                Some(node)
            }
            Event::NodeBack { node } => {
                extent.iter_mut().for_each(|extent| extent.back.push(node));
                continue;
            }
            _ => continue,
        };
        begins.push(index);
        extent = Some(Extent { begin: entry.at, node, back: Vec::new() });
    }
    let ends = begins.iter().skip(1).copied().chain([entries.len()]);
    begins.iter().zip(ends).map(|(begin, end)| &entries[*begin..end]).collect()
}

/// What is known of the takeover after one fault. A client may connect to another node at once,
/// but its opens can move there only when the lost node is fenced.
#[derive(Default)]
struct Takeover {
    fenced: Option<NodeId>,
    /// The node of the client's latest connection.
    connected: Option<NodeId>,
    is_reported: bool,
}

impl Takeover {
    /// Records an event. Returns the node that takes over if the event completes the takeover.
    fn record(&mut self, event: Event) -> Option<NodeId> {
        match event {
            Event::Struck { .. } => *self = Takeover::default(),
            Event::Fenced { node, .. } => self.fenced = Some(node),
            Event::Connected { node } => self.connected = Some(node),
            _ => {}
        }
        let fenced = self.fenced?;
        let successor = self.connected.filter(|node| *node != fenced && !self.is_reported)?;
        self.is_reported = true;
        Some(successor)
    }
}

/// Fault, noticed, reconnected, fenced, taken over, first write: what of it happened, in its order.
pub fn steps(events: &[Entry]) -> Vec<Step> {
    let is_begin = |entry: &Entry| {
        matches!(entry.event, Event::Struck { .. } | Event::NodeEnded { .. } | Event::Missed { .. })
    };
    let Some(begin) = events.iter().position(is_begin) else { return Vec::new() };
    let mut steps: Vec<Step> = Vec::new();
    // A client may connect many times, but only the first time after a fault tells something.
    let mut told = Vec::new();
    let mut takeover = Takeover::default();
    for entry in &events[begin..] {
        if matches!(entry.event, Event::Struck { .. }) {
            told.clear();
        }
        let after = entry.at - events[begin].at;
        let successor = takeover.record(entry.event);
        let is_once = matches!(
            entry.event,
            Event::Disconnected | Event::Connected { .. } | Event::Served | Event::Written
        );
        let is_repeated = is_once && told.contains(&discriminant(&entry.event));
        told.push(discriminant(&entry.event));
        // A connection that completes the takeover is one step, not two.
        let is_takeover = successor.is_some() && matches!(entry.event, Event::Connected { .. });
        if !is_repeated && !is_takeover {
            let (name, what) = describe(entry.event);
            steps.push(Step { after, name, what });
        }
        if let Some(node) = successor {
            let what = format!("the client continues on node {}", node.0);
            steps.push(Step { after, name: "Taken over", what });
        }
    }
    steps
}

/// The name of the step for an event, and what happened in it.
fn describe(event: Event) -> (&'static str, String) {
    match event {
        Event::Struck { fault, moment, node } => ("Fault", fault_text(fault, moment, node)),
        Event::Disconnected => ("Noticed", "the client lost its connection".to_owned()),
        Event::Missed { node, by } => {
            ("Noticed", format!("node {} does not reach node {}", by.0, node.0))
        }
        Event::Connected { node } => {
            ("Reconnected", format!("the client is connected to node {}", node.0))
        }
        Event::Fenced { node, by } => (
            "Fenced",
            format!("node {} has the proof that node {} can do nothing any more", by.0, node.0),
        ),
        Event::NodeEnded { node } => ("Ended", format!("the process of node {}", node.0)),
        Event::NodeBack { node } => ("Back", format!("node {} serves again", node.0)),
        Event::Served => ("Served", "first request answered".to_owned()),
        Event::Written => ("First write", "data is stored again".to_owned()),
    }
}

fn fault_text(fault: Fault, moment: Option<super::moment::Moment>, node: NodeId) -> String {
    let place = if fault.has_target() { format!(" of node {}", node.0) } else { String::new() };
    let moment = moment.map(|moment| format!(" with {moment}")).unwrap_or_default();
    format!("{fault}{place}{moment}")
}

/// The steps as a list, connected by a line that shows how much time passed. Empty if there are none.
pub fn timeline_html(events: &[Entry]) -> String {
    let steps = steps(events);
    let mut text = String::new();
    let mut is_down = false;
    for (index, step) in steps.iter().enumerate() {
        let until_next =
            steps.get(index + 1).map_or(Duration::ZERO, |next| next.after - step.after);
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
            gap(until_next),
            seconds(step.after),
            step.name,
            escape(step.what.as_str())
        );
    }
    if text.is_empty() { text } else { format!("<ol class=\"steps\">\n{text}</ol>\n") }
}

/// Height of the line for a time: it grows with each factor of ten.
fn gap(time: Duration) -> f64 {
    0.2 + 0.45 * (1.0 + time.as_secs_f64() * 1000.0).log10()
}

/// How long clients had no service, as a figure. Empty if nothing was served since.
pub fn outage_html(events: &[Entry]) -> String {
    let figure = |time| {
        format!("<p class=\"figure\">{} <small>without service</small></p>\n", seconds(time))
    };
    outage(events).map(figure).unwrap_or_default()
}

/// A time with one or two decimals.
pub fn seconds(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    if seconds < 1.0 { format!("{seconds:.2} s") } else { format!("{seconds:.1} s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(events: &[Event]) -> Vec<Entry> {
        let at = |index: usize| Duration::from_millis(100 * index as u64);
        events
            .iter()
            .enumerate()
            .map(|(index, event)| Entry { at: at(index), event: *event })
            .collect()
    }

    #[test]
    fn a_failover_begins_with_a_fault_or_with_an_unexpected_end() {
        let one = NodeId(1);
        let two = NodeId(2);
        let struck = |fault, node| Event::Struck { fault, moment: None, node };
        let entries = entries(&[
            Event::Connected { node: one },
            struck(Fault::Freeze, one),
            Event::Missed { node: one, by: two },
            Event::NodeEnded { node: one },
            Event::Served,
            Event::NodeEnded { node: two },
            Event::NodeBack { node: two },
            struck(Fault::RestartAll, one),
            Event::NodeEnded { node: one },
            Event::NodeEnded { node: two },
        ]);
        let lengths: Vec<usize> = failovers(&entries).iter().map(|part| part.len()).collect();
        assert_eq!(lengths, [4, 2, 3]);
    }

    #[test]
    fn what_repeats_is_told_once_for_each_fault() {
        let node = NodeId(1);
        let struck = Event::Struck { fault: Fault::Reset, moment: None, node };
        let lost = Event::Disconnected;
        let connected = Event::Connected { node };
        let events = [lost, struck, lost, connected, lost, connected, Event::Served, struck, lost];
        let names: Vec<&str> = steps(&entries(&events)).iter().map(|step| step.name).collect();
        assert_eq!(names, ["Fault", "Noticed", "Reconnected", "Served", "Fault", "Noticed"]);
    }

    #[test]
    fn a_takeover_never_precedes_the_fence() {
        let struck = Event::Struck { fault: Fault::Freeze, moment: None, node: NodeId(1) };
        let fenced = Event::Fenced { node: NodeId(1), by: NodeId(3) };
        let connected = |node| Event::Connected { node: NodeId(node) };
        let names = |events: &[Event]| -> Vec<&str> {
            steps(&entries(events)).iter().map(|step| step.name).collect()
        };
        let early = ["Fault", "Reconnected", "Fenced", "Taken over"];
        assert_eq!(names(&[struck, connected(2)]), early[..2]);
        assert_eq!(names(&[struck, connected(2), fenced, connected(2)]), early);
        // The kernel accepts connections for a frozen node.
        assert_eq!(names(&[struck, connected(1), fenced]), early[..3]);
        assert_eq!(names(&[struck, connected(1), fenced, connected(2)]), early);
        assert_eq!(names(&[struck, fenced, connected(2)]), ["Fault", "Fenced", "Taken over"]);
    }
}
