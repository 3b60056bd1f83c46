//! The device of a volume as a node sees it, with the work of the host's mount helper.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{NodeIncarnation, ProgressMark};
use holdfast_cluster::{gap, sometimes};
use holdfast_device::{
    AttachError, CopyPolicy, CopyState, DetachMode, DeviceError, DeviceStatus, DiskFinding,
    DiskMark, GenerationStamp, OwnershipAnswer, OwnershipQuery, StampError, VolumeDevice,
    VolumeGrant,
};
use holdfast_node::moving_volumes::{MountOpener, VolumePorts};
use holdfast_proto::types::{NodeId, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::MemoryVolume;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::TICK;
use super::state::{DeviceState, MountPhase, PendingQuery, SimMount};
use crate::event::SimEvent;
use crate::plan::{DeviceStep, SimDeviceKind};
use crate::world::{SimStorage, SimWorld};

/// The longest time that one step of an attach or detach takes.
const STEP_MILLIS_MAX: u64 = 150;

/// The ports through which an incarnation takes the volume of `storage`.
pub fn volume_ports(
    world: &Arc<SimWorld>,
    storage: &SimStorage,
    user: NodeIncarnation,
) -> VolumePorts {
    let device = SimDevice {
        world: Arc::downgrade(world),
        volume: storage.id,
        user,
        kernel: world.machine(user.node.0).power_cycles(),
    };
    VolumePorts {
        id: storage.id,
        is_replicated: world.plan.device() == Some(SimDeviceKind::Replicated),
        user_id: None,
        device: Arc::new(device.clone()),
        opener: Arc::new(SimMountOpener { volume: storage.volume.clone(), device }),
    }
}

struct SimMountOpener {
    volume: MemoryVolume,
    device: SimDevice,
}

#[async_trait]
impl MountOpener for SimMountOpener {
    async fn open(&self, _: VolumeGrant) -> Result<Arc<dyn Vfs>, DeviceError> {
        Ok(Arc::new(self.volume.clone()))
    }

    async fn read_stamp(&self) -> Result<Option<GenerationStamp>, DeviceError> {
        let device = &self.device;
        device.wait_for_mount().await?;
        device.with_state(|state| state.stamp(device.host()))
    }

    async fn write_stamp(&self, stamp: GenerationStamp) -> Result<(), StampError> {
        let device = &self.device;
        gap::after_reply(&DeviceStep::BeforeStamp).await;
        device.wait_for_mount().await?;
        device.with_state(|state| state.write_stamp(device.host(), stamp))?;
        gap::after_reply(&DeviceStep::Stamped).await;
        Ok(())
    }

    async fn read_progress(&self) -> Result<u64, DeviceError> {
        let device = &self.device;
        device.wait_for_mount().await?;
        device.with_state(|state| state.progress(device.host()))
    }

    /// No disk is restored from a snapshot here, so the mark names no place on it.
    async fn advance_progress(&self) -> Result<ProgressMark, StampError> {
        let device = &self.device;
        device.wait_for_mount().await?;
        let counter = device.with_state(|state| state.advance_progress(device.host()))?;
        Ok(ProgressMark { counter, disk_offset: None, disk_value: 0 })
    }
}

#[derive(Clone)]
struct SimDevice {
    world: Weak<SimWorld>,
    volume: VolumeId,
    user: NodeIncarnation,
    /// The number of power cycles that the host had when this process started. A call ends with the next one.
    kernel: u64,
}

fn device_error(reason: &str) -> DeviceError {
    DeviceError(reason.to_owned())
}

impl SimDevice {
    fn host(&self) -> u64 {
        self.user.node.0
    }

    fn world(&self) -> Result<Arc<SimWorld>, DeviceError> {
        let has_power =
            |world: &Arc<SimWorld>| world.machine(self.host()).power_cycles() == self.kernel;
        self.world
            .upgrade()
            .filter(has_power)
            .ok_or_else(|| device_error("the host has lost power"))
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut DeviceState) -> T) -> Result<T, DeviceError> {
        Ok(access(&mut self.world()?.devices.states[&self.volume].lock()))
    }

    fn storage<'w>(&self, world: &'w SimWorld) -> &'w SimStorage {
        &world.storages[self.volume.0 as usize - 1]
    }

    /// Lets the time pass that the device needs for a step.
    async fn wait_for_device(&self) -> Result<(), DeviceError> {
        let world = self.world()?;
        sleep(Duration::from_millis(world.random_below(STEP_MILLIS_MAX))).await;
        world.wait_for_stall_end(self.host()).await;
        self.world().map(drop)
    }

    /// Returns when a call of the node's own process reaches the disk.
    async fn wait_for_mount(&self) -> Result<(), DeviceError> {
        self.world()?.wait_for_stall_end(self.host()).await;
        self.wait_while_suspended().await
    }

    fn check_helper(&self) -> Result<(), DeviceError> {
        let world = self.world()?;
        let down_until = world.devices.helpers_down_until.lock().get(&self.host()).copied();
        match down_until.is_some_and(|until| world.recorder.now() < until) {
            true => Err(device_error("the mount helper does not run")),
            false => Ok(()),
        }
    }

    /// Runs an attach or detach outside the node's process, after the earlier ones.
    async fn run_in_helper<F>(&self, change: impl FnOnce(SimDevice) -> F) -> Result<(), DeviceError>
    where
        F: Future<Output = Result<(), DeviceError>> + Send + 'static,
    {
        self.check_helper()?;
        let world = self.world()?;
        let key = (self.volume, self.host());
        let change = change(self.clone());
        let (reply, replied) = oneshot::channel();
        Arc::clone(&world).spawn_outside_nodes(async move {
            let _turn = world.devices.change_locks[&key].lock().await;
            // If the node is gone, nothing needs the result.
            let _ = reply.send(change.await);
        });
        replied.await.map_err(|_| device_error("the world is gone"))?
    }

    async fn attach_in_helper(self, epoch: u64) -> Result<(), DeviceError> {
        let host = self.host();
        self.wait_for_device().await?;
        match self.with_state(|state| state.mount(host))? {
            Some(mount) if mount.epoch == epoch && mount.phase == MountPhase::Usable => {}
            Some(mount) if mount.epoch + 1 == epoch && mount.phase == MountPhase::Usable => {
                sometimes!("grant_continues_with_a_kept_mount");
                self.with_state(|state| state.renew_mount(host, epoch))??;
            }
            Some(_) => return Err(device_error("the host has another mount")),
            None => {
                if let Err(error) = self.take_device(epoch).await {
                    self.with_state(|state| state.release(host))?;
                    return Err(error);
                }
                self.wait_for_device().await?;
                self.with_state(|state| match state.phase(host) {
                    Some(MountPhase::Attaching) => state.set_phase(host, MountPhase::Usable),
                    _ => state.fail_mount(host),
                })?;
            }
        }
        self.wait_while_suspended().await?;
        self.finish_mount()
    }

    fn check_obstacle(&self) -> Result<(), DeviceError> {
        let now = self.world()?.recorder.now();
        let obstacle = self.with_state(|state| state.obstacle(self.host(), now))?;
        let is_outdated = |state: &mut DeviceState| {
            state.replication.as_ref().is_some_and(|it| it.is_marked_outdated(self.host()))
        };
        let mark = self.with_state(is_outdated)?.then_some("the copy is marked as outdated");
        obstacle.or(mark).map_or(Ok(()), |reason| Err(device_error(reason)))
    }

    /// Fences all other mounts.
    async fn take_device(&self, epoch: u64) -> Result<(), DeviceError> {
        let host = self.host();
        self.check_obstacle()?;
        if self.with_state(|state| state.replication.is_none())? {
            self.with_state(|state| state.reserve(host, epoch))??;
        } else if self.with_state(|state| state.peer_has_mount(host))? {
            // A disconnection knows no epoch, so it must not come from a late grantee.
            self.ask_log(epoch).await?;
            self.with_state(|state| {
                state.replication.iter_mut().for_each(|it| it.disconnect(host))
            })?;
        }
        let mount =
            SimMount { epoch, phase: MountPhase::Attaching, user: self.user, was_served: false };
        // A resynchronization may have begun while the log was asked.
        self.check_obstacle()?;
        self.with_state(|state| state.host_mut(host).mount = Some(mount))
    }

    async fn ask_log(&self, epoch: u64) -> Result<(), DeviceError> {
        let host = self.host();
        self.with_state(|state| state.raise_query(host, epoch))?;
        let is_answered = |it: &mut PendingQuery| it.answer.is_some();
        loop {
            let answered =
                self.with_state(|state| state.host_mut(host).query.take_if(is_answered))?;
            match answered.and_then(|pending| pending.answer) {
                Some(OwnershipAnswer::Confirmed) => return Ok(()),
                Some(OwnershipAnswer::Denied) => {
                    sometimes!("late_grantee_may_not_disconnect_the_owner");
                    return Err(device_error("the log names another owner"));
                }
                None => sleep(TICK).await,
            }
        }
    }

    /// Mounting, syncing and unmounting write to the device. They fail if the log denies that.
    async fn wait_while_suspended(&self) -> Result<(), DeviceError> {
        let host = self.host();
        while self.with_state(|state| state.is_suspended(host))? {
            let answer =
                self.with_state(|state| state.hosts[&host].query.and_then(|it| it.answer))?;
            if answer == Some(OwnershipAnswer::Denied) {
                self.with_state(|state| state.abandon(host))?;
            }
            sleep(TICK).await;
        }
        match self.with_state(|state| state.phase(host))? {
            Some(MountPhase::Usable) => Ok(()),
            _ => Err(device_error("the mount has lost the device")),
        }
    }

    /// Replays the journal of a lost mount, or syncs the one that this host has kept.
    fn finish_mount(&self) -> Result<(), DeviceError> {
        let world = self.world()?;
        let host = self.host();
        let mut state = world.devices.states[&self.volume].lock();
        let Some(mount) = &mut state.host_mut(host).mount else { return Ok(()) };
        let is_resumed = std::mem::replace(&mut mount.user, self.user) != self.user;
        if let Some(earlier) = state.cached_by.replace(host) {
            world.drop_mount_cache(self.storage(&world), earlier, is_resumed && earlier == host);
        }
        world.recorder.count("volumes_mounted", u64::from(!is_resumed));
        world.record_writer(self.volume, &state, host);
        Ok(())
    }

    async fn unmount_in_helper(self) -> Result<(), DeviceError> {
        let host = self.host();
        self.wait_for_device().await?;
        let Some(mount) = self.with_state(|state| state.mount(host))? else { return Ok(()) };
        self.wait_while_suspended().await?;
        let world = self.world()?;
        let storage = self.storage(&world);
        if storage.control.in_flight(mount.user.node, mount.user.number) > 0 {
            return Err(device_error("the mount is in use"));
        }
        self.with_state(|state| {
            if state.cached_by.take_if(|cached_by| *cached_by == host).is_some() {
                world.drop_mount_cache(storage, host, true);
            }
            state.release(host);
        })
    }

    async fn abandon_in_helper(self) -> Result<(), DeviceError> {
        self.with_state(|state| state.abandon(self.host()))?;
        sleep(2 * TICK).await;
        Ok(())
    }
}

#[async_trait]
impl VolumeDevice for SimDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        self.check_helper()?;
        let world = self.world()?;
        world.wait_for_stall_end(self.host()).await;
        let status = self.with_state(|state| state.status(self.host(), world.recorder.now()))?;
        if status.copies == Some(CopyState::InSync) {
            gap::after_reply(&DeviceStep::FoundInSync).await;
        }
        Ok(status)
    }

    /// The simulated helper sees by itself whether the node's process exists.
    async fn heartbeat(&self) -> Result<(), DeviceError> {
        self.check_helper()
    }

    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        gap::after_reply(&DeviceStep::BeforeAttach).await;
        self.run_in_helper(|device| device.attach_in_helper(grant.epoch)).await?;
        gap::after_reply(&DeviceStep::Attached).await;
        Ok(())
    }

    async fn detach(&self, mode: DetachMode) -> Result<(), DeviceError> {
        gap::after_reply(&DeviceStep::BeforeDetach).await;
        match mode {
            DetachMode::Orderly => self.run_in_helper(SimDevice::unmount_in_helper).await,
            DetachMode::Abandon => self.run_in_helper(SimDevice::abandon_in_helper).await,
        }
    }

    async fn reconnect(
        &self,
        policy: CopyPolicy,
        _: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        self.check_helper()?;
        let host = self.host();
        self.with_state(|state| {
            let policy = state.mount(host).map_or(policy, |_| CopyPolicy::Keep);
            state.replication.iter_mut().for_each(|it| it.apply_policy(host, policy));
            None
        })
    }

    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        loop {
            self.check_helper()?;
            let pending = self.with_state(|state| state.hosts[&self.host()].query)?;
            if let Some(pending) = pending.filter(|pending| pending.answer.is_none()) {
                gap::after_reply(&DeviceStep::Queried).await;
                return Ok(pending.query);
            }
            sleep(TICK).await;
        }
    }

    async fn answer(
        &self,
        query: OwnershipQuery,
        answer: OwnershipAnswer,
    ) -> Result<(), DeviceError> {
        gap::after_reply(&DeviceStep::BeforeAnswer).await;
        self.check_helper()?;
        let successor = self.with_state(|state| {
            let pending = state.host_mut(self.host()).query.as_mut();
            let pending = pending.filter(|pending| pending.query == query)?;
            pending.answer = Some(answer);
            pending.successor
        })?;
        if let (Some(successor), OwnershipAnswer::Confirmed) = (successor, answer) {
            self.world()?.recorder.record(SimEvent::VolumeWritable {
                volume: self.volume,
                incarnation: self.user,
                other_writers: vec![NodeId(successor)],
                lacks_writes: false,
            });
        }
        Ok(())
    }
}
