//! Draws byte-range locks.

use holdfast_proto::types::AccessMask;

use super::HistoryGenerator;
use crate::history::{ClientCommand, HandleState, HistoryStep, StepPacing};
use crate::operation::{
    BlockRange, HandleOperation, HistoryHandleId, LockSequenceNumber, ModelFileKind,
    RangeLockRequest,
};

impl HistoryGenerator<'_> {
    pub(super) fn lock(&mut self, range: BlockRange) -> HandleOperation {
        HandleOperation::Lock(RangeLockRequest {
            range,
            exclusive: self.percent(55),
            wait: self.percent(30),
            sequence: self.lock_sequence(),
        })
    }

    /// Unlocks a range that the open has asked to lock, or else `other_range`.
    pub(super) fn unlock(
        &mut self,
        handle: HistoryHandleId,
        other_range: BlockRange,
    ) -> HandleOperation {
        let ranges = self.steps.iter().filter_map(|step| match step {
            HistoryStep::Act(_, ClientCommand::OnHandle(id, HandleOperation::Lock(lock)), _)
                if *id == handle =>
            {
                Some(lock.range)
            }
            _ => None,
        });
        let range = self.random.choice(ranges.collect::<Vec<_>>()).unwrap_or(other_range);
        HandleOperation::Unlock(range, self.lock_sequence())
    }

    /// One of only two numbers, so that requests often look like replays.
    fn lock_sequence(&mut self) -> Option<LockSequenceNumber> {
        self.percent(self.profile.lock_sequence_percent)
            .then(|| LockSequenceNumber(self.random.u8(..2)))
    }

    /// Perhaps lets an open take all batches of locks that the profile has. Returns the number of new steps.
    pub(super) fn maybe_lock_batches(&mut self) -> usize {
        // After a prologue, the locks must come before another node ends the delegation.
        let percent = if self.profile.prologue.is_some() { 100 } else { 20 };
        if self.profile.lock_batches == 0
            || !self.clients.requests.is_empty()
            || !self.percent(percent)
        {
            return 0;
        }
        let found = self.clients.handles.iter().find(|(_, handle)| {
            handle.state == HandleState::Open
                && handle.request.kind == ModelFileKind::File
                && handle.request.access.contains(AccessMask::READ_DATA)
        });
        let Some((id, client)) = found.map(|(id, handle)| (*id, handle.client)) else { return 0 };
        let steps_before = self.steps.len();
        for number in 0..std::mem::take(&mut self.profile.lock_batches) {
            let range = BlockRange::lock_batch(number);
            let lock = RangeLockRequest { range, exclusive: true, wait: false, sequence: None };
            let command = ClientCommand::OnHandle(id, HandleOperation::Lock(lock));
            self.append_step(client, command, StepPacing::Settle);
        }
        self.steps.len() - steps_before
    }
}
