//! Whether the voters are reached, and how many more of them the cluster can lose.

use std::time::Duration;

use holdfast_doctor::DoctorFinding;
use holdfast_system::duration::format_age;

use super::is_absent;
use super::problem::{Problem, Topic, Urgency};
use crate::pb::{self, contact::State, node::Standing};
use crate::state_view::format_timestamp;

impl pb::Node {
    pub fn is_voter(&self) -> bool {
        matches!(self.role.as_str(), "votes" | "arbiter")
    }

    pub fn is_arbiter(&self) -> bool {
        self.role == "arbiter"
    }

    /// None if the node is no member, or the answering node is too old to tell.
    pub fn contact_state(&self) -> Option<State> {
        self.contact.as_ref().map(pb::Contact::state)
    }

    /// Describes the last contact with a member that is not reached now. `now` is the time since the Unix epoch.
    pub fn contact_problem(&self, now: Duration) -> Option<String> {
        let contact = self.contact.as_ref().filter(|it| it.state() != State::Reached)?;
        let last_reply = match Duration::from_micros(contact.last_reply_micros) {
            Duration::ZERO => "no contact since this node started".to_owned(),
            time => format!("last contact {} ago", format_age(now.saturating_sub(time))),
        };
        Some(match contact.why.as_str() {
            "" => last_reply,
            reason => format!("{last_reply} ({reason})"),
        })
    }
}

impl State {
    /// The word for the state in JSON. Programs match it.
    pub fn name(self) -> &'static str {
        match self {
            State::Unknown => "unknown",
            State::Reached => "reached",
            State::Retrying => "retrying",
            State::Lost => "lost",
        }
    }
}

/// How far the cluster is from losing its quorum. Only voters that have just replied count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumMargin {
    pub voters: usize,
    pub reached: usize,
    /// How many more voters may be lost.
    pub tolerable_losses: usize,
    /// Since when none may be lost, as a time since the Unix epoch. None if one may, or if one never could.
    pub exhausted_since: Option<Duration>,
}

impl QuorumMargin {
    /// None if the answering node has not joined, or is too old to tell.
    pub fn of(status: &pb::StatusReply) -> Option<QuorumMargin> {
        let voters: Vec<&pb::Node> = status.nodes.iter().filter(|node| node.is_voter()).collect();
        let mut reached = 0;
        let mut failure_times = Vec::new();
        for voter in &voters {
            let contact = voter.contact.as_ref()?;
            // A suspected node may still reply, but is about to be fenced.
            if contact.state() == State::Reached && voter.standing() != Standing::Suspected {
                reached += 1;
            } else if contact.failing_since_micros != 0 {
                failure_times.push(Duration::from_micros(contact.failing_since_micros));
            }
        }
        failure_times.sort();
        let quorum = voters.len() / 2 + 1;
        let spare_voters = voters.len().checked_sub(quorum)?;
        let last_spare = spare_voters.checked_sub(1).and_then(|index| failure_times.get(index));
        Some(QuorumMargin {
            voters: voters.len(),
            reached,
            tolerable_losses: reached.saturating_sub(quorum),
            exhausted_since: last_spare.copied(),
        })
    }

    /// Describes the margin, such as "3 of 3 reached; 1 more may fail".
    pub fn summary(&self) -> String {
        format!("{} of {} reached; {}", self.reached, self.voters, self.consequence())
    }

    fn has_quorum(&self) -> bool {
        self.reached > self.voters / 2
    }

    fn consequence(&self) -> String {
        if !self.has_quorum() {
            return format!("a quorum takes {}", self.voters / 2 + 1);
        }
        match (self.tolerable_losses, self.exhausted_since) {
            (0, Some(time)) => {
                format!("no further loss can be borne since {}", format_timestamp(time))
            }
            (0, None) => "no loss can be borne".to_owned(),
            (count, _) => format!("{count} more may fail"),
        }
    }
}

/// Voters that are not reached although the log has nothing against them, and links that have failed between others.
pub(super) fn problems(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let voters = status.nodes.iter().filter(|node| node.is_voter() && !is_absent(node));
    let mut problems: Vec<_> = voters.filter_map(|node| unreached(status, node, now)).collect();
    for node in &status.nodes {
        problems.extend(node.broken_links.iter().map(|other| Problem { topic: Topic::Network(node.id),
            urgency: Urgency::Risk,
            finding: format!("node {} does not reach node {other}", node.id),
            advice: format!(
                "Node {} does not reach node {other}, although both run. Repair the network between their hosts.",
                node.id
            ),
        }));
    }
    problems
}

/// A member that every start would end again.
pub(super) fn refused(node: &pb::Node) -> Problem {
    let id = node.id;
    Problem {
        topic: Topic::Node(id),
        urgency: Urgency::Degradation,
        finding: format!("node {id} is refused for its data directory"),
        advice: format!(
            "Node {id} at {} is refused, because its data directory was made anew or restored from a backup. Starting it \
             again does not help. Unless you have its latest data directory, replace the node: see `holdfast node replace \
             --help`.",
            node.peer_address
        ),
    }
}

fn unreached(status: &pb::StatusReply, node: &pb::Node, now: Duration) -> Option<Problem> {
    if node.is_refused {
        return Some(refused(node));
    }
    let id = node.id;
    let (finding, cause, remedy) = match (node.contact_state()?, node.is_arbiter()) {
        // The lease of a live server is evidence as well.
        (State::Reached | State::Retrying, _) | (State::Unknown, false) => return None,
        (State::Unknown, true) => (
            format!("the state of node {id}, the arbiter, is unknown"),
            format!("The state of node {id}, the arbiter, is unknown"),
            "If that lasts, check its host and the network.",
        ),
        (State::Lost, true) => (
            format!("node {id}, the arbiter, does not answer"),
            format!("Node {id}, the arbiter, does not respond at {}", node.peer_address),
            "Start its host, run `systemctl start holdfast` there, or repair the network.",
        ),
        (State::Lost, false) => (
            format!("node {} does not reach node {id}", status.node),
            format!("Node {} does not reach node {id}, although that runs", status.node),
            "Repair the network between their hosts.",
        ),
    };
    let contact = node.contact_problem(now)?;
    let is_last_margin = QuorumMargin::of(status)
        .is_some_and(|margin| margin.has_quorum() && margin.tolerable_losses == 0);
    let risk = if is_last_margin { " The loss of one more node may stop the cluster." } else { "" };
    let advice = format!("{cause}: {contact}.{risk} {remedy}");
    Some(Problem { topic: Topic::Node(id), urgency: Urgency::Degradation, finding, advice })
}

/// The checks of `holdfast doctor` for each arbiter, and for the margin of the quorum.
pub fn examine_voters(status: &pb::StatusReply, now: Duration) -> Vec<DoctorFinding> {
    let Some(margin) = QuorumMargin::of(status) else { return Vec::new() };
    let arbiters = status.nodes.iter().filter(|node| node.is_arbiter() && node.id != status.node);
    let mut findings: Vec<_> = arbiters.map(|node| examine_arbiter(status, node, now)).collect();
    let finding = DoctorFinding::ok("voters", margin.summary());
    findings.push(match margin {
        QuorumMargin { tolerable_losses: 1.., .. } => finding,
        _ if !margin.has_quorum() => finding.warn(
            "the cluster has no quorum, and serves nobody",
            "bring back the voters that `holdfast status` names",
        ),
        QuorumMargin { voters: ..3, .. } => finding.warn(
            "with fewer than three voters, the cluster stops whenever one of them does",
            "for a cluster that survives the loss of a host, add nodes or an arbiter",
        ),
        _ => finding.warn(
            "the cluster stops if another voter is lost or restarted",
            "bring back the voters that `holdfast status` names, before any maintenance",
        ),
    });
    findings
}

fn examine_arbiter(status: &pb::StatusReply, node: &pb::Node, now: Duration) -> DoctorFinding {
    let check = format!("node {}: arbiter", node.id);
    if let Some(problem) = node.contact_problem(now) {
        return DoctorFinding::ok(check, problem).unknown(
            format!("the arbiter does not respond at {}", node.peer_address),
            "start it or repair the network, and run this again",
        );
    }
    let finding =
        DoctorFinding::ok(check, format!("replies, state machine {}", node.machine_version));
    let problems = super::assess(status, now).problems;
    let own: Vec<_> =
        problems.iter().filter(|problem| problem.topic.node() == Some(node.id)).collect();
    let findings: Vec<&str> = own.iter().map(|problem| problem.finding.as_str()).collect();
    match own.first() {
        Some(most_urgent) => finding.warn(findings.join("; "), &most_urgent.advice),
        None => finding,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_doctor::Severity;

    use super::*;
    use crate::health::{HealthState, assess};

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    /// The status of node 1. The last member is an arbiter. Node N has failed N minutes ago, unless it is reached.
    fn cluster(states: &[State]) -> pb::StatusReply {
        let node = |(id, state): (u64, &State)| {
            let is_arbiter = id == states.len() as u64;
            let failed_at = (NOW.as_secs() - id * 60) * 1_000_000;
            pb::Node {
                id,
                role: if is_arbiter { "arbiter" } else { "votes" }.to_owned(),
                standing: if is_arbiter { Standing::Unknown } else { Standing::Live }.into(),
                contact: Some(pb::Contact {
                    state: (*state).into(),
                    last_reply_micros: failed_at,
                    failing_since_micros: if *state == State::Reached { 0 } else { failed_at },
                    why: String::new(),
                }),
                ..pb::Node::default()
            }
        };
        let nodes = (1..).zip(states).map(node).collect();
        pb::StatusReply { node: 1, leader: 1, serving: true, nodes, ..Default::default() }
    }

    #[test]
    fn an_arbiter_is_good_only_after_a_recent_reply() {
        let verdict = |state| assess(&cluster(&[State::Reached, State::Reached, state]), NOW);
        assert_eq!(verdict(State::Reached).state, HealthState::Good);
        assert_eq!(verdict(State::Retrying).state, HealthState::Good, "one failure is no verdict");
        assert_eq!(
            verdict(State::Unknown).findings,
            ["the state of node 3, the arbiter, is unknown"]
        );
        let lost = verdict(State::Lost);
        assert_eq!(lost.state, HealthState::NeedsAttention);
        assert_eq!(lost.findings, ["node 3, the arbiter, does not answer"]);
        assert!(lost.headline.contains("3 minutes ago. The loss of one more"), "{}", lost.headline);
    }

    #[test]
    fn a_broken_link_between_running_nodes_is_named() {
        let own = cluster(&[State::Reached, State::Lost, State::Reached]);
        assert_eq!(assess(&own, NOW).findings, ["node 1 does not reach node 2"]);
        let mut foreign = cluster(&[State::Reached; 3]);
        foreign.nodes[1].broken_links = vec![3];
        assert_eq!(assess(&foreign, NOW).findings, ["node 2 does not reach node 3"]);
    }

    #[test]
    fn the_margin_ends_with_the_loss_of_the_last_spare_voter() {
        use State::{Lost, Reached, Retrying};
        let margin = |states: &[State]| {
            let margin = QuorumMargin::of(&cluster(states)).unwrap();
            (margin.tolerable_losses, margin.exhausted_since.map(|time| (NOW - time).as_secs()))
        };
        assert_eq!(margin(&[Reached; 5]), (2, None));
        assert_eq!(margin(&[Reached, Reached, Reached, Reached, Lost]), (1, None));
        assert_eq!(margin(&[Reached, Lost, Reached, Reached, Lost]), (0, Some(120)));
        assert_eq!(margin(&[Reached, Reached, Retrying]), (0, Some(180)));
        assert_eq!(margin(&[Reached; 2]), (0, None));
        let mut of_older_node = cluster(&[Reached; 3]);
        of_older_node.nodes[2].contact = None;
        assert_eq!(QuorumMargin::of(&of_older_node), None);
    }

    #[test]
    fn a_chosen_lack_of_voters_is_a_warning_of_doctor_alone() {
        let levels = |states: &[State]| {
            examine_voters(&cluster(states), NOW).iter().map(|it| it.level).collect::<Vec<_>>()
        };
        assert_eq!(levels(&[State::Reached; 3]), [Severity::Ok, Severity::Ok]);
        assert_eq!(levels(&[State::Reached; 2]), [Severity::Ok, Severity::Warn]);
        assert_eq!(assess(&cluster(&[State::Reached; 2]), NOW).state, HealthState::Good);
        let without_arbiter = levels(&[State::Reached, State::Reached, State::Lost]);
        assert_eq!(without_arbiter, [Severity::Unknown, Severity::Warn]);
    }
}
