//! The parts of the live page that change, as HTML. Names of clients, users and files are escaped here.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::pb;
use holdfast_admin::pb::node::Standing;
use parking_lot::Mutex;
use quick_xml::escape::escape;

use super::look::Look;
use crate::rounds::{Round, Verdict};
use crate::story;
use crate::strike::Strike;
use crate::timeline::{Entry, Event, Timeline};

/// Failovers that the page shows.
const FAILOVERS_MAX: usize = 20;
/// Files and clients that the page shows.
const ROWS_MAX: usize = 100;
const NOTHING_YET: &str = "<p class=\"quiet\">Nothing has gone wrong yet.</p>\n";
/// How long a failover counts as under way if nothing is served.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// The failovers that the page shows.
pub struct Board {
    pub timeline: Arc<Timeline>,
    /// None in `dev`, which has no rounds.
    rounds: Option<Mutex<Rounds>>,
}

#[derive(Default)]
struct Rounds {
    past: VecDeque<String>,
    title: String,
    survived: usize,
    all: usize,
}

impl Board {
    /// Shows every failover of a cluster.
    pub fn endless(timeline: Arc<Timeline>) -> Board {
        Board { timeline, rounds: None }
    }

    /// Shows rounds.
    pub fn of_rounds(timeline: Arc<Timeline>) -> Board {
        Board { timeline, rounds: Some(Mutex::default()) }
    }

    /// Notes that a round begins.
    pub fn begin_round(&self, number: u32, strikes: &[Strike]) {
        if let Some(rounds) = &self.rounds {
            let strikes: Vec<String> = strikes.iter().map(ToString::to_string).collect();
            rounds.lock().title = format!("Round {number}: {}", strikes.join(", "));
        }
    }

    /// Notes how the current round ended.
    pub fn end_round(&self, round: &Round) {
        let Some(rounds) = &self.rounds else { return };
        let mut rounds = rounds.lock();
        let result = match &round.verdict {
            Verdict::Survived => "Survived.".to_owned(),
            Verdict::Reported => "Failed and said so, which is right.".to_owned(),
            Verdict::Failed(why) => format!("Did not survive: {why}."),
        };
        let title = std::mem::take(&mut rounds.title);
        rounds.past.push_front(article(&title, &result, &round.events));
        rounds.past.truncate(FAILOVERS_MAX);
        rounds.survived += usize::from(!round.verdict.is_failure());
        rounds.all += 1;
        // Otherwise these events would be shown again as those of the next round.
        self.timeline.restart();
    }

    /// The latest failover, and the earlier ones.
    fn html(&self) -> (String, String) {
        let entries = self.timeline.entries();
        let now = self.timeline.elapsed();
        let Some(rounds) = &self.rounds else {
            let all = story::failovers(&entries);
            let Some((latest, earlier)) = all.split_last() else {
                return (NOTHING_YET.to_owned(), String::new());
            };
            let earlier = earlier.iter().rev().take(FAILOVERS_MAX);
            let earlier = earlier.map(|events| article("", &ago(events, now), events)).collect();
            return (running("", &ago(latest, now), latest, now), earlier);
        };
        let rounds = rounds.lock();
        let survived = match rounds.all {
            0 => "The command runs without faults first.".to_owned(),
            all => format!("{} of {all} rounds survived.", rounds.survived),
        };
        let latest = match rounds.title.as_str() {
            "" => format!("<p>{survived}</p>\n"),
            title => running(title, &survived, &entries, now),
        };
        (latest, rounds.past.iter().map(String::as_str).collect())
    }
}

/// The latest failover, which may not be over.
fn running(title: &str, remark: &str, events: &[Entry], now: Duration) -> String {
    let is_served = events.iter().any(|entry| entry.event == Event::Served);
    let struck = events.iter().find(|entry| matches!(entry.event, Event::Struck { .. }));
    let since = struck.map(|struck| now.saturating_sub(struck.at));
    let shown = article(title, remark, events);
    match since.filter(|since| !is_served && *since < BUSY_MAX) {
        Some(since) => format!(
            "{shown}<p data-busy>Nothing is served yet, after {}.</p>\n",
            story::seconds(since)
        ),
        None => shown,
    }
}

fn article(title: &str, remark: &str, events: &[Entry]) -> String {
    let steps = story::steps(events);
    let title = match (title, steps.first()) {
        ("", Some(step)) if step.name == "Fault" => step.what.as_str(),
        ("", Some(_)) => "A node was lost",
        (title, _) => title,
    };
    format!(
        "<article>\n<h3>{}</h3>\n<p class=\"quiet\">{}</p>\n{}{}</article>\n",
        escape(title),
        escape(remark),
        story::outage_html(events),
        story::timeline_html(events)
    )
}

/// When a failover began.
fn ago(events: &[Entry], now: Duration) -> String {
    let minutes = events.first().map_or(0, |first| (now - first.at).as_secs() / 60);
    if minutes == 0 { "Just now.".to_owned() } else { format!("{minutes} min ago.") }
}

/// All sections. Each replaces the one with its id.
pub fn html(look: &Look, board: &Board) -> String {
    let (latest, mut earlier) = board.html();
    if !earlier.is_empty() {
        earlier = format!("<h2>Earlier</h2>\n{earlier}");
    }
    let sections = [
        ("state", state(look.status.as_ref())),
        ("latest", latest),
        ("clients", clients(&look.sessions)),
        ("files", files(&look.files)),
        ("earlier", earlier),
    ];
    sections.map(|(id, html)| format!("<section id=\"{id}\">{html}</section>\n")).concat()
}

fn state(status: Option<&pb::StatusReply>) -> String {
    let Some(status) = status else { return "<h1>No node answers.</h1>\n".to_owned() };
    let serving = status.nodes.iter().filter(|node| serves(node)).count();
    let all = status.nodes.len();
    let serving = match serving == all {
        true => format!("{all} nodes serve."),
        false => format!("{serving} of {all} nodes serve."),
    };
    let leader = match status.leader {
        0 => "They elect a leader.".to_owned(),
        leader => format!("Node {leader} leads."),
    };
    let nodes: String = status.nodes.iter().map(|node| node_html(node, status.leader)).collect();
    format!("<h1>{serving} {leader}</h1>\n<ul class=\"nodes\">\n{nodes}</ul>\n")
}

fn serves(node: &pb::Node) -> bool {
    node.standing() == Standing::Live && !node.withdrawn
}

fn node_html(node: &pb::Node, leader: u64) -> String {
    let standing = match node.standing() {
        Standing::Live if node.withdrawn => "drained",
        Standing::Live if node.id == leader => "leads",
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
        count(node.sessions, "client"),
        count(node.opens, "open file")
    )
}

fn count(number: u64, what: &str) -> String {
    if number == 1 { format!("1 {what}") } else { format!("{number} {what}s") }
}

fn clients(sessions: &[pb::Session]) -> String {
    let rows = sessions.iter().map(|session| {
        [
            session.user.clone(),
            session.address.clone(),
            format!("node {}", session.node),
            count(session.opens, "open file"),
        ]
    });
    table("Clients", ["User", "Address", "Served by", "Files"], rows, sessions.len())
}

fn files(files: &[pb::OpenFile]) -> String {
    let rows = files.iter().map(|file| {
        let place = match file.node {
            0 => format!("client away, waits {} s", file.waits_millis.div_ceil(1000)),
            node => format!("node {node}"),
        };
        [file.path.clone(), file.user.clone(), place, lease(file)]
    });
    table("Open files", ["File", "User", "Served by", "The client may cache"], rows, files.len())
}

/// What the client may cache, and what it is asked to give up.
fn lease(file: &pb::OpenFile) -> String {
    let words = |letters: &str| {
        let known = [('R', "reads"), ('W', "writes"), ('H', "handles")];
        let words = known.into_iter().filter(|(letter, _)| letters.contains(*letter));
        let words: Vec<&str> = words.map(|(_, word)| word).collect();
        if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
    };
    let mut text = words(&file.caches);
    if let Some(asked) = &file.r#break {
        let _ = write!(text, "; asked to keep {} only", words(&asked.keeps));
        if asked.sent {
            let _ = write!(text, ", {} s left", asked.left_millis.div_ceil(1000));
        }
    }
    text
}

fn table(
    title: &str,
    heads: [&str; 4],
    rows: impl Iterator<Item = [String; 4]>,
    all: usize,
) -> String {
    if all == 0 {
        return format!("<h2>{title}</h2>\n<p class=\"quiet\">None.</p>\n");
    }
    let heads = heads.map(|head| format!("<th>{head}</th>")).concat();
    let mut text = format!("<h2>{title}</h2>\n<table>\n<thead><tr>{heads}</tr></thead>\n<tbody>\n");
    for row in rows.take(ROWS_MAX) {
        let cells = row.map(|cell| format!("<td>{}</td>", escape(cell))).concat();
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
    use crate::fault::Fault;

    #[test]
    fn names_stay_text() {
        let name = "<img src=x onerror=alert(1)>&\"'".to_owned();
        let session =
            pb::Session { user: name.clone(), address: name.clone(), ..pb::Session::default() };
        let asked = pb::LeaseBreak { keeps: "RH".to_owned(), sent: true, left_millis: 33_100 };
        let file = pb::OpenFile {
            path: name.clone(),
            user: name,
            caches: "RWH".to_owned(),
            r#break: Some(asked),
            ..pb::OpenFile::default()
        };
        let look = Look { status: None, sessions: vec![session], files: vec![file] };
        let board = Board::endless(Arc::new(Timeline::new()));
        let page = html(&look, &board);
        assert_eq!(page.matches("&lt;img src=x").count(), 4, "{page}");
        assert!(!page.contains("<img"), "{page}");
        assert!(
            page.contains("reads, writes, handles; asked to keep reads, handles only, 34 s left")
        );
    }

    #[test]
    fn a_failover_is_shown_from_its_fault_to_the_first_write() {
        let timeline = Arc::new(Timeline::new());
        let board = Board::endless(Arc::clone(&timeline));
        assert!(board.html().0.contains("Nothing has gone wrong yet"));
        let one = NodeId(1);
        let two = NodeId(2);
        timeline.note(Event::Struck { fault: Fault::Crash, moment: None, node: one });
        assert!(board.html().0.contains("data-busy"));
        timeline.note(Event::Fenced { node: one, by: two });
        timeline.note(Event::Connected { node: two });
        timeline.served(Instant::now(), true);
        let (page, _) = board.html();
        let steps = ["Fault", "Fenced", "Taken over", "Served", "First write"];
        let places: Vec<_> = steps.map(|step| page.find(&format!("<b>{step}</b>"))).to_vec();
        assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{page}");
        assert!(!page.contains("data-busy"), "{page}");
    }
}
