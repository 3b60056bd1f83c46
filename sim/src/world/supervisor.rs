//! Restarts processes and ends freezes. It runs outside all machines.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::World;
use crate::event::At;
use crate::plan::Fencing;

/// A task for the supervisor.
pub enum Task {
    Start {
        node: u64,
        after: Duration,
    },
    /// Ends the freeze that began at this time, but no later one.
    Thaw {
        node: u64,
        since: At,
        after: Duration,
    },
    /// Any other task.
    Run(BoxFuture<'static, ()>),
    /// Sent when a node has ended itself, for a new process.
    Again {
        node: u64,
        boot: u64,
        why: String,
    },
}

/// Time after which the service manager restarts a process.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

pub async fn run(world: Weak<World>, mut tasks: mpsc::UnboundedReceiver<Task>) {
    while let Some(task) = tasks.recv().await {
        let Some(world) = world.upgrade() else { return };
        match task {
            Task::Start { node, after } => {
                tokio::spawn(start(world, node, after));
            }
            Task::Thaw { node, since, after } => {
                tokio::spawn(async move {
                    sleep(after).await;
                    if world.freezer.stands_since(node, since) {
                        world.thaw(node);
                    }
                });
            }
            Task::Run(work) => {
                tokio::spawn(work);
            }
            Task::Again { node, boot, why } => {
                if world.machine(node).boots() == boot {
                    if world.machine(node).is_spoilt() {
                        // The log of such a node tells its administrator not to start it again.
                        world.machine(node).set_retired(true);
                        world.replace(node);
                    }
                    world.recorder.fault(format!("node {node} ended itself: {why}"));
                    world.recorder.count("ended_themselves", 1);
                    world.note_loss(node, "has ended itself");
                    let down = world.machine(node).down_in_order().unwrap_or(AGAIN_AFTER);
                    world.crash(node, false, down);
                }
            }
        }
    }
}

/// Starts a process of a node after a while. On one host, a process starts only when no operation of the
/// earlier one can reach the storage: both hold the same lock, which is released after the last system call of
/// the dead process. A separate storage carries out earlier operations until it refuses them.
async fn start(world: Arc<World>, node: u64, after: Duration) {
    sleep(after).await;
    let machine = world.machine(node);
    if let Some(last) = machine.last_life() {
        while world.plan.fencing == Fencing::Kill && !world.is_drained(last) {
            sleep(Duration::from_millis(1)).await;
        }
    }
    machine.start(&world.handle);
}
