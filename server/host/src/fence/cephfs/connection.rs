//! The connection to Ceph: a port for the eviction protocol, and its implementation with Ceph's libraries.

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_cephfs::{CephClientSettings, CephError, RadosClient};
use serde_json::Value;
use tokio::sync::Mutex;

use super::blocking_calls::BlockingCalls;
use super::mds_process::MdsProcess;
use crate::config::CephFsFenceSettings;
use crate::fence::error::{FenceMethodError, method_error};

/// The capabilities that the Ceph user needs, as arguments of `ceph auth caps`.
const CAPABILITIES: &str = "mon 'allow r, allow command \"osd blocklist\" with blocklistop=add' \
                            mds 'allow *' osd 'allow rw namespace=holdfast-fence'";
const INSTALL_LIBRARIES: &str = "Install Ceph's libraries: apt install libcephfs2 librados2";

/// Why a request to Ceph failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct CephRequestError {
    pub kind: ErrorKind,
    /// The cause, and the remedy if one is known.
    pub message: String,
}

impl From<CephRequestError> for FenceMethodError {
    fn from(error: CephRequestError) -> FenceMethodError {
        FenceMethodError(error.message)
    }
}

/// The requests that fencing sends to a Ceph cluster. Any of them may block indefinitely.
#[async_trait]
pub(super) trait CephCluster: Send + Sync {
    /// Returns the output of a command of the monitors.
    async fn monitor_command(&self, command: Value) -> Result<String, CephRequestError>;
    /// Returns the output of a command of the metadata server with that global id. Never returns if that server
    /// dies. Dropping the future ends the command.
    async fn mds_command(&self, mds_gid: u64, command: Value) -> Result<String, CephRequestError>;
    /// Returns when the placement group of each object has replied under the newest OSD map, or a later one.
    async fn probe_objects(&self, pool: i64, names: Vec<String>) -> Result<(), CephRequestError>;
    /// The value that `ceph.conf` and the monitors give an option of clients.
    async fn client_option(&self, name: &'static str) -> Result<String, CephRequestError>;
}

/// Stays connected between requests, so that a fence does not wait for authentication.
pub(super) struct LibraryConnection {
    settings: CephClientSettings,
    rados: Mutex<Option<Arc<RadosClient>>>,
    monitor_calls: BlockingCalls,
    /// Separate from `monitor_calls`, so that OSDs that do not reply cannot prevent a client from being blocklisted.
    osd_calls: BlockingCalls,
    mds_process: MdsProcess,
}

impl LibraryConnection {
    /// Connects with the first request.
    pub fn new(fence: &CephFsFenceSettings) -> LibraryConnection {
        LibraryConnection {
            settings: client_settings(fence),
            rados: Mutex::default(),
            monitor_calls: BlockingCalls::default(),
            osd_calls: BlockingCalls::default(),
            mds_process: MdsProcess::new(client_settings(fence)),
        }
    }

    async fn rados(&self) -> Result<Arc<RadosClient>, CephRequestError> {
        let mut rados = self.rados.lock().await;
        if let Some(rados) = &*rados {
            return Ok(rados.clone());
        }
        let settings = self.settings.clone();
        let connected =
            self.monitor_calls.run(move || connect(&settings)).await.map_err(other_error)?;
        Ok(rados.insert(Arc::new(connected.map_err(other_error)?)).clone())
    }

    async fn request<T: Send + 'static>(
        &self,
        calls: &BlockingCalls,
        description: String,
        call: impl FnOnce(&RadosClient) -> Result<T, CephError> + Send + 'static,
    ) -> Result<T, CephRequestError> {
        let rados = self.rados().await?;
        let result = calls.run(move || call(&rados)).await.map_err(other_error)?;
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            // A session keeps the capabilities that its user had when it was opened. Reconnecting picks up new ones.
            *self.rados.lock().await = None;
        }
        result.map_err(|error| self.explain(&description, &error))
    }

    fn explain(&self, description: &str, error: &CephError) -> CephRequestError {
        let user = &self.settings.user;
        let remedy = match (error, error.kind()) {
            (CephError::Library(_), _) => format!(". {INSTALL_LIBRARIES}"),
            (_, ErrorKind::PermissionDenied) => {
                format!(
                    ". Give the Ceph user its rights: ceph auth caps client.{user} {CAPABILITIES}"
                )
            }
            _ => String::new(),
        };
        CephRequestError { kind: error.kind(), message: format!("{description}: {error}{remedy}") }
    }
}

#[async_trait]
impl CephCluster for LibraryConnection {
    async fn monitor_command(&self, command: Value) -> Result<String, CephRequestError> {
        let description = format!("Ceph's monitors, {}", command["prefix"]);
        let call = move |rados: &RadosClient| rados.monitor_command(&command.to_string());
        self.request(&self.monitor_calls, description, call).await
    }

    async fn mds_command(&self, mds_gid: u64, command: Value) -> Result<String, CephRequestError> {
        let description = format!("metadata server {mds_gid}, {}", command["prefix"]);
        match self.mds_process.command(mds_gid, command.to_string()).await {
            Ok(result) => result.map_err(|error| self.explain(&description, &error)),
            Err(error) => Err(other_error(method_error!(
                "{description}: the process \"holdfast mds-client\" has failed: {error}"
            ))),
        }
    }

    async fn probe_objects(&self, pool: i64, names: Vec<String>) -> Result<(), CephRequestError> {
        let call = move |rados: &RadosClient| {
            rados.wait_for_latest_osd_map()?;
            rados.stat_objects(pool, super::NAMESPACE, &names)
        };
        self.request(&self.osd_calls, format!("the OSDs of pool {pool}"), call).await
    }

    async fn client_option(&self, name: &'static str) -> Result<String, CephRequestError> {
        let call = move |rados: &RadosClient| rados.option(name);
        self.request(&self.monitor_calls, format!("Ceph's option {name}"), call).await
    }
}

pub(super) fn client_settings(fence: &CephFsFenceSettings) -> CephClientSettings {
    CephClientSettings {
        config: fence.config.clone(),
        user: fence.user.clone(),
        keyring: fence.keyring.clone(),
        timeout: fence.timeout,
    }
}

fn connect(settings: &CephClientSettings) -> Result<RadosClient, FenceMethodError> {
    // The libraries report a file that they cannot read by an error number alone.
    for (key, path) in [("config", &settings.config), ("keyring", &settings.keyring)] {
        File::open(path).map_err(|error| {
            method_error!(
                "{}: {error}. Let the node's user read this file, or correct fence.cephfs.{key}",
                path.display()
            )
        })?;
    }
    RadosClient::connect(settings).map_err(|error| explain_connect_error(settings, &error))
}

fn explain_connect_error(settings: &CephClientSettings, error: &CephError) -> FenceMethodError {
    let user = &settings.user;
    let config = settings.config.display();
    let keyring = settings.keyring.display();
    let remedy = match (error, error.kind()) {
        (CephError::Library(_), _) => {
            return method_error!("{error}. {INSTALL_LIBRARIES}");
        }
        (_, ErrorKind::TimedOut) => format!("Check mon_host in {config}, and the network"),
        _ => format!(
            "Check {config}, and that {keyring} has the key of \"ceph auth get client.{user}\". A key of \
             the type aes256k needs the libraries of Ceph 19.2.6, 20.2.4 or later"
        ),
    };
    method_error!("cannot connect to Ceph as client.{user}: {error}. {remedy}")
}

fn other_error(FenceMethodError(message): FenceMethodError) -> CephRequestError {
    CephRequestError { kind: ErrorKind::Other, message }
}
