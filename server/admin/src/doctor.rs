//! Examinations in which other nodes take part.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::NodeStatus;
use holdfast_node::Node;
use holdfast_node::doctor::coherence::{self, Fitness};
use holdfast_node::doctor::network::PathLimits;
use holdfast_node::doctor::{Finding, Level, availability, network, pace};
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::pb;
use super::pb::finding::Level as Wire;

/// Measures the connection to every other node of the cluster.
pub(super) async fn examine_peers(node: &Node, limits: &PathLimits) -> pb::Findings {
    let state = node.cluster.state();
    let me = node.cluster.life().node;
    let others = storage_members(node).filter(|other| *other != me).collect::<Vec<_>>();
    let mut findings = Vec::new();
    if others.is_empty() {
        findings.push(Finding::ok("other nodes", "none: the cluster has only this node"));
    }
    for other in others {
        match state.node(other).map(|record| &record.status) {
            Some(NodeStatus::Live) => {
                let figures = network::probe(&*node.cluster, &*node.clock, other).await;
                findings.extend(network::judge(&figures, limits));
                let figures = pace::probe(&*node.cluster, &*node.clock, other).await;
                findings.extend(pace::judge(&figures));
            }
            Some(NodeStatus::Suspected { .. }) => findings.push(absent(other, "suspected")),
            Some(NodeStatus::Ended(_)) => findings.push(absent(other, "not live")),
            None => findings.push(absent(other, "not live: it never joined")),
        }
    }
    to_wire(findings)
}

/// Refuses timed fencing unless the clocks of all nodes run at the same speed: time then takes the
/// place of a proof.
///
/// # Errors
/// Names a node whose clock is wrong or could not be read.
pub(super) async fn must_keep_time(node: &Node) -> Result<(), Status> {
    let state = node.cluster.state();
    let me = node.cluster.life().node;
    let is_live = |other: &NodeId| {
        *other != me && state.node(*other).is_some_and(|record| record.status == NodeStatus::Live)
    };
    let others = storage_members(node).filter(is_live).collect::<Vec<_>>();
    let probes = others.iter().map(|other| pace::probe(&*node.cluster, &*node.clock, *other));
    for figures in join_all(probes).await {
        let wrong = match pace::judge(&figures) {
            Some(finding) if finding.level == Level::Ok => continue,
            Some(Finding { figure, reason, remedy, .. }) => format!("{figure}; {reason}: {remedy}"),
            None => {
                "the node does not answer, and timed fencing depends on its clock, too".to_owned()
            }
        };
        return Err(Status::failed_precondition(format!(
            "the boot clock of node {}: {wrong}",
            figures.node.0
        )));
    }
    Ok(())
}

/// The members that have volumes: voters that are no arbiters.
fn storage_members(node: &Node) -> impl Iterator<Item = NodeId> + use<> {
    let members = node.cluster.members().into_iter();
    members.filter(|member| member.votes && !member.arbiter).map(|member| member.node)
}

/// The finding for a node that does not run. The cluster may still have its quorum, but not if
/// another node is lost.
fn absent(node: NodeId, how: &str) -> Finding {
    Finding::ok(format!("node {}: path", node.0), how).unknown(
        format!("nothing on node {} could be examined", node.0),
        "start it, and run this again",
    )
}

/// Lets all live nodes examine a volume, and records the result in the cluster.
pub(super) async fn examine_volume(
    node: &Arc<Node>,
    volume: VolumeId,
) -> Result<pb::Findings, Status> {
    let examination = coherence::examine_to_the_end(Arc::clone(node), volume).await;
    let examination = examination.map_err(Status::failed_precondition)?;
    let mut findings = coherence::judge(&examination);
    findings.push(note(node, volume, &coherence::fitness(&examination)).await);
    Ok(to_wire(findings))
}

/// Records in the log whether the volume is fit, if that has changed, and reports its state. An
/// examination without a result changes nothing.
async fn note(node: &Node, volume: VolumeId, fitness: &Fitness) -> Finding {
    let state = node.cluster.state();
    let unfit = match (fitness, state.unfit_volume(volume)) {
        (Fitness::Unfit(why), known) if known != Some(why) => Some(Some(why.clone())),
        (Fitness::Fit, Some(_)) => Some(None),
        (Fitness::Unfit(_) | Fitness::Fit | Fitness::Unknown, _) => None,
    };
    if let Some(unfit) = unfit {
        let noted = node.cluster.submit(Command::JudgeVolume { volume, unfit }).await;
        if !matches!(noted, Ok(Outcome::Done)) {
            return Finding::ok(format!("volume {}: availability", volume.0), "not recorded").fail(
                format!("the cluster did not record the result: {noted:?}"),
                "check that there is a quorum (`holdfast status`), and run this again",
            );
        }
    }
    let state = node.cluster.state();
    let shares = state.shares().map(|share| &share.settings);
    let asking = shares.filter(|share| share.volume == volume && share.continuously_available);
    let asking: Vec<&str> = asking.map(|share| share.name.as_str()).collect();
    availability::judge(volume.0, state.unfit_volume(volume), &asking)
}

fn to_wire(findings: Vec<Finding>) -> pb::Findings {
    let findings = findings.into_iter().map(|finding| pb::Finding {
        check: finding.check,
        level: match finding.level {
            Level::Ok => Wire::Ok,
            Level::Warn | Level::Unknown => Wire::Warn,
            Level::Fail => Wire::Fail,
        }
        .into(),
        not_examined: finding.level == Level::Unknown,
        figure: finding.figure,
        reason: finding.reason,
        remedy: finding.remedy,
    });
    pb::Findings { findings: findings.collect() }
}

/// Converts a finding from the admin protocol.
pub fn from_wire(finding: pb::Finding) -> Finding {
    let level = match finding.level() {
        Wire::Ok => Level::Ok,
        Wire::Warn if finding.not_examined => Level::Unknown,
        Wire::Warn => Level::Warn,
        Wire::Fail => Level::Fail,
    };
    let pb::Finding { check, figure, reason, remedy, .. } = finding;
    Finding { check, level, figure, reason, remedy }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing;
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
        let bad = Fitness::Unfit("data: stale".to_owned());
        let level = async |fitness| note(&node, VolumeId(1), &fitness).await.level;

        assert_eq!(level(Fitness::Unknown).await, Level::Ok);
        assert_eq!(level(bad.clone()).await, Level::Fail);
        assert_eq!(unfit().as_deref(), Some("data: stale"));
        assert_eq!(level(Fitness::Unknown).await, Level::Fail, "nothing follows from it");
        // The examination itself finds nothing wrong, so the volume counts as fit again.
        let found = examine_volume(&node, VolumeId(1)).await.unwrap().findings;
        assert!(found.iter().all(|finding| finding.level() == Wire::Ok), "{found:?}");
        assert_eq!(unfit(), None);

        cluster.set_leaderless(true);
        assert_eq!(level(bad).await, Level::Fail, "nobody took note");
        assert_eq!(unfit(), None);
    }

    #[test]
    fn findings_round_trip() {
        let good = Finding::ok("a", "1");
        for found in
            [good.clone().fail("b", "c"), good.clone().warn("b", "c"), good.unknown("b", "c")]
        {
            let wire = to_wire(vec![found.clone()]).findings.remove(0);
            assert_eq!(from_wire(wire), found);
        }
    }
}
