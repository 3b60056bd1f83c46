//! Writes that stay in the client's cache for a while. Under a lease with WRITE no other client sees the file.
//! Before the lease is given up, the cached blocks are written to the server.

use holdfast_client::Exchange;
use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::WriteRequest;
use holdfast_proto::types::LeaseKey;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::connection::Connection;
use super::io::{BLOCK, block_of};
use super::leases::Kept;
use super::reclaim::is_gone;
use crate::event::{ClientEvent, HandleId, WriteEnd};

/// Interval for checks whether another task has written the last block.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

impl Client {
    /// Sometimes writes a block only to the cache. Returns false if the server must get it.
    pub(super) fn keep_back(&mut self, id: HandleId, index: u32) -> bool {
        if !self.around.plan.extras.write_back
            || self.around.is_calm()
            || self.leases.lock().is_linux()
            || !self.later.percent(60)
        {
            return false;
        }
        let Some(handle) = self.handles.get(&id) else { return false };
        let (Some(key), Some(file_id)) = (handle.lease, handle.file_id) else { return false };
        if !handle.attached || !handle.promised {
            return false;
        }
        let block = handle.block(index);
        let op = self.around.op_number();
        let stamp = self.around.stamp();
        let kept = Kept { handle: id, file_id, block: block.clone(), op, stamp, sent: false };
        let is_kept = self.leases.lock().keep_back(key, kept);
        if is_kept {
            self.tell(ClientEvent::KeptBack { handle: id, key, block });
        }
        is_kept
    }

    /// Writes the cached blocks of a handle to the server.
    pub(super) async fn flush(&mut self, id: HandleId) {
        let Some(key) = self.handles.get(&id).and_then(|handle| handle.lease) else { return };
        let begun = Instant::now();
        while self.leases.lock().keeps_back(key) {
            if self.file_id(id).await.is_none() {
                return;
            }
            let connection = self.link.as_ref().map(|link| link.connection.clone());
            if let Some(connection) = connection
                && !connection.write_back(key).await
            {
                self.drop_link();
            }
            if !self.goes_on(begun) {
                return self.forget_kept(key);
            }
        }
    }

    /// Drops cached blocks whose outcome stays unknown.
    fn forget_kept(&mut self, key: LeaseKey) {
        let mut leases = self.leases.lock();
        while leases.next_kept(key).is_some() {
            leases.left(key, None);
        }
        drop(leases);
        self.tell(ClientEvent::WrittenBack { key });
    }
}

impl Connection {
    /// Writes the cached blocks of a lease to the server. Returns false if the connection is useless.
    pub async fn write_back(&self, key: LeaseKey) -> bool {
        while self.leases().lock().keeps_back(key) {
            let next = self.leases().lock().next_kept(key);
            let Some(kept) = next else {
                // Another task of the client is writing the last block.
                if self.is_closed() {
                    return false;
                }
                sleep(LOOK_AGAIN).await;
                continue;
            };
            let back = self.write_kept(kept).await;
            let is_lost = back.is_some();
            if self.leases().lock().left(key, back) {
                self.tell(ClientEvent::WrittenBack { key });
            }
            if is_lost {
                return false;
            }
        }
        true
    }

    /// Writes a block. Returns it if the outcome is unknown.
    async fn write_kept(&self, mut kept: Kept) -> Option<Kept> {
        let op = kept.op;
        let handle = kept.handle;
        let stamp = kept.stamp;
        if !kept.sent {
            let block = kept.block.clone();
            self.tell(ClientEvent::WriteInvoked { op, handle, block, stamp });
        }
        let request = WriteRequest {
            offset: u64::from(kept.block.index) * u64::from(BLOCK),
            file_id: kept.file_id,
            data: block_of(stamp),
            ..WriteRequest::default()
        };
        let sent = self.now();
        let answer = self.ask_beside(request, std::mem::replace(&mut kept.sent, true)).await;
        let end = match answer {
            Ok((NtStatus::SUCCESS, _)) => {
                sometimes!("client_writes_back_before_it_gives_a_lease_up");
                WriteEnd::Acknowledged
            }
            Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                self.tell(ClientEvent::KeptOut { handle, block: kept.block, sent });
                WriteEnd::Settled
            }
            Ok((status, _)) if is_gone(status) => WriteEnd::Settled,
            Ok((status, _)) if !status.is_not_now() && !status.is_session_gone() => {
                let what = format!("what was kept back is refused: {status}");
                self.tell(ClientEvent::BadAnswer { what });
                WriteEnd::Settled
            }
            _ => {
                self.close();
                return Some(kept);
            }
        };
        self.tell(ClientEvent::WriteEnded { op, end });
        None
    }
}
