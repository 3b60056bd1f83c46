//! Carries out the effects of log entries on this node.
//!
//! Effects are hints: each can be derived again from the state. They are started in the order of
//! the log; what takes time runs in a task of its own.

use std::sync::Arc;

use holdfast_cluster::effect::{Effect, EffectId};
use holdfast_cluster::task;
use tracing::debug;

use crate::opens::cached_writes;
use crate::{Node, duties, lost_names};

/// Starts to carry out one effect, if it is for this node.
pub fn start(node: &Arc<Node>, id: EffectId, effect: Effect) {
    let incarnation = node.cluster.incarnation();
    match effect {
        Effect::SendBreak { to, notification } if to == incarnation => {
            let node = Arc::clone(node);
            task::spawn(async move { node.break_sender.deliver(&node, notification).await });
        }
        Effect::RunDuty { to, duty } if to == incarnation.node => {
            debug!(
                index = id.index, duty = ?duty.id,
                "taking over a storage operation of another node"
            );
            let node = Arc::clone(node);
            task::spawn(async move {
                // The result is recorded in the log, where waiting requests read it.
                let _ = duties::run(&node, &duty).await;
            });
        }
        Effect::ResolveIntent { to, intent } if to == incarnation.node => {
            let node = Arc::clone(node);
            task::spawn(async move { duties::resolve_intent(&node, intent).await });
        }
        Effect::IncarnationEnded { .. } => start_due_syncs(node),
        // The cluster handle processes outcomes of waits, and the Raft layer processes fences.
        // The rest is for other nodes.
        _ => {}
    }
}

/// Carries out all effects that are due to this node according to the state, whichever it has
/// missed. Called after a start.
pub fn start_due(node: &Arc<Node>) {
    start_due_syncs(node);
    let state = node.cluster.state();
    let index = node.cluster.applied_index();
    for (ordinal, effect) in
        state.pending_effects(node.cluster.incarnation()).into_iter().enumerate()
    {
        start(node, EffectId { index, ordinal: ordinal as u32 }, effect);
    }
}

/// Begins to make stable what an ended incarnation has left unsynced.
fn start_due_syncs(node: &Arc<Node>) {
    lost_names::start_due_syncs(node);
    cached_writes::start_due_syncs(node);
}
