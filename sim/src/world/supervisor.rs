//! Restarts processes and ends freezes. It runs outside all machines.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::SimWorld;
use super::machine::CrashKind;
use crate::event::SimTime;
use crate::plan::SimFencingMode;

/// A task for the supervisor.
pub enum SupervisorTask {
    Start {
        node: u64,
        after: Duration,
    },
    /// Ends the freeze that began at this time, but no later one.
    Thaw {
        node: u64,
        since: SimTime,
        after: Duration,
    },
    /// Any other task.
    Spawn(BoxFuture<'static, ()>),
    /// Sent when a node has exited by itself, to start a new process.
    Restart {
        node: u64,
        boot: u64,
        reason: String,
    },
}

/// Time after which the service manager restarts a process.
const RESTART_DELAY: Duration = Duration::from_millis(100);

pub async fn run(world: Weak<SimWorld>, mut tasks: mpsc::UnboundedReceiver<SupervisorTask>) {
    while let Some(task) = tasks.recv().await {
        let Some(world) = world.upgrade() else { return };
        match task {
            SupervisorTask::Start { node, after } => {
                tokio::spawn(start(world, node, after));
            }
            SupervisorTask::Thaw { node, since, after } => {
                tokio::spawn(async move {
                    sleep(after).await;
                    if world.freezer.is_frozen_since(node, since) {
                        world.thaw(node);
                    }
                });
            }
            SupervisorTask::Spawn(work) => {
                tokio::spawn(work);
            }
            SupervisorTask::Restart { node, boot, reason } => {
                if world.machine(node).boot_count() == boot {
                    if world.machine(node).has_lost_data() {
                        // The log of such a node says that it must not be started again.
                        world.machine(node).set_retired(true);
                        world.replace_node(node);
                    }
                    world.recorder.record_fault(format!("node {node} ended itself: {reason}"));
                    world.recorder.count("ended_themselves", 1);
                    world.record_node_loss(node, "has ended itself");
                    let down =
                        world.machine(node).requested_restart_delay().unwrap_or(RESTART_DELAY);
                    world.crash(node, CrashKind::Process, down);
                }
            }
        }
    }
}

/// Starts a process of a node after a while. On one host, a process starts only when no operation of the
/// earlier one can reach the storage: both hold the same lock, which is released after the last system call of
/// the dead process. A separate storage carries out earlier operations until it refuses them.
async fn start(world: Arc<SimWorld>, node: u64, after: Duration) {
    sleep(after).await;
    let machine = world.machine(node);
    if let Some(last) = machine.last_incarnation() {
        let is_storage_local = world.plan.fencing == SimFencingMode::Kill || world.plan.moving;
        while is_storage_local && !world.is_drained(last) {
            sleep(Duration::from_millis(1)).await;
        }
    }
    machine.start(&world.handle);
}
