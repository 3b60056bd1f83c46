//! Starts the faults of a plan at their times. A fault that lasts for some time also ends itself.

mod node_faults;
mod partitions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use madsim::task::NodeId as SimId;
use tokio::time::sleep;

use crate::clients::ClientContext;
use crate::plan::{Fault, TargetNode};
use crate::world::CrashKind;
use crate::world::SimWorld;

/// Everything that faults act on.
pub struct SimFaultInjector {
    pub world: Arc<SimWorld>,
    pub context: Arc<ClientContext>,
    /// The simulated host of each client.
    pub clients: Vec<SimId>,
    pub power_cut_trigger: Arc<PowerCutTrigger>,
}

/// A power cut that waits until a client learns that an operation is done.
#[derive(Default)]
pub struct PowerCutTrigger {
    /// Number of responses to skip. Negative if no power cut waits.
    responses_to_skip: AtomicI64,
    /// True if only responses to changes of names count.
    on_name_changes: AtomicBool,
    down_millis: AtomicI64,
}

impl PowerCutTrigger {
    pub fn new() -> PowerCutTrigger {
        PowerCutTrigger { responses_to_skip: AtomicI64::new(-1), ..PowerCutTrigger::default() }
    }

    fn arm(&self, skip: u32, on_name_changes: bool, down: Duration) {
        self.on_name_changes.store(on_name_changes, Ordering::Relaxed);
        self.down_millis.store(down.as_millis() as i64, Ordering::Relaxed);
        self.responses_to_skip.store(i64::from(skip), Ordering::Relaxed);
    }

    pub fn disarm(&self) {
        self.responses_to_skip.store(-1, Ordering::Relaxed);
    }

    /// Called when a client receives a response, which is about a name if `on_name_changes`. Returns the duration of
    /// the power cut if it is due now.
    pub fn on_response(&self, on_name_changes: bool) -> Option<Duration> {
        let responses_to_skip = self.responses_to_skip.load(Ordering::Relaxed);
        if responses_to_skip < 0 || self.on_name_changes.load(Ordering::Relaxed) != on_name_changes
        {
            return None;
        }
        self.responses_to_skip.store(responses_to_skip - 1, Ordering::Relaxed);
        let down = Duration::from_millis(self.down_millis.load(Ordering::Relaxed) as u64);
        (responses_to_skip == 0).then_some(down)
    }
}

impl SimFaultInjector {
    /// Starts all faults of the plan.
    pub async fn run(self: Arc<Self>) {
        let faults = self.world.plan.faults.clone();
        for (at, fault) in faults {
            let wait = at.saturating_sub(self.world.recorder.now());
            if !wait.is_zero() {
                sleep(wait).await;
            }
            if self.context.have_faults_ended() || self.world.recorder.has_violation() {
                return;
            }
            self.inject(fault).await;
        }
    }

    async fn inject(self: &Arc<Self>, fault: Fault) {
        let world = &self.world;
        match fault {
            Fault::Freeze { node, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.freeze(node, lasts);
                }
            }
            Fault::Pause { node, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.pause(node, lasts);
                }
            }
            Fault::FreezeAtGap(freeze) => world.freezer.arm(freeze),
            Fault::AfterReply(fault) => world.reply_faults.arm(fault),
            Fault::Crash { node, power, down } => {
                if let Some(node) = self.resolve_target(node).await {
                    let kind = if power { CrashKind::PowerLoss } else { CrashKind::Process };
                    world.crash(node, kind, down);
                }
            }
            Fault::Stop { node, down } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.stop_gracefully(node, down);
                }
            }
            Fault::PowerCut { down } => world.power_cut(down),
            Fault::PowerCutAtAnswer { skip, names: on_name_changes, down } => {
                self.power_cut_trigger.arm(skip, on_name_changes, down)
            }
            Fault::PartNodes { .. }
            | Fault::NodesApart { .. }
            | Fault::Isolate { .. }
            | Fault::PartClient { .. } => self.inject_partition(fault).await,
            other => self.inject_node_fault(other).await,
        }
    }

    async fn resolve_target(&self, target: TargetNode) -> Option<u64> {
        match target {
            TargetNode::Node(node) => Some(node),
            TargetNode::Leader => self.world.leader().await,
        }
    }
}
