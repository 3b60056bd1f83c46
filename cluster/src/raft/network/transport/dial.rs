//! Opens connections to another node.

use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::select_ok;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tonic::Status;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};

use super::ConnectError;
use super::connection::PeerConnection;
use super::credentials::PeerCredentials;
use super::log_throttle::LogThrottle;
use super::name_cache::{NameCache, SystemResolver};
use super::remote::RemotePeer;
use super::{PeerSecurity, format_error_chain, peer_uid, tls_error};
use crate::peer_address::PeerAddress;

/// Opens the connections to one other node.
pub struct PeerDialer {
    peer: u64,
    address: PeerAddress,
    target: DialTarget,
    last_connected_address: Mutex<Option<SocketAddr>>,
    security: PeerSecurity,
    log_throttle: LogThrottle<()>,
}

enum DialTarget {
    Ip(SocketAddr),
    Name(NameCache),
}

impl PeerDialer {
    /// Dials node `peer` at that address.
    pub fn new(peer: u64, address: PeerAddress, security: PeerSecurity) -> PeerDialer {
        let target = match &address {
            PeerAddress::Ip(socket) => DialTarget::Ip(*socket),
            PeerAddress::Name { name, port } => {
                DialTarget::Name(NameCache::new(name.clone(), *port, Arc::new(SystemResolver)))
            }
        };
        PeerDialer {
            peer,
            address,
            target,
            last_connected_address: Mutex::default(),
            security,
            log_throttle: LogThrottle::default(),
        }
    }

    /// Where the latest successful [`dial`](Self::dial) has found the node.
    pub fn last_connected_address(&self) -> Option<SocketAddr> {
        *self.last_connected_address.lock()
    }

    /// Opens a new connection. With certificates, the other end has proved that it is the node meant. Whether it
    /// accepts this node's certificate shows only in the first call.
    ///
    /// # Errors
    /// Why there is none. The caller bounds the time.
    pub async fn dial(&self) -> Result<(Channel, RemotePeer), ConnectError> {
        let stream = self.connect_tcp().await?;
        let socket = stream.peer_addr().map_err(ConnectError::new)?;
        stream.set_nodelay(true).map_err(ConnectError::new)?;
        let connection = match &self.security {
            PeerSecurity::Loopback => {
                peer_uid::check_listener(&stream)
                    .await
                    .inspect_err(|error| self.log_failure(&error.message))?;
                PeerConnection::plain(stream)
            }
            PeerSecurity::Certificates(credentials) => self
                .connect_tls(stream, credentials)
                .await
                .inspect_err(|error| self.log_failure(&error.message))?,
        };
        let remote = connection.remote().clone();
        let channel = endpoint(&self.address.to_string())?
            .connect_with_connector(SingleUseConnector(Some(connection)))
            .await
            .map_err(|error| ConnectError::new(format_error_chain(&error)))?;
        *self.last_connected_address.lock() = Some(socket);
        Ok((channel, remote))
    }

    async fn connect_tcp(&self) -> Result<TcpStream, ConnectError> {
        let cache = match &self.target {
            DialTarget::Ip(socket) => {
                return TcpStream::connect(socket).await.map_err(ConnectError::unanswered);
            }
            DialTarget::Name(cache) => cache,
        };
        let sockets =
            cache.addresses().await.inspect_err(|error| self.log_failure(&error.message))?;
        // All at once: the node listens at only one of them, and another one may not reply at all.
        let attempts = sockets.into_iter().map(|socket| {
            Box::pin(async move {
                let connected = TcpStream::connect(socket).await;
                connected
                    .map_err(|error| ConnectError::unanswered(format!("{}: {error}", socket.ip())))
            })
        });
        select_ok(attempts).await.map(|(stream, _)| stream)
    }

    async fn connect_tls(
        &self,
        stream: TcpStream,
        credentials: &Arc<PeerCredentials>,
    ) -> Result<PeerConnection, ConnectError> {
        let name = credentials
            .name_of(self.peer)
            .map_err(|error| ConnectError::new(tls_error::explain_tls_error(&error)))?;
        let current = credentials.current();
        let stream = TlsConnector::from(current.client.clone())
            .connect(name, stream)
            .await
            .map_err(|error| ConnectError::new(tls_error::explain_handshake_error(&error)))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let remote = RemotePeer::authenticated(chain, credentials.clone(), current);
        Ok(PeerConnection::tls(TlsStream::Client(stream), remote))
    }

    /// Explains the failure of a call on a new connection.
    pub fn explain(&self, status: &Status) -> ConnectError {
        match tls_error::find_and_explain(status) {
            Some(reason) => {
                self.log_failure(&reason);
                ConnectError::new(reason)
            }
            None => ConnectError::new(format_error_chain(status)),
        }
    }

    /// Logs why there is no connection, but not for each attempt.
    fn log_failure(&self, reason: &str) {
        if self.log_throttle.is_due((), reason) {
            tracing::warn!(
                peer = self.peer,
                address = %self.address,
                why = reason,
                "cannot connect to a node"
            );
        }
    }
}

/// Sends keep-alives, so that a peer that died silently is noticed even without requests.
fn endpoint(address: &str) -> Result<Endpoint, ConnectError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(ConnectError::new)?;
    Ok(endpoint
        .http2_keep_alive_interval(Duration::from_millis(500))
        .keep_alive_timeout(Duration::from_secs(1))
        .keep_alive_while_idle(true))
}

/// Hands out an existing connection, once. For a new one, the caller must dial again.
struct SingleUseConnector(Option<PeerConnection>);

impl Service<Uri> for SingleUseConnector {
    type Response = TokioIo<PeerConnection>;
    type Error = io::Error;
    type Future = Ready<Result<TokioIo<PeerConnection>, io::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connection = self.0.take().map(TokioIo::new);
        ready(connection.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    }
}
