//! The verdict on a node and its cluster. `holdfast status`, `holdfast doctor`, systemd's status line, the console and
//! the metrics all take it from here, so that they cannot disagree.

mod backup;
mod maintenance;
mod problem;
mod problems;
mod scrub;
mod shares;
mod volumes;
mod voters;

use std::time::Duration;

use holdfast_system::input::printable;

pub use self::problem::{Problem, Topic};
pub use self::problems::missing_volumes;
pub(crate) use self::shares::problem as share_problem;
pub use self::voters::{QuorumMargin, examine_voters};
use crate::pb::{self, node::Standing};

/// State of a node and its cluster. The numbers are the exit status of `holdfast status --check`,
/// and the values of the metric `holdfast_health`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HealthState {
    Good = 0,
    /// The node works, but an administrator should act.
    NeedsAttention = 1,
    /// The node serves no clients, or has no quorum. For an arbiter: no node serves clients.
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
    /// One line for administrators: that all is well, or the cause and remedy of the most urgent problem.
    pub headline: String,
    /// All problems, the most urgent first.
    pub problems: Vec<Problem>,
}

/// Judges a node by its status. `now` is the time since the Unix epoch.
pub fn assess(status: &pb::StatusReply, now: Duration) -> Health {
    let outage = problems::outage(status);
    let state = if outage.is_some() { HealthState::Down } else { HealthState::NeedsAttention };
    let mut problems: Vec<_> = outage.into_iter().chain(problems::warnings(status, now)).collect();
    let findings = problems.iter().map(|problem| problem.finding.clone()).collect();
    problems.sort_by_key(|problem| problem.urgency);
    let Some(most_urgent) = problems.first() else { return good_health(status) };
    let headline = printable(&most_urgent.advice.replace('\n', " "));
    Health { state, headline, findings, problems }
}

fn good_health(status: &pb::StatusReply) -> Health {
    let activity = match status {
        pb::StatusReply { arbiter: true, .. } => "votes",
        pb::StatusReply { standby: true, .. } => "is a standby",
        _ => "serves clients",
    };
    let finding = format!("node {} {activity}, and no trouble is known", status.node);
    let headline = "All nodes are healthy.".to_owned();
    Health { state: HealthState::Good, findings: vec![finding], headline, problems: Vec::new() }
}

/// How many members vote, and how many of them a node reaches.
pub struct VoterCount {
    pub reached: usize,
    pub total: usize,
}

impl VoterCount {
    pub fn of(status: &pb::StatusReply) -> VoterCount {
        let voters = status.nodes.iter().filter(|node| node.is_voter());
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
    status.unreached.is_empty() && (status.leader != 0 || status.serving || status.standby)
}

/// Names the missing quorum. None if there is one, or if the node first waits for something else.
pub fn quorum_problem(status: &pb::StatusReply) -> Option<String> {
    let problem = problems::missing_quorum(status);
    problem.filter(|_| problems::startup_obstacle(status).is_none()).map(|it| it.finding)
}

/// True for a member that should serve clients, and does not run or respond.
pub fn is_absent(node: &pb::Node) -> bool {
    // An arbiter never joins, so it has no standing. Its contact shows whether it runs.
    !matches!(node.role.as_str(), "arbiter" | "removed") && node.standing() != Standing::Live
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
        let cases: [(&str, Change); 10] = [
            ("node 2 is draining", |status| status.nodes[1].draining = true),
            ("node 1 is draining", |status| status.nodes[0].draining = true),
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
            ("volume 1 has no standby (node 2: The disk does not respond)", |status| {
                let obstacle = "The disk does not respond. Check it".to_owned();
                let hosts = vec![pb::VolumeHost { node: 2, obstacle, ..Default::default() }];
                let problem = "Volume 1 has no standby.".to_owned();
                let volume =
                    pb::MovingVolume { volume: 1, owner: 1, problem, hosts, ..Default::default() };
                status.moving_volumes = vec![volume];
            }),
            ("node 2 runs an older program", |status| status.outdated_nodes = vec![2]),
        ];
        for (expected, change) in cases {
            let mut status = serving();
            change(&mut status);
            let Health { state: health, findings, .. } = assess(&status, NOW);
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
            let Health { state: health, findings, .. } = assess(&status, NOW);
            assert_eq!(health, HealthState::Down, "{expected}");
            assert!(findings[0].contains(expected), "no {expected} in {findings:?}");
        }
    }

    fn headline(change: impl FnOnce(&mut pb::StatusReply)) -> String {
        let mut status = serving();
        change(&mut status);
        assess(&status, NOW).headline
    }

    #[test]
    fn the_headline_names_the_cause_instead_of_its_symptom() {
        let expired = headline(|status| {
            status.unreached = vec![pb::Unreached { node: 2, ..pb::Unreached::default() }];
            status.certificate_until_micros = 1;
        });
        assert!(
            expired.starts_with("The certificate of node 1 expired on 1970-01-01"),
            "{expired}"
        );
        let unfenced = headline(|status| {
            status.nodes[1].set_standing(Standing::Suspected);
            let why = "exit status 1".to_owned();
            status.fencing_failures =
                vec![pb::FencingFailure { node: 2, why, ..Default::default() }];
        });
        assert!(unfenced.starts_with("Node 2 cannot be fenced"), "{unfenced}");
        let closed_port = headline(|status| {
            status.serving = false;
            status.listen_trouble = "0.0.0.0:445: Address in use".to_owned();
        });
        assert!(closed_port.starts_with("Clients cannot connect to 0.0.0.0:445"), "{closed_port}");
    }

    #[test]
    fn the_headline_is_one_printable_line_whatever_a_node_reports() {
        let line = headline(|status| status.nodes[1].troubles = vec!["a\nb\u{1b}[2J".to_owned()]);
        assert!(line.starts_with("Node 2 reports: a b\u{fffd}[2J."), "{line}");
    }

    #[test]
    fn an_arbiter_is_down_while_no_node_serves_clients() {
        let verdict =
            |serves: [Option<bool>; 2], volume_state: Option<&str>| {
                let mut status =
                    pb::StatusReply { node: 3, arbiter: true, serving: false, ..serving() };
                status.nodes.iter_mut().zip(serves).for_each(|(node, serves)| node.serves = serves);
                status.moving_volumes.extend(volume_state.map(|state| pb::MovingVolume {
                    state: state.to_owned(),
                    ..Default::default()
                }));
                assess(&status, NOW).state
            };
        assert_eq!(verdict([Some(false), Some(true)], None), HealthState::Good);
        assert_eq!(verdict([Some(false); 2], None), HealthState::Down);
        assert_eq!(verdict([Some(false); 2], Some("unowned")), HealthState::Down);
        assert_eq!(verdict([Some(false); 2], Some("attaching")), HealthState::Good);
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
