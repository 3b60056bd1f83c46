//! Sequential writes and reads. Each client has one file, and several requests in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::Opcode;
use holdfast_proto::msg::{FlushRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{FileId, LeaseKey};
use tokio::time::Instant;

use super::client::{BenchClient, RequestError, create_request, new_guid};
use super::load::{for_each_index, repeat_for};
use super::measurement::{BenchContext, ClientSet, MeasurementFigures, MeasurementResult};

/// Length of each file. Clients wrap around at its end.
const FILE_BYTES: u64 = 32 << 20;

/// A file of a client.
struct TransferFile {
    id: FileId,
    lease: LeaseKey,
    /// Number of blocks that were written or read.
    blocks_transferred: AtomicU64,
}

/// The files of all clients, in the order of the clients.
struct TransferFiles {
    clients: ClientSet,
    files: Vec<TransferFile>,
    /// Number of blocks in each file.
    blocks_per_file: AtomicU64,
    /// Content of a block. It is random, so that the server cannot store it in less space.
    block: Bytes,
}

impl TransferFiles {
    async fn create(
        bench: &BenchContext,
        clients: &ClientSet,
        kind: &str,
    ) -> Result<TransferFiles, RequestError> {
        let mut block = vec![0; bench.io_size as usize];
        HostRandom.fill(&mut block);
        let files = clients.iter().enumerate().map(|(number, client)| async move {
            let lease = new_guid();
            let name = bench.directory.client_path(number, kind);
            let created = client.open_leased(create_request(name), lease).await?;
            Ok(TransferFile { id: created.file_id, lease, blocks_transferred: AtomicU64::new(0) })
        });
        Ok(TransferFiles {
            clients: clients.clone(),
            files: try_join_all(files).await?,
            blocks_per_file: AtomicU64::new((FILE_BYTES / u64::from(bench.io_size)).max(1)),
            block: block.into(),
        })
    }

    /// The client with this number, its file, and the offset of its next block.
    fn next_block(&self, client: usize) -> (&BenchClient, FileId, u64) {
        let file = &self.files[client];
        let blocks = self.blocks_per_file.load(Ordering::Relaxed);
        let block = file.blocks_transferred.fetch_add(1, Ordering::Relaxed) % blocks;
        (&self.clients[client], file.id, block * self.block.len() as u64)
    }

    async fn write_next(&self, client: usize) -> Result<(), RequestError> {
        let (client, file_id, offset) = self.next_block(client);
        let data = self.block.clone();
        let request = WriteRequest { file_id, offset, data, ..WriteRequest::default() };
        match client.request(request).await? {
            Response::Write(written) if written.count as usize == self.block.len() => Ok(()),
            _ => Err(client.invalid_response(Opcode::WRITE)),
        }
    }

    async fn read_next(&self, client: usize) -> Result<(), RequestError> {
        let (client, file_id, offset) = self.next_block(client);
        let length = self.block.len() as u32;
        let request = ReadRequest { file_id, offset, length, ..ReadRequest::default() };
        match client.request(request).await? {
            Response::Read(read) if read.data.len() == self.block.len() => Ok(()),
            _ => Err(client.invalid_response(Opcode::READ)),
        }
    }

    /// Fills the files for at most the time of a measurement. On a slow server they stay shorter.
    async fn fill(self: &Arc<TransferFiles>, bench: &BenchContext) -> Result<(), RequestError> {
        let started_at = Instant::now();
        let clients = self.clients.len();
        let limit = bench.duration;
        let blocks = clients * self.blocks_per_file.load(Ordering::Relaxed) as usize;
        let files = self.clone();
        for_each_index(blocks, Some(&bench.stop), clients * bench.queue_depth, move |_, number| {
            let files = files.clone();
            async move {
                match number >= clients && started_at.elapsed() >= limit {
                    true => Ok(()),
                    false => files.write_next(number % clients).await,
                }
            }
        })
        .await?;
        let written =
            self.files.iter().map(|file| file.blocks_transferred.load(Ordering::Relaxed)).min();
        self.blocks_per_file.store(written.unwrap_or(0).max(1), Ordering::Relaxed);
        Ok(())
    }

    async fn flush(&self) -> Result<(), RequestError> {
        let flushes = self.clients.iter().zip(&self.files).map(|(client, file)| {
            client.request(FlushRequest { file_id: file.id, ..FlushRequest::default() })
        });
        try_join_all(flushes).await.map(|_| ())
    }

    async fn close(&self) -> Result<(), RequestError> {
        let closes = self.clients.iter().zip(&self.files);
        try_join_all(closes.map(|(client, file)| client.close_leased(file.id, file.lease)))
            .await
            .map(|_| ())
    }
}

/// Writes and finally flushes, so that data in the server's cache does not count as written.
pub async fn write(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let files = Arc::new(TransferFiles::create(bench, clients, "write").await?);
    let shared = files.clone();
    let queue_depth = bench.queue_depth;
    let write = move |worker: usize| {
        let files = shared.clone();
        async move {
            let started_at = Instant::now();
            files.write_next(worker / queue_depth).await?;
            Ok(started_at.elapsed())
        }
    };
    let mut load =
        repeat_for(bench.duration, &bench.stop, clients.len() * bench.queue_depth, write).await?;
    let started_at = Instant::now();
    files.flush().await?;
    load.elapsed += started_at.elapsed();
    files.close().await?;
    Ok(MeasurementFigures { load, io_size: Some(bench.io_size) })
}

/// Reads files that were just written. Most servers have them in memory.
pub async fn read(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let files = Arc::new(TransferFiles::create(bench, clients, "read").await?);
    bench.progress.activity("writing files to read");
    files.fill(bench).await?;
    // Otherwise the server would still write them during the next measurements.
    files.flush().await?;
    bench.progress.activity("reading");
    let shared = files.clone();
    let queue_depth = bench.queue_depth;
    let read = move |worker: usize| {
        let files = shared.clone();
        async move {
            let started_at = Instant::now();
            files.read_next(worker / queue_depth).await?;
            Ok(started_at.elapsed())
        }
    };
    let load =
        repeat_for(bench.duration, &bench.stop, clients.len() * bench.queue_depth, read).await?;
    files.close().await?;
    Ok(MeasurementFigures { load, io_size: Some(bench.io_size) })
}
