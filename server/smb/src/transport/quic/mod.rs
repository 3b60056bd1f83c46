//! SMB over QUIC ([MS-SMB2] 2.1): one stream of a QUIC connection carries the frames of Direct TCP.
//!
//! QUIC follows the node's TCP listeners: it accepts clients only while they do. Its sockets stay open in between, to
//! refuse clients and to reset lost connections, which the kernel does for TCP.

mod certificate;
mod client_registry;
mod connection;
mod floating;
mod listener;
mod reset;
mod socket;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::ports::{Clock, RandomSource};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::task;
use holdfast_host::addresses::FloatingAddressPort;
use holdfast_host::certificates::CertificateError;
use holdfast_host::config::QuicSettings;
use holdfast_node::Node;
use holdfast_node::connection::QuicPolicy;
use holdfast_proto::types::NodeId;
use tokio::time::timeout;
use tracing::{debug, info};

use certificate::SiteCertificate;
use client_registry::ClientRegistry;
use floating::QuicAddressPort;
use listener::QuicListener;
use reset::ResetSecret;

use super::explain_bind_error;

/// How long a node that exits waits for its connections to close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node cannot offer QUIC. Each message begins with the setting to correct.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    #[error("quic.{setting}: {error}")]
    Unreadable { setting: &'static str, error: CertificateError },
    #[error("quic.{setting}: {}: {problem}", path.display())]
    Unusable { setting: &'static str, path: PathBuf, problem: String },
    #[error("quic.listen: cannot listen on UDP {address}: {}", explain_bind_error(error))]
    Listen { address: SocketAddr, error: std::io::Error },
}

/// What the listeners and connections of a node share.
struct QuicContext {
    /// Set once the node has joined the cluster.
    node: OnceLock<Arc<Node>>,
    stop: OnceSignal,
    server_config: quinn::ServerConfig,
    policy: QuicPolicy,
    reset_secret: ResetSecret,
    clients: Arc<ClientRegistry>,
    random: Arc<dyn RandomSource>,
}

impl QuicContext {
    /// The node, if it serves clients now.
    fn serving_node(&self) -> Option<&Arc<Node>> {
        let node = self.node.get()?;
        let lease = node.cluster.node_lease();
        let has_ended = lease.is_fenced() || self.stop.is_raised();
        let may_serve = !has_ended && lease.keeps_connections() && !node.rejects_clients();
        (may_serve && node.service.is_listening()).then_some(node)
    }
}

/// The QUIC transport of one node.
pub struct QuicService {
    context: Arc<QuicContext>,
    certificate: Arc<SiteCertificate>,
    /// One for each address of `quic.listen`.
    listeners: Vec<QuicListener>,
}

impl QuicService {
    /// Reads the files as a node does at its start. Returns a warning if the certificate needs renewal at the time
    /// `now`, since 1970.
    pub fn check(settings: &QuicSettings, now: Duration) -> Result<Option<String>, QuicError> {
        ResetSecret::load(&settings.reset_key)?;
        Ok(SiteCertificate::load(settings)?.problem(now))
    }

    /// Opens the sockets, and resets the connections of the node's previous process. Clients are refused until
    /// [`QuicService::serve`] is called.
    pub fn start(
        settings: &QuicSettings,
        node: NodeId,
        data_directory: &Path,
        clock: Arc<dyn Clock>,
        random: Arc<dyn RandomSource>,
    ) -> Result<QuicService, QuicError> {
        let certificate = Arc::new(SiteCertificate::load(settings)?);
        let context = Arc::new(QuicContext {
            node: OnceLock::new(),
            stop: OnceSignal::new(),
            server_config: connection::server_config(certificate.clone()),
            policy: QuicPolicy { allows_named_pipes: settings.named_pipes },
            reset_secret: ResetSecret::load(&settings.reset_key)?,
            clients: Arc::new(ClientRegistry::new(data_directory)),
            random,
        });
        let former_clients = context.clients.read_saved();
        let listen = |&address| {
            QuicListener::for_fixed_address(&context, node, address, &former_clients)
                .map_err(|error| QuicError::Listen { address, error })
        };
        let listeners = settings.listen.iter().map(listen).collect::<Result<_, _>>()?;
        let reset_key_id = context.reset_secret.fingerprint();
        info!(addresses = ?settings.listen, reset_key_id, "offering SMB over QUIC");
        // These tasks run until the process exits.
        task::spawn(certificate.clone().reload_periodically(clock));
        task::spawn(context.clients.clone().save_on_change());
        Ok(QuicService { context, certificate, listeners })
    }

    /// Wraps the interface of floating addresses, so that each address on it is served over QUIC too.
    pub fn extend_address_port(
        &self,
        interface: Arc<dyn FloatingAddressPort>,
    ) -> Arc<dyn FloatingAddressPort> {
        let Some(first) = self.listeners.first() else { return interface };
        Arc::new(QuicAddressPort::new(interface, self.context.clone(), first.address.port()))
    }

    /// Accepts clients whenever `node` listens for TCP. Must be called only once.
    pub fn serve(&self, node: Arc<Node>) {
        assert!(self.context.node.set(node).is_ok(), "a process has one node");
    }

    /// What an administrator has to know about the certificate at the time `now`, since 1970.
    pub fn problem(&self, now: Duration) -> Option<String> {
        self.certificate.problem(now)
    }

    /// Refuses new clients from now on. Must be called before the TCP listeners are stopped.
    pub fn stop_accepting(&self) {
        self.context.stop.raise();
    }

    /// Waits until clients were notified of closed connections. No kernel does that after the process has exited.
    pub async fn flush(&self) {
        let closed = join_all(self.listeners.iter().map(QuicListener::wait_idle));
        if timeout(SHUTDOWN_TIMEOUT, closed).await.is_err() {
            debug!("some QUIC connections are still closing");
        }
    }
}
