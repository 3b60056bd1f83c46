//! The measurements by name, and what they have in common.

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use futures::future::{join_all, try_join_all};
use holdfast_proto::types::SessionId;
use holdfast_terminal::share_address::ServerAddress;
use holdfast_terminal::stop_signal::StopToken;

use super::client::{BenchClient, LogonSettings, RequestError, new_guid};
use super::disk_io::{self, DiskWorkload};
use super::lease_breaks::BreakLatencyEnd;
use super::load::LoadResult;
use super::opens::HandleKind;
use super::progress::ProgressLine;
use super::{lease_breaks, listings, opens, reconnects, transfers};
use crate::work_directory::WorkDirectory;

/// What can be measured. The names are arguments and fields of the JSON output.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Measurement {
    /// Write files from beginning to end, and flush them
    Write,
    /// Read files from beginning to end
    Read,
    /// Open and close files
    Open,
    /// Read the attributes of files
    Stat,
    /// Read the attributes of files that are open
    Query,
    /// Create and delete files
    Create,
    /// Create temporary files, which are deleted when they are closed
    Temp,
    /// Create temporary files with a lease and a durable handle, as Windows does
    TempDurable,
    /// Create temporary files with a lease and a persistent handle
    TempPersistent,
    /// List a large directory
    List,
    /// Open and close files persistently
    Persistent,
    /// Open files while another client caches them
    LeaseBreak,
    /// As lease-break, but only until the other client is notified
    LeaseNotice,
    /// Reconnect and reclaim open files
    Reconnect,
    /// Read and write blocks of one large file, as a database or a virtual disk does
    Disk,
}

impl Measurement {
    /// The name as users write it.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Why a measurement has no result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MeasurementError {
    /// The server or the share does not offer this.
    NotOffered(String),
    Failed(String),
    /// A client could not log on. Other measurements would fail, too.
    Unreachable(String),
}

impl MeasurementError {
    pub fn unreachable(logon_error: anyhow::Error) -> MeasurementError {
        MeasurementError::Unreachable(logon_error.to_string())
    }
}

impl From<RequestError> for MeasurementError {
    fn from(error: RequestError) -> MeasurementError {
        MeasurementError::Failed(error.to_string())
    }
}

/// The figures of a measurement.
pub struct MeasurementFigures {
    pub load: LoadResult,
    /// Bytes of each operation, if it transfers data.
    pub io_size: Option<u32>,
}

impl From<LoadResult> for MeasurementFigures {
    fn from(load: LoadResult) -> MeasurementFigures {
        MeasurementFigures { load, io_size: None }
    }
}

/// What was measured, or why not.
pub type MeasurementResult = Result<MeasurementFigures, MeasurementError>;

/// The clients of a measurement, spread over the servers.
pub type ClientSet = Arc<[BenchClient]>;

/// What all measurements share.
pub struct BenchContext {
    pub servers: Vec<ServerAddress>,
    pub account: Arc<LogonSettings>,
    pub directory: WorkDirectory,
    pub client_count: usize,
    pub duration: Duration,
    /// Bytes of each read and write.
    pub io_size: u32,
    /// Reads or writes that each client keeps in flight.
    pub queue_depth: usize,
    pub disk_workload: DiskWorkload,
    /// Files in the directory that is listed.
    pub file_count: usize,
    pub stop: StopToken,
    pub progress: ProgressLine,
}

impl BenchContext {
    /// The server of a client.
    pub fn server(&self, client: usize) -> &ServerAddress {
        &self.servers[client % self.servers.len()]
    }

    async fn log_on(&self, count: usize) -> Result<ClientSet, MeasurementError> {
        let clients = (0..count).map(|client| {
            BenchClient::log_on(self.server(client), &self.account, new_guid(), SessionId(0))
        });
        let clients = try_join_all(clients).await.map_err(MeasurementError::unreachable)?;
        Ok(clients.into())
    }

    /// Carries out a measurement with clients of its own.
    pub async fn measure(&self, measurement: Measurement) -> MeasurementResult {
        let count = match measurement {
            // Its clients work in pairs.
            Measurement::LeaseBreak | Measurement::LeaseNotice => {
                self.client_count.next_multiple_of(2)
            }
            _ => self.client_count,
        };
        let clients = self.log_on(count).await?;
        self.directory.create_client_directories(&clients).await?;
        let result = match measurement {
            Measurement::Write => transfers::write(self, &clients).await,
            Measurement::Read => transfers::read(self, &clients).await,
            Measurement::Open => opens::open(self, &clients).await,
            Measurement::Stat => opens::stat(self, &clients).await,
            Measurement::Query => opens::query(self, &clients).await,
            Measurement::Create => opens::create(self, &clients).await,
            Measurement::Temp => opens::temporary(self, &clients, HandleKind::Plain).await,
            Measurement::TempDurable => opens::temporary(self, &clients, HandleKind::Durable).await,
            Measurement::TempPersistent => {
                opens::temporary(self, &clients, HandleKind::Persistent).await
            }
            Measurement::List => listings::list(self, &clients).await,
            Measurement::Persistent => opens::persistent(self, &clients).await,
            Measurement::LeaseBreak => {
                lease_breaks::measure(self, &clients, BreakLatencyEnd::Opened).await
            }
            Measurement::LeaseNotice => {
                lease_breaks::measure(self, &clients, BreakLatencyEnd::Notified).await
            }
            Measurement::Disk => disk_io::measure(self, &clients).await,
            Measurement::Reconnect => reconnects::measure(self, &clients).await,
        };
        // The server then closes what a failed measurement has left open.
        join_all(clients.iter().map(BenchClient::log_off)).await;
        result
    }
}
