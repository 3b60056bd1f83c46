//! Faults of disks, clocks and scheduling, updates, and losses of data directories.

use std::sync::Arc;

use holdfast_proto::types::VolumeId;

use super::SimFaultInjector;
use crate::plan::Fault;
use crate::world::PathLoss;

impl SimFaultInjector {
    /// Injects faults of disks and clocks, updates and leadership transfers. Passes other faults on.
    pub(super) async fn inject_node_fault(self: &Arc<Self>, fault: Fault) {
        let world = &self.world;
        match fault {
            Fault::PowerCutAtVote { skip, down } => world.arm_power_cut_at_vote(skip, down),
            Fault::PowerCutAtRemoval { skip, after, down } => {
                world.arm_power_cut_at_removal(skip, after, down);
            }
            Fault::DiskStalls { node, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.stall_disk(node, lasts);
                }
            }
            Fault::DiskFills { node, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.fill_disk(node, lasts);
                }
            }
            Fault::SyncFails { node } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.fail_sync(node);
                }
            }
            Fault::LogRots { node } => world.rot_log(node),
            Fault::FolderLost { node } => world.lose_data_directory(node),
            Fault::FolderRestored { node, after } => world.restore_data_directory(node, after),
            Fault::Update { node, down } => world.update(node, down),
            Fault::HandsOver { node } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.hand_over(node);
                }
            }
            Fault::WallClockJumps { node, seconds } => {
                world
                    .recorder
                    .record_fault(format!("the wall clock of node {node} is set by {seconds} s"));
                world.machine(node).clock.shift_wall_clock(seconds);
            }
            other => self.inject_runtime_fault(other).await,
        }
    }

    /// Injects faults of scheduling and of the shared storage.
    async fn inject_runtime_fault(self: &Arc<Self>, fault: Fault) {
        let world = &self.world;
        match fault {
            Fault::FreezeAtMark { skip, lasts, cut_clients } => {
                world.delays.arm_coverage_freeze(skip, lasts, cut_clients);
            }
            Fault::AppliesLate { node, by, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.apply_late(node, by, lasts);
                }
            }
            Fault::SlowTasks { node, one_in, by, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.slow_down(node, one_in, by, lasts);
                }
            }
            Fault::SlowKinds { remainder, modulus, by, lasts } => {
                world.slow_kinds((remainder, modulus), by, lasts);
            }
            Fault::LosesReplies { one_in, lasts } => world.lose_replies(one_in, lasts),
            Fault::StorageLost { node, volume, carried_out_percent, timeout, lasts } => {
                let number = match node {
                    Some(node) => self.resolve_target(node).await,
                    None => None,
                };
                if node.is_some() == number.is_some() {
                    let loss = PathLoss { node: number, carried_out_percent, timeout };
                    world.lose_storage(VolumeId(volume), loss, lasts);
                }
            }
            Fault::StorageStalls { node: None, lasts } => world.stall_storage(None, lasts),
            Fault::StorageStalls { node: Some(node), lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.stall_storage(Some(node), lasts);
                }
            }
            Fault::MountDies { node, volume, lasts } => {
                if let Some(node) = self.resolve_target(node).await {
                    world.kill_mount(node, VolumeId(volume), lasts);
                }
            }
            Fault::MoveVolume { volume } => world.move_volume(VolumeId(volume)).await,
            Fault::ReplicationLost { lasts } => {
                world.recorder.record_fault(fault.to_string());
                world.devices.cut_link(world.recorder.now() + lasts);
            }
            Fault::DataDiskHangs { node, lasts } => world.hang_data_disk(node, lasts),
            Fault::DataDiskReplaced { node, lasts } => {
                world.recorder.record_fault(fault.to_string());
                world.replace_data_disk(node, lasts);
            }
            Fault::HelperStops { node, lasts } => {
                world.recorder.record_fault(fault.to_string());
                world.devices.stop_helper(node, world.recorder.now() + lasts);
            }
            // `inject`, `inject_partition` and `inject_node_fault` handle these faults.
            Fault::PowerCutAtVote { .. }
            | Fault::PowerCutAtRemoval { .. }
            | Fault::DiskStalls { .. }
            | Fault::DiskFills { .. }
            | Fault::SyncFails { .. }
            | Fault::LogRots { .. }
            | Fault::FolderLost { .. }
            | Fault::FolderRestored { .. }
            | Fault::Update { .. }
            | Fault::HandsOver { .. }
            | Fault::WallClockJumps { .. }
            | Fault::Freeze { .. }
            | Fault::Pause { .. }
            | Fault::FreezeAtGap(_)
            | Fault::AfterReply(_)
            | Fault::Crash { .. }
            | Fault::Stop { .. }
            | Fault::PowerCut { .. }
            | Fault::PowerCutAtAnswer { .. }
            | Fault::PartNodes { .. }
            | Fault::NodesApart { .. }
            | Fault::Isolate { .. }
            | Fault::PartClient { .. } => {}
        }
    }
}
