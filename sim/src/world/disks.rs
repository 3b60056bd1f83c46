//! Faults of the disks that hold the nodes' logs.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::disk::sim::SimOperation;
use holdfast_cluster::wal::WalConfig;
use holdfast_proto::types::NodeId;
use tokio::time::sleep;

use super::machine::CrashKind;
use super::supervisor::SupervisorTask;
use super::{SimWorld, node};
use crate::event::SimEvent;

/// Time from a failed sync to the power loss of the host. A process that continued has saved more by then.
const POWER_CUT_DELAY: Duration = Duration::from_millis(250);
/// Minimum length of a log for this fault. In a shorter one, no loss would be noticed.
const ROTTABLE_LOG_BYTES_MIN: u64 = 8 << 10;

/// A fault of a disk that lasts for a while.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DiskFaultKind {
    Stall,
    Full,
}

impl SimWorld {
    /// The disk of a node's log completes no sync for a while.
    pub fn stall_disk(self: &Arc<Self>, number: u64, lasts: Duration) {
        self.recorder.record_fault(format!("the disk of node {number} stalls for {lasts:?}"));
        self.machine(number).log_disk().stall(true);
        self.schedule_disk_fault_end(number, DiskFaultKind::Stall, lasts);
    }

    /// A node's disk is full for a while.
    pub fn fill_disk(self: &Arc<Self>, number: u64, lasts: Duration) {
        self.recorder.record_fault(format!("the disk of node {number} is full for {lasts:?}"));
        self.limit_free_space(number, 0, lasts);
    }

    /// A node's disk is low on space for a while, and still takes its log.
    pub fn leave_little_disk_space(self: &Arc<Self>, number: u64, lasts: Duration) {
        self.recorder.record_fault(format!("node {number} is low on disk space for {lasts:?}"));
        self.limit_free_space(number, WalConfig::default().low_bytes * 3 / 4, lasts);
    }

    fn limit_free_space(self: &Arc<Self>, number: u64, free_bytes: u64, lasts: Duration) {
        let disk = self.machine(number).log_disk();
        let used_bytes: u64 = disk.files().iter().map(|(_, length)| length).sum();
        disk.set_capacity(used_bytes + free_bytes);
        self.schedule_disk_fault_end(number, DiskFaultKind::Full, lasts);
    }

    /// The next sync of a node's log fails. A little later the host loses power.
    pub fn fail_sync(self: &Arc<Self>, number: u64) {
        self.recorder.record_fault(format!("a sync of node {number} fails"));
        self.machine(number).log_disk().fail(SimOperation::Sync, 0);
        self.run_after(POWER_CUT_DELAY, move |world| {
            world.crash(number, CrashKind::PowerLoss, Duration::from_millis(100))
        });
    }

    /// Flips a bit of an old log entry and restarts the process.
    pub fn rot_log(self: &Arc<Self>, number: u64) {
        let machine = self.machine(number);
        let logs =
            machine.log_disk().files().into_iter().filter(|(name, _)| name.ends_with(".wal"));
        let Some((name, length)) = logs.max_by_key(|(_, length)| *length) else { return };
        if length < ROTTABLE_LOG_BYTES_MIN || !machine.is_up() {
            return;
        }
        let at = length / 8 + self.random_below(length / 4);
        self.recorder.record_fault(format!("byte {at} of {name} of node {number} decays"));
        machine.log_disk().corrupt_byte(&name, at, 1 << self.random_below(8));
        machine.record_data_loss();
        self.crash(number, CrashKind::Process, Duration::from_millis(100));
    }

    /// A node loses its data directory, and an administrator creates a new one.
    pub fn lose_data_directory(self: &Arc<Self>, number: u64) {
        let machine = self.machine(number);
        if !machine.kill(&self.handle, CrashKind::Process) {
            return;
        }
        machine.clock.resume();
        self.freezer.forget(number);
        self.recorder.record_fault(format!("node {number} gets a new data directory"));
        machine.replace_disks();
        machine.record_data_loss();
        let world = self.clone();
        self.spawn_outside_nodes(async move {
            node::create_data_directory(&world, number, node::MemberOrigin::Founding).await;
            // The supervisor exists as long as the world.
            let _ = world
                .supervisor
                .send(SupervisorTask::Start { node: number, after: Duration::from_millis(100) });
        });
    }

    /// Copies a node's data directory now, and restores that copy after a while, as an administrator does who
    /// reverts a machine to a snapshot.
    pub fn restore_data_directory(self: &Arc<Self>, number: u64, after: Duration) {
        let backup = self.machine(number).back_up();
        self.run_after(after, move |world| {
            let machine = world.machine(number);
            if world.recorder.now() >= world.plan.fault_phase
                || !machine.kill(&world.handle, CrashKind::Process)
            {
                return;
            }
            machine.clock.resume();
            world.freezer.forget(number);
            world
                .recorder
                .record_fault(format!("node {number} gets its data directory of {after:?} ago"));
            machine.restore(backup);
            machine.record_data_loss();
            // The supervisor exists as long as the world.
            let _ = world
                .supervisor
                .send(SupervisorTask::Start { node: number, after: Duration::from_millis(100) });
        });
    }

    /// Cuts a node's power after it has reported a saved vote. The first `skip` reports do not count.
    pub fn arm_power_cut_at_vote(&self, skip: u32, down: Duration) {
        *self.power_cut_at_vote.lock() = Some((skip, down));
    }

    /// Called when the node of the current task reports a saved vote.
    pub(super) fn on_vote_saved(self: &Arc<Self>) {
        let Some(number) = self.current_machine().map(|machine| machine.number) else { return };
        let mut armed = self.power_cut_at_vote.lock();
        match armed.take() {
            Some((0, down)) => {
                let world = self.clone();
                self.spawn_outside_nodes(
                    async move { world.crash(number, CrashKind::PowerLoss, down) },
                );
            }
            Some((skip, down)) => *armed = Some((skip - 1, down)),
            None => {}
        }
    }

    /// Cuts a node's power shortly after it has begun to remove a segment of its log.
    pub fn arm_power_cut_at_removal(&self, skip: u32, after: Duration, down: Duration) {
        *self.power_cut_at_removal.lock() = Some((skip, after, down));
    }

    /// Called when a node removes a segment of its log.
    pub(super) fn on_log_removal(self: &Arc<Self>, number: u64) {
        let mut armed = self.power_cut_at_removal.lock();
        match armed.take() {
            Some((0, after, down)) => {
                let world = self.clone();
                self.spawn_outside_nodes(async move {
                    sleep(after).await;
                    world.crash(number, CrashKind::PowerLoss, down);
                });
            }
            Some((skip, after, down)) => *armed = Some((skip - 1, after, down)),
            None => {}
        }
    }

    /// Records an event of the node on which the current task runs.
    pub(super) fn record_node_event(&self, event: impl FnOnce(NodeId) -> SimEvent) {
        if let Some(machine) = self.current_machine() {
            self.recorder.record(event(NodeId(machine.number)));
        }
    }

    /// Ends all faults of disks.
    pub(super) fn heal_disks(&self) {
        *self.power_cut_at_vote.lock() = None;
        *self.power_cut_at_removal.lock() = None;
        for machine in &self.machines {
            machine.log_disk().stall(false);
            machine.log_disk().set_capacity(u64::MAX);
        }
    }

    /// Ends a disk's fault after a while, unless another one of the same kind continues.
    fn schedule_disk_fault_end(
        self: &Arc<Self>,
        number: u64,
        kind: DiskFaultKind,
        lasts: Duration,
    ) {
        *self.active_disk_faults.lock().entry((number, kind)).or_default() += 1;
        self.run_after(lasts, move |world| {
            let mut active_faults = world.active_disk_faults.lock();
            let count = active_faults.entry((number, kind)).or_default();
            *count -= 1;
            if *count > 0 {
                return;
            }
            let disk = world.machine(number).log_disk();
            match kind {
                DiskFaultKind::Stall => disk.stall(false),
                DiskFaultKind::Full => disk.set_capacity(u64::MAX),
            }
        });
    }

    fn run_after(
        self: &Arc<Self>,
        after: Duration,
        action: impl FnOnce(&Arc<SimWorld>) + Send + 'static,
    ) {
        let world = self.clone();
        self.spawn_outside_nodes(async move {
            sleep(after).await;
            action(&world);
        });
    }
}
