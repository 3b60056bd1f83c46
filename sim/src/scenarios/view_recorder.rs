//! Records the state of the world for the diagnosis. It is read whenever an event is recorded, so that the run
//! does not change.

use std::sync::Arc;

use futures::FutureExt;
use holdfast_proto::types::NodeId;

use crate::clients::Surroundings;
use crate::diagnosis::{NodeCondition, NodeView, WorldView};
use crate::world::{Machine, World};

/// Lets the recorder read the state of the world at each event, if there is a diagnosis.
pub fn keep(world: &Arc<World>, around: &Arc<Surroundings>) {
    // The world and the surroundings own the recorder. Weak references prevent a cycle.
    let weak_world = Arc::downgrade(world);
    let weak_around = Arc::downgrade(around);
    world.recorder.record_views(move || {
        let world = weak_world.upgrade()?;
        let around = weak_around.upgrade()?;
        let nodes = world.machines.iter().map(|machine| look_at(&world, machine)).collect();
        Some(WorldView { nodes, clients: around.whereabouts.lock().clone() })
    });
}

fn look_at(world: &World, machine: &Machine) -> NodeView {
    let life = machine.life();
    let is_apart = |other: &Machine| {
        let here = machine.id();
        let there = other.id();
        world.network.is_cut(here, there) || world.network.is_cut(there, here)
    };
    let standing = if !machine.is_up() {
        NodeCondition::Down
    } else if world.freezer.is_frozen(machine.number) {
        NodeCondition::Frozen
    } else if machine.is_refused() || life.as_ref().is_some_and(|life| life.lease.is_fenced()) {
        NodeCondition::Fenced
    } else if world.machines.iter().any(is_apart) {
        NodeCondition::CutOff
    } else {
        NodeCondition::Up
    };
    // The leader that the process itself knows is available at once.
    let leader = life.and_then(|life| life.member.leader().now_or_never().flatten());
    NodeView { standing, leads: leader == Some(NodeId(machine.number)) }
}
