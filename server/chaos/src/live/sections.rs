//! The parts of the live page that change, as HTML. Names of clients, users and files are escaped
//! here.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::pb;
use holdfast_admin::pb::node::Standing;
use holdfast_system::duration::format_seconds;
use parking_lot::Mutex;
use quick_xml::escape::escape;

use super::snapshot::ClusterSnapshot;
use crate::failover;
use crate::rounds::RoundResult;
use crate::scheduled_fault::ScheduledFault;
use crate::timeline::{PAUSE_RESOLUTION, RoundTimeline, TimelineEntry, outage};

/// Failovers that the page shows.
const FAILOVERS_MAX: usize = 20;
/// Files and clients that the page shows.
const ROWS_MAX: usize = 100;
const NOTHING_YET: &str = "<p class=\"quiet\">Nothing has gone wrong yet.</p>\n";
/// How long a failover counts as under way if nothing is served.
const IN_PROGRESS_MAX: Duration = Duration::from_secs(30);

/// The failovers that the page shows.
pub struct FailoverBoard {
    pub timeline: Arc<RoundTimeline>,
    /// None in `dev`, which has no rounds.
    rounds: Option<Mutex<RoundsSummary>>,
}

#[derive(Default)]
struct RoundsSummary {
    finished_html: VecDeque<String>,
    current_title: String,
    survived: usize,
    total: usize,
}

impl FailoverBoard {
    /// Shows every failover of a cluster.
    pub fn without_rounds(timeline: Arc<RoundTimeline>) -> FailoverBoard {
        FailoverBoard { timeline, rounds: None }
    }

    /// Shows rounds.
    pub fn with_rounds(timeline: Arc<RoundTimeline>) -> FailoverBoard {
        FailoverBoard { timeline, rounds: Some(Mutex::default()) }
    }

    /// Records the start of a round.
    pub fn begin_round(&self, number: u32, faults: &[ScheduledFault]) {
        if let Some(rounds) = &self.rounds {
            let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
            rounds.lock().current_title = format!("Round {number}: {}", faults.join(", "));
        }
    }

    /// Records the result of the current round.
    pub fn end_round(&self, round: &RoundResult) {
        let Some(rounds) = &self.rounds else { return };
        let mut rounds = rounds.lock();
        let result = round.sentence();
        let title = std::mem::take(&mut rounds.current_title);
        rounds.finished_html.push_front(failover_html(&title, &result, &round.events));
        rounds.finished_html.truncate(FAILOVERS_MAX);
        rounds.survived += usize::from(round.verdict.is_survival());
        rounds.total += 1;
        // Otherwise these events would be shown again as those of the next round.
        self.timeline.restart();
    }

    /// The latest failover, and the earlier ones.
    fn html(&self) -> (String, String) {
        let entries = self.timeline.entries();
        let now = self.timeline.elapsed();
        let Some(rounds) = &self.rounds else {
            let all = failover::split_failovers(&entries);
            let Some((latest, earlier)) = all.split_last() else {
                return (NOTHING_YET.to_owned(), String::new());
            };
            let earlier = earlier.iter().rev().take(FAILOVERS_MAX);
            let earlier =
                earlier.map(|events| failover_html("", &format_age(events, now), events)).collect();
            return (self.current_failover_html("", &format_age(latest, now), latest), earlier);
        };
        let rounds = rounds.lock();
        let survived = match rounds.total {
            0 => "The command runs without faults first.".to_owned(),
            all => format!("{} of {all} rounds survived.", rounds.survived),
        };
        let latest = match rounds.current_title.as_str() {
            "" => format!("<p>{survived}</p>\n"),
            title => self.current_failover_html(title, &survived, &entries),
        };
        (latest, rounds.finished_html.iter().map(String::as_str).collect())
    }

    /// The latest failover, which may not be over.
    fn current_failover_html(&self, title: &str, remark: &str, events: &[TimelineEntry]) -> String {
        let shown = failover_html(title, remark, events);
        let Some(began) = failover::split_failovers(events).first().map(|events| events[0].at)
        else {
            return shown;
        };
        let wait = self.timeline.current_wait();
        if wait > outage(events).unwrap_or_default() + PAUSE_RESOLUTION {
            let wait = format_seconds(wait);
            return format!("{shown}<p data-busy>A client has been waiting for {wait}.</p>\n");
        }
        if outage(events).is_some() {
            return shown;
        }
        let is_recent = self.timeline.elapsed().saturating_sub(began) < IN_PROGRESS_MAX;
        format!(
            "{shown}<p{}>No pause is measured yet. Only clients of the address for any node count.</p>\n",
            if is_recent { " data-busy" } else { "" }
        )
    }
}

fn failover_html(title: &str, remark: &str, events: &[TimelineEntry]) -> String {
    let steps = failover::steps(events);
    let title = match (title, steps.first()) {
        ("", Some(step)) if step.name == "Fault" => step.description.as_str(),
        ("", Some(_)) => "A node was lost",
        (title, _) => title,
    };
    format!(
        "<article>\n<h3>{}</h3>\n<p class=\"quiet\">{}</p>\n{}{}</article>\n",
        escape(title),
        escape(remark),
        failover::outage_html(events),
        failover::timeline_html(events)
    )
}

/// When a failover began.
fn format_age(events: &[TimelineEntry], now: Duration) -> String {
    let minutes = events.first().map_or(0, |first| (now - first.at).as_secs() / 60);
    if minutes == 0 { "Just now.".to_owned() } else { format!("{minutes} min ago.") }
}

/// All sections. Each replaces the one with its id.
pub fn html(snapshot: &ClusterSnapshot, board: &FailoverBoard) -> String {
    let (latest, mut earlier) = board.html();
    if !earlier.is_empty() {
        earlier = format!("<h2>Earlier</h2>\n{earlier}");
    }
    let sections = [
        ("state", state_html(snapshot.status.as_ref())),
        ("latest", latest),
        ("clients", clients_html(&snapshot.sessions)),
        ("files", files_html(&snapshot.files)),
        ("earlier", earlier),
    ];
    sections.map(|(id, html)| format!("<section id=\"{id}\">{html}</section>\n")).concat()
}

fn state_html(status: Option<&pb::StatusReply>) -> String {
    let Some(status) = status else { return "<h1>No node answers.</h1>\n".to_owned() };
    let serving = status.nodes.iter().filter(|node| serves(node)).count();
    let all = status.nodes.len();
    let serving = match serving == all {
        true => format!("{all} nodes serve."),
        false => format!("{serving} of {all} nodes serve."),
    };
    let serving = match status.moving_volumes.first() {
        Some(volume) => format!("The volume is {}.", volume.summary()),
        None => serving,
    };
    let leader = match status.leader {
        0 => "They elect a leader.".to_owned(),
        leader => format!("Node {leader} leads."),
    };
    let nodes: String = status.nodes.iter().map(|node| node_html(node, status)).collect();
    format!("<h1>{serving} {leader}</h1>\n<ul class=\"nodes\">\n{nodes}</ul>\n")
}

fn serves(node: &pb::Node) -> bool {
    node.standing() == Standing::Live && !node.withdrawn
}

fn node_html(node: &pb::Node, status: &pb::StatusReply) -> String {
    let leader = status.leader;
    let is_standby = status.moving_volumes.first().is_some_and(|volume| volume.owner != node.id);
    let standing = match node.standing() {
        Standing::Live if node.withdrawn => "drained",
        Standing::Live if node.id == leader => "leads",
        Standing::Live if is_standby => "standby",
        Standing::Live => "serves",
        Standing::Suspected => "lost, not fenced yet",
        Standing::Fenced => "fenced",
        Standing::Left => "ended in order",
        Standing::Unknown if node.incarnation == 0 => "has not joined",
        Standing::Unknown => "does not answer",
    };
    let class = match (serves(node), node.id == leader) {
        (true, true) => " class=\"leads\"",
        (true, false) => "",
        (false, _) => " class=\"down\"",
    };
    format!(
        "<li{class}><b>Node {}</b> <span>{standing}</span> <span class=\"quiet\">{}, {}</span></li>\n",
        node.id,
        pluralize(node.sessions, "client"),
        pluralize(node.opens, "open file")
    )
}

fn pluralize(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

fn clients_html(sessions: &[pb::Session]) -> String {
    let rows = sessions.iter().map(|session| {
        [
            session.user.clone(),
            session.address.clone(),
            format!("node {}", session.node),
            pluralize(session.opens, "open file"),
        ]
    });
    table_html("Clients", ["User", "Address", "Served by", "Files"], rows, sessions.len())
}

fn files_html(files: &[pb::OpenFile]) -> String {
    let rows = files.iter().map(|file| {
        let served_by = match file.node {
            0 => format!("client away, waits {} s", file.waits_millis.div_ceil(1000)),
            node => format!("node {node}"),
        };
        [file.path.clone(), file.user.clone(), served_by, describe_lease(file)]
    });
    table_html(
        "Open files",
        ["File", "User", "Served by", "The client may cache"],
        rows,
        files.len(),
    )
}

/// The caching that the lease allows, and its pending break.
fn describe_lease(file: &pb::OpenFile) -> String {
    let words = |letters: &str| {
        let known = [('R', "reads"), ('W', "writes"), ('H', "handles")];
        let words = known.into_iter().filter(|(letter, _)| letters.contains(*letter));
        let words: Vec<&str> = words.map(|(_, word)| word).collect();
        if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
    };
    let mut text = words(&file.caches);
    if let Some(lease_break) = &file.r#break {
        let _ = write!(text, "; asked to keep {} only", words(&lease_break.keeps));
        if lease_break.sent {
            let _ = write!(text, ", {} s left", lease_break.left_millis.div_ceil(1000));
        }
    }
    text
}

fn table_html(
    title: &str,
    headings: [&str; 4],
    rows: impl Iterator<Item = [String; 4]>,
    all: usize,
) -> String {
    if all == 0 {
        return format!("<h2>{title}</h2>\n<p class=\"quiet\">None.</p>\n");
    }
    let headings = headings.map(|head| format!("<th>{head}</th>")).concat();
    let mut text =
        format!("<h2>{title}</h2>\n<table>\n<thead><tr>{headings}</tr></thead>\n<tbody>\n");
    for row in rows.take(ROWS_MAX) {
        let cells = row
            .map(|cell| format!("<td>{}</td>", escape(holdfast_system::input::printable(&cell))))
            .concat();
        let _ = writeln!(text, "<tr>{cells}</tr>");
    }
    text += "</tbody>\n</table>\n";
    if all > ROWS_MAX {
        let _ = writeln!(text, "<p class=\"quiet\">And more.</p>");
    }
    text
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::NodeId;
    use tokio::time::Instant;

    use super::*;
    use crate::client_waits::ResponseKind;
    use crate::fault::Fault;
    use crate::timeline::TimelineEvent;

    #[test]
    fn names_stay_text() {
        let name = "<img src=x onerror=alert(1)>&\"'".to_owned();
        let session =
            pb::Session { user: name.clone(), address: name.clone(), ..pb::Session::default() };
        let lease_break =
            pb::LeaseBreak { keeps: "RH".to_owned(), sent: true, left_millis: 33_100 };
        let file = pb::OpenFile {
            path: name.clone(),
            user: name,
            caches: "RWH".to_owned(),
            r#break: Some(lease_break),
            ..pb::OpenFile::default()
        };
        let snapshot = ClusterSnapshot { status: None, sessions: vec![session], files: vec![file] };
        let board = FailoverBoard::without_rounds(Arc::new(RoundTimeline::new()));
        let page = html(&snapshot, &board);
        assert_eq!(page.matches("&lt;img src=x").count(), 4, "{page}");
        assert!(!page.contains("<img"), "{page}");
        assert!(
            page.contains("reads, writes, handles; asked to keep reads, handles only, 34 s left")
        );
    }

    #[test]
    fn a_failover_is_shown_from_its_fault_to_the_first_write() {
        let timeline = Arc::new(RoundTimeline::new());
        let board = FailoverBoard::without_rounds(Arc::clone(&timeline));
        assert!(board.html().0.contains("Nothing has gone wrong yet"));
        let one = NodeId(1);
        let two = NodeId(2);
        timeline.record(TimelineEvent::FaultInjected {
            fault: Fault::Crash,
            point: None,
            node: one,
        });
        assert!(board.html().0.contains("data-busy"));
        timeline.record(TimelineEvent::Fenced { node: one, by: two });
        timeline.record(TimelineEvent::Connected { node: two });
        timeline.waits.lock().on_connect(1, Instant::now());
        timeline.record_response(1, ResponseKind::Service { is_write: true }, true);
        let (page, _) = board.html();
        let steps = ["Fault", "Fenced", "Taken over", "Served", "First write"];
        let positions: Vec<_> = steps.map(|step| page.find(&format!("<b>{step}</b>"))).to_vec();
        assert!(positions.iter().all(Option::is_some) && positions.is_sorted(), "{page}");
        assert!(!page.contains("data-busy"), "{page}");
    }
}
