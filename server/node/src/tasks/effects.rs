//! Carries out the effects of log entries on this node.
//!
//! Effects are hints: each can be derived again from the state. They are started in the order of
//! the log; what takes time runs in a task of its own.

use std::sync::Arc;

use holdfast_cluster::effect::{Effect, EffectId};
use tracing::info;

use crate::{Node, duties};

/// Starts to carry out one effect, if it is for this node.
pub fn take(node: &Arc<Node>, id: EffectId, effect: Effect) {
    let life = node.cluster.life();
    match effect {
        Effect::SendBreak { to, notification } if to == life => {
            let node = Arc::clone(node);
            tokio::spawn(async move { node.breaks.deliver(&node, notification).await });
        }
        Effect::RunDuty { to, duty } if to == life.node => {
            info!(
                index = id.index, duty = ?duty.id,
                "taking over a storage operation of another node"
            );
            let node = Arc::clone(node);
            tokio::spawn(async move {
                // The result is recorded in the log, where waiting requests read it.
                let _ = duties::run(&node, &duty).await;
            });
        }
        Effect::ResolveIntent { to, intent } if to == life.node => {
            let node = Arc::clone(node);
            tokio::spawn(async move { duties::resolve_intent(&node, intent).await });
        }
        // The cluster handle processes `Settled`, and raft `Fence` and `NodeEnded`. The rest is for
        // other nodes.
        _ => {}
    }
}

/// Carries out all effects that the state says are due to this node, whichever it has missed.
/// Called after a start.
pub fn take_due(node: &Arc<Node>) {
    let state = node.cluster.state();
    let index = node.cluster.applied();
    for (ordinal, effect) in state.due_to(node.cluster.life()).into_iter().enumerate() {
        take(node, EffectId { index, ordinal: ordinal as u32 }, effect);
    }
}
