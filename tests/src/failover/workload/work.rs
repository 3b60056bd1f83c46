//! What a client does until the round is over.

use std::time::Duration;

use anyhow::anyhow;
use holdfast_proto::types::LeaseState;
use tokio::time::sleep;

use super::super::history::HandleId;
use super::files::{BLOCKS, LOCKED_BLOCK, SHARED_FILES};
use super::handle::{HandlePurpose, ReadOutcome};
use super::locking::LockAction;
use super::worker::WorkloadClient;

/// The longest pause between two operations, in microseconds.
const THINK_TIME_MAX_MICROS: u64 = 4_000;
/// How much longer the pauses are while the clients are slowed down.
const SLOWDOWN_FACTOR: u64 = 20;
/// Longest time for which a lock in a shared file is held, in milliseconds.
const HOLD_MAX_MS: u64 = 60;
/// The most created files that are open at a time.
const CREATED_MAX: usize = 3;

/// Operations and how often each is chosen.
const WEIGHTS: [(WorkloadAction, u64); 8] = [
    (WorkloadAction::WriteOwn, 22),
    (WorkloadAction::ReadOwn, 10),
    (WorkloadAction::WriteShared, 14),
    (WorkloadAction::ReadShared, 20),
    (WorkloadAction::LockShared, 12),
    (WorkloadAction::Create, 10),
    (WorkloadAction::Intrude, 7),
    (WorkloadAction::ReopenShared, 5),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WorkloadAction {
    WriteOwn,
    ReadOwn,
    WriteShared,
    ReadShared,
    LockShared,
    Create,
    Intrude,
    ReopenShared,
}

impl WorkloadClient {
    /// Connects, opens the client's files and locks a block of its own file.
    pub async fn start(&mut self) -> anyhow::Result<()> {
        let own = self.workload.own_file(self.id.0);
        let refused = |what: &str| anyhow!("{what} is refused before anything has failed");
        let own = self.open(own, HandlePurpose::Own, LeaseState::RWH).await;
        let own = own.ok_or_else(|| refused("a file of the client's own"))?;
        if !self.lock(own, LOCKED_BLOCK, LockAction::Lock).await {
            return Err(refused("a lock in the client's own file"));
        }
        self.write(own, LOCKED_BLOCK).await;
        self.open_shared().await.ok_or_else(|| refused("a shared file"))?;
        self.open_shared().await.ok_or_else(|| refused("a shared file"))?;
        let neighbour = self.workload.own_file((self.id.0 + 1) % self.workload.clients);
        self.open(neighbour, HandlePurpose::Intruder, LeaseState::NONE)
            .await
            .ok_or_else(|| refused("another client's file"))?;
        Ok(())
    }

    /// Runs random operations until the round ends.
    pub async fn work(&mut self) {
        while !self.workload.is_stopping() {
            let action = self.choose();
            self.perform(action).await;
            self.set_step("thinking");
            let factor = if self.workload.is_slowed_down() { SLOWDOWN_FACTOR } else { 1 };
            sleep(Duration::from_micros(self.random.below(factor * THINK_TIME_MAX_MICROS))).await;
        }
    }

    fn choose(&mut self) -> WorkloadAction {
        let mut ticket = self.random.below(WEIGHTS.iter().map(|(_, weight)| weight).sum());
        for (action, weight) in WEIGHTS {
            if ticket < weight {
                return action;
            }
            ticket -= weight;
        }
        WorkloadAction::ReadShared
    }

    async fn perform(&mut self, action: WorkloadAction) {
        let block = self.random.below(u64::from(BLOCKS)) as u32;
        let purpose = match action {
            WorkloadAction::WriteOwn | WorkloadAction::ReadOwn => HandlePurpose::Own,
            WorkloadAction::Intrude => HandlePurpose::Intruder,
            _ => HandlePurpose::Shared,
        };
        let handle = self.pick_handle(purpose);
        match (action, handle) {
            (WorkloadAction::Create, _) => self.create_one().await,
            (WorkloadAction::ReopenShared, Some(handle)) => {
                self.close(handle).await;
                self.open_shared().await;
            }
            // No handle fits: an earlier one was refused or lost.
            (_, None) => {
                self.open_shared().await;
            }
            (WorkloadAction::WriteOwn | WorkloadAction::WriteShared, Some(handle)) => {
                self.write(handle, block).await;
            }
            (WorkloadAction::ReadOwn | WorkloadAction::ReadShared, Some(handle)) => {
                self.read(handle, block).await;
            }
            (WorkloadAction::LockShared, Some(handle)) => self.update_locked(handle, block).await,
            (WorkloadAction::Intrude, Some(handle)) => self.intrude(handle).await,
        }
    }

    pub(super) fn handles_for(&self, purpose: HandlePurpose) -> Vec<HandleId> {
        let matching = self.handles.values().filter(|handle| handle.purpose == purpose);
        matching.map(|handle| handle.id).collect()
    }

    fn pick_handle(&mut self, purpose: HandlePurpose) -> Option<HandleId> {
        let matching = self.handles_for(purpose);
        self.random.pick(&matching)
    }

    /// Opens a shared file that the client does not have open.
    async fn open_shared(&mut self) -> Option<HandleId> {
        let files = (0..SHARED_FILES).map(|number| self.workload.shared_file(number));
        let open = |file: &String| self.handles.values().any(|handle| handle.file == *file);
        let mut closed: Vec<String> = files.filter(|file| !open(file)).collect();
        self.random.shuffle(&mut closed);
        let lease = self.random.pick(&[LeaseState::RWH, LeaseState::RH, LeaseState::NONE])?;
        self.open(closed.pop()?, HandlePurpose::Shared, lease).await
    }

    /// Reads and writes a block under a lock. Reads must return the same data: no other client may change the
    /// block.
    async fn update_locked(&mut self, handle: HandleId, block: u32) {
        if !self.lock(handle, block, LockAction::Lock).await {
            return;
        }
        let before = self.read(handle, block).await;
        if self.random.percent(50) {
            sleep(Duration::from_millis(self.random.below(HOLD_MAX_MS))).await;
            let after = self.read(handle, block).await;
            if let (ReadOutcome::Stamp(before), ReadOutcome::Stamp(after)) = (before, after)
                && before != after
            {
                self.record_bad_response(format!("a locked block held {before:?}, then {after:?}"));
            }
        }
        self.write(handle, block).await;
        self.read(handle, block).await;
        self.lock(handle, block, LockAction::Unlock).await;
    }

    /// Tries what the lock of the file's owner forbids. A checker reports it if it succeeds.
    pub(super) async fn intrude(&mut self, handle: HandleId) {
        if self.random.percent(50) {
            self.write(handle, LOCKED_BLOCK).await;
        } else if self.lock(handle, LOCKED_BLOCK, LockAction::Lock).await {
            self.lock(handle, LOCKED_BLOCK, LockAction::Unlock).await;
        }
    }

    /// Creates a file that no other client uses, so that a replayed CREATE can be distinguished from a second one.
    async fn create_one(&mut self) {
        if let [oldest, .., _] | [oldest] = self.handles_for(HandlePurpose::Created)[..]
            && self.handles_for(HandlePurpose::Created).len() >= CREATED_MAX
        {
            self.close(oldest).await;
        }
        self.files_created += 1;
        let file = self.workload.created_file(self.id.0, self.files_created);
        let lease = self.random.pick(&[LeaseState::RWH, LeaseState::NONE]).unwrap_or_default();
        if let Some(handle) = self.open(file, HandlePurpose::Created, lease).await {
            self.write(handle, 0).await;
            if self.random.percent(50) {
                self.close(handle).await;
            }
        }
    }
}
