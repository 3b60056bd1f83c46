//! The verdict on a node and its cluster. `holdfast status`, `holdfast doctor`, systemd's status line, the console and
//! the metrics all take it from here, so that they cannot disagree.

use std::time::Duration;

use holdfast_host::certificates::{EXPIRY_WARNING_PERIOD, format_date};
use holdfast_host::fence::FENCE_TROUBLE_PREFIX;
use holdfast_node::coherence_status::COHERENCE_PROBLEM_PREFIX;
use holdfast_node::service::QUIC_PROBLEM_PREFIX;

use crate::pb::{self, node::Standing};

/// State of a node and its cluster. The numbers are the exit status of `holdfast status --check`,
/// and the values of the metric `holdfast_health`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HealthState {
    Good = 0,
    /// The node works, but an administrator should act.
    NeedsAttention = 1,
    /// The node serves no clients, or has no quorum.
    Down = 2,
}

impl HealthState {
    /// The word that monitoring systems such as Nagios use.
    pub fn label(self) -> &'static str {
        match self {
            HealthState::Good => "OK",
            HealthState::NeedsAttention => "WARNING",
            HealthState::Down => "CRITICAL",
        }
    }
}

/// A verdict with its reasons.
pub struct Health {
    pub state: HealthState,
    /// At least one phrase, the most serious first.
    pub findings: Vec<String>,
}

/// Judges a node by its status. `now` is the time since the Unix epoch.
pub fn assess(status: &pb::StatusReply, now: Duration) -> Health {
    let down = down_reason(status);
    let mut findings = collect_warnings(status, now);
    let state = match (&down, findings.is_empty()) {
        (Some(_), _) => HealthState::Down,
        (None, false) => HealthState::NeedsAttention,
        (None, true) => HealthState::Good,
    };
    findings.splice(0..0, down);
    if findings.is_empty() {
        let activity = if status.arbiter { "votes" } else { "serves clients" };
        findings.push(format!("node {} {activity}, and no trouble is known", status.node));
    }
    Health { state, findings }
}

/// How many members vote, and how many of them a node reaches.
pub struct VoterCount {
    pub reached: usize,
    pub total: usize,
}

impl VoterCount {
    pub fn of(status: &pb::StatusReply) -> VoterCount {
        let voters =
            status.nodes.iter().filter(|node| matches!(node.role.as_str(), "votes" | "arbiter"));
        let is_reached = |node: &&pb::Node| status.unreached.iter().all(|it| it.node != node.id);
        VoterCount { reached: voters.clone().filter(is_reached).count(), total: voters.count() }
    }

    pub fn quorum(&self) -> usize {
        self.total / 2 + 1
    }
}

/// True if the node reaches a leader that has a quorum.
pub fn has_quorum(status: &pb::StatusReply) -> bool {
    if status.arbiter {
        // An arbiter has no node lease, so it lists unreachable members even while the others have a quorum.
        let voters = VoterCount::of(status);
        return status.leader != 0 && voters.reached >= voters.quorum();
    }
    // A node that serves holds its lease, which outlasts an election.
    status.unreached.is_empty() && (status.leader != 0 || status.serving)
}

/// Names the missing quorum. None if there is one, or if the node first waits for something else.
pub fn quorum_problem(status: &pb::StatusReply) -> Option<String> {
    if has_quorum(status) || startup_obstacle(status).is_some() {
        return None;
    }
    let node = status.node;
    let unreached: Vec<String> = status.unreached.iter().map(|it| it.node.to_string()).collect();
    Some(match unreached.as_slice() {
        [] => format!("no quorum: node {node} finds no leader"),
        nodes => format!("no quorum: node {node} does not reach {}", nodes.join(", ")),
    })
}

/// What keeps the node from trying to join.
fn startup_obstacle(status: &pb::StatusReply) -> Option<String> {
    let node = status.node;
    if let Some(missing) = status.missing_volumes.first() {
        return Some(format!("node {node} waits for volume {}: {}", missing.volume, missing.why));
    }
    if status.waits_for_storage {
        return Some(format!("node {node} waits for its storage, which does not answer"));
    }
    status.waits_to_be_added.then(|| format!("node {node} waits for `holdfast node add {node}`"))
}

/// Why the node serves no clients, or has no quorum. None if it does its work.
fn down_reason(status: &pb::StatusReply) -> Option<String> {
    let node = status.node;
    if let Some(reason) = startup_obstacle(status).or_else(|| quorum_problem(status)) {
        return Some(reason);
    }
    match (status.serving || status.arbiter, status.withdrawn) {
        (true, _) => None,
        (false, true) => Some(format!("node {node} is drained: `holdfast node resume {node}`")),
        (false, false) => Some(format!("node {node} serves no clients")),
    }
}

/// Every volume that a node cannot serve, as a phrase that begins with its number.
pub fn volume_troubles(status: &pb::StatusReply) -> impl Iterator<Item = String> {
    status.nodes.iter().flat_map(|node| {
        node.volume_troubles.iter().map(|trouble| {
            format!("{} is {} on node {}: {}", trouble.volume, trouble.state, node.id, trouble.why)
        })
    })
}

/// The problems that nodes report, by node id. The local node's are omitted because the status has
/// more detailed fields, except for its fence, QUIC and the coherence of its volumes.
pub fn reported_troubles(status: &pb::StatusReply) -> impl Iterator<Item = (u64, &String)> {
    let all = status.nodes.iter().flat_map(|node| node.troubles.iter().map(|it| (node.id, it)));
    all.filter(|(node, trouble)| {
        *node != status.node
            || trouble.starts_with(FENCE_TROUBLE_PREFIX)
            || trouble.starts_with(QUIC_PROBLEM_PREFIX)
            || trouble.starts_with(COHERENCE_PROBLEM_PREFIX)
    })
}

/// The problems of all nodes that this status reports.
fn collect_warnings(status: &pb::StatusReply, now: Duration) -> Vec<String> {
    let mut troubles = Vec::new();
    if !status.log_trouble.is_empty() {
        troubles.push(format!("log: {}", status.log_trouble));
    }
    if !status.listen_trouble.is_empty() {
        troubles.push(format!("clients cannot connect to {}", status.listen_trouble));
    }
    let expiries = [
        ("certificate of this node", status.certificate_until_micros),
        ("authority of the certificates", status.authority_until_micros),
    ];
    for (what, valid_until) in
        expiries.map(|(what, valid_until)| (what, Duration::from_micros(valid_until)))
    {
        if !valid_until.is_zero() && valid_until < now + EXPIRY_WARNING_PERIOD {
            troubles.push(format!("{what}: valid until {}", format_date(valid_until)));
        }
    }
    troubles.extend(volume_troubles(status).map(|it| format!("volume {it}")));
    troubles.extend(status.unfit_volumes.iter().map(|unfit| {
        format!("volume {} is not continuously available: {}", unfit.volume, unfit.why)
    }));
    troubles.extend(status.nodes.iter().filter_map(|node| {
        let is_itself = node.id == status.node;
        node_warning(node).filter(|_| !is_itself).map(|what| format!("node {} {what}", node.id))
    }));
    troubles
        .extend(reported_troubles(status).map(|(node, trouble)| format!("node {node}: {trouble}")));
    troubles.extend(status.fencing_failures.iter().map(|failure| {
        format!("fencing node {} fails, and its files are blocked: {}", failure.node, failure.why)
    }));
    let unassigned = status.addresses.iter().filter(|address| address.node == 0);
    troubles.extend(unassigned.map(|address| format!("no node has address {}", address.address)));
    let outdated = status.outdated_nodes.iter();
    troubles.extend(outdated.map(|node| format!("node {node} runs an older program than others")));
    troubles
}

/// What is wrong with the standing of a node. None if it is as it should be.
pub(crate) fn node_warning(node: &pb::Node) -> Option<&'static str> {
    match (node.role.as_str(), node.standing()) {
        // An arbiter never joins, so its absence is only known without a quorum.
        ("arbiter" | "removed", _) => None,
        (_, Standing::Live) if node.withdrawn => Some("is drained"),
        (_, Standing::Live) => None,
        (_, Standing::Suspected) => Some("does not answer, and its files are blocked"),
        (_, Standing::Fenced | Standing::Left | Standing::Unknown) => Some("does not run"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn node(id: u64, standing: Standing) -> pb::Node {
        let mut node = pb::Node { id, role: "votes".to_owned(), ..pb::Node::default() };
        node.set_standing(standing);
        node
    }

    fn serving() -> pb::StatusReply {
        pb::StatusReply {
            node: 1,
            incarnation: 5,
            serving: true,
            leader: 2,
            nodes: vec![node(1, Standing::Live), node(2, Standing::Live)],
            ..pb::StatusReply::default()
        }
    }

    #[test]
    fn troubles_of_every_node_need_attention() {
        assert_eq!(assess(&serving(), NOW).state, HealthState::Good);
        type Change = fn(&mut pb::StatusReply);
        let cases: [(&str, Change); 7] = [
            ("node 2 does not run", |status| status.nodes[1].set_standing(Standing::Fenced)),
            ("node 2 is drained", |status| status.nodes[1].withdrawn = true),
            ("log: the disk is full", |status| status.log_trouble = "the disk is full".to_owned()),
            ("valid until 1970-01-01", |status| status.certificate_until_micros = 1),
            ("no node has address 192.0.2.9", |status| {
                let address = "192.0.2.9".to_owned();
                status.addresses = vec![pb::Address { address, ..pb::Address::default() }];
            }),
            ("node 2: the disk is full", |status| {
                status.nodes[1].troubles = vec!["the disk is full".to_owned()];
            }),
            ("node 2 runs an older program", |status| status.outdated_nodes = vec![2]),
        ];
        for (expected, change) in cases {
            let mut status = serving();
            change(&mut status);
            let Health { state: health, findings } = assess(&status, NOW);
            assert_eq!(health, HealthState::NeedsAttention, "{expected}");
            assert!(findings.join(" ").contains(expected), "no {expected} in {findings:?}");
        }
        let mut removed = serving();
        removed.nodes.push(pb::Node { role: "removed".to_owned(), ..node(3, Standing::Left) });
        removed.nodes.push(pb::Node { role: "arbiter".to_owned(), ..node(4, Standing::Unknown) });
        assert_eq!(assess(&removed, NOW).state, HealthState::Good);
    }

    #[test]
    fn a_node_that_does_not_serve_or_has_no_quorum_is_down() {
        let unreached = vec![pb::Unreached { node: 2, ..pb::Unreached::default() }];
        for (expected, status) in [
            ("serves no clients", pb::StatusReply { serving: false, ..serving() }),
            ("is drained", pb::StatusReply { serving: false, withdrawn: true, ..serving() }),
            ("no quorum: node 1 does not reach 2", pb::StatusReply { unreached, ..serving() }),
            ("finds no leader", pb::StatusReply { node: 1, ..pb::StatusReply::default() }),
            ("waits for its storage", pb::StatusReply { waits_for_storage: true, ..serving() }),
        ] {
            let Health { state: health, findings } = assess(&status, NOW);
            assert_eq!(health, HealthState::Down, "{expected}");
            assert!(findings[0].contains(expected), "no {expected} in {findings:?}");
        }
    }

    #[test]
    fn an_arbiter_has_a_quorum_while_it_reaches_a_majority_with_a_leader() {
        let arbiter = |unreached: &[u64]| {
            let mut status =
                pb::StatusReply { node: 3, arbiter: true, serving: false, ..serving() };
            status
                .nodes
                .push(pb::Node { role: "arbiter".to_owned(), ..node(3, Standing::Unknown) });
            status.unreached = unreached
                .iter()
                .map(|&node| pb::Unreached { node, ..Default::default() })
                .collect();
            status
        };
        assert!(has_quorum(&arbiter(&[1])));
        assert!(!has_quorum(&arbiter(&[1, 2])));
        assert!(!has_quorum(&pb::StatusReply { leader: 0, ..arbiter(&[]) }));
    }
}
