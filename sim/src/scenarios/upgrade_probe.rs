//! Submits a command during an update that only the new version of the state machine has.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::version;
use tokio::time::sleep;

use crate::world::SimWorld;

const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Asks the updated nodes in turn until one has the command carried out or the run is over.
pub fn spawn(world: &Arc<SimWorld>) {
    if !world.plan.has_updates() {
        return;
    }
    let command = Command::RecordSyncs { stable: Vec::new(), lost: Vec::new() };
    let task_world = world.clone();
    world.spawn_outside_nodes(async move {
        for attempt in 0.. {
            sleep(RETRY_INTERVAL).await;
            if task_world.recorder.has_violation() {
                return;
            }
            let machine = &task_world.machines[attempt % task_world.machines.len()];
            let Some(raft_node) = machine.raft_node() else { continue };
            if machine.supported_version() < version::NEWEST {
                continue;
            }
            match raft_node.submit(command.clone()).await {
                Ok(Outcome::Done) => return task_world.recorder.count("new_commands", 1),
                // The outcome is unknown, the new version has not begun, or the node is an arbiter.
                Err(_)
                | Ok(Outcome::Refused(CommandRefusal::OldVersion | CommandRefusal::NodeGone)) => {}
                Ok(other) => panic!("the new command is refused: {other:?}"),
            }
        }
    });
}
