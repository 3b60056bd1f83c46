//! The lines of `holdfast status` between the cluster and its counters: programs, voters, maintenance and problems.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_admin::health::{Problem, QuorumMargin, Topic, VoterCount, has_quorum};
use holdfast_admin::pb;
use holdfast_admin::pb::node::Standing;
use holdfast_host::build_info;
use holdfast_host::certificates::{EXPIRY_WARNING_PERIOD, format_date};
use holdfast_system::input::printable;
use serde_json::{Value, json};

use crate::share::TIMED_FENCING_WARNING;

/// `problems` begins with the one of the headline. `now` is the time since the Unix epoch.
pub fn format_all(status: &pb::StatusReply, problems: &[Problem], now: Duration) -> String {
    format_versions(status)
        + &format_voters(status, now)
        + &format_quorum(status)
        + &format_certificates(status, now)
        + &format_maintenance(status)
        + &format_problems(problems)
        + &format_volumes(status)
        + &format_blocked_directories(status)
}

/// A line for each problem that no table shows, and below it the remedy, unless the headline has that.
fn format_problems(problems: &[Problem]) -> String {
    let mut text = String::new();
    for (index, problem) in problems.iter().enumerate() {
        let Some(label) = label_of(&problem.topic) else { continue };
        text += &format_finding(label, problem);
        if index > 0 {
            text += &format!("          {}\n", printable(&problem.advice));
        }
    }
    text
}

/// The label replaces the first word of the finding if they are the same.
pub fn format_finding(label: &str, problem: &Problem) -> String {
    let rest = problem.finding.strip_prefix(&label.to_lowercase());
    let finding = rest.map_or(problem.finding.as_str(), |rest| rest.trim_start_matches([':', ' ']));
    format!("{label:<9} {}\n", printable(finding))
}

fn label_of(topic: &Topic) -> Option<&'static str> {
    Some(match topic {
        Topic::Log(_) => "LOG",
        Topic::Listener(_) => "LISTEN",
        Topic::Certificate(_) => "CERTIFICATE",
        Topic::Authority => "AUTHORITY",
        Topic::Trouble(_) => "TROUBLE",
        Topic::Network(_) => "NETWORK",
        Topic::Fence(_) => "FENCE",
        Topic::Update(_) => "UPDATE",
        Topic::Notifications(_) => "NOTIFY",
        Topic::Volume(_) => "VOLUME",
        Topic::Snapshots(_) => "SNAPSHOTS",
        Topic::Share(_) => "SHARE",
        Topic::Cluster
        | Topic::Node(_)
        | Topic::Ownership(_)
        | Topic::Scrub(_)
        | Topic::Backup(_)
        | Topic::Address(_) => return None,
    })
}

/// Each file that a node cannot read, and the volumes without a fence.
fn format_volumes(status: &pb::StatusReply) -> String {
    let mut text = String::new();
    for pb::Node { id, volume_conditions, .. } in &status.nodes {
        for pb::VolumeCondition { volume, unreadable_entries, .. } in volume_conditions {
            for (path, reason) in unreadable_entries {
                let entry = printable(&format!("/{path}: {reason}"));
                text += &format!("VOLUME    {volume} on node {id} cannot read {entry}\n");
            }
        }
    }
    for volume in &status.timed_volumes {
        text += &format!("VOLUME    {volume} is fenced by time alone: {TIMED_FENCING_WARNING}\n");
    }
    text
}

/// Empty for a node without certificates, and if their end is a problem.
fn format_certificates(status: &pb::StatusReply, now: Duration) -> String {
    let node_expiry = Duration::from_micros(status.certificate_until_micros);
    let ca_expiry = Duration::from_micros(status.authority_until_micros);
    if node_expiry.min(ca_expiry) < now + EXPIRY_WARNING_PERIOD {
        return String::new();
    }
    format!(
        "certificate valid until {}, its CA until {}\n",
        format_date(node_expiry),
        format_date(ca_expiry)
    )
}

/// How many voters may still be lost, and the last contact with each one that does not reply now.
fn format_voters(status: &pb::StatusReply, now: Duration) -> String {
    let Some(margin) = QuorumMargin::of(status) else { return String::new() };
    let label = if margin.reached < margin.voters { "VOTERS" } else { "voters" };
    let mut text = format!("{label}    {}\n", margin.summary());
    for node in status.nodes.iter().filter(|node| node.is_voter()) {
        if let Some(problem) = node.contact_problem(now) {
            text += &format!("          node {}: {}\n", node.id, printable(&problem));
        }
    }
    text
}

/// The latest scrubs and backups, and the hosts that can send notifications.
fn format_maintenance(status: &pb::StatusReply) -> String {
    let scrub_line = |scrub: &pb::Scrub| format!("scrub     {}\n", printable(&scrub.summary()));
    let scrubs = status.scrubs();
    let scrubs = status.moving_volumes.iter().flat_map(|volume| scrubs.current(volume));
    let mut text: String = scrubs.map(scrub_line).collect();
    for backup in status.latest_backups().filter(|backup| backup.is_scheduled()) {
        text += &format!("backup    {}\n", printable(&backup.summary()));
    }
    let working = status.notifiers().filter(|(_, notifier)| notifier.failure.is_empty());
    let working: Vec<String> = working.map(|(node, _)| node.to_string()).collect();
    if !working.is_empty() {
        text += &format!("notify    by node {}\n", working.join(", "));
    } else if status.nodes.iter().any(|node| node.running_maintenance().is_some()) {
        text += "notify    nobody is told of problems: see docs/notifications.md\n";
    }
    text
}

/// Lists the members that a node without a quorum does not reach. Empty if it has a quorum.
fn format_quorum(status: &pb::StatusReply) -> String {
    if has_quorum(status) {
        return String::new();
    }
    let voters = VoterCount::of(status);
    let mut text = format!(
        "QUORUM    {} of {} voting nodes are reached, {} are needed\n",
        voters.reached,
        voters.total,
        voters.quorum()
    );
    for unreached in &status.unreached {
        let pb::Unreached { node, address, why: reason } = unreached;
        text += &format!("          node {node} at {address}: {reason}\n");
    }
    text
}

/// Names the delegated directories of suspected nodes, in which the clients of other nodes wait.
fn format_blocked_directories(status: &pb::StatusReply) -> String {
    let is_blocking =
        |node: &&pb::Node| node.standing() == Standing::Suspected && node.delegations > 0;
    let line = |node: &pb::Node| {
        let paths = printable(&node.delegated_paths.join(", "));
        let more = match node.delegations.saturating_sub(node.delegated_paths.len() as u64) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!(
            "BLOCKED   until node {} is back or fenced, no file can be opened in its delegated directories: {paths}{more}\n",
            node.id
        )
    };
    status.nodes.iter().filter(is_blocking).map(line).collect()
}

/// The programs of the nodes, and the state machine in use. Empty if no node reports them.
fn format_versions(status: &pb::StatusReply) -> String {
    let mut nodes_by_program: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in &status.nodes {
        let program = match (node.program.as_str(), node.machine_version) {
            ("", _) => continue,
            (_, 0) => node.program.clone(),
            (version, machine_version) => {
                build_info::describe(version, &node.commit, machine_version)
            }
        };
        nodes_by_program.entry(program).or_default().push(node.id.to_string());
    }
    let programs: Vec<String> = nodes_by_program
        .iter()
        .map(|(program, nodes)| format!("{program} on node {}", nodes.join(", ")))
        .collect();
    let mut text = String::new();
    if !programs.is_empty() {
        text += &format!("program   {}\n", programs.join("; "));
    }
    if status.active_machine_version != 0 {
        text += &format!("in use    state machine {}\n", status.active_machine_version);
    }
    text
}

/// An unreachable member as JSON.
pub fn unreachable_json(unreached: &pb::Unreached) -> Value {
    json!({
        "node": unreached.node,
        "address": unreached.address,
        "why": unreached.why,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

    fn problem_lines(status: &pb::StatusReply, now: Duration) -> String {
        format_problems(&holdfast_admin::health::assess(status, now).problems)
    }

    #[test]
    fn certificates_are_reported_before_they_expire() {
        let now = Duration::from_secs(1_800_000_000);
        let output = |node_days: u64, ca_days: u64| {
            let micros = |days: u64| (now.as_secs() + days * SECONDS_PER_DAY) * 1_000_000;
            let status = pb::StatusReply {
                certificate_until_micros: micros(node_days),
                authority_until_micros: micros(ca_days),
                ..pb::StatusReply::default()
            };
            format_certificates(&status, now) + &problem_lines(&status, now)
        };
        assert_eq!(format_certificates(&pb::StatusReply::default(), now), "");
        assert_eq!(
            output(31, 400),
            "certificate valid until 2027-02-15, its CA until 2028-02-19\n"
        );
        let soon = output(29, 400);
        assert!(soon.starts_with("CERTIFICATE of this node: valid until 2027-02-13\n"), "{soon}");
        assert!(soon.ends_with("Renew it with `holdfast cluster certificates issue`.\n"), "{soon}");
        assert!(
            output(400, 3).starts_with("AUTHORITY of the certificates: valid until 2027-01-18")
        );
        let ended = pb::StatusReply { certificate_until_micros: 1, ..pb::StatusReply::default() };
        assert_eq!(
            problem_lines(&ended, now),
            "CERTIFICATE of this node: valid until 1970-01-01\n"
        );
    }

    #[test]
    fn troubles_and_programs_of_all_nodes_are_shown() {
        let node = |id, program: &str, troubles: &[&str]| pb::Node {
            id,
            program: program.to_owned(),
            troubles: troubles.iter().map(|trouble| (*trouble).to_owned()).collect(),
            ..pb::Node::default()
        };
        let nodes = vec![
            node(1, "0.1.0", &["its own lines say more", "fence: no rights"]),
            node(2, "0.2.0", &["log: the disk is full"]),
            node(3, "0.1.0", &[]),
            node(4, "", &[]),
        ];
        let status = pb::StatusReply { node: 1, nodes, ..pb::StatusReply::default() };
        let text = problem_lines(&status, Duration::ZERO);
        let troubles: Vec<&str> = text.lines().filter(|line| line.starts_with("TROUBLE")).collect();
        assert_eq!(
            troubles,
            ["TROUBLE   node 1: fence: no rights", "TROUBLE   node 2: log: the disk is full"]
        );
        assert_eq!(format_versions(&status), "program   0.1.0 on node 1, 3; 0.2.0 on node 2\n");
        assert_eq!(format_versions(&pb::StatusReply::default()), "");
    }

    #[test]
    fn the_directories_that_a_suspected_node_blocks_are_named() {
        let node = |standing: Standing| pb::Node {
            id: 2,
            standing: standing.into(),
            delegations: 3,
            delegated_paths: vec!["/sales".to_owned(), "/a\u{1b}[2J".to_owned()],
            ..pb::Node::default()
        };
        let shown = |standing| {
            format_blocked_directories(&pb::StatusReply {
                nodes: vec![node(standing)],
                ..Default::default()
            })
        };
        assert_eq!(shown(Standing::Live), "");
        let line = shown(Standing::Suspected);
        assert!(line.contains("until node 2 is back") && line.contains(": /sales, /a"), "{line}");
        assert!(line.ends_with(" and 1 more\n") && !line.contains('\u{1b}'), "{line}");
    }

    #[test]
    fn without_a_quorum_the_status_names_the_nodes_to_start() {
        let node = |id, role: &str| pb::Node { id, role: role.to_owned(), ..pb::Node::default() };
        let unreachable = |node| pb::Unreached {
            node,
            address: format!("127.0.0.{node}:7"),
            why: "refused".to_owned(),
        };
        let status = pb::StatusReply {
            nodes: vec![node(1, "votes"), node(2, "votes"), node(3, "arbiter"), node(4, "learns")],
            unreached: vec![unreachable(2), unreachable(3)],
            ..pb::StatusReply::default()
        };
        let output = format_quorum(&status);
        assert!(
            output.starts_with("QUORUM    1 of 3 voting nodes are reached, 2 are needed"),
            "{output}"
        );
        assert!(output.ends_with("node 3 at 127.0.0.3:7: refused\n"), "{output}");
        assert_eq!(format_quorum(&pb::StatusReply { leader: 1, ..Default::default() }), "");
    }
}
