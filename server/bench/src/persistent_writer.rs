//! The client of `holdfast drill`. It appends numbered blocks through a persistent handle, follows that handle to another
//! node, and reads the blocks back.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use holdfast_proto::msg::create::DurableHandleFlags;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::{LockRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{AccessMask, CreateOptions, SessionId};
use holdfast_proto::{NtStatus, Opcode};
use holdfast_terminal::share_address::ServerAddress;
use tokio::time::Instant;

use super::client::{BenchClient, LogonSettings, RequestError, create_request, new_guid};
use super::durable_open::DurableOpenHolder;

const BLOCK_SIZE: u32 = 4_096;
/// Asks for the share's own timeout ([MS-SMB2] 2.2.13.2.11).
const DEFAULT_HANDLE_TIMEOUT: u32 = 0;

/// Why [`PersistentWriter::move_to`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum ReclaimError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("the persistent handle is lost: {0}")]
    Lost(RequestError),
}

/// What a failover has taken from the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriterLosses {
    /// Acknowledged blocks that read back differently, or not at all.
    pub blocks: u64,
    pub is_lock_lost: bool,
}

pub struct PersistentWriter {
    holder: DurableOpenHolder,
    settings: LogonSettings,
    acknowledged_blocks: u64,
    last_acknowledged_at: Instant,
    longest_pause: Duration,
}

impl PersistentWriter {
    /// Creates a file on `share` that is deleted when it is closed, and locks a range of it.
    ///
    /// # Errors
    /// The server refuses a request, or grants no persistent handle.
    pub async fn open(
        server: SocketAddr,
        share: &str,
        user: &str,
        password: &str,
    ) -> anyhow::Result<PersistentWriter> {
        let settings = LogonSettings {
            user: user.to_owned(),
            password: password.to_owned(),
            share: share.to_owned(),
            encrypt: false,
            cmac: false,
        };
        let client =
            BenchClient::log_on(&server_address(server), &settings, new_guid(), SessionId(0))
                .await?;
        let mut request = create_request(format!("holdfast-{share}"));
        request.desired_access |= AccessMask::DELETE;
        request.create_options |= CreateOptions::DELETE_ON_CLOSE;
        let holder = DurableOpenHolder::open(client, request, DEFAULT_HANDLE_TIMEOUT).await?;
        let holder = holder.context("the server grants no durable handle")?;
        if !holder.flags.contains(DurableHandleFlags::PERSISTENT) {
            bail!("the server grants no persistent handle");
        }
        let writer = PersistentWriter {
            holder,
            settings,
            acknowledged_blocks: 0,
            last_acknowledged_at: Instant::now(),
            longest_pause: Duration::ZERO,
        };
        writer.change_lock(LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY).await?;
        Ok(writer)
    }

    pub fn acknowledged_blocks(&self) -> u64 {
        self.acknowledged_blocks
    }

    /// The longest time between two acknowledged writes.
    pub fn longest_pause(&self) -> Duration {
        self.longest_pause
    }

    /// Writes the next block. After a failure or cancellation, the next call writes the same block again.
    ///
    /// # Errors
    /// The connection has failed, or the server has refused the write.
    pub async fn write_block(&mut self) -> Result<(), RequestError> {
        let number = self.acknowledged_blocks;
        let request = WriteRequest {
            file_id: self.holder.file_id,
            offset: number * u64::from(BLOCK_SIZE),
            data: block(number),
            ..WriteRequest::default()
        };
        match self.holder.client.request(request).await? {
            Response::Write(written) if written.count == BLOCK_SIZE => {}
            _ => return Err(self.holder.client.invalid_response(Opcode::WRITE)),
        }
        self.acknowledged_blocks += 1;
        self.longest_pause = self.longest_pause.max(self.last_acknowledged_at.elapsed());
        self.last_acknowledged_at = Instant::now();
        Ok(())
    }

    /// Reclaims the handle at `server`, and writes the next block there.
    ///
    /// # Errors
    /// The handle is not available yet, or lost.
    pub async fn move_to(&mut self, server: SocketAddr) -> Result<(), ReclaimError> {
        let logged_on = self.holder.log_on_again(&server_address(server), &self.settings).await;
        logged_on.map_err(|error| ReclaimError::Unavailable(error.to_string()))?;
        let classify = |error: RequestError| match error.status() {
            Some(status) if !status.is_not_now() => ReclaimError::Lost(error),
            _ => ReclaimError::Unavailable(error.to_string()),
        };
        self.holder.reclaim().await.map_err(classify)?;
        self.write_block().await.map_err(classify)
    }

    /// Reads all blocks back, releases the lock, and closes the file.
    ///
    /// # Errors
    /// A request fails for another reason than a loss.
    pub async fn check_and_close(&self) -> Result<WriterLosses, RequestError> {
        let mut blocks = 0;
        for number in 0..self.acknowledged_blocks {
            blocks += u64::from(self.read_block(number).await? != block(number));
        }
        let is_lock_lost = match self.change_lock(LockFlags::UNLOCK).await {
            Err(error) if error.status() == Some(NtStatus::RANGE_NOT_LOCKED) => true,
            result => result.map(|()| false)?,
        };
        self.holder.close().await?;
        Ok(WriterLosses { blocks, is_lock_lost })
    }

    /// Empty beyond the end of the file.
    async fn read_block(&self, number: u64) -> Result<Bytes, RequestError> {
        let request = ReadRequest {
            file_id: self.holder.file_id,
            offset: number * u64::from(BLOCK_SIZE),
            length: BLOCK_SIZE,
            ..ReadRequest::default()
        };
        match self.holder.client.request(request).await {
            Ok(Response::Read(read)) => Ok(read.data),
            Ok(_) => Err(self.holder.client.invalid_response(Opcode::READ)),
            Err(error) if error.status() == Some(NtStatus::END_OF_FILE) => Ok(Bytes::new()),
            Err(error) => Err(error),
        }
    }

    async fn change_lock(&self, flags: LockFlags) -> Result<(), RequestError> {
        let locks = vec![LockElement { offset: 0, length: 1, flags }];
        let request = LockRequest { file_id: self.holder.file_id, locks, ..LockRequest::default() };
        self.holder.client.request(request).await.map(drop)
    }
}

/// The content of a block. No block is all zeros, so that a hole is noticed.
fn block(number: u64) -> Bytes {
    (number + 1).to_le_bytes().repeat(BLOCK_SIZE as usize / size_of::<u64>()).into()
}

fn server_address(address: SocketAddr) -> ServerAddress {
    ServerAddress { host: address.ip().to_string(), port: address.port() }
}
