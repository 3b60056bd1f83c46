//! The work of a database or a virtual disk: blocks of one large file for each client, through a persistent handle.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::Opcode;
use holdfast_proto::msg::read::ReadFlags;
use holdfast_proto::msg::write::WriteFlags;
use holdfast_proto::msg::{FlushRequest, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::{CreateOptions, FileId, ShareAccess};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::client::{BenchClient, RequestError, create_request};
use super::load::{for_each_index, repeat_for};
use super::measurement::{
    BenchContext, ClientSet, MeasurementError, MeasurementFigures, MeasurementResult,
};
use super::opens::{HandleKind, persistence_unavailable};
use super::parse_size;

/// Requests in flight while the files are filled.
const FILL_DEPTH: usize = 8;

/// The options of the measurement `disk`.
#[derive(Args, Clone, Copy)]
#[command(next_help_heading = "Options of the measurement \"disk\"")]
pub struct DiskWorkload {
    /// Size of each read and write
    #[arg(long, value_name = "SIZE", default_value = "8k", value_parser = parse_size)]
    pub block_size: u32,
    /// Size of each client's file in MiB. It is filled first
    #[arg(long, value_name = "MIB", default_value_t = 128, value_parser = clap::value_parser!(u64).range(8..=1 << 20))]
    pub disk_mib: u64,
    /// How many of a hundred requests are reads
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=100))]
    pub read_percent: u64,
    /// Go through the file in order, as a database's log does, and not at random
    #[arg(long)]
    pub sequential: bool,
    /// Do not ask for write-through. A continuously available share of Holdfast writes through anyway
    #[arg(long)]
    pub no_write_through: bool,
    /// Ask the server not to cache the data, as SQL Server and Hyper-V do
    #[arg(long)]
    pub unbuffered: bool,
    /// Leave the files sparse instead of filling them, as a virtual disk that grows
    #[arg(long)]
    pub sparse: bool,
    /// Wait for Enter just before and after measuring, for example to empty the server's cache
    #[arg(long)]
    pub pause: bool,
}

impl DiskWorkload {
    pub fn describe(&self) -> String {
        format!(
            "{} blocks of {} bytes in {} MiB for each client, {} % reads{}{}{}",
            if self.sequential { "sequential" } else { "random" },
            self.block_size,
            self.disk_mib,
            self.read_percent,
            if self.no_write_through { "" } else { ", write-through" },
            if self.unbuffered { ", unbuffered" } else { "" },
            if self.sparse { ", sparse" } else { "" },
        )
    }

    fn create_options(&self) -> CreateOptions {
        let mut options = CreateOptions::NON_DIRECTORY_FILE;
        if !self.no_write_through {
            options |= CreateOptions::WRITE_THROUGH;
        }
        if self.unbuffered {
            options |= CreateOptions::NO_INTERMEDIATE_BUFFERING;
        }
        options
    }

    /// A buffered WRITE must not ask for write-through ([MS-SMB2] 3.3.5.13). The option of its open does that.
    fn write_flags(&self) -> WriteFlags {
        match (self.unbuffered, self.no_write_through) {
            (false, _) => WriteFlags::NONE,
            (true, true) => WriteFlags::WRITE_UNBUFFERED,
            (true, false) => WriteFlags::WRITE_UNBUFFERED | WriteFlags::WRITE_THROUGH,
        }
    }
}

struct VirtualDisk {
    file_id: FileId,
    /// The number of the next block in order.
    position: AtomicU64,
}

/// The disks of all clients, in the order of the clients.
struct VirtualDisks {
    workload: DiskWorkload,
    clients: ClientSet,
    disks: Vec<VirtualDisk>,
    /// Random, so that the server cannot store it in less space. At least one block.
    content: Bytes,
}

impl VirtualDisks {
    async fn create(
        bench: &BenchContext,
        clients: &ClientSet,
    ) -> Result<VirtualDisks, RequestError> {
        let workload = bench.disk_workload;
        let create = |(number, client): (usize, &'_ BenchClient)| {
            let handle = match persistence_unavailable(client) {
                None => HandleKind::Persistent,
                Some(_) => HandleKind::Plain,
            };
            let mut request = create_request(bench.directory.client_path(number, "disk"));
            request.create_options = workload.create_options();
            // Databases and hypervisors let nobody else write to their files.
            request.share_access = ShareAccess::READ;
            let request = handle.apply_to(request);
            async move {
                let file_id = clients[number].create(request).await?.file_id;
                Ok(VirtualDisk { file_id, position: AtomicU64::new(0) })
            }
        };
        let disks = try_join_all(clients.iter().enumerate().map(create)).await?;
        let mut content = vec![0; bench.io_size.max(workload.block_size) as usize];
        HostRandom.fill(&mut content);
        Ok(VirtualDisks { workload, clients: clients.clone(), disks, content: content.into() })
    }

    fn bytes(&self) -> u64 {
        self.workload.disk_mib << 20
    }

    async fn write(&self, client: usize, offset: u64, length: usize) -> Result<(), RequestError> {
        let request = WriteRequest {
            file_id: self.disks[client].file_id,
            offset,
            data: self.content.slice(..length),
            flags: self.workload.write_flags(),
            ..WriteRequest::default()
        };
        match self.clients[client].request(request).await? {
            Response::Write(written) if written.count as usize == length => Ok(()),
            _ => Err(self.clients[client].invalid_response(Opcode::WRITE)),
        }
    }

    async fn read(&self, client: usize, offset: u64) -> Result<(), RequestError> {
        let length = self.workload.block_size;
        let flags = if self.workload.unbuffered {
            ReadFlags::READ_UNBUFFERED
        } else {
            ReadFlags::default()
        };
        let request = ReadRequest {
            file_id: self.disks[client].file_id,
            offset,
            length,
            flags,
            ..ReadRequest::default()
        };
        match self.clients[client].request(request).await? {
            Response::Read(read) if read.data.len() == length as usize => Ok(()),
            _ => Err(self.clients[client].invalid_response(Opcode::READ)),
        }
    }

    async fn transfer_next(&self, client: usize) -> Result<(), RequestError> {
        let block_size = u64::from(self.workload.block_size);
        let random = HostRandom.next_u64();
        let number = match self.workload.sequential {
            true => self.disks[client].position.fetch_add(1, Ordering::Relaxed),
            false => random / 100,
        };
        let offset = number % (self.bytes() / block_size) * block_size;
        match random % 100 < self.workload.read_percent {
            true => self.read(client, offset).await,
            false => self.write(client, offset, block_size as usize).await,
        }
    }

    /// A hole makes reads free, and the first write to each block an allocation. A sparse file gets only its last chunk.
    async fn fill(self: &Arc<Self>, bench: &BenchContext) -> Result<(), RequestError> {
        let chunk = self.content.len();
        let clients = self.clients.len();
        let chunks_per_file = self.bytes().div_ceil(chunk as u64) as usize;
        let skipped = if self.workload.sparse { chunks_per_file - 1 } else { 0 };
        let chunks = clients * (chunks_per_file - skipped);
        let disks = self.clone();
        for_each_index(chunks, Some(&bench.stop), FILL_DEPTH, move |_, number| {
            let disks = disks.clone();
            let offset = (skipped + number / clients) * chunk;
            async move { disks.write(number % clients, offset as u64, chunk).await }
        })
        .await?;
        self.flush().await
    }

    async fn flush(&self) -> Result<(), RequestError> {
        let flushes = self.clients.iter().zip(&self.disks).map(|(client, disk)| {
            client.request(FlushRequest { file_id: disk.file_id, ..FlushRequest::default() })
        });
        try_join_all(flushes).await.map(drop)
    }

    async fn close(&self) -> Result<(), RequestError> {
        let closes =
            self.clients.iter().zip(&self.disks).map(|(client, disk)| client.close(disk.file_id));
        try_join_all(closes).await.map(drop)
    }
}

/// With `--pause`, waits for a line of input, for its end, or for a stop signal.
#[expect(
    clippy::disallowed_methods,
    reason = "reading the terminal blocks, and cannot be cancelled"
)]
async fn pause(bench: &BenchContext, prompt: &str) -> Result<(), MeasurementError> {
    if !bench.disk_workload.pause {
        return Ok(());
    }
    bench.progress.activity("paused");
    eprintln!("{prompt}");
    let (sender, line) = oneshot::channel();
    std::thread::spawn(move || sender.send(io::stdin().read_line(&mut String::new())));
    tokio::select! {
        Ok(read) = line => read.map(drop).map_err(|error| MeasurementError::Failed(format!("standard input: {error}"))),
        () = bench.stop.requested() => Ok(()),
    }
}

/// The final flush counts, so that data in the server's cache does not pass for written.
pub async fn measure(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let disks = Arc::new(VirtualDisks::create(bench, clients).await?);
    let work = async {
        bench.progress.activity("filling the files");
        disks.fill(bench).await?;
        pause(bench, "Press Enter to begin measuring.").await?;
        bench.progress.activity("measuring");
        let shared = disks.clone();
        let queue_depth = bench.queue_depth;
        let transfer = move |worker: usize| {
            let disks = shared.clone();
            async move {
                let started_at = Instant::now();
                disks.transfer_next(worker / queue_depth).await?;
                Ok(started_at.elapsed())
            }
        };
        let mut load =
            repeat_for(bench.duration, &bench.stop, clients.len() * queue_depth, transfer).await?;
        let started_at = Instant::now();
        disks.flush().await?;
        load.elapsed += started_at.elapsed();
        pause(bench, "Press Enter to delete the files.").await?;
        Ok::<_, MeasurementError>(load)
    };
    let load = work.await;
    // A persistent handle would outlast the session, and keep the directory from being deleted.
    let closed = disks.close().await;
    let load = load?;
    closed?;
    Ok(MeasurementFigures { load, io_size: Some(bench.disk_workload.block_size) })
}
