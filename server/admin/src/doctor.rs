//! Examinations in which other nodes take part.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::NodeStatus;
use holdfast_doctor::coherence::{self, VolumeFitness};
use holdfast_doctor::network::PathLimits;
use holdfast_doctor::{DoctorFinding, Severity, availability, clock_rate, network};
use holdfast_node::Node;
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::pb;
use super::pb::finding::Level as Wire;

/// Measures the connection to every other node of the cluster.
pub(super) async fn examine_peers(node: &Node, limits: &PathLimits) -> pb::Findings {
    let state = node.cluster.state();
    let local_node = node.cluster.incarnation().node;
    let others = storage_members(node).filter(|other| *other != local_node).collect::<Vec<_>>();
    let mut findings = Vec::new();
    if others.is_empty() {
        findings.push(DoctorFinding::ok("other nodes", "none: the cluster has only this node"));
    }
    for other in others {
        match state.node(other).map(|record| &record.status) {
            Some(NodeStatus::Live) => {
                let measurements = network::probe(&*node.cluster, &*node.clock, other).await;
                findings.extend(network::evaluate(&measurements, limits));
                let measurements = clock_rate::probe(&*node.cluster, &*node.clock, other).await;
                findings.extend(clock_rate::evaluate(&measurements));
            }
            Some(NodeStatus::Suspected { .. }) => {
                findings.push(absent_node_finding(other, "suspected"))
            }
            Some(NodeStatus::Ended(_)) => findings.push(absent_node_finding(other, "not live")),
            None => findings.push(absent_node_finding(other, "not live: it never joined")),
        }
    }
    findings_to_proto(findings)
}

/// Refuses timed fencing unless all nodes' clocks run at the same rate, because elapsed time then
/// replaces the fence proof.
///
/// # Errors
/// A node's clock drifts or could not be read.
pub(super) async fn ensure_clock_rates_match(node: &Node) -> Result<(), Status> {
    let state = node.cluster.state();
    let local_node = node.cluster.incarnation().node;
    let is_live = |other: &NodeId| {
        *other != local_node
            && state.node(*other).is_some_and(|record| record.status == NodeStatus::Live)
    };
    let others = storage_members(node).filter(is_live).collect::<Vec<_>>();
    let probes = others.iter().map(|other| clock_rate::probe(&*node.cluster, &*node.clock, *other));
    for measurements in join_all(probes).await {
        let problem = match clock_rate::evaluate(&measurements) {
            Some(finding) if finding.level == Severity::Ok => continue,
            Some(DoctorFinding { figure, reason, remedy, .. }) => {
                format!("{figure}; {reason}: {remedy}")
            }
            None => {
                "the node does not answer, and timed fencing depends on its clock, too".to_owned()
            }
        };
        return Err(Status::failed_precondition(format!(
            "the boot clock of node {}: {problem}",
            measurements.node.0
        )));
    }
    Ok(())
}

/// The members that have volumes: all voters except arbiters.
fn storage_members(node: &Node) -> impl Iterator<Item = NodeId> + use<> {
    let members = node.cluster.members().into_iter();
    members.filter(|member| member.is_voter && !member.is_arbiter).map(|member| member.node)
}

/// The finding for a node that does not run. The cluster may still have its quorum, but not if
/// another node is lost.
fn absent_node_finding(node: NodeId, state: &str) -> DoctorFinding {
    DoctorFinding::ok(format!("node {}: path", node.0), state).unknown(
        format!("nothing on node {} could be examined", node.0),
        "start it, and run this again",
    )
}

/// Runs the coherence test of a volume on all live nodes, and records the result in the log.
pub(super) async fn examine_volume(
    node: &Arc<Node>,
    volume: VolumeId,
) -> Result<pb::Findings, Status> {
    // No two hosts have a moving volume at once.
    if node.storage_health.moving_volumes().contains(&volume) {
        return Ok(pb::Findings::default());
    }
    let examination = coherence::examine_detached(Arc::clone(node), volume).await;
    let examination =
        examination.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let mut findings = coherence::evaluate(&examination);
    findings.push(record_fitness(node, volume, &coherence::fitness(&examination)).await);
    Ok(findings_to_proto(findings))
}

/// Records in the log whether the volume is fit, if that has changed, and reports its state. An
/// examination without a result changes nothing.
async fn record_fitness(node: &Node, volume: VolumeId, fitness: &VolumeFitness) -> DoctorFinding {
    let state = node.cluster.state();
    let command = match (fitness, state.unfit_volume(volume)) {
        (VolumeFitness::Unfit(reason), recorded) if recorded != Some(reason) => {
            Some(Command::Cluster(ClusterCommand::JudgeVolume {
                volume,
                unfit: Some(reason.clone()),
            }))
        }
        (VolumeFitness::Fit, Some(_)) => {
            Some(Command::Cluster(ClusterCommand::JudgeVolume { volume, unfit: None }))
        }
        (VolumeFitness::Unfit(_) | VolumeFitness::Fit | VolumeFitness::Unknown, _) => None,
    };
    if let Some(command) = command {
        let outcome = node.cluster.submit(command).await;
        if !matches!(outcome, Ok(Outcome::Done)) {
            return DoctorFinding::ok(format!("volume {}: availability", volume.0), "not recorded")
                .fail(
                    format!("the cluster did not record the result: {outcome:?}"),
                    "check that there is a quorum (`holdfast status`), and run this again",
                );
        }
    }
    let state = node.cluster.state();
    let shares = state.shares().map(|share| &share.settings);
    let ca_shares = shares.filter(|share| share.volume == volume && share.continuously_available);
    let ca_shares: Vec<&str> = ca_shares.map(|share| share.name.as_str()).collect();
    availability::evaluate(volume.0, state.unfit_volume(volume), &ca_shares)
}

fn findings_to_proto(findings: Vec<DoctorFinding>) -> pb::Findings {
    let findings = findings.into_iter().map(|finding| pb::Finding {
        check: finding.check,
        level: match finding.level {
            Severity::Ok => Wire::Ok,
            Severity::Warn | Severity::Unknown => Wire::Warn,
            Severity::Fail => Wire::Fail,
        }
        .into(),
        not_examined: finding.level == Severity::Unknown,
        figure: finding.figure,
        reason: finding.reason,
        remedy: finding.remedy,
    });
    pb::Findings { findings: findings.collect() }
}

/// Converts a finding from the admin protocol.
pub fn finding_from_proto(finding: pb::Finding) -> DoctorFinding {
    let level = match finding.level() {
        Wire::Ok => Severity::Ok,
        Wire::Warn if finding.not_examined => Severity::Unknown,
        Wire::Warn => Severity::Warn,
        Wire::Fail => Severity::Fail,
    };
    let pb::Finding { check, figure, reason, remedy, .. } = finding;
    DoctorFinding { check, level, figure, reason, remedy }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use holdfast_cluster::handle::Cluster;
    use holdfast_doctor::testing;
    use holdfast_vfs::Vfs;
    use holdfast_vfs::memory::MemoryVolume;

    use super::*;

    #[tokio::test]
    async fn a_single_node_has_only_findings_of_its_own() {
        let (node, _cluster) = testing::node(BTreeMap::new());
        let second = Duration::from_secs(1);
        let limits = PathLimits { heartbeat: second, election: second, lease: second };
        let found = examine_peers(&node, &limits).await.findings;
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].level(), Wire::Ok);
        assert!(examine_volume(&node, VolumeId(1)).await.is_err(), "there is no volume");
    }

    #[tokio::test]
    async fn a_verdict_on_a_volume_is_kept_until_a_new_one() {
        let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VolumeId(1)));
        let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
        let unfit = || cluster.state().unfit_volume(VolumeId(1)).map(str::to_owned);
        let bad = VolumeFitness::Unfit("data: stale".to_owned());
        let level = async |fitness| record_fitness(&node, VolumeId(1), &fitness).await.level;

        assert_eq!(level(VolumeFitness::Unknown).await, Severity::Ok);
        assert_eq!(level(bad.clone()).await, Severity::Fail);
        assert_eq!(unfit().as_deref(), Some("data: stale"));
        assert_eq!(level(VolumeFitness::Unknown).await, Severity::Fail, "nothing follows from it");
        // The examination itself finds nothing wrong, so the volume counts as fit again.
        let found = examine_volume(&node, VolumeId(1)).await.unwrap().findings;
        assert!(found.iter().all(|finding| finding.level() == Wire::Ok), "{found:?}");
        assert_eq!(unfit(), None);

        cluster.set_leaderless(true);
        assert_eq!(level(bad).await, Severity::Fail, "nobody took note");
        assert_eq!(unfit(), None);
    }

    #[test]
    fn findings_round_trip() {
        let good = DoctorFinding::ok("a", "1");
        for found in
            [good.clone().fail("b", "c"), good.clone().warn("b", "c"), good.unknown("b", "c")]
        {
            let wire = findings_to_proto(vec![found.clone()]).findings.remove(0);
            assert_eq!(finding_from_proto(wire), found);
        }
    }
}
