//! READ, WRITE and CLOSE on a handle, repeated through any node that can be reached until their outcome is
//! known.

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CloseRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{FileId, LeaseState};
use tokio::time::Instant;

use super::super::history::{ClientEvent, HandleId, OperationKind, WriteOutcome, WriteStamp};
use super::files::{block_of, block_size, stamp_of};
use super::handle::{AttemptTimes, ReadOutcome};
use super::worker::WorkloadClient;
use crate::client::is_gone;

impl WorkloadClient {
    /// FileId of the handle on the current connection. None if the handle is gone.
    pub(super) async fn file_id(&mut self, id: HandleId) -> Option<FileId> {
        self.ensure_connected().await;
        self.handles.get(&id).filter(|handle| handle.attached)?.file_id
    }

    /// Writes a block. None if the outcome stays unknown.
    pub(super) async fn write(&mut self, id: HandleId, index: u32) -> Option<WriteOutcome> {
        let handle = self.handles.get(&id)?;
        let block = handle.block(index);
        let lease = handle.lease;
        let size = block_size(&handle.file);
        self.set_step(format!("writing {block:?}"));
        let stamp = self.next_stamp();
        let end = |end| ClientEvent::WriteEnded { handle: id, block: block.clone(), stamp, end };
        let invoked = self.now();
        self.record(ClientEvent::WriteInvoked { handle: id, block: block.clone(), stamp });
        if let Some(key) = lease {
            self.leases.lock().drop_block(key, index);
        }
        let started_at = Instant::now();
        let mut sent_before = false;
        while let Some(file_id) = self.file_id(id).await {
            let request = WriteRequest {
                offset: u64::from(index) * u64::from(size),
                file_id,
                data: block_of(stamp, size),
                ..WriteRequest::default()
            };
            let attempt = AttemptTimes { invoked, sent: self.now() };
            let turns = lease.map(|key| self.leases.lock().invalidations(key));
            match self.send_or_replay(request, sent_before, self.timeouts()).await {
                Err(_) => sent_before = true,
                Ok((NtStatus::SUCCESS, Response::Write(response))) => {
                    if response.count != size {
                        self.record_bad_response(format!(
                            "{} of {size} bytes were written",
                            response.count
                        ));
                    }
                    self.record(end(WriteOutcome::Acknowledged));
                    self.record_response(id, OperationKind::Write, attempt);
                    if let (Some(key), Some(turns)) = (lease, turns) {
                        self.leases.lock().cache_block(key, index, stamp.0, turns);
                    }
                    return Some(WriteOutcome::Acknowledged);
                }
                Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                    let outcome =
                        if sent_before { WriteOutcome::Settled } else { WriteOutcome::Refused };
                    self.record(end(outcome));
                    self.record_response(id, OperationKind::Write, attempt);
                    return Some(outcome);
                }
                Ok((status, _)) if is_gone(status) => {
                    self.on_handle_gone(id, status);
                    break;
                }
                Ok((status, _)) => {
                    // The status is temporary: the write may still take effect.
                    sent_before = true;
                    if !status.is_not_now() {
                        self.record_bad_response(format!("a WRITE is answered by {status}"));
                    }
                    // A repeated write needs a higher ChannelSequence, and therefore a new connection.
                    self.disconnect();
                }
            }
            if !self.may_retry(started_at) {
                // The outcome stays unknown.
                self.record_bad_response(format!("the WRITE of {block:?} is never answered"));
                return None;
            }
            self.pause_before_retry().await;
        }
        self.record(end(WriteOutcome::Settled));
        Some(WriteOutcome::Settled)
    }

    /// Sends a WRITE with the previous ChannelSequence, as if it arrived late from a lost connection. Returns
    /// its status, if there is a response.
    pub(super) async fn write_late(&mut self, id: HandleId, index: u32) -> Option<NtStatus> {
        let handle = self.handles.get(&id).filter(|handle| handle.attached)?;
        let block = handle.block(index);
        let size = block_size(&handle.file);
        let file_id = handle.file_id?;
        let stamp = self.next_stamp();
        self.record(ClientEvent::WriteInvoked { handle: id, block: block.clone(), stamp });
        let request = WriteRequest {
            offset: u64::from(index) * u64::from(size),
            file_id,
            data: block_of(stamp, size),
            ..WriteRequest::default()
        };
        self.channel_sequence = self.channel_sequence.wrapping_sub(1);
        let response = self.send_request(request, self.timeouts()).await;
        self.channel_sequence = self.channel_sequence.wrapping_add(1);
        let (end, status) = match response {
            Ok((NtStatus::SUCCESS, _)) => (WriteOutcome::Acknowledged, Some(NtStatus::SUCCESS)),
            Ok((status, _)) => (WriteOutcome::Refused, Some(status)),
            Err(_) => (WriteOutcome::Settled, None),
        };
        self.record(ClientEvent::WriteEnded { handle: id, block, stamp, end });
        status
    }

    /// Reads a block, from the cache if a READ lease allows it and the block is there.
    pub(super) async fn read(&mut self, id: HandleId, index: u32) -> ReadOutcome {
        if let Some(outcome) = self.read_cached(id, index).await {
            return outcome;
        }
        let Some(handle) = self.handles.get(&id) else { return ReadOutcome::Nothing };
        let block = handle.block(index);
        let lease = handle.lease;
        let size = block_size(&handle.file);
        self.set_step(format!("reading {block:?}"));
        let started_at = Instant::now();
        let invoked = self.now();
        while let Some(file_id) = self.file_id(id).await {
            let request = ReadRequest {
                length: size,
                offset: u64::from(index) * u64::from(size),
                file_id,
                ..ReadRequest::default()
            };
            let attempt = AttemptTimes { invoked, sent: self.now() };
            let turns = lease.map(|key| self.leases.lock().invalidations(key));
            let data = match self.send_request(request, self.timeouts()).await {
                Err(_) => None,
                Ok((NtStatus::SUCCESS, Response::Read(response))) => Some(response.data),
                Ok((NtStatus::END_OF_FILE, _)) => Some(Bytes::new()),
                Ok((NtStatus::FILE_LOCK_CONFLICT, _)) => {
                    self.record_response(id, OperationKind::Read, attempt);
                    return ReadOutcome::Nothing;
                }
                Ok((status, _)) if is_gone(status) => {
                    self.on_handle_gone(id, status);
                    return ReadOutcome::Nothing;
                }
                Ok((status, _)) => {
                    if !status.is_not_now() {
                        self.record_bad_response(format!("a READ is answered by {status}"));
                    }
                    None
                }
            };
            if let Some(data) = data {
                self.record_response(id, OperationKind::Read, attempt);
                let invoked = attempt.sent;
                return match stamp_of(&data, size) {
                    Ok(stamp) => {
                        self.record(ClientEvent::ReadReturned {
                            block,
                            stamp,
                            invoked,
                            cached: false,
                        });
                        if let (Some(key), Some(turns)) = (lease, turns) {
                            self.leases.lock().cache_block(key, index, stamp.0, turns);
                        }
                        ReadOutcome::Stamp(stamp)
                    }
                    Err(torn) => {
                        self.record(ClientEvent::TornBlock { block, invoked, torn });
                        ReadOutcome::Nothing
                    }
                };
            }
            if !self.may_retry(started_at) {
                self.record_bad_response(format!("the READ of {block:?} is never answered"));
                return ReadOutcome::Nothing;
            }
            self.pause_before_retry().await;
        }
        ReadOutcome::Nothing
    }

    /// Reads a block from the cache. An ECHO before it makes sure that all earlier lease breaks are processed.
    /// A block that is still cached must be as new as the ECHO.
    async fn read_cached(&mut self, id: HandleId, index: u32) -> Option<ReadOutcome> {
        let handle = self.handles.get(&id)?;
        let key = handle.lease.filter(|_| handle.attached)?;
        let block = handle.block(index);
        self.leases.lock().cached_block(key, index)?;
        let invoked = self.now();
        if !self.echo().await {
            return None;
        }
        let leases = self.leases.lock();
        let cached = leases.cached_block(key, index)?;
        if !leases.state(key).contains(LeaseState::READ) {
            return None;
        }
        drop(leases);
        let stamp = WriteStamp(cached);
        self.record(ClientEvent::ReadReturned { block, stamp, invoked, cached: true });
        Some(ReadOutcome::Stamp(stamp))
    }

    pub(super) async fn close(&mut self, id: HandleId) {
        let Some(handle) = self.handles.get_mut(&id) else { return };
        handle.closing = true;
        let file = handle.file.clone();
        self.set_step(format!("closing {file}"));
        let invoked = self.now();
        self.record(ClientEvent::CloseInvoked { handle: id });
        let started_at = Instant::now();
        while let Some(file_id) = self.file_id(id).await {
            let request = CloseRequest { file_id, ..CloseRequest::default() };
            let attempt = AttemptTimes { invoked, sent: self.now() };
            match self.send_request(request, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, _)) => {
                    self.record_response(id, OperationKind::Close, attempt);
                    break;
                }
                Ok((status, _)) if is_gone(status) => break,
                Ok((status, _)) if !status.is_not_now() => {
                    self.record_bad_response(format!(
                        "the CLOSE of {file} is answered by {status}"
                    ));
                    break;
                }
                Ok(_) | Err(_) => {}
            }
            if !self.may_retry(started_at) {
                self.record_bad_response(format!("the CLOSE of {file} is never answered"));
                break;
            }
            self.pause_before_retry().await;
        }
        self.remove_handle(id);
    }
}
