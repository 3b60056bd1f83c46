//! Simulates fencing. The fencer kills a process and waits until none of its operations is under way, as on one
//! host. Or it makes the storage refuse the process, which then continues as a zombie.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeLife};
use holdfast_cluster::ports::{FenceError, Fencer};
use holdfast_proto::types::VolumeId;
use tokio::time::sleep;

use super::World;
use crate::plan::Fencing;

/// Interval for checks whether a process has ended.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Time after which the service manager restarts a killed process.
const AGAIN_AFTER: Duration = Duration::from_millis(300);

pub struct SimFencer {
    world: Weak<World>,
}

impl SimFencer {
    pub fn new(world: Weak<World>) -> SimFencer {
        SimFencer { world }
    }
}

#[async_trait]
impl Fencer for SimFencer {
    fn prepare(&self, _life: NodeLife, _identity: &NodeIdentity) {}

    async fn ended(&self, life: NodeLife, _identity: &NodeIdentity) {
        loop {
            {
                let Some(world) = self.world.upgrade() else { return };
                // Only a fencer on the same host notices the end of a process.
                let sees = world.plan.fencing == Fencing::Kill;
                if sees && !world.machine(life.node.0).runs(life) {
                    return;
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    fn groups(&self, held: &BTreeSet<VolumeId>) -> Vec<Vec<VolumeId>> {
        let Some(world) = self.world.upgrade() else { return Vec::new() };
        let all: Vec<VolumeId> = world.plan.volumes().collect();
        if all.len() == 1 {
            return vec![Vec::new()];
        }
        let is_wanted = |id: &VolumeId| held.is_empty() || held.contains(id);
        all.into_iter().filter(is_wanted).map(|id| vec![id]).collect()
    }

    fn spares_successor(&self, _identity: &NodeIdentity) -> bool {
        self.world.upgrade().is_some_and(|world| world.plan.evicts_mounts())
    }

    fn may_leave_running(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        self.world.upgrade().is_some_and(|world| world.plan.fencing == Fencing::Storage)
    }

    async fn fence(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        let gone = || FenceError::NotMine(life, "the world is gone".to_owned());
        let world = self.world.upgrade().ok_or_else(gone)?;
        world.recorder.count("fences", 1);
        world.note_loss(life.node.0, "is fenced");
        let second = world.plan.second_fence_takes.filter(|_| volumes == [VolumeId(2)]);
        sleep(second.unwrap_or(world.plan.fence_takes)).await;
        // Random numbers are drawn only where they are needed, so that other runs stay the same.
        // The slow command of a second volume succeeds, while that of the first one fails at once.
        let fail_percent = match second {
            Some(_) => 0,
            None => u64::from(world.plan.extras.fences_fail_percent),
        };
        if fail_percent > 0
            && world.recorder.now() < world.plan.faulty
            && world.below(100) < fail_percent
        {
            world.recorder.fault(format!("{life:?} cannot be cut off from {volumes:?}"));
            world.recorder.count("fences_failed", 1);
            return Err(FenceError::NoProof(life, "the command has failed".to_owned()));
        }
        match world.plan.fencing {
            Fencing::Storage => {
                world.machine(life.node.0).note_cut_off(life);
                let is_meant = |id: &VolumeId| volumes.is_empty() || volumes.contains(id);
                for storage in world.storages.iter().filter(|storage| is_meant(&storage.id)) {
                    let has_mount = !world.mounts.is_dead(life, storage.id);
                    if has_mount && !storage.control.is_fenced(life.node, life.incarnation) {
                        match world.plan.extras.remount_takes {
                            Some(lasts) => world.kill_mount(life.node.0, storage.id, lasts),
                            None => world.evict_host(life.node.0, storage),
                        }
                    }
                    storage.control.fence(life.node, life.incarnation);
                    let volume = storage.id.0;
                    world.recorder.fault(format!("volume {volume} refuses {life:?} from now on"));
                }
                Ok(FenceProof::Command { exit_status: 0 })
            }
            Fencing::Time => {
                Err(FenceError::NotMine(life, "nothing can cut a node off here".to_owned()))
            }
            Fencing::Kill => {
                if world.machine(life.node.0).runs(life) {
                    world.recorder.fault(format!("{life:?} is killed by a fencer"));
                    world.recorder.count("killed_by_fencer", 1);
                    world.crash(life.node.0, false, AGAIN_AFTER);
                }
                while !world.is_drained(life) {
                    sleep(Duration::from_millis(1)).await;
                }
                Ok(FenceProof::ProcessEnded { pid: identity.pid, lock_dropped: true })
            }
        }
    }
}
