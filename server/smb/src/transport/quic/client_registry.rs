//! The paths of a node's QUIC connections. Those with a logon are saved in the data directory, so that the next process
//! can reset them if this one is killed.
//!
//! No logon waits for the file. A client that is missing in it gets its reset when it next sends a packet.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use holdfast_node::connection::ConnectionId;
use holdfast_node::limits;
use holdfast_system::files::write_atomically;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use crate::transport::listener::client_path;

/// Has a line for each connection: the server's and the client's address, with ports.
const FILE_NAME: &str = "quic-clients";
const LINE_LENGTH_MAX: usize = 96;
/// The pause after saving grows with the file, because the disk is that of the log.
const SAVE_PAUSE_MIN: Duration = Duration::from_millis(100);
const SAVE_PAUSE_PER_CLIENT: Duration = Duration::from_micros(200);

pub(super) struct ClientRegistry {
    file: PathBuf,
    /// The value is true once a user has logged on.
    connections: Mutex<BTreeMap<(ClientPath, ConnectionId), bool>>,
    changed: Notify,
}

/// Keeps a connection in the registry until it is dropped.
pub(super) struct ClientRegistration {
    registry: Arc<ClientRegistry>,
    key: (ClientPath, ConnectionId),
}

impl ClientRegistry {
    pub(super) fn new(data_directory: &Path) -> ClientRegistry {
        let file = data_directory.join(FILE_NAME);
        ClientRegistry { file, connections: Mutex::default(), changed: Notify::new() }
    }

    pub(super) fn register(
        self: &Arc<Self>,
        path: ClientPath,
        id: ConnectionId,
    ) -> ClientRegistration {
        self.connections.lock().insert((path, id), false);
        ClientRegistration { registry: self.clone(), key: (path, id) }
    }

    /// True if this process has a connection on `path`.
    pub(super) fn contains(&self, path: ClientPath) -> bool {
        let any_id = (path, ConnectionId(0))..=(path, ConnectionId(u64::MAX));
        self.connections.lock().range(any_id).next().is_some()
    }

    /// The paths in the file. Damaged lines are skipped.
    pub(super) fn read_saved(&self) -> Vec<ClientPath> {
        let size_max = (limits::CONNECTIONS_MAX * LINE_LENGTH_MAX) as u64;
        let mut bytes = Vec::new();
        let read = File::open(&self.file).and_then(|it| it.take(size_max).read_to_end(&mut bytes));
        if let Err(error) = read
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(file = %self.file.display(), %error, "cannot read the earlier QUIC clients");
        }
        let parse = |line: &str| {
            let (server, client) = line.split_once(' ')?;
            Some(client_path(server.parse().ok()?, client.parse().ok()?))
        };
        String::from_utf8_lossy(&bytes).lines().filter_map(parse).collect()
    }

    /// Replaces the file now, and after each change.
    pub(super) async fn save_on_change(self: Arc<Self>) {
        let mut is_failing = false;
        loop {
            let registry = self.clone();
            let saved = spawn_blocking(move || registry.save()).await;
            let saved = saved.unwrap_or_else(|error| Err(error.into()));
            if let Err(error) = &saved
                && !is_failing
            {
                warn!(file = %self.file.display(), %error,
                    "cannot save the QUIC clients: those that wait will notice a crash late");
            }
            is_failing = saved.is_err();
            let clients = self.connections.lock().len() as u32;
            sleep(SAVE_PAUSE_MIN + SAVE_PAUSE_PER_CLIENT * clients).await;
            self.changed.notified().await;
        }
    }

    fn save(&self) -> io::Result<()> {
        let mut connections = self.connections.lock().clone();
        connections.retain(|_, has_logon| *has_logon);
        let lines = connections.keys().map(|(path, _)| {
            let server = SocketAddr::new(path.address, path.port);
            format!("{server} {}\n", SocketAddr::new(path.client, path.client_port))
        });
        write_atomically(&self.file, lines.collect::<String>().as_bytes(), 0o600)
    }
}

impl ClientRegistration {
    pub(super) fn record_logon(&self) {
        self.registry.connections.lock().insert(self.key, true);
        self.registry.changed.notify_one();
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        if self.registry.connections.lock().remove(&self.key) == Some(true) {
            self.registry.changed.notify_one();
        }
    }
}
