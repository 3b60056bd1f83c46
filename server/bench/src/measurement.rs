//! The measurements by name, and what they have in common.

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use futures::future::{join_all, try_join_all};
use holdfast_cli::share_address::Server;
use holdfast_cli::stop_signal::Stop;
use holdfast_proto::types::SessionId;

use super::client::{Account, Client, RequestError, new_guid};
use super::folder::Folder;
use super::lease_breaks::Until;
use super::load::Load;
use super::opens::Handle;
use super::progress::Progress;
use super::{lease_breaks, listings, opens, reconnects, transfers};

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
    /// Connect again and get back open files
    Reconnect,
}

impl Measurement {
    /// The name as users write it.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Why there are no figures.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoFigures {
    /// The server or the share does not offer this.
    NotOffered(String),
    Failed(String),
    /// A client could not log on. Other measurements would fail, too.
    Unreachable(String),
}

impl From<RequestError> for NoFigures {
    fn from(error: RequestError) -> NoFigures {
        NoFigures::Failed(error.to_string())
    }
}

/// The figures of a measurement.
pub struct Figures {
    pub load: Load,
    /// Bytes of each operation, if it transfers data.
    pub size: Option<u32>,
}

impl From<Load> for Figures {
    fn from(load: Load) -> Figures {
        Figures { load, size: None }
    }
}

/// What was measured, or why not.
pub type Measured = Result<Figures, NoFigures>;

/// The clients of a measurement, spread over the servers.
pub type Clients = Arc<[Client]>;

/// What all measurements share.
pub struct Bench {
    pub servers: Vec<Server>,
    pub account: Arc<Account>,
    pub folder: Folder,
    pub clients: usize,
    pub duration: Duration,
    /// Bytes of each read and write.
    pub size: u32,
    /// Files in the directory that is listed.
    pub files: usize,
    pub stop: Stop,
    pub progress: Progress,
}

impl Bench {
    /// The server of a client.
    pub fn server(&self, client: usize) -> &Server {
        &self.servers[client % self.servers.len()]
    }

    async fn log_on(&self, count: usize) -> Result<Clients, NoFigures> {
        let clients = (0..count).map(|client| {
            Client::log_on(self.server(client), &self.account, new_guid(), SessionId(0))
        });
        let clients = try_join_all(clients).await.map_err(NoFigures::Unreachable)?;
        Ok(clients.into())
    }

    /// Carries out a measurement with clients of its own.
    pub async fn measure(&self, measurement: Measurement) -> Measured {
        let count = match measurement {
            // Its clients work in pairs.
            Measurement::LeaseBreak | Measurement::LeaseNotice => self.clients.next_multiple_of(2),
            _ => self.clients,
        };
        let clients = self.log_on(count).await?;
        self.folder.prepare(&clients).await?;
        let measured = match measurement {
            Measurement::Write => transfers::write(self, &clients).await,
            Measurement::Read => transfers::read(self, &clients).await,
            Measurement::Open => opens::open(self, &clients).await,
            Measurement::Stat => opens::stat(self, &clients).await,
            Measurement::Query => opens::query(self, &clients).await,
            Measurement::Create => opens::create(self, &clients).await,
            Measurement::Temp => opens::temporary(self, &clients, Handle::Plain).await,
            Measurement::TempDurable => opens::temporary(self, &clients, Handle::Durable).await,
            Measurement::TempPersistent => {
                opens::temporary(self, &clients, Handle::Persistent).await
            }
            Measurement::List => listings::list(self, &clients).await,
            Measurement::Persistent => opens::persistent(self, &clients).await,
            Measurement::LeaseBreak => lease_breaks::measure(self, &clients, Until::Opened).await,
            Measurement::LeaseNotice => {
                lease_breaks::measure(self, &clients, Until::Notified).await
            }
            Measurement::Reconnect => reconnects::measure(self, &clients).await,
        };
        // The server then closes what a failed measurement has left open.
        join_all(clients.iter().map(Client::log_off)).await;
        measured
    }
}
