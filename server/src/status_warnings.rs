//! Warnings of `holdfast status`, with their remedies: no quorum, outdated nodes, certificates that
//! expire.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_admin::health::{QuorumMargin, VoterCount, has_quorum, reported_troubles};
use holdfast_admin::pb;
use holdfast_admin::pb::node::Standing;
use holdfast_host::build_info;
use holdfast_host::certificates::{EXPIRY_WARNING_PERIOD, format_date};
use holdfast_system::input::printable;
use serde_json::{Value, json};

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// Programs, certificates and everything that needs attention. `now` is the time since the Unix
/// epoch.
pub fn format_all(status: &pb::StatusReply, now: Duration) -> String {
    let certificates = format_certificate_expiry(status, now);
    format_versions(status)
        + &format_voters(status, now)
        + &format_quorum(status)
        + &certificates
        + &format_outdated_nodes(status)
        + &format_troubles(status)
        + &format_volume_conditions(status)
        + &format_maintenance(status)
        + &format_blocked_directories(status)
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
        for other in &node.broken_links {
            text += &format!("          node {} does not reach node {other}\n", node.id);
        }
    }
    text
}

/// Full volumes, failing snapshots and unreadable files, as each node reports them.
fn format_volume_conditions(status: &pb::StatusReply) -> String {
    let mut text = String::new();
    for pb::Node { id, volume_conditions, .. } in &status.nodes {
        for condition in volume_conditions {
            let volume = condition.volume;
            if condition.is_full() {
                text += &format!("VOLUME    {volume} is full on node {id}\n");
            } else if condition.is_nearly_full() {
                let percent = condition.used_percent();
                text += &format!("VOLUME    {volume} is {percent} % full on node {id}\n");
            }
            if !condition.snapshot_failure.is_empty() {
                let failure = printable(&condition.snapshot_failure);
                text += &format!("SNAPSHOTS of volume {volume} fail on node {id}: {failure}\n");
            }
            for (path, reason) in &condition.unreadable_entries {
                let entry = printable(&format!("/{path}: {reason}"));
                text += &format!("VOLUME    {volume} on node {id} cannot read {entry}\n");
            }
        }
    }
    text
}

/// The latest scrubs and backups, and the hosts that can send notifications.
fn format_maintenance(status: &pb::StatusReply) -> String {
    let scrub_line = |scrub: &pb::Scrub| format!("scrub     {}\n", printable(&scrub.summary()));
    let mut text: String = status.latest_scrubs().map(scrub_line).collect();
    for backup in status.latest_backups().filter(|backup| backup.is_scheduled()) {
        text += &format!("backup    {}\n", printable(&backup.summary()));
    }
    let working = status.notifiers().filter(|(_, notifier)| notifier.failure.is_empty());
    let working: Vec<String> = working.map(|(node, _)| node.to_string()).collect();
    if !working.is_empty() {
        text += &format!("notify    by node {}\n", working.join(", "));
    } else if status.nodes.iter().any(|node| node.maintenance.is_some()) {
        text += "notify    nobody is told of problems: see docs/notifications.md\n";
    }
    for (node, notifier) in status.notifiers().filter(|(_, it)| !it.failure.is_empty()) {
        text += &format!("NOTIFY    fails on node {node}: {}\n", printable(&notifier.failure));
    }
    text
}

/// Lists the members that a node without a quorum does not reach. Empty if it has a quorum.
fn format_quorum(status: &pb::StatusReply) -> String {
    if has_quorum(status) {
        return String::new();
    }
    let voters = VoterCount::of(status);
    let remedy = match voters.reached < voters.quorum() {
        true => "Start the others, each with the data directory that it had, or fix the network",
        false => "They have no leader. If that lasts, read the logs of the nodes",
    };
    let mut text = format!(
        "QUORUM    {} of {} voting nodes are reached, {} are needed. {remedy}\n",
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

/// Names the nodes whose old program delays new features. Empty if there are none.
fn format_outdated_nodes(status: &pb::StatusReply) -> String {
    match &status.outdated_nodes[..] {
        [] => String::new(),
        nodes => {
            let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
            format!(
                "UPDATE    node {} runs an older version than others. New features begin when it is \
                 updated or removed\n",
                nodes.join(", ")
            )
        }
    }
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
        // Before 0.5.0, an arbiter does not list its own program among the nodes.
        let (version, commit, machine_version) = match node.id == status.node && status.arbiter {
            true => (&status.program, &status.commit, status.machine_version),
            false => (&node.program, &node.commit, node.machine_version),
        };
        let program = match (version.as_str(), machine_version) {
            // Nor does such an arbiter report its program to others.
            ("", 1..) if node.is_arbiter() => format!("state machine {machine_version}"),
            ("", _) => continue,
            (_, 0) => version.clone(),
            _ => build_info::describe(version, commit, machine_version),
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

fn format_troubles(status: &pb::StatusReply) -> String {
    let line = |(node, trouble)| format!("TROUBLE   node {node}: {trouble}\n");
    reported_troubles(status).map(line).collect()
}

/// Reports when a node's certificates expire. Empty for a node without certificates. `now` is the
/// time since the Unix epoch.
fn format_certificate_expiry(status: &pb::StatusReply, now: Duration) -> String {
    let node_expiry = Duration::from_micros(status.certificate_until_micros);
    let ca_expiry = Duration::from_micros(status.authority_until_micros);
    if node_expiry.is_zero() {
        return String::new();
    }
    let describe_expiry = |end: Duration| match end.checked_sub(now) {
        None => format!("expired on {}", format_date(end)),
        Some(remaining) => format!(
            "expires on {}, in {} days",
            format_date(end),
            remaining.as_secs() / SECONDS_PER_DAY
        ),
    };
    if node_expiry < now + EXPIRY_WARNING_PERIOD {
        return format!(
            "CERTIFICATE of this node {}. Other nodes refuse an expired one. Renew it: see `holdfast \
             cluster certificates --help`\n",
            describe_expiry(node_expiry)
        );
    }
    if ca_expiry < now + EXPIRY_WARNING_PERIOD {
        return format!(
            "AUTHORITY of the nodes' certificates {}. Nodes cannot connect with an expired CA. \
             Replace it: see `holdfast cluster certificates --help`\n",
            describe_expiry(ca_expiry)
        );
    }
    format!(
        "certificate valid until {}, its CA until {}\n",
        format_date(node_expiry),
        format_date(ca_expiry)
    )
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
            format_certificate_expiry(&status, now)
        };
        assert_eq!(format_certificate_expiry(&pb::StatusReply::default(), now), "");
        assert_eq!(
            output(31, 400),
            "certificate valid until 2027-02-15, its CA until 2028-02-19\n"
        );
        assert!(
            output(29, 400)
                .starts_with("CERTIFICATE of this node expires on 2027-02-13, in 29 days")
        );
        assert!(
            output(400, 3)
                .starts_with("AUTHORITY of the nodes' certificates expires on 2027-01-18")
        );
        let ended = pb::StatusReply { certificate_until_micros: 1, ..pb::StatusReply::default() };
        assert!(
            format_certificate_expiry(&ended, now)
                .contains("expired on 1970-01-01. Other nodes refuse")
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
        assert_eq!(
            format_troubles(&status),
            "TROUBLE   node 1: fence: no rights\nTROUBLE   node 2: log: the disk is full\n"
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
