//! Records the state of the world for the diagnosis. It is read whenever an event is recorded, so that the run
//! does not change.

use std::sync::Arc;

use futures::FutureExt;
use holdfast_proto::types::NodeId;

use crate::clients::ClientContext;
use crate::diagnosis::{NodeCondition, NodeView, WorldView};
use crate::world::{SimMachine, SimWorld};

/// Lets the recorder read the state of the world at each event, if there is a diagnosis.
pub fn install(world: &Arc<SimWorld>, context: &Arc<ClientContext>) {
    // The world and the client context own the recorder. Weak references prevent a cycle.
    let weak_world = Arc::downgrade(world);
    let weak_context = Arc::downgrade(context);
    world.recorder.record_views(move || {
        let world = weak_world.upgrade()?;
        let context = weak_context.upgrade()?;
        let nodes = world.machines.iter().map(|machine| node_view(&world, machine)).collect();
        Some(WorldView { nodes, clients: context.client_nodes.lock().clone() })
    });
}

fn node_view(world: &SimWorld, machine: &SimMachine) -> NodeView {
    let running = machine.running();
    let is_partitioned_from = |other: &SimMachine| {
        let here = machine.id();
        let there = other.id();
        world.network.is_cut(here, there) || world.network.is_cut(there, here)
    };
    let condition = if !machine.is_up() {
        NodeCondition::Down
    } else if world.freezer.is_frozen(machine.number) {
        NodeCondition::Frozen
    } else if machine.is_fenced_by_storage()
        || running.as_ref().is_some_and(|running| running.lease.is_fenced())
    {
        NodeCondition::Fenced
    } else if world.machines.iter().any(is_partitioned_from) {
        NodeCondition::CutOff
    } else {
        NodeCondition::Up
    };
    // The leader that the process itself knows is available at once.
    let leader = running.and_then(|running| running.raft_node.leader().now_or_never().flatten());
    NodeView { condition, is_leader: leader == Some(NodeId(machine.number)) }
}
