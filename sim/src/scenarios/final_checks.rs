//! Checks some time after all faults, when the clients have ended: every node is back, and no node still serves
//! a client that is gone.

use std::time::Duration;

use holdfast_cluster::handle::Cluster;
use tokio::time::sleep;

use crate::event::SimEvent;
use crate::plan::Plan;
use crate::world::{SimMachine, SimWorld, backups};

/// Time limit for this. A network path that was cut delivers waiting packets up to ten seconds late.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the cluster has recovered. Records what has not recovered within the time limit.
pub async fn wait_until_settled(world: &SimWorld) {
    let deadline = world.recorder.now() + SETTLE_TIMEOUT;
    let raft_nodes = world.machines.iter().filter_map(SimMachine::raft_node);
    let newest = raft_nodes.map(|raft_node| raft_node.applied_index()).max().unwrap_or(0);
    // A node that has recovered once is not checked again: its node lease may lapse for a moment because of a slow
    // disk.
    let mut unrecovered: Vec<&SimMachine> =
        world.machines.iter().filter(|machine| machine.number <= world.plan.nodes).collect();
    unrecovered.retain(|machine| !world.plan.is_arbiter(machine.number));
    // A description of leftover state. Empty before the first check, and none if nothing is left.
    let mut leftover =
        (releases_state_in_time(&world.plan) || world.plan.options.backups || world.plan.moving)
            .then(String::new);
    loop {
        unrecovered.retain(|machine| {
            let has_recovered = is_replaced(machine)
                || (is_caught_up(machine, newest) && has_storage(world, machine));
            !has_recovered
        });
        leftover = leftover.and_then(|_| find_leftover(world));
        if (unrecovered.is_empty() && leftover.is_none()) || world.recorder.has_violation() {
            return;
        }
        if world.recorder.now() >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let unrecovered =
        unrecovered.into_iter().map(|machine| format!("node {} is not back", machine.number));
    for description in unrecovered.chain(leftover) {
        world.recorder.record(SimEvent::NotRecovered { description });
    }
}

/// True for a node that lost saved data. It is refused, and another machine has its place.
fn is_replaced(machine: &SimMachine) -> bool {
    machine.is_retired() || machine.has_lost_data()
}

/// True if the node may serve and has applied all entries that the others had.
fn is_caught_up(machine: &SimMachine, newest: u64) -> bool {
    machine.running().is_some_and(|running| {
        machine.lease_status(running.incarnation).is_some_and(|lease| lease.permits_responses())
            && running.raft_node.applied_index() >= newest
    })
}

/// True if the mounts of the node work, and the log says so.
fn has_storage(world: &SimWorld, machine: &SimMachine) -> bool {
    machine.running().is_some_and(|running| {
        let state = running.raft_node.state();
        let has_dead_mount =
            world.plan.volumes().any(|volume| world.mounts.is_dead(running.incarnation, volume));
        !has_dead_mount
            && state
                .node(running.incarnation.node)
                .is_some_and(|record| record.volume_troubles.is_empty())
    })
}

/// False if opens and sessions may outlive the time limit. In this simulation half-open connections are never
/// closed, and a request that waits for a lease break keeps its session.
fn releases_state_in_time(plan: &Plan) -> bool {
    let timers = plan.timers;
    let break_timeout_millis = timers.break_ack_millis.max(timers.break_ack_persistent_millis);
    !plan.options.half_open && Duration::from_millis(break_timeout_millis) * 3 < SETTLE_TIMEOUT
}

/// A snapshot that is not cleaned up, a moving volume that has not settled, or a session or open that is still served although its client is gone.
fn find_leftover(world: &SimWorld) -> Option<String> {
    let raft_nodes = world.machines.iter().filter_map(SimMachine::raft_node);
    let Some(raft_node) = raft_nodes.max_by_key(|raft_node| raft_node.applied_index()) else {
        return Some("no node can say what is left of the clients".to_owned());
    };
    let state = raft_node.state();
    // Rules record snapshots and schedules of volumes that no node has, and check those themselves.
    let snapshots = backups::find_leftover(world, &state).filter(|_| !world.plan.rules);
    let unsettled = snapshots.or_else(|| world.find_unsettled_volume(&state));
    if unsettled.is_some() || !releases_state_in_time(&world.plan) {
        return unsettled;
    }
    if let Some((id, session)) = state.sessions().next() {
        return Some(format!("session {id} at {:?} has outlived its client", session.incarnation));
    }
    let (open, (incarnation, _)) =
        state.opens().find_map(|(_, open)| Some((open.id, open.bound_to()?)))?;
    Some(format!("open {open} at {incarnation:?} has outlived its client"))
}
