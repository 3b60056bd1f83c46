//! Tests whether a volume is coherent: whatever one node does to it, the others have to see at
//! their next look. If a node's cache shows old names, sizes or data, handles that move to another
//! node are broken.
//!
//! The examining node acts and looks itself, and lets every other live node do the same in turn.
//! They work in a folder of the volume that is hidden from clients. If there is no other node, both
//! sides are on this one, which tests the storage's general abilities.

mod bench;
mod hand;
mod judge;
mod properties;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::NodeStatus;
use holdfast_cluster::version;
use holdfast_proto::pb::doctor::MountReport;
use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::types::{NodeId, VolumeId};

pub use bench::Benches;
pub use judge::{Fitness, fitness, judge, obstacle, remedy};

use super::answering::Seat;
use crate::Node;
use hand::{Hand, NodeHand, Side, Trouble, steps};
use properties::{Observation, Pair, Property};
use trial::Trial;

/// Shortens the test that clients of a new node wait for.
const SHORT_RACE: Duration = Duration::from_secs(2);

/// Result of an examination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Examination {
    pub volume: VolumeId,
    /// The node that ran the examination.
    pub node: NodeId,
    /// What nodes on different hosts report about their mounts.
    pub mounts: BTreeMap<NodeId, MountReport>,
    /// Whether the other nodes see the folder that this one made.
    pub trees: Vec<(NodeId, Result<bool, Trouble>)>,
    /// Results for each pair of nodes, in both directions.
    pub examined: Vec<Examined>,
    /// True if every node that was to take part did so in everything.
    pub complete: bool,
    /// Why something may be left on the volume.
    pub left: Option<String>,
}

/// Result for one property. The first node acts, and the second looks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Examined {
    pub property: Property,
    pub first: NodeId,
    pub second: NodeId,
    pub result: Result<Vec<Observation>, Trouble>,
}

/// Number of nodes that have volumes.
fn storage_nodes(node: &Node) -> usize {
    node.cluster.members().iter().filter(|member| member.votes && !member.arbiter).count()
}

/// Which nodes an examination includes, and when it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Every other live node and every property, for an administrator who follows the progress.
    Cluster,
    /// One other node, until the first mistake.
    Partner(NodeId),
}

/// What is examined with one partner.
struct Plan<'a> {
    run: u64,
    scope: Scope,
    properties: Vec<Property>,
    /// Receives what is examined next.
    progress: &'a (dyn Fn(String) + Sync),
}

/// Examines a volume together with other nodes. This takes as long as the storage does.
///
/// # Errors
/// This node itself cannot use the volume. The text is for operators.
pub async fn examine(node: &Node, volume: VolumeId, scope: Scope) -> Result<Examination, String> {
    let run = node.random.next_u64();
    let me = node.cluster.life().node;
    let others = match scope {
        Scope::Cluster => others(node, me),
        Scope::Partner(partner) => vec![partner],
    };
    let mut found = Examination {
        volume,
        node: me,
        mounts: BTreeMap::new(),
        trees: Vec::new(),
        examined: Vec::new(),
        complete: scope != Scope::Cluster || others.len() + 1 >= storage_nodes(node),
        left: None,
    };
    let hand = |node_id, side| NodeHand {
        cluster: &*node.cluster,
        node: node_id,
        seat: Seat { volume, run, side },
    };
    let report = (scope == Scope::Cluster).then(|| node.coherence.begin_examination(volume));
    let progress = |activity: String| report.iter().for_each(|report| report.set(&activity));
    for inspected in with_separate_mounts(node, me, &others) {
        progress(format!("mount of node {}", inspected.0));
        inspect_mount(&mut found, &hand(inspected, 0)).await;
    }
    if scope != Scope::Cluster && fitness(&found) != Fitness::Fit {
        return Ok(found);
    }
    progress("creating the test directory".to_owned());
    let trial = Trial::begin(node, volume, run).await?;
    let own = hand(me, 0);
    match own.take(steps::enter()).await {
        Ok(Kind::Done(_)) => {
            // If there is no other node, both sides are on this one.
            let partners = if others.is_empty() { vec![(me, 1)] } else { with_side(&others) };
            for (partner, side) in partners {
                let properties = Property::known_to(known_version(node, partner));
                let plan = Plan { run, scope, properties, progress: &progress };
                with_partner(&mut found, &plan, &own, &hand(partner, side)).await;
            }
        }
        Ok(_) => found.trees.push((me, Ok(false))),
        Err(trouble) => found.trees.push((me, Err(trouble))),
    }
    progress("removing the test directory".to_owned());
    leave(&own).await;
    found.complete &= !found.was_interrupted();
    found.left = trial.end(node).await.err();
    Ok(found)
}

/// The newest version of the state machine that a node supports, which also determines the steps that it knows.
fn known_version(node: &Node, other: NodeId) -> u32 {
    node.cluster
        .state()
        .node(other)
        .map_or(version::FIRST, |record| record.identity.known_version())
}

/// The nodes whose mounts have to be inspected: none if all share a host, and so its caches.
fn with_separate_mounts(node: &Node, me: NodeId, others: &[NodeId]) -> Vec<NodeId> {
    let state = node.cluster.state();
    let host = |id: NodeId| state.node(id).map(|record| &record.identity.boot_id);
    if others.iter().all(|other| host(*other) == host(me)) {
        return Vec::new();
    }
    let all = others.iter().copied().chain([me]);
    all.filter(|id| known_version(node, *id) >= version::COHERENCE).collect()
}

async fn inspect_mount(found: &mut Examination, hand: &NodeHand<'_>) {
    let trouble = match hand.take(steps::inspect_mount()).await {
        Ok(Kind::Mount(report)) => {
            found.mounts.insert(hand.node, report);
            return;
        }
        Ok(other) => Trouble::Storage(format!("unexpected answer {other:?}")),
        Err(trouble) => trouble,
    };
    found.trees.push((hand.node, Err(trouble)));
}

impl Examination {
    /// True if a node did not answer.
    fn was_interrupted(&self) -> bool {
        let silent = |trouble: &Trouble| matches!(trouble, Trouble::Silent(_));
        self.trees.iter().any(|(_, sees)| sees.as_ref().is_err_and(silent))
            || self.examined.iter().any(|one| one.result.as_ref().is_err_and(silent))
    }
}

fn others(node: &Node, me: NodeId) -> Vec<NodeId> {
    let state = node.cluster.state();
    let live = state.nodes().filter(|(_, record)| record.status == NodeStatus::Live);
    live.map(|(id, _)| id).filter(|id| *id != me).collect()
}

fn with_side(nodes: &[NodeId]) -> Vec<(NodeId, u32)> {
    nodes.iter().map(|node| (*node, 0)).collect()
}

/// Lets one partner enter, and examines every property with it in both directions.
async fn with_partner(
    found: &mut Examination,
    plan: &Plan<'_>,
    own: &NodeHand<'_>,
    partner: &NodeHand<'_>,
) {
    let nodes = (own.node, partner.node);
    let sees = match partner.take(steps::enter()).await {
        Ok(Kind::Done(_)) => Ok(true),
        Ok(_) => Ok(false),
        Err(trouble) => Err(trouble),
    };
    let entered = sees == Ok(true);
    if nodes.0 != nodes.1 {
        found.trees.push((nodes.1, sees));
    } else if let Err(trouble) = sees {
        found.trees.push((nodes.1, Err(trouble)));
    }
    if entered {
        found.examined.extend(both_ways(own, partner, nodes, plan).await);
    }
    leave(partner).await;
}

/// Examines properties between two sides, each in both directions.
async fn both_ways(
    one: &dyn Hand,
    other: &dyn Hand,
    (first, second): (NodeId, NodeId),
    plan: &Plan<'_>,
) -> Vec<Examined> {
    let mut examined: Vec<Examined> = Vec::new();
    let there = (Side(one), Side(other), first, second, format!("{}a", second.0));
    let back = (Side(other), Side(one), second, first, format!("{}b", second.0));
    let race_duration = match plan.scope {
        Scope::Cluster => Duration::MAX,
        Scope::Partner(_) => SHORT_RACE,
    };
    let mut silent: Option<Trouble> = None;
    for (acts, looks, first, second, tag) in [there, back] {
        let pair = Pair { first: acts, second: looks, tag: &tag, run: plan.run, race_duration };
        for property in plan.properties.iter().copied() {
            (plan.progress)(format!(
                "{}, node {} to node {} ({} of {} for this pair)",
                property.name(),
                first.0,
                second.0,
                examined.len() + 1,
                plan.properties.len() * 2
            ));
            let result = match &silent {
                // The node will not answer further steps either.
                Some(trouble) => Err(trouble.clone()),
                None => properties::examine(property, &pair).await,
            };
            if let Err(trouble @ Trouble::Silent(_)) = &result {
                silent = Some(trouble.clone());
            }
            let one = Examined { property, first, second, result };
            let is_decided = plan.scope != Scope::Cluster && judge::has_mistake(&one);
            examined.push(one);
            if is_decided {
                return examined;
            }
        }
    }
    examined
}

/// Lets a side close its descriptors. A side that does not answer closes them once it is idle.
async fn leave(hand: &NodeHand<'_>) {
    if let Err(trouble) = hand.take(steps::leave()).await {
        tracing::debug!(
            ?trouble, node = %hand.node,
            "cannot tell a node that its examination has ended"
        );
    }
}

/// Examines a volume with all nodes, and goes on to its end even if the caller stops waiting.
///
/// # Errors
/// Fails for the same reasons as [`examine`].
pub async fn examine_to_the_end(node: Arc<Node>, volume: VolumeId) -> Result<Examination, String> {
    let examining = tokio::spawn(async move { examine(&node, volume, Scope::Cluster).await });
    examining.await.unwrap_or_else(|error| Err(error.to_string()))
}
