//! Sequential writes and reads. Each client has a file, and several requests on the way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_cli::stop_signal::Stop;
use holdfast_cluster::ports::Random as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::Opcode;
use holdfast_proto::msg::{FlushRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{FileId, LeaseKey};
use tokio::time::Instant;

use super::client::{Client, RequestError, creating, new_guid};
use super::load::{each, repeat};
use super::measurement::{Bench, Clients, Figures, Measured};

/// Requests that a client has on the way at the same time, as clients do when they copy a file.
const DEPTH: usize = 4;
/// Length of each file. Clients then begin again at its start.
const FILE_BYTES: u64 = 32 << 20;

/// A file of a client.
struct File {
    id: FileId,
    lease: LeaseKey,
    /// Number of blocks that were written or read.
    passed: AtomicU64,
}

/// The files of all clients, in the order of the clients.
struct Files {
    clients: Clients,
    files: Vec<File>,
    /// Number of blocks in each file.
    blocks: AtomicU64,
    /// Content of a block. It is random, so that the server cannot store it in less space.
    block: Bytes,
}

impl Files {
    async fn create(bench: &Bench, clients: &Clients, kind: &str) -> Result<Files, RequestError> {
        let mut block = vec![0; bench.size as usize];
        HostRandom.fill(&mut block);
        let files = clients.iter().enumerate().map(|(number, client)| async move {
            let lease = new_guid();
            let name = bench.folder.path_of(number, kind);
            let created = client.open_leased(creating(name), lease).await?;
            Ok(File { id: created.file_id, lease, passed: AtomicU64::new(0) })
        });
        Ok(Files {
            clients: clients.clone(),
            files: try_join_all(files).await?,
            blocks: AtomicU64::new((FILE_BYTES / u64::from(bench.size)).max(1)),
            block: block.into(),
        })
    }

    /// The client with this number, its file, and the offset of its next block.
    fn next(&self, client: usize) -> (&Client, FileId, u64) {
        let file = &self.files[client];
        let blocks = self.blocks.load(Ordering::Relaxed);
        let block = file.passed.fetch_add(1, Ordering::Relaxed) % blocks;
        (&self.clients[client], file.id, block * self.block.len() as u64)
    }

    async fn write_next(&self, client: usize) -> Result<(), RequestError> {
        let (client, file_id, offset) = self.next(client);
        let data = self.block.clone();
        let request = WriteRequest { file_id, offset, data, ..WriteRequest::default() };
        match client.ask(request).await? {
            Response::Write(written) if written.count as usize == self.block.len() => Ok(()),
            _ => Err(client.wrong(Opcode::WRITE)),
        }
    }

    async fn read_next(&self, client: usize) -> Result<(), RequestError> {
        let (client, file_id, offset) = self.next(client);
        let length = self.block.len() as u32;
        let request = ReadRequest { file_id, offset, length, ..ReadRequest::default() };
        match client.ask(request).await? {
            Response::Read(read) if read.data.len() == self.block.len() => Ok(()),
            _ => Err(client.wrong(Opcode::READ)),
        }
    }

    /// Fills the files, or begins with it: files on a slow server become shorter, so that this ends in time.
    async fn fill(self: &Arc<Files>, limit: Duration, stop: &Stop) -> Result<(), RequestError> {
        let begun = Instant::now();
        let clients = self.clients.len();
        let blocks = clients * self.blocks.load(Ordering::Relaxed) as usize;
        let files = self.clone();
        each(blocks, Some(stop), clients * DEPTH, move |_, number| {
            let files = files.clone();
            async move {
                match number >= clients && begun.elapsed() >= limit {
                    true => Ok(()),
                    false => files.write_next(number % clients).await,
                }
            }
        })
        .await?;
        let written = self.files.iter().map(|file| file.passed.load(Ordering::Relaxed)).min();
        self.blocks.store(written.unwrap_or(0).max(1), Ordering::Relaxed);
        Ok(())
    }

    async fn flush(&self) -> Result<(), RequestError> {
        let flushes = self.clients.iter().zip(&self.files).map(|(client, file)| {
            client.ask(FlushRequest { file_id: file.id, ..FlushRequest::default() })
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

/// Writes, and flushes in the end: what only the server's memory has is not written yet.
pub async fn write(bench: &Bench, clients: &Clients) -> Measured {
    let files = Arc::new(Files::create(bench, clients, "write").await?);
    let shared = files.clone();
    let write = move |worker: usize| {
        let files = shared.clone();
        async move {
            let begun = Instant::now();
            files.write_next(worker / DEPTH).await?;
            Ok(begun.elapsed())
        }
    };
    let mut load = repeat(bench.duration, &bench.stop, clients.len() * DEPTH, write).await?;
    let begun = Instant::now();
    files.flush().await?;
    load.elapsed += begun.elapsed();
    files.close().await?;
    Ok(Figures { load, size: Some(bench.size) })
}

/// Reads files that were just written. Most servers have them in memory.
pub async fn read(bench: &Bench, clients: &Clients) -> Measured {
    let files = Arc::new(Files::create(bench, clients, "read").await?);
    bench.progress.doing("writing files to read");
    files.fill(bench.duration, &bench.stop).await?;
    // Otherwise the server would still write them during the next measurements.
    files.flush().await?;
    bench.progress.doing("reading");
    let shared = files.clone();
    let read = move |worker: usize| {
        let files = shared.clone();
        async move {
            let begun = Instant::now();
            files.read_next(worker / DEPTH).await?;
            Ok(begun.elapsed())
        }
    };
    let load = repeat(bench.duration, &bench.stop, clients.len() * DEPTH, read).await?;
    files.close().await?;
    Ok(Figures { load, size: Some(bench.size) })
}
