//! Tests whether a volume is coherent: whatever one node does to it, the others have to see at
//! their next access. If a node's cache shows old names, sizes or data, handles that move to
//! another node are broken.
//!
//! The examining node acts and observes itself, and lets every other live node do the same in turn.
//! They work in a directory of the volume that is hidden from clients. If there is no other node,
//! both sides are on this one, which tests the storage's general abilities.

mod error;
mod evaluation;
mod executor;
mod properties;
mod side_state;
mod test_directory;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::NodeStatus;
use holdfast_cluster::task;
use holdfast_proto::pb::doctor::MountReport;
use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::types::{NodeId, VolumeId};

pub use error::ExaminationError;
pub use evaluation::{VolumeFitness, evaluate, first_step_error, fitness, remedy};
pub use side_state::ExaminationSides;

use super::peer_requests::ExaminationSide;
use executor::{NodeStepExecutor, StepError, StepExecutor, TestSide, steps};
use holdfast_node::Node;
use properties::{CoherenceProperty, PropertyObservation, SidePair};
use test_directory::TestDirectory;

/// Shortens the test that clients of a new node wait for.
const SHORT_RACE_DURATION: Duration = Duration::from_secs(2);

/// Result of an examination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoherenceReport {
    pub volume: VolumeId,
    /// The node that ran the examination.
    pub node: NodeId,
    /// What nodes on different hosts report about their mounts.
    pub mounts: BTreeMap<NodeId, MountReport>,
    /// Whether the other nodes see the directory that this one made.
    pub directory_visibility: Vec<(NodeId, Result<bool, StepError>)>,
    /// Results for each pair of nodes, in both directions.
    pub results: Vec<PropertyResult>,
    /// True if every node that was to take part did so in everything.
    pub complete: bool,
    /// Why something may be left on the volume.
    pub cleanup_error: Option<String>,
}

/// Result for one property: `actor` makes changes, and `observer` has to see them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PropertyResult {
    pub property: CoherenceProperty,
    pub actor: NodeId,
    pub observer: NodeId,
    pub result: Result<Vec<PropertyObservation>, StepError>,
}

/// Number of nodes that have volumes.
fn storage_node_count(node: &Node) -> usize {
    node.cluster.members().iter().filter(|member| member.is_voter && !member.is_arbiter).count()
}

/// Which nodes an examination includes, and when it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExaminationScope {
    /// Every other live node and every property, for an administrator who follows the progress.
    Cluster,
    /// One other node, until the first violation.
    Partner(NodeId),
    /// One other node, and only whether it has the same storage.
    Visibility(NodeId),
}

/// What is examined with one partner.
struct ExaminationPlan<'a> {
    run: u64,
    scope: ExaminationScope,
    properties: &'static [CoherenceProperty],
    /// Receives what is examined next.
    progress: &'a (dyn Fn(String) + Sync),
}

/// Examines a volume together with other nodes. This takes as long as the storage does.
///
/// # Errors
/// This node itself cannot use the volume. The text is for operators.
pub async fn examine(
    node: &Node,
    volume: VolumeId,
    scope: ExaminationScope,
) -> Result<CoherenceReport, ExaminationError> {
    let run = node.random.next_u64();
    let own_id = node.cluster.incarnation().node;
    let others = match scope {
        ExaminationScope::Cluster => other_live_nodes(node, own_id),
        ExaminationScope::Partner(partner) | ExaminationScope::Visibility(partner) => vec![partner],
    };
    let mut report = CoherenceReport {
        volume,
        node: own_id,
        mounts: BTreeMap::new(),
        directory_visibility: Vec::new(),
        results: Vec::new(),
        complete: scope != ExaminationScope::Cluster
            || others.len() + 1 >= storage_node_count(node),
        cleanup_error: None,
    };
    let executor = |node_id, side| NodeStepExecutor {
        cluster: &*node.cluster,
        node: node_id,
        side: ExaminationSide { volume, run, side },
    };
    let progress_report = (scope == ExaminationScope::Cluster)
        .then(|| node.coherence_status.begin_examination(volume));
    let progress = |activity: String| {
        progress_report.iter().for_each(|progress_report| progress_report.set(&activity))
    };
    for inspected in nodes_with_separate_mounts(node, own_id, &others) {
        progress(format!("mount of node {}", inspected.0));
        inspect_mount(&mut report, &executor(inspected, 0)).await;
    }
    // A host with a wrong mount has failed already, but it still matters whether it has a copy.
    let examines_properties = match scope {
        ExaminationScope::Cluster => true,
        ExaminationScope::Partner(_) => fitness(&report) == VolumeFitness::Fit,
        ExaminationScope::Visibility(_) => false,
    };
    progress("creating the test directory".to_owned());
    let test_directory = TestDirectory::create(node, volume, run).await?;
    let own = executor(own_id, 0);
    match own.execute(steps::enter()).await {
        Ok(Kind::Done(_)) => {
            // If there is no other node, both sides are on this one.
            let partners =
                if others.is_empty() { vec![(own_id, 1)] } else { on_side_zero(&others) };
            let properties: &[_] = if examines_properties { &CoherenceProperty::ALL } else { &[] };
            let plan = ExaminationPlan { run, scope, properties, progress: &progress };
            for (partner, side) in partners {
                examine_with_partner(&mut report, &plan, &own, &executor(partner, side)).await;
            }
        }
        Ok(_) => report.directory_visibility.push((own_id, Ok(false))),
        Err(error) => report.directory_visibility.push((own_id, Err(error))),
    }
    progress("removing the test directory".to_owned());
    leave(&own).await;
    report.complete &= !report.was_interrupted();
    report.cleanup_error = test_directory.clean_up(node).await.err().map(|error| error.to_string());
    Ok(report)
}

/// The nodes whose mounts have to be inspected: none if all share a host, and so its caches.
fn nodes_with_separate_mounts(node: &Node, own_id: NodeId, others: &[NodeId]) -> Vec<NodeId> {
    let state = node.cluster.state();
    let host = |id: NodeId| state.node(id).map(|record| &record.identity.boot_id);
    if others.iter().all(|other| host(*other) == host(own_id)) {
        return Vec::new();
    }
    others.iter().copied().chain([own_id]).collect()
}

async fn inspect_mount(examination: &mut CoherenceReport, executor: &NodeStepExecutor<'_>) {
    let error = match executor.execute(steps::inspect_mount()).await {
        Ok(Kind::Mount(report)) => {
            examination.mounts.insert(executor.node, report);
            return;
        }
        Ok(other) => StepError::Storage(format!("unexpected answer {other:?}")),
        Err(error) => error,
    };
    examination.directory_visibility.push((executor.node, Err(error)));
}

impl CoherenceReport {
    /// True if another node does not find the directory that the examining node has made.
    pub fn has_other_storage(&self) -> bool {
        self.directory_visibility
            .iter()
            .any(|(node, sees_directory)| *node != self.node && *sees_directory == Ok(false))
    }

    /// True if a node did not reply.
    fn was_interrupted(&self) -> bool {
        let is_no_reply = |error: &StepError| matches!(error, StepError::NoReply(_));
        self.directory_visibility
            .iter()
            .any(|(_, sees_directory)| sees_directory.as_ref().is_err_and(is_no_reply))
            || self.results.iter().any(|property| property.result.as_ref().is_err_and(is_no_reply))
    }
}

fn other_live_nodes(node: &Node, own_id: NodeId) -> Vec<NodeId> {
    let state = node.cluster.state();
    let live = state.nodes().filter(|(_, record)| record.status == NodeStatus::Live);
    live.map(|(id, _)| id).filter(|id| *id != own_id).collect()
}

fn on_side_zero(nodes: &[NodeId]) -> Vec<(NodeId, u32)> {
    nodes.iter().map(|node| (*node, 0)).collect()
}

/// Lets one partner enter, and examines every property with it in both directions.
async fn examine_with_partner(
    report: &mut CoherenceReport,
    plan: &ExaminationPlan<'_>,
    own: &NodeStepExecutor<'_>,
    partner: &NodeStepExecutor<'_>,
) {
    let nodes = (own.node, partner.node);
    let sees_directory = match partner.execute(steps::enter()).await {
        Ok(Kind::Done(_)) => Ok(true),
        Ok(_) => Ok(false),
        Err(error) => Err(error),
    };
    let entered = sees_directory == Ok(true);
    if nodes.0 != nodes.1 {
        report.directory_visibility.push((nodes.1, sees_directory));
    } else if let Err(error) = sees_directory {
        report.directory_visibility.push((nodes.1, Err(error)));
    }
    if entered {
        report.results.extend(examine_both_directions(own, partner, nodes, plan).await);
    }
    leave(partner).await;
}

/// Examines properties between two sides, each in both directions.
async fn examine_both_directions(
    one: &dyn StepExecutor,
    other: &dyn StepExecutor,
    (actor, observer): (NodeId, NodeId),
    plan: &ExaminationPlan<'_>,
) -> Vec<PropertyResult> {
    let mut results: Vec<PropertyResult> = Vec::new();
    let forward = (TestSide(one), TestSide(other), actor, observer, format!("{}a", observer.0));
    let backward = (TestSide(other), TestSide(one), observer, actor, format!("{}b", observer.0));
    let race_duration = match plan.scope {
        ExaminationScope::Cluster => Duration::MAX,
        ExaminationScope::Partner(_) | ExaminationScope::Visibility(_) => SHORT_RACE_DURATION,
    };
    let mut no_reply: Option<StepError> = None;
    for (actor_side, observer_side, actor, observer, tag) in [forward, backward] {
        let pair = SidePair {
            actor: actor_side,
            observer: observer_side,
            tag: &tag,
            run: plan.run,
            race_duration,
        };
        for property in plan.properties.iter().copied() {
            (plan.progress)(format!(
                "{}, node {} to node {} ({} of {} for this pair)",
                property.name(),
                actor.0,
                observer.0,
                results.len() + 1,
                plan.properties.len() * 2
            ));
            let result = match &no_reply {
                // The node will not reply to further steps either.
                Some(error) => Err(error.clone()),
                None => properties::examine(property, &pair).await,
            };
            if let Err(error @ StepError::NoReply(_)) = &result {
                no_reply = Some(error.clone());
            }
            let outcome = PropertyResult { property, actor, observer, result };
            let is_decided =
                plan.scope != ExaminationScope::Cluster && evaluation::has_violation(&outcome);
            results.push(outcome);
            if is_decided {
                return results;
            }
        }
    }
    results
}

/// Lets a side close its descriptors. A side that does not reply closes them once it is idle.
async fn leave(executor: &NodeStepExecutor<'_>) {
    if let Err(error) = executor.execute(steps::leave()).await {
        tracing::debug!(
            trouble = ?error, node = %executor.node,
            "cannot notify a node that its examination has ended"
        );
    }
}

/// Examines a volume with all nodes, and goes on to its end even if the caller stops waiting.
///
/// # Errors
/// Fails for the same reasons as [`examine`].
pub async fn examine_detached(
    node: Arc<Node>,
    volume: VolumeId,
) -> Result<CoherenceReport, ExaminationError> {
    let examining =
        task::spawn(async move { examine(&node, volume, ExaminationScope::Cluster).await });
    examining.await?
}
