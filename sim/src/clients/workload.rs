//! The usual work of a client: it opens shared files and files of its own, writes, reads, locks and closes
//! them, and sometimes moves to another node.

use std::time::Duration;

use super::client::SimClient;
use super::handle::OpenSpec;
use super::io::LockAction;
use crate::event::SimHandleId;
use holdfast_proto::types::LeaseKey;

/// Maximum number of handles of a client, with at most one on each file.
const HANDLES_MAX: usize = 4;

/// One file in four is used only through a named stream. Checkers distinguish streams by their names, too.
fn file_or_stream(file: String, number: u64) -> String {
    if number % 4 == 1 { format!("{file}:{file}") } else { file }
}

impl SimClient {
    /// Works until the faults are over.
    pub(super) async fn run_workload(&mut self) {
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            self.run_random_operation().await;
            if self.context.plan.is_linux(self.id.0) {
                self.reopen_under_same_lease().await;
            }
            self.use_hot_file().await;
            let longest = self.context.plan.workload.think_time.as_micros() as u64;
            let think = Duration::from_micros(self.random.below(longest.max(1)));
            self.think(think).await;
        }
    }

    async fn run_random_operation(&mut self) {
        let workload = self.context.plan.workload;
        let Some(handle) = self.random_handle() else { return self.open_shared_file().await };
        let weights = [
            workload.open,
            workload.write,
            workload.read,
            workload.lock,
            workload.close,
            workload.create,
            workload.switch_node,
        ];
        let mut ticket = self.random.below(u64::from(weights.iter().sum::<u32>())) as u32;
        let mut choice = weights.len();
        for (at, weight) in weights.into_iter().enumerate() {
            if ticket < weight {
                choice = at;
                break;
            }
            ticket -= weight;
        }
        let block = self.random.below(u64::from(workload.blocks)) as u32;
        match choice {
            0 => self.open_shared_file().await,
            1 => {
                for block in self.blocks_from(block) {
                    self.write(handle, block).await;
                }
            }
            2 => {
                for block in self.blocks_from(block) {
                    self.read(handle, block).await;
                }
            }
            3 => self.lock_or_unlock(handle, block).await,
            4 => {
                self.close(handle).await;
            }
            5 => self.create_own_file().await,
            _ => {
                self.switch_node();
                if self.context.plan.options.aggressive_clients && self.extra_random.percent(40) {
                    // The client is back on a node, and leaves before all others know of it.
                    self.ensure_connected().await;
                    self.switch_node();
                }
            }
        }
    }

    /// Uses the file that all clients use now, without a pause.
    async fn use_hot_file(&mut self) {
        let volume = self.context.volume_of(self.id);
        while let Some(file) = self.context.current_hot_file(volume)
            && !self.context.recorder.has_violation()
        {
            let existing = self.handles.values().find(|handle| handle.file == file);
            let block =
                self.extra_random.below(u64::from(self.context.plan.workload.blocks)) as u32;
            match (existing.map(|handle| handle.id), self.extra_random.below(8)) {
                (None, _) if self.handles.len() >= HANDLES_MAX => return,
                (None, _) => {
                    self.open(file, OpenSpec::default()).await;
                }
                (Some(id), 0..3) => {
                    self.write(id, block).await;
                }
                (Some(id), 3..6) => self.read(id, block).await,
                (Some(id), 6) => self.lock_or_unlock(id, block).await,
                (Some(id), _) => {
                    self.close(id).await;
                }
            }
        }
    }

    /// Opens a file again that this client has open already, often while its lease is being broken.
    async fn reopen_under_same_lease(&mut self) {
        let breaks = |key: LeaseKey| self.leases.lock().has_deferred_break(key);
        let candidates = self.handles.values().filter(|handle| !handle.spec.create_new);
        let candidates: Vec<(SimHandleId, bool)> =
            candidates.filter_map(|handle| Some((handle.id, breaks(handle.lease?)))).collect();
        let Some((id, breaks)) =
            candidates.get(self.extra_random.below(candidates.len().max(1) as u64) as usize)
        else {
            return;
        };
        if !self.extra_random.percent(if *breaks { 70 } else { 10 }) {
            return;
        }
        if let Some(id) = self.open_again(*id).await {
            let block =
                self.extra_random.below(u64::from(self.context.plan.workload.blocks)) as u32;
            self.read(id, block).await;
            self.close(id).await;
        }
    }

    /// The next blocks in a row, from `first` on. After the last block the first one follows.
    fn blocks_from(&mut self, first: u32) -> impl Iterator<Item = u32> + use<> {
        let workload = &self.context.plan.workload;
        let count = workload.in_a_row;
        let blocks = workload.blocks;
        let count =
            if count > 1 { 1 + self.extra_random.below(u64::from(count)) as u32 } else { 1 };
        (first..first + count).map(move |block| block % blocks)
    }

    fn random_handle(&mut self) -> Option<SimHandleId> {
        let handles: Vec<SimHandleId> = self.handles.keys().copied().collect();
        if handles.is_empty() {
            return None;
        }
        Some(handles[self.random.below(handles.len() as u64) as usize])
    }

    async fn open_shared_file(&mut self) {
        // Checkers distinguish files only by their names.
        let volume = self.context.volume_of(self.id).0;
        let number = self.random.below(u64::from(self.context.plan.workload.files));
        let file = file_or_stream(format!("shared-{volume}-{number}"), number);
        let open_already = self.handles.values().any(|handle| handle.file == file);
        if !open_already && self.handles.len() < HANDLES_MAX {
            self.open(file, OpenSpec::default()).await;
        }
    }

    /// Creates a file that no other client uses, so that a replayed CREATE can be distinguished from a second one.
    async fn create_own_file(&mut self) {
        if self.handles.len() >= HANDLES_MAX {
            return;
        }
        self.name_counter += 1;
        let file =
            file_or_stream(format!("own-{}-{}", self.id.0, self.name_counter), self.name_counter);
        let spec = OpenSpec { create_new: true, ..OpenSpec::default() };
        if let Some(handle) = self.open(file, spec).await {
            self.write(handle, 0).await;
            if self.random.percent(70) {
                self.close(handle).await;
            }
        }
    }

    async fn lock_or_unlock(&mut self, handle: SimHandleId, block: u32) {
        let held = self.handles.get(&handle).is_some_and(|handle| handle.locks.contains(&block));
        let action = match held {
            true => LockAction::Unlock,
            false if self.context.plan.options.cancels_lock_waits => {
                LockAction::Lock { wait: self.extra_random.percent(70) }
            }
            false => LockAction::Lock { wait: self.random.percent(30) },
        };
        self.lock(handle, block, action).await;
    }

    /// Continues through another node, as when a network path is lost.
    pub(super) fn switch_node(&mut self) {
        self.leave_abruptly();
        self.preferred_node = 1 + self.random.below(self.context.plan.nodes);
    }
}
