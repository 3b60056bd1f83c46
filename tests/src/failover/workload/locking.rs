//! LOCK, repeated with the same LockSequence until its outcome is known.

use holdfast_proto::NtStatus;
use holdfast_proto::msg::LockRequest;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use tokio::time::Instant;

use super::super::history::{ClientEvent, HandleId, OperationKind};
use super::files::block_size;
use super::handle::AttemptTimes;
use super::worker::WorkloadClient;
use crate::client::is_gone;

/// What to do with a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LockAction {
    /// Take an exclusive lock, or fail at once.
    Lock,
    /// Take an exclusive lock and wait for it.
    Wait,
    Unlock,
}

impl WorkloadClient {
    /// Returns true if the server carried the request out.
    pub(super) async fn lock(&mut self, id: HandleId, index: u32, action: LockAction) -> bool {
        let Some(handle) = self.handles.get_mut(&id) else { return false };
        let block = handle.block(index);
        let bucket = 1 + index;
        let size = u64::from(block_size(&handle.file));
        let number = handle.next_lock_number(bucket);
        let flags = match action {
            LockAction::Unlock => LockFlags::UNLOCK,
            LockAction::Lock => LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY,
            LockAction::Wait => LockFlags::EXCLUSIVE_LOCK,
        };
        if action == LockAction::Unlock {
            handle.locks.remove(&index);
            self.record(ClientEvent::UnlockInvoked { handle: id, block: block.clone() });
        }
        self.set_step(format!(
            "{} {block:?}",
            if action == LockAction::Unlock { "unlocking" } else { "locking" }
        ));
        let started_at = Instant::now();
        let invoked = self.now();
        while let Some(file_id) = self.file_id(id).await {
            let element = LockElement { offset: u64::from(index) * size, length: size, flags };
            let request = LockRequest {
                lock_sequence_number: number,
                lock_sequence_index: bucket,
                file_id,
                locks: vec![element],
            };
            let attempt = AttemptTimes { invoked, sent: self.now() };
            match self.send_request(request, self.timeouts()).await {
                Err(_) => {}
                Ok((NtStatus::SUCCESS, _)) => {
                    self.record_response(id, OperationKind::Lock, attempt);
                    if action != LockAction::Unlock
                        && let Some(handle) = self.handles.get_mut(&id)
                    {
                        handle.locks.insert(index);
                        self.record(ClientEvent::Locked { handle: id, block, invoked });
                    }
                    return true;
                }
                Ok((status, _)) if is_gone(status) => {
                    self.on_handle_gone(id, status);
                    return false;
                }
                Ok((status, _)) if status.is_not_now() => {}
                Ok((status, _)) => {
                    self.record_response(id, OperationKind::Lock, attempt);
                    let refused = status == NtStatus::LOCK_NOT_GRANTED
                        || status == NtStatus::FILE_LOCK_CONFLICT;
                    if !(refused && action == LockAction::Lock) {
                        self.record_bad_response(format!(
                            "the LOCK of {block:?} is answered by {status}"
                        ));
                    }
                    return false;
                }
            }
            if !self.may_retry(started_at) {
                self.record_bad_response(format!("the LOCK of {block:?} is never answered"));
                return false;
            }
            self.pause_before_retry().await;
        }
        false
    }
}
