//! Checks some time after all faults, when the clients have ended: every node is back, and no node still serves
//! a client that is gone.

use std::time::Duration;

use holdfast_cluster::handle::Cluster;
use tokio::time::sleep;

use crate::event::Event;
use crate::plan::Plan;
use crate::world::{Machine, World};

/// Time limit for this. A network path that was cut delivers waiting packets up to ten seconds late.
const ENOUGH: Duration = Duration::from_secs(30);
/// Interval between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Waits until everything is in order. What is not in order after the time limit is recorded.
pub async fn wait(world: &World) {
    let deadline = world.recorder.now() + ENOUGH;
    let members = world.machines.iter().filter_map(Machine::member);
    let newest = members.map(|member| member.applied()).max().unwrap_or(0);
    // A node that was in order once is not checked again: its node lease may lapse for a moment because of a
    // slow disk.
    let mut away: Vec<&Machine> =
        world.machines.iter().filter(|machine| machine.number <= world.plan.nodes).collect();
    // Something that is left behind. Empty before the first check, none if there is nothing.
    let mut left = lets_go_soon(&world.plan).then(String::new);
    loop {
        away.retain(|machine| {
            !may_stay_away(machine) && !(follows(machine, newest) && has_storage(world, machine))
        });
        left = left.and_then(|_| left_behind(world));
        if (away.is_empty() && left.is_none()) || world.recorder.is_over() {
            return;
        }
        if world.recorder.now() >= deadline {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    let away = away.into_iter().map(|machine| format!("node {} is not back", machine.number));
    for what in away.chain(left) {
        world.recorder.record(Event::Unsettled { what });
    }
}

/// True for a node that lost saved data. It is refused, and another machine has its place.
fn may_stay_away(machine: &Machine) -> bool {
    machine.is_retired() || machine.is_spoilt()
}

/// True if the node may serve and has applied all entries that the others had.
fn follows(machine: &Machine, newest: u64) -> bool {
    machine.life().is_some_and(|life| {
        machine.rights(life.life) == Some((true, false)) && life.member.applied() >= newest
    })
}

/// True if the mounts of the node work, and the log says so.
fn has_storage(world: &World, machine: &Machine) -> bool {
    machine.life().is_some_and(|life| {
        let state = life.member.state();
        let has_dead_mount =
            world.plan.volumes().any(|volume| world.mounts.is_dead(life.life, volume));
        !has_dead_mount
            && state.node(life.life.node).is_some_and(|record| record.volume_troubles.is_empty())
    })
}

/// False if opens and sessions may outlive the time limit. In this simulation half-open connections are never
/// closed, and a request that waits for a lease break keeps its session.
fn lets_go_soon(plan: &Plan) -> bool {
    let timers = plan.timers;
    let answer = timers.break_ack_millis.max(timers.break_ack_persistent_millis);
    !plan.extras.half_open && Duration::from_millis(answer) * 3 < ENOUGH
}

/// A session or open that is still served according to the log, although its client is gone.
fn left_behind(world: &World) -> Option<String> {
    let members = world.machines.iter().filter_map(Machine::member);
    let Some(member) = members.max_by_key(|member| member.applied()) else {
        return Some("no node can say what is left of the clients".to_owned());
    };
    let state = member.state();
    if let Some((id, session)) = state.sessions().next() {
        return Some(format!("session {id} at {:?} has outlived its client", session.life));
    }
    let (open, (life, _)) =
        state.opens().find_map(|(_, open)| Some((open.id, open.bound_to()?)))?;
    Some(format!("open {open} at {life:?} has outlived its client"))
}
