//! The usual work of a client: it opens shared files and files of its own, writes, reads, locks and closes
//! them, and sometimes moves to another node.

use std::time::Duration;

use super::client::Client;
use super::handle::How;
use super::io::LockAct;
use crate::event::HandleId;
use holdfast_proto::types::LeaseKey;

/// Maximum number of handles of a client, with at most one on each file.
const HANDLES_MAX: usize = 4;

/// One file in four is used only through a named stream. Checkers tell streams apart by their names, too.
fn or_stream(file: String, number: u64) -> String {
    if number % 4 == 1 { format!("{file}:{file}") } else { file }
}

impl Client {
    /// Works until the faults are over.
    pub(super) async fn work(&mut self) {
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            self.act().await;
            if self.around.plan.is_linux(self.id.0) {
                self.look_again().await;
            }
            self.join_crowd().await;
            let longest = self.around.plan.workload.think.as_micros() as u64;
            let think = Duration::from_micros(self.random.below(longest.max(1)));
            self.think(think).await;
        }
    }

    async fn act(&mut self) {
        let workload = self.around.plan.workload;
        let Some(handle) = self.some_handle() else { return self.open_one().await };
        let weights = [
            workload.open,
            workload.write,
            workload.read,
            workload.lock,
            workload.close,
            workload.create,
            workload.wander,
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
            0 => self.open_one().await,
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
            5 => self.create_one().await,
            _ => {
                self.wander();
                if self.around.plan.extras.restless && self.later.percent(40) {
                    // The client is back on a node, and leaves before all others know of it.
                    self.ensure_link().await;
                    self.wander();
                }
            }
        }
    }

    /// Uses the file that all clients use now, without a pause.
    async fn join_crowd(&mut self) {
        let volume = self.around.volume_of(self.id);
        while let Some(file) = self.around.crowded(volume)
            && !self.around.recorder.is_over()
        {
            let has_it = self.handles.values().find(|handle| handle.file == file);
            let block = self.later.below(u64::from(self.around.plan.workload.blocks)) as u32;
            match (has_it.map(|handle| handle.id), self.later.below(8)) {
                (None, _) if self.handles.len() >= HANDLES_MAX => return,
                (None, _) => {
                    self.open(file, How::default()).await;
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
    async fn look_again(&mut self) {
        let breaks = |key: LeaseKey| self.leases.lock().is_waiting(key);
        let again = self.handles.values().filter(|handle| !handle.how.exclusive);
        let again: Vec<(HandleId, bool)> =
            again.filter_map(|handle| Some((handle.id, breaks(handle.lease?)))).collect();
        let Some((id, breaks)) = again.get(self.later.below(again.len().max(1) as u64) as usize)
        else {
            return;
        };
        if !self.later.percent(if *breaks { 70 } else { 10 }) {
            return;
        }
        if let Some(id) = self.open_again(*id).await {
            let block = self.later.below(u64::from(self.around.plan.workload.blocks)) as u32;
            self.read(id, block).await;
            self.close(id).await;
        }
    }

    /// The next blocks in a row, from `first` on. After the last block the first one follows.
    fn blocks_from(&mut self, first: u32) -> impl Iterator<Item = u32> + use<> {
        let workload = &self.around.plan.workload;
        let count = workload.in_a_row;
        let blocks = workload.blocks;
        let count = if count > 1 { 1 + self.later.below(u64::from(count)) as u32 } else { 1 };
        (first..first + count).map(move |block| block % blocks)
    }

    fn some_handle(&mut self) -> Option<HandleId> {
        let known: Vec<HandleId> = self.handles.keys().copied().collect();
        if known.is_empty() {
            return None;
        }
        Some(known[self.random.below(known.len() as u64) as usize])
    }

    async fn open_one(&mut self) {
        // Checkers tell files apart only by their names.
        let volume = self.around.volume_of(self.id).0;
        let number = self.random.below(u64::from(self.around.plan.workload.files));
        let file = or_stream(format!("shared-{volume}-{number}"), number);
        let open_already = self.handles.values().any(|handle| handle.file == file);
        if !open_already && self.handles.len() < HANDLES_MAX {
            self.open(file, How::default()).await;
        }
    }

    /// Creates a file that no other client uses, so that a replayed CREATE can be told from a second one.
    async fn create_one(&mut self) {
        if self.handles.len() >= HANDLES_MAX {
            return;
        }
        self.names += 1;
        let file = or_stream(format!("own-{}-{}", self.id.0, self.names), self.names);
        let how = How { exclusive: true, ..How::default() };
        if let Some(handle) = self.open(file, how).await {
            self.write(handle, 0).await;
            if self.random.percent(70) {
                self.close(handle).await;
            }
        }
    }

    async fn lock_or_unlock(&mut self, handle: HandleId, block: u32) {
        let held = self.handles.get(&handle).is_some_and(|handle| handle.locks.contains(&block));
        let act = match held {
            true => LockAct::Unlock,
            false if self.around.plan.extras.impatient => {
                LockAct::Lock { wait: self.later.percent(70) }
            }
            false => LockAct::Lock { wait: self.random.percent(30) },
        };
        self.lock(handle, block, act).await;
    }

    /// Continues through another node, as when a network path is lost.
    pub(super) fn wander(&mut self) {
        self.vanish();
        self.favourite = 1 + self.random.below(self.around.plan.nodes);
    }
}
