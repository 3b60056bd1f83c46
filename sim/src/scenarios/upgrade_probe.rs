//! Simulates an administrator who adds a user during an update. Only the new version of the state machine
//! supports this user.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::version;
use holdfast_proto::types::Sid;
use tokio::time::sleep;

use crate::world::SimWorld;

const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Asks the updated nodes in turn until one adds the user or the run is over.
pub fn spawn(world: &Arc<SimWorld>) {
    if !world.plan.has_updates() {
        return;
    }
    let settings = UserSettings {
        name: "newcomer".to_owned(),
        sid: Some(Sid::new(5, &[21, 1, 2, 3, 1000])),
        ..UserSettings::default()
    };
    let command = Command::Cluster(ClusterCommand::PutUser { settings, replace: true });
    let task_world = world.clone();
    world.spawn_outside_nodes(async move {
        for attempt in 0.. {
            sleep(RETRY_INTERVAL).await;
            if task_world.recorder.has_violation() {
                return;
            }
            let machine = &task_world.machines[attempt % task_world.machines.len()];
            let Some(raft_node) = machine.raft_node() else { continue };
            if machine.supported_version() == version::FIRST {
                continue;
            }
            match raft_node.submit(command.clone()).await {
                Ok(Outcome::Done) => return task_world.recorder.count("new_commands", 1),
                // The outcome is unknown, or the new version has not begun.
                Err(_) | Ok(Outcome::Refused(CommandRefusal::OldVersion)) => {}
                Ok(other) => panic!("the newcomer is refused: {other:?}"),
            }
        }
    });
}
