//! Simulates fencing. The fencer kills a process and waits until none of its operations is in flight, as on one
//! host. Or it makes the storage refuse the process, which then continues as a zombie.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeIncarnation};
use holdfast_cluster::ports::{FenceError, Fencer};
use holdfast_proto::types::VolumeId;
use tokio::time::sleep;

use super::SimWorld;
use super::machine::CrashKind;
use crate::plan::SimFencingMode;

/// Interval for checks whether a process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which the service manager restarts a killed process.
const RESTART_DELAY: Duration = Duration::from_millis(300);

pub struct SimFencer {
    world: Weak<SimWorld>,
}

impl SimFencer {
    pub fn new(world: Weak<SimWorld>) -> SimFencer {
        SimFencer { world }
    }
}

#[async_trait]
impl Fencer for SimFencer {
    fn prepare(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {}

    async fn wait_for_exit(&self, incarnation: NodeIncarnation, _identity: &NodeIdentity) {
        loop {
            {
                let Some(world) = self.world.upgrade() else { return };
                // Only a fencer on the same host notices the end of a process.
                let can_observe_exit = world.plan.fencing == SimFencingMode::Kill;
                if can_observe_exit && !world.machine(incarnation.node.0).is_running(incarnation) {
                    return;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn volume_groups(&self, volumes_in_use: &BTreeSet<VolumeId>) -> Vec<Vec<VolumeId>> {
        let Some(world) = self.world.upgrade() else { return Vec::new() };
        let all: Vec<VolumeId> = world.plan.volumes().collect();
        if all.len() == 1 {
            return vec![Vec::new()];
        }
        let is_requested = |id: &VolumeId| volumes_in_use.is_empty() || volumes_in_use.contains(id);
        all.into_iter().filter(is_requested).map(|id| vec![id]).collect()
    }

    fn spares_successor(&self, _identity: &NodeIdentity) -> bool {
        self.world.upgrade().is_some_and(|world| world.plan.evicts_mounts())
    }

    fn may_leave_running(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        self.world.upgrade().is_some_and(|world| world.plan.fencing == SimFencingMode::Storage)
    }

    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        let gone = || FenceError::Unsupported(incarnation, "the world is gone".to_owned());
        let world = self.world.upgrade().ok_or_else(gone)?;
        world.recorder.count("fences", 1);
        world.record_node_loss(incarnation.node.0, "is fenced");
        // The next owner of a moving volume fences the old mount at the device.
        if world.plan.moving {
            return Ok(FenceProof::Command { exit_status: 0 });
        }
        let second_volume_duration =
            world.plan.second_fence_duration.filter(|_| volumes == [VolumeId(2)]);
        sleep(second_volume_duration.unwrap_or(world.plan.fence_duration)).await;
        // Random numbers are drawn only where they are needed, so that other runs stay the same.
        // The slow command of a second volume succeeds, while that of the first one fails at once.
        let fail_percent = match second_volume_duration {
            Some(_) => 0,
            None => u64::from(world.plan.options.fences_fail_percent),
        };
        if fail_percent > 0
            && world.recorder.now() < world.plan.fault_phase
            && world.random_below(100) < fail_percent
        {
            world
                .recorder
                .record_fault(format!("{incarnation:?} cannot be cut off from {volumes:?}"));
            world.recorder.count("fences_failed", 1);
            return Err(FenceError::NoProof(incarnation, "the command has failed".to_owned()));
        }
        match world.plan.fencing {
            SimFencingMode::Storage => {
                world.machine(incarnation.node.0).record_storage_fence(incarnation);
                let is_requested = |id: &VolumeId| volumes.is_empty() || volumes.contains(id);
                for storage in world.storages.iter().filter(|storage| is_requested(&storage.id)) {
                    let has_mount = !world.mounts.is_dead(incarnation, storage.id);
                    if has_mount && !storage.control.is_fenced(incarnation.node, incarnation.number)
                    {
                        match world.plan.options.remount_delay {
                            Some(lasts) => world.kill_mount(incarnation.node.0, storage.id, lasts),
                            None => world.evict_host(incarnation.node.0, storage),
                        }
                    }
                    storage.control.fence(incarnation.node, incarnation.number);
                    let volume = storage.id.0;
                    world.recorder.record_fault(format!(
                        "volume {volume} refuses {incarnation:?} from now on"
                    ));
                }
                Ok(FenceProof::Command { exit_status: 0 })
            }
            SimFencingMode::Time => Err(FenceError::Unsupported(
                incarnation,
                "nothing can cut a node off here".to_owned(),
            )),
            SimFencingMode::Kill => {
                if world.machine(incarnation.node.0).is_running(incarnation) {
                    world.recorder.record_fault(format!("{incarnation:?} is killed by a fencer"));
                    world.recorder.count("killed_by_fencer", 1);
                    world.crash(incarnation.node.0, CrashKind::Process, RESTART_DELAY);
                }
                while !world.is_drained(incarnation) {
                    sleep(Duration::from_millis(1)).await;
                }
                Ok(FenceProof::ProcessEnded { pid: identity.pid, lock_dropped: true })
            }
        }
    }
}
