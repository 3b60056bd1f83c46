//! READ, WRITE, LOCK and CLOSE on a handle, repeated through any node that can be reached until their outcome
//! is known.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::ResponseTimeouts;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::{CloseRequest, LockRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{FileId, LeaseState};
use tokio::time::{Instant, sleep};

use super::client::SimClient;
use super::reclaim::is_open_gone;
use crate::event::{
    BlockAddress, ClientEvent, ClientWriteOutcome, OperationId, SimHandleId, SimTime, Stamp,
};

/// The size of a block, in bytes.
pub const BLOCK_BYTES: u32 = 512;

/// Interval for checks whether a lease break is being processed.
const BREAK_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Contents of a block: the stamp, repeated.
pub fn block_filled_with(stamp: Stamp) -> Bytes {
    stamp.0.to_le_bytes().repeat(BLOCK_BYTES as usize / 8).into()
}

/// What to do with a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LockAction {
    Lock { wait: bool },
    Unlock,
}

impl LockAction {
    /// The event that records the first sending of the request.
    fn invocation(self, handle: SimHandleId, block: BlockAddress) -> ClientEvent {
        match self {
            LockAction::Unlock => ClientEvent::UnlockInvoked { handle, block },
            LockAction::Lock { .. } => ClientEvent::LockInvoked { handle, block },
        }
    }

    fn flags(self) -> LockFlags {
        match self {
            LockAction::Unlock => LockFlags::UNLOCK,
            LockAction::Lock { wait: true } => LockFlags::EXCLUSIVE_LOCK,
            LockAction::Lock { wait: false } => {
                LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY
            }
        }
    }
}

impl SimClient {
    /// FileId of the handle on the current connection. None if the handle is gone.
    pub(super) async fn attached_file_id(&mut self, id: SimHandleId) -> Option<FileId> {
        self.ensure_connected().await;
        self.handles.get(&id).filter(|handle| handle.is_attached)?.file_id
    }

    /// Returns true if the write is acknowledged or stays in the cache.
    pub(super) async fn write(&mut self, id: SimHandleId, index: u32) -> bool {
        if self.try_buffer_write(id, index) {
            return true;
        }
        self.flush(id).await;
        self.set_activity("writing");
        let Some(handle) = self.handles.get(&id) else { return false };
        let block = handle.block(index);
        let lease = handle.lease;
        let op = self.context.new_operation_id();
        let stamp = self.context.new_stamp();
        self.record(ClientEvent::WriteInvoked { op, handle: id, block, stamp });
        if let Some(key) = lease {
            self.leases.lock().drop_block(key, index);
        }
        let started_at = Instant::now();
        let mut sent_before = false;
        while let Some(file_id) = self.attached_file_id(id).await {
            let request = WriteRequest {
                offset: u64::from(index) * u64::from(BLOCK_BYTES),
                file_id,
                data: block_filled_with(stamp),
                ..WriteRequest::default()
            };
            let sent = self.context.recorder.now();
            let cache_version = lease.map(|key| self.leases.lock().cache_version(key));
            match self.request_or_replay(request, sent_before, self.timeouts()).await {
                Err(_) => sent_before = true,
                Ok((NtStatus::SUCCESS, _)) => {
                    self.end_write(op, ClientWriteOutcome::Acknowledged);
                    self.confirm_handle(id, sent);
                    if let (Some(key), Some(cache_version)) = (lease, cache_version) {
                        self.leases.lock().cache_block(key, index, stamp, cache_version);
                    }
                    return true;
                }
                Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                    self.record_lock_conflict(id, index, sent);
                    let end = if sent_before {
                        ClientWriteOutcome::Settled
                    } else {
                        ClientWriteOutcome::Refused
                    };
                    self.end_write(op, end);
                    self.confirm_handle(id, sent);
                    return false;
                }
                Ok((status, _)) if is_open_gone(status) => {
                    self.on_handle_lost(id, status);
                    break;
                }
                Ok((status, _)) => {
                    // The status is temporary: the write may still take effect.
                    sent_before = true;
                    if !status.is_not_now() {
                        let description = format!("a WRITE gets the status {status}");
                        self.record(ClientEvent::BadResponse { description });
                    }
                    // A repeated write needs a higher ChannelSequence, and therefore a new connection.
                    self.drop_connection();
                }
            }
            if !self.may_retry(started_at) {
                // The outcome stays unknown.
                return false;
            }
            self.pause_before_retry().await;
        }
        self.end_write(op, ClientWriteOutcome::Settled);
        false
    }

    /// Reports a request that was refused because of another client's lock.
    fn record_lock_conflict(&self, id: SimHandleId, index: u32, sent: SimTime) {
        if let Some(handle) = self.handles.get(&id) {
            self.record(ClientEvent::LockConflict { handle: id, block: handle.block(index), sent });
        }
    }

    fn end_write(&self, op: OperationId, end: ClientWriteOutcome) {
        self.record(ClientEvent::WriteEnded { op, end });
    }

    /// Reads a block, from the cache if a READ lease allows it and the block is there.
    pub(super) async fn read(&mut self, id: SimHandleId, index: u32) {
        self.set_activity("reading");
        let lease = self.handles.get(&id).and_then(|handle| handle.lease);
        if lease.is_some_and(|key| self.leases.lock().is_block_dirty(key, index)) {
            return;
        }
        if self.read_cached(id, index).await {
            return;
        }
        let started_at = Instant::now();
        while let Some(file_id) = self.attached_file_id(id).await {
            let Some(lease) = self.handles.get(&id).map(|handle| handle.lease) else { return };
            let request = ReadRequest {
                length: BLOCK_BYTES,
                offset: u64::from(index) * u64::from(BLOCK_BYTES),
                file_id,
                ..ReadRequest::default()
            };
            let invoked = self.context.recorder.now();
            let cache_version = lease.map(|key| self.leases.lock().cache_version(key));
            let data = match self.request(request, self.timeouts()).await {
                Err(_) => None,
                Ok((NtStatus::SUCCESS, Response::Read(response))) => Some(response.data),
                Ok((NtStatus::END_OF_FILE, _)) => Some(Bytes::new()),
                Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                    self.record_lock_conflict(id, index, invoked);
                    return self.confirm_handle(id, invoked);
                }
                Ok((status, _)) if is_open_gone(status) => return self.on_handle_lost(id, status),
                Ok((status, _)) => {
                    if !status.is_not_now() {
                        let description = format!("a READ gets the status {status}");
                        self.record(ClientEvent::BadResponse { description });
                    }
                    None
                }
            };
            if let Some(data) = data {
                let stamp = self.record_read(id, index, &data, invoked);
                if let (Some(key), Some(cache_version), Some(stamp)) = (lease, cache_version, stamp)
                {
                    self.leases.lock().cache_block(key, index, stamp, cache_version);
                }
                return;
            }
            if !self.may_retry(started_at) {
                return;
            }
            self.pause_before_retry().await;
        }
    }

    fn record_read(
        &mut self,
        id: SimHandleId,
        index: u32,
        data: &[u8],
        invoked: SimTime,
    ) -> Option<Stamp> {
        let block = self.handles.get(&id)?.block(index);
        let stamp = Stamp::of_block(data);
        self.record(match stamp {
            Some(stamp) => {
                ClientEvent::ReadReturned { handle: id, block, stamp, invoked, cached: false }
            }
            None => ClientEvent::TornBlock { block },
        });
        self.confirm_handle(id, invoked);
        stamp
    }

    /// Reads a block from the cache. An ECHO before it makes sure that all earlier lease breaks are processed.
    /// A block that is still cached must be as new as the ECHO.
    async fn read_cached(&mut self, id: SimHandleId, index: u32) -> bool {
        let Some(handle) = self.handles.get(&id) else { return false };
        let Some(key) = handle.lease.filter(|_| handle.is_attached) else { return false };
        if self.leases.lock().cached_block(key, index).is_none() {
            return false;
        }
        let invoked = self.context.recorder.now();
        if !self.echo().await {
            return false;
        }
        while self.leases.lock().has_deferred_break(key) {
            sleep(BREAK_POLL_INTERVAL).await;
        }
        let leases = self.leases.lock();
        let cached = leases.cached_block(key, index);
        let Some(stamp) = cached.filter(|_| leases.state(key).contains(LeaseState::READ)) else {
            return false;
        };
        drop(leases);
        let Some(handle) = self.handles.get(&id) else { return false };
        let block = handle.block(index);
        self.record(ClientEvent::ReadReturned { handle: id, block, stamp, invoked, cached: true });
        true
    }

    pub(super) async fn lock(&mut self, id: SimHandleId, index: u32, action: LockAction) {
        self.flush(id).await;
        self.set_activity("locking");
        let Some(handle) = self.handles.get_mut(&id) else { return };
        let block = handle.block(index);
        let bucket = 1 + index;
        let number = handle.next_lock_sequence(bucket);
        if action == LockAction::Unlock {
            handle.locks.remove(&index);
        }
        self.record(action.invocation(id, block.clone()));
        let started_at = Instant::now();
        let invoked = self.context.recorder.now();
        while let Some(file_id) = self.attached_file_id(id).await {
            let element = LockElement {
                offset: u64::from(index) * u64::from(BLOCK_BYTES),
                length: u64::from(BLOCK_BYTES),
                flags: action.flags(),
            };
            let request = LockRequest {
                lock_sequence_number: number,
                lock_sequence_index: bucket,
                file_id,
                locks: vec![element],
            };
            let default_timeouts = self.timeouts();
            let after_interim = match self.context.plan.options.cancels_lock_waits {
                true => Duration::from_millis(self.extra_random.below(60)),
                false => default_timeouts.response,
            };
            let timeouts =
                ResponseTimeouts { after_interim, cancel_on_timeout: true, ..default_timeouts };
            let sent = self.context.recorder.now();
            match self.request(request, timeouts).await {
                Err(_) => {}
                Ok((NtStatus::SUCCESS, _)) => {
                    self.confirm_handle(id, sent);
                    if action == LockAction::Unlock {
                        self.record(ClientEvent::NotLocked { handle: id, block });
                    } else if let Some(handle) = self.handles.get_mut(&id) {
                        handle.locks.insert(index);
                        self.record(ClientEvent::Locked { handle: id, block, invoked });
                    }
                    return (self.context.on_operation_done)();
                }
                Ok((status, _)) if is_open_gone(status) => return self.on_handle_lost(id, status),
                Ok((status, _)) if status.is_not_now() => {}
                // The client held the lock when it sent the request. Even a repeated request must succeed.
                Ok((NtStatus::RANGE_NOT_LOCKED, _)) if action == LockAction::Unlock => {
                    let description = format!("a lock of {block:?} is gone before it was unlocked");
                    return self.record(ClientEvent::BadResponse { description });
                }
                // The request was refused or cancelled. Its outcome is known.
                Ok((status, _)) => {
                    if status == NtStatus::LOCK_NOT_GRANTED {
                        self.record_lock_conflict(id, index, invoked);
                    }
                    self.record(ClientEvent::NotLocked { handle: id, block });
                    return self.confirm_handle(id, sent);
                }
            }
            if !self.may_retry(started_at) {
                return;
            }
            self.pause_before_retry().await;
        }
    }

    /// Returns true if the server responded that the handle is closed. All consequences of the close have then taken
    /// effect.
    pub(super) async fn close(&mut self, id: SimHandleId) -> bool {
        self.flush(id).await;
        self.set_activity("closing");
        let Some(handle) = self.handles.get_mut(&id) else { return false };
        handle.is_closing = true;
        self.record(ClientEvent::CloseInvoked { handle: id });
        let started_at = Instant::now();
        let mut closed = false;
        while let Some(file_id) = self.attached_file_id(id).await {
            let request = CloseRequest { file_id, ..CloseRequest::default() };
            match self.request(request, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, _)) => {
                    (self.context.on_operation_done)();
                    closed = true;
                    break;
                }
                Ok((status, _)) if is_open_gone(status) => break,
                Ok(_) | Err(_) => {}
            }
            if !self.may_retry(started_at) {
                break;
            }
            self.pause_before_retry().await;
        }
        self.forget_handle(id);
        closed
    }
}
