//! Writes that stay in the client's cache for a while. Under a lease with WRITE no other client sees the file.
//! Before the lease is given up, the cached blocks are written to the server.

use holdfast_client::SmbConnection;
use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::WriteRequest;
use holdfast_proto::types::LeaseKey;
use tokio::time::{Instant, sleep};

use super::client::SimClient;
use super::connection::SimConnection;
use super::io::{BLOCK_BYTES, block_filled_with};
use super::leases::DirtyBlock;
use super::reclaim::is_open_gone;
use crate::event::{ClientEvent, ClientWriteOutcome, SimHandleId};

/// Interval for checks whether another task has written the last block.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl SimClient {
    /// Sometimes writes a block only to the cache. Returns false if the server must get it.
    pub(super) fn try_buffer_write(&mut self, id: SimHandleId, index: u32) -> bool {
        if !self.context.plan.options.write_back
            || self.context.have_faults_ended()
            || self.leases.lock().is_linux()
            || !self.extra_random.percent(60)
        {
            return false;
        }
        let Some(handle) = self.handles.get(&id) else { return false };
        let (Some(key), Some(file_id)) = (handle.lease, handle.file_id) else { return false };
        if !handle.is_attached || !handle.is_persistent {
            return false;
        }
        let block = handle.block(index);
        let op = self.context.new_operation_id();
        let stamp = self.context.new_stamp();
        let dirty =
            DirtyBlock { handle: id, file_id, block: block.clone(), op, stamp, was_sent: false };
        let is_buffered = self.leases.lock().buffer_write(key, dirty);
        if is_buffered {
            self.record(ClientEvent::WriteBuffered { handle: id, key, block });
        }
        is_buffered
    }

    /// Writes the cached blocks of a handle to the server.
    pub(super) async fn flush(&mut self, id: SimHandleId) {
        let Some(key) = self.handles.get(&id).and_then(|handle| handle.lease) else { return };
        let started_at = Instant::now();
        while self.leases.lock().has_dirty_blocks(key) {
            if self.attached_file_id(id).await.is_none() {
                return;
            }
            let connection = self.session.as_ref().map(|session| session.connection.clone());
            if let Some(connection) = connection
                && !connection.write_back(key).await
            {
                self.drop_connection();
            }
            if !self.may_retry(started_at) {
                return self.discard_dirty_blocks(key);
            }
        }
    }

    /// Drops cached blocks whose outcome stays unknown.
    fn discard_dirty_blocks(&mut self, key: LeaseKey) {
        let mut leases = self.leases.lock();
        while leases.take_dirty_block(key).is_some() {
            leases.finish_write_back(key, None);
        }
        drop(leases);
        self.record(ClientEvent::WrittenBack { key });
    }
}

impl SimConnection {
    /// Writes the cached blocks of a lease to the server. Returns false if the connection is useless.
    pub async fn write_back(&self, key: LeaseKey) -> bool {
        while self.leases().lock().has_dirty_blocks(key) {
            let next = self.leases().lock().take_dirty_block(key);
            let Some(dirty) = next else {
                // Another task of the client is writing the last block.
                if self.is_closed() {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let retry = self.write_dirty_block(dirty).await;
            let is_lost = retry.is_some();
            if self.leases().lock().finish_write_back(key, retry) {
                self.record(ClientEvent::WrittenBack { key });
            }
            if is_lost {
                return false;
            }
        }
        true
    }

    /// Writes a block. Returns it if the outcome is unknown.
    async fn write_dirty_block(&self, mut dirty: DirtyBlock) -> Option<DirtyBlock> {
        let op = dirty.op;
        let handle = dirty.handle;
        let stamp = dirty.stamp;
        if !dirty.was_sent {
            let block = dirty.block.clone();
            self.record(ClientEvent::WriteInvoked { op, handle, block, stamp });
        }
        let request = WriteRequest {
            offset: u64::from(dirty.block.index) * u64::from(BLOCK_BYTES),
            file_id: dirty.file_id,
            data: block_filled_with(stamp),
            ..WriteRequest::default()
        };
        let sent = self.now();
        let response =
            self.request_in_background(request, std::mem::replace(&mut dirty.was_sent, true)).await;
        let end = match response {
            Ok((NtStatus::SUCCESS, _)) => {
                sometimes!("client_writes_back_before_it_gives_a_lease_up");
                ClientWriteOutcome::Acknowledged
            }
            Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                self.record(ClientEvent::LockConflict { handle, block: dirty.block, sent });
                ClientWriteOutcome::Settled
            }
            Ok((status, _)) if is_open_gone(status) => ClientWriteOutcome::Settled,
            Ok((status, _)) if !status.is_not_now() && !status.is_session_gone() => {
                let description = format!("what was kept back is refused: {status}");
                self.record(ClientEvent::BadResponse { description });
                ClientWriteOutcome::Settled
            }
            _ => {
                self.close();
                return Some(dirty);
            }
        };
        self.record(ClientEvent::WriteEnded { op, end });
        None
    }
}
