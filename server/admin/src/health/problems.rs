//! The problems that a status shows, each with its cause and remedy.

use std::time::Duration;

use holdfast_cluster::command::VolumeTroubleKind;
use holdfast_cluster::raft::version_barrier;
use holdfast_host::certificates::{EXPIRY_WARNING_PERIOD, format_date};
use holdfast_host::fence::{FENCE_TROUBLE_PREFIX, missing};
use holdfast_node::coherence_status::COHERENCE_PROBLEM_PREFIX;
use holdfast_node::service::QUIC_PROBLEM_PREFIX;
use holdfast_node::storage_health;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use super::{VoterCount, has_quorum, is_absent, maintenance, volumes, voters};
use crate::HttpTroubles;
use crate::moving_volumes::{cause_of, state};
use crate::pb::{self, node::Standing};

const RESUMES_AUTOMATICALLY: &str = "The node continues automatically once that is fixed.";
const LAST_RESORT: &str =
    "Only if most nodes are lost for good, read `holdfast cluster recover --help`.";

/// Why the node serves no clients, or has no quorum. None if it does its work.
pub(super) fn outage(status: &pb::StatusReply) -> Option<Problem> {
    let node = status.node;
    if let Some(problem) = startup_obstacle(status).or_else(|| missing_quorum(status)) {
        return Some(problem);
    }
    if status.arbiter {
        return cluster_outage(status);
    }
    let has_served_volume = status.moving_volumes.iter().any(|volume| !volume.is_down());
    if status.serving || status.standby && has_served_volume {
        return None;
    }
    if let Some(problem) = own_drain(status) {
        return Some(problem);
    }
    Some(if status.withdrawn {
        Problem {
            topic: Topic::Node(node),
            urgency: Urgency::LocalFault,
            finding: format!("node {node} is drained: `holdfast node resume {node}`"),
            advice: drained_advice(node),
        }
    } else {
        Problem {
            topic: Topic::Node(node),
            urgency: Urgency::NotServing,
            finding: format!("node {node} serves no clients"),
            advice: format!(
                "Node {node} does not accept clients yet. If that lasts, read its log with `journalctl -u holdfast`."
            ),
        }
    })
}

/// An arbiter never serves clients, so its verdict is about the nodes that should.
fn cluster_outage(status: &pb::StatusReply) -> Option<Problem> {
    let may_serve =
        |node: &pb::Node| node.standing() == Standing::Live && node.serves != Some(false);
    let is_in_transit =
        |volume: &pb::MovingVolume| [state::ATTACHING, state::MOVING].contains(&&*volume.state);
    let is_up =
        status.nodes.iter().any(may_serve) || status.moving_volumes.iter().any(is_in_transit);
    (!is_up).then(|| Problem { topic: Topic::Cluster,
        urgency: Urgency::NotServing,
        finding: "no node serves clients".to_owned(),
        advice: "No node serves clients. Run `holdfast status` on the servers for the cause and the remedy."
            .to_owned(),
    })
}

/// True if the outdated nodes keep this one from serving. No other node names any before it has joined.
fn waits_for_update(status: &pb::StatusReply) -> bool {
    status.nodes.is_empty() && !status.outdated_nodes.is_empty()
}

/// What keeps the node from trying to join.
pub(super) fn startup_obstacle(status: &pb::StatusReply) -> Option<Problem> {
    let node = status.node;
    let urgency = Urgency::Isolation;
    if waits_for_update(status) {
        return Some(Problem {
            topic: Topic::Cluster,
            urgency,
            finding: format!("node {node} waits for the update of other nodes"),
            advice: version_barrier::explain(node, &status.outdated_nodes),
        });
    }
    if let Some(problem) = missing_volumes(status).next() {
        return Some(problem);
    }
    if status.waits_for_storage {
        return Some(Problem {
            topic: Topic::Node(node),
            urgency,
            finding: format!("node {node} waits for its storage, which does not answer"),
            advice: format!(
                "Node {node} waits for its storage, which does not respond. Check the mount. {RESUMES_AUTOMATICALLY}"
            ),
        });
    }
    status.waits_to_be_added.then(|| Problem { topic: Topic::Node(node),
        urgency,
        finding: format!("node {node} waits for `holdfast node add {node}`"),
        advice: format!(
            "Node {node} is not a cluster member yet. Run `holdfast node add {node}` on an existing node."
        ),
    })
}

/// The volumes for which a starting node waits. Its verdict names only the first one.
pub fn missing_volumes(status: &pb::StatusReply) -> impl Iterator<Item = Problem> {
    let node = status.node;
    status.missing_volumes.iter().map(move |pb::MissingVolume { volume, why }| Problem {
        topic: Topic::Volume(*volume),
        urgency: Urgency::Isolation,
        finding: format!("node {node} waits for volume {volume}: {why}"),
        advice: format!(
            "Node {node} waits for its storage, volume {volume}: {} {RESUMES_AUTOMATICALLY}",
            with_full_stop(why)
        ),
    })
}

pub(super) fn missing_quorum(status: &pb::StatusReply) -> Option<Problem> {
    if has_quorum(status) {
        return None;
    }
    let node = status.node;
    let unreached: Vec<String> = status.unreached.iter().map(|it| it.node.to_string()).collect();
    let list = unreached.join(", ");
    let finding = match unreached.len() {
        0 => format!("no quorum: node {node} finds no leader"),
        _ => format!("no quorum: node {node} does not reach {list}"),
    };
    let voters = VoterCount::of(status);
    let advice = if status.incarnation == 0 && !status.arbiter {
        format!(
            "Node {node} has not joined the cluster, because it finds no quorum. Start more than half of the nodes. \
             If they run, `journalctl -u holdfast` shows why they are not reached. {LAST_RESORT}"
        )
    } else if voters.reached < voters.quorum() {
        let nodes = if unreached.len() == 1 { "node" } else { "nodes" };
        let refused = status.nodes.iter().filter(|other| other.is_refused);
        let refused: String = refused
            .map(|other| {
                format!(" Node {} cannot return with its present data directory.", other.id)
            })
            .collect();
        format!(
            "Node {node} has no quorum, because it does not reach {nodes} {list}. Start the missing {nodes}, or repair \
             the network.{refused} {LAST_RESORT}"
        )
    } else {
        format!(
            "Node {node} has no quorum, because no leader is elected. If that lasts, read the logs of the nodes with \
             `journalctl -u holdfast`."
        )
    };
    Some(Problem { topic: Topic::Cluster, urgency: Urgency::Isolation, finding, advice })
}

/// The problems of all nodes that this status reports, except for the [`outage`].
pub(super) fn warnings(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let mut problems = local_warnings(status, now);
    for node in &status.nodes {
        problems.extend(
            node.volume_troubles.iter().map(|trouble| troubled_volume(status, node, trouble)),
        );
    }
    problems.extend(status.moving_volumes.iter().filter_map(moving_volume));
    problems.extend(status.unfit_volumes.iter().map(unfit_volume));
    let others = status.nodes.iter().filter(|node| node.id != status.node);
    problems.extend(others.filter_map(node_out_of_service));
    problems.extend(own_drain(status).filter(|_| status.serving));
    problems.extend(voters::problems(status, now));
    problems.extend(volumes::problems(status));
    problems.extend(super::shares::problems(status));
    problems.extend(maintenance::problems(status, now));
    problems
        .extend(reported_troubles(status).map(|(node, trouble)| reported(status, node, trouble)));
    problems.extend(status.fencing_failures.iter().map(failed_fence));
    let unassigned = status.addresses.iter().filter(|address| address.node == 0);
    problems.extend(unassigned.map(|pb::Address { address, .. }| Problem {
        topic: Topic::Address(address.clone()),
        urgency: Urgency::Degradation,
        finding: format!("no node has address {address}"),
        advice: format!(
            "No node serves the floating address {address}. `holdfast address list` shows why."
        ),
    }));
    let outdated = status.outdated_nodes.iter().filter(|_| !waits_for_update(status));
    problems.extend(outdated.map(|node| Problem {
        topic: Topic::Update(*node),
        urgency: Urgency::Risk,
        finding: format!("node {node} runs an older program than others"),
        advice: format!(
            "Node {node} runs an older version of Holdfast than other nodes, so new features are off. Update it."
        ),
    }));
    problems
}

fn local_warnings(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let pb::StatusReply { node, log_trouble, listen_trouble, .. } = status;
    let log = (!log_trouble.is_empty()).then(|| Problem { topic: Topic::Log(*node),
        urgency: Urgency::Degradation,
        finding: format!("log: {log_trouble}"),
        advice: format!(
            "Node {node} reports: {} Check the disk of its data directory, and the load of its host.",
            with_full_stop(log_trouble)
        ),
    });
    let listener = (!listen_trouble.is_empty()).then(|| Problem { topic: Topic::Listener(*node),
        urgency: Urgency::LocalFault,
        finding: format!("clients cannot connect to {listen_trouble}"),
        advice: format!(
            "Clients cannot connect to {} Check smb.listen of node {node}, and stop any other SMB server on its host.",
            with_full_stop(listen_trouble)
        ),
    });
    let certificate = ExpiringCertificate {
        topic: Topic::Certificate(*node),
        valid_until_micros: status.certificate_until_micros,
        name: "certificate of this node",
        subject: format!("The certificate of node {node}"),
        remedy: "Renew it with `holdfast cluster certificates issue`.",
    };
    let authority = ExpiringCertificate {
        topic: Topic::Authority,
        valid_until_micros: status.authority_until_micros,
        name: "authority of the certificates",
        subject: "The cluster's CA certificate".to_owned(),
        remedy: "Replace the CA with `holdfast cluster certificates rotate`.",
    };
    [log, listener, certificate.problem(now), authority.problem(now)]
        .into_iter()
        .flatten()
        .collect()
}

struct ExpiringCertificate {
    topic: Topic,
    /// Since the Unix epoch. 0 for a node without certificates.
    valid_until_micros: u64,
    /// The certificate in a [`Problem::finding`].
    name: &'static str,
    /// The certificate in a [`Problem::advice`].
    subject: String,
    remedy: &'static str,
}

impl ExpiringCertificate {
    fn problem(self, now: Duration) -> Option<Problem> {
        let ExpiringCertificate { topic, valid_until_micros, name, subject, remedy } = self;
        let valid_until = Duration::from_micros(valid_until_micros);
        if valid_until.is_zero() || valid_until >= now + EXPIRY_WARNING_PERIOD {
            return None;
        }
        let date = format_date(valid_until);
        let finding = format!("{name}: valid until {date}");
        Some(if valid_until < now {
            let advice = format!(
                "{subject} expired on {date}, so other nodes refuse new connections. {remedy}"
            );
            Problem { topic, urgency: Urgency::ExpiredCertificate, finding, advice }
        } else {
            let advice = format!("{subject} expires on {date}. {remedy}");
            Problem { topic, urgency: Urgency::Risk, finding, advice }
        })
    }
}

fn troubled_volume(
    status: &pb::StatusReply,
    node: &pb::Node,
    trouble: &pb::VolumeTrouble,
) -> Problem {
    // The other kinds carry their remedy in their reason.
    let is_stalled = trouble.state == storage_health::state_name(VolumeTroubleKind::Stalled);
    let remedy = if is_stalled { " Check the storage and its mount." } else { "" };
    Problem {
        topic: Topic::Volume(trouble.volume),
        urgency: if node.id == status.node { Urgency::LocalFault } else { Urgency::Degradation },
        finding: format!(
            "volume {} is {} on node {}: {}",
            trouble.volume, trouble.state, node.id, trouble.why
        ),
        advice: format!(
            "Node {} does not serve volume {}: {}{remedy}",
            node.id,
            trouble.volume,
            with_full_stop(&trouble.why)
        ),
    }
}

fn moving_volume(volume: &pb::MovingVolume) -> Option<Problem> {
    let (urgency, state) = match volume.is_down() {
        true => (Urgency::UnservedVolume, "is not served"),
        false if volume.standbys().next().is_some() => (Urgency::Risk, "is at risk on its owner"),
        false => (Urgency::Risk, "has no standby"),
    };
    let hindered = volume.hosts.iter().filter(|host| !host.obstacle.is_empty());
    let causes: String = hindered
        .map(|host| format!(" (node {}: {})", host.node, cause_of(&host.obstacle)))
        .collect();
    let finding = format!("volume {} {state}{causes}", volume.volume);
    (!volume.problem.is_empty()).then(|| Problem {
        topic: Topic::Ownership(volume.volume),
        urgency,
        finding,
        advice: volume.problem.clone(),
    })
}

fn unfit_volume(pb::UnfitVolume { volume, why }: &pb::UnfitVolume) -> Problem {
    Problem {
        topic: Topic::Volume(*volume),
        urgency: Urgency::Degradation,
        finding: format!("volume {volume} is not continuously available: {why}"),
        advice: format!(
            "Volume {volume} is not continuously available, because it has failed a test: {} Repair the storage, then \
             run `holdfast doctor`.",
            with_full_stop(why)
        ),
    }
}

fn own_drain(status: &pb::StatusReply) -> Option<Problem> {
    let own = status.nodes.iter().find(|node| node.id == status.node);
    own.filter(|node| node.draining).and_then(node_out_of_service)
}

fn node_out_of_service(node: &pb::Node) -> Option<Problem> {
    let id = node.id;
    let problem = |phrase: &str, advice| {
        Some(Problem {
            topic: Topic::Node(id),
            urgency: Urgency::Degradation,
            finding: format!("node {id} {phrase}"),
            advice,
        })
    };
    match node.standing() {
        Standing::Live if node.draining => problem(
            "is draining",
            format!(
                "Node {id} is draining, and still has clients or a volume. Do not stop it yet. `holdfast node resume {id}` \
                 cancels the drain."
            ),
        ),
        Standing::Live if node.withdrawn => problem("is drained", drained_advice(id)),
        _ if !is_absent(node) => None,
        standing if node.is_refused && standing != Standing::Suspected => {
            Some(voters::refused(node))
        }
        Standing::Suspected => problem(
            "does not answer, and its files are blocked",
            format!(
                "Node {id} does not respond, and its open files are blocked until it is fenced. If that lasts, check \
                 its host and the fence."
            ),
        ),
        _ if node.incarnation == 0 => problem(
            "does not run",
            format!(
                "Node {id} at {} has not joined the cluster yet. Set up its host, or start its service.",
                node.peer_address
            ),
        ),
        _ => problem(
            "does not run",
            format!(
                "Node {id} ({}) is not running. Start its host, or run `systemctl start holdfast` there. If it ends \
                 again, `journalctl -u holdfast` says why.",
                node.name
            ),
        ),
    }
}

/// A problem that a node reports about itself.
fn reported(status: &pb::StatusReply, node: u64, trouble: &str) -> Problem {
    let finding = format!("node {node}: {trouble}");
    let cause = trouble.strip_prefix(FENCE_TROUBLE_PREFIX).unwrap_or(trouble);
    let mut advice = format!("Node {node} reports: {}", with_full_stop(cause));
    if !cause.starts_with(missing::WARNING_PREFIX) && !HttpTroubles::includes(cause) {
        advice +=
            &format!(" For the remedy, run `holdfast doctor` on {}.", status.describe_host(node));
    }
    Problem { topic: Topic::Trouble(node), urgency: Urgency::Risk, finding, advice }
}

fn failed_fence(pb::FencingFailure { node, why, .. }: &pb::FencingFailure) -> Problem {
    let mut advice = format!(
        "Node {node} cannot be fenced, so its open files are blocked: {}",
        with_full_stop(why)
    );
    if !why.contains(missing::WARNING_PREFIX) {
        advice += &format!(
            " Repair the fence, or make sure that its host is off and run `holdfast node fence {node} --confirm-off`."
        );
    }
    Problem {
        topic: Topic::Fence(*node),
        urgency: Urgency::FailedFence,
        finding: format!("fencing node {node} fails, and its files are blocked: {why}"),
        advice,
    }
}

fn drained_advice(node: u64) -> String {
    format!(
        "Node {node} is drained and accepts no clients. Run `holdfast node resume {node}` when its maintenance is over."
    )
}

/// The problems that nodes report, by node id. The local node's are omitted because the status has
/// more detailed fields, except for its fence, QUIC and the coherence of its volumes.
fn reported_troubles(status: &pb::StatusReply) -> impl Iterator<Item = (u64, &String)> {
    let all =
        status.nodes.iter().flat_map(|node| node.troubles.iter().map(|trouble| (node.id, trouble)));
    all.filter(|(node, trouble)| {
        *node != status.node
            || trouble.starts_with(FENCE_TROUBLE_PREFIX)
            || trouble.starts_with(QUIC_PROBLEM_PREFIX)
            || HttpTroubles::includes(trouble)
            || trouble.starts_with(COHERENCE_PROBLEM_PREFIX)
    })
}
