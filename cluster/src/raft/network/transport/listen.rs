//! Accepts the other nodes' connections.
//!
//! Connections are authenticated here, before anything else reads from them. Until then they are limited in time and
//! number, in total and for each address, and do not wait for each other.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsStream};
use tonic::transport::server::Router;

use super::certificate_parcel::{PARCEL_REQUEST_MAGIC, serve_parcel_request};
use super::connection::PeerConnection;
use super::log_throttle::LogThrottle;
use super::remote::RemotePeer;
use super::{PeerSecurity, peer_uid, tls_error};

/// How long a connection may take to authenticate. Longer than the dialling end waits.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most connections at one time that are not authenticated yet.
pub const HANDSHAKES_MAX: usize = 64;
/// The most connections from one address that are not authenticated yet.
pub const HANDSHAKES_PER_ADDRESS_MAX: usize = 16;
/// The pause after a failure to accept, such as too many open files.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The first byte of a TLS handshake record (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The socket at which the other nodes reach this one: bound, but not served yet.
pub struct PeerListener(TcpListener);

impl PeerListener {
    /// Binds the address. Connections wait until they are served.
    ///
    /// # Errors
    /// Another process uses the address, or this host does not have it.
    pub async fn bind(address: SocketAddr) -> io::Result<PeerListener> {
        TcpListener::bind(address).await.map(PeerListener)
    }

    /// Serves until `until` resolves.
    ///
    /// # Errors
    /// Serving fails.
    pub async fn serve(
        self,
        router: Router,
        security: PeerSecurity,
        until: impl Future<Output = ()>,
    ) -> Result<(), tonic::transport::Error> {
        let connections = accepted(self.0, security).map(Ok::<PeerConnection, io::Error>);
        router.serve_with_incoming_shutdown(connections, until).await
    }
}

/// The connections that are authenticated.
pub fn accepted(
    listener: TcpListener,
    security: PeerSecurity,
) -> impl Stream<Item = PeerConnection> + Send + Unpin {
    let acceptor = ConnectionAcceptor {
        listener,
        security,
        handshakes: FuturesUnordered::new(),
        handshakes_by_address: BTreeMap::new(),
        log_throttle: LogThrottle::default(),
    };
    // Boxed, because the stream must be pinned.
    Box::pin(stream::unfold(acceptor, |mut acceptor| async move {
        let connection = acceptor.next().await;
        Some((connection, acceptor))
    }))
}

type HandshakeFuture =
    Pin<Box<dyn Future<Output = (IpAddr, Result<PeerConnection, HandshakeAbort>)> + Send>>;

struct ConnectionAcceptor {
    listener: TcpListener,
    security: PeerSecurity,
    handshakes: FuturesUnordered<HandshakeFuture>,
    handshakes_by_address: BTreeMap<IpAddr, usize>,
    log_throttle: LogThrottle<IpAddr>,
}

/// Why a connection is not used.
enum HandshakeAbort {
    /// The connection ended before it sent anything: only a check whether this node listens.
    ClosedByPeer,
    /// A new node has fetched its parcel.
    ParcelServed,
    /// Any other reason, for administrators.
    Refused(String),
}

impl ConnectionAcceptor {
    async fn next(&mut self) -> PeerConnection {
        loop {
            tokio::select! {
                biased;
                Some((address, result)) = self.handshakes.next() => {
                    self.finish_handshake(address);
                    match result {
                        Ok(connection) => return connection,
                        Err(HandshakeAbort::ClosedByPeer) => {}
                        Err(HandshakeAbort::ParcelServed) => {
                            tracing::info!(%address, "a new node has fetched its certificate with a token");
                        }
                        Err(HandshakeAbort::Refused(reason)) => self.log_refusal(address, &reason),
                    }
                }
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, from)) => self.start_handshake(stream, from.ip()),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections of other nodes");
                        sleep(ACCEPT_RETRY_INTERVAL).await;
                    }
                },
            }
        }
    }

    fn start_handshake(&mut self, stream: TcpStream, address: IpAddr) {
        let from_address = self.handshakes_by_address.get(&address).copied().unwrap_or_default();
        if self.handshakes.len() >= HANDSHAKES_MAX || from_address >= HANDSHAKES_PER_ADDRESS_MAX {
            self.log_refusal(address, "too many connections have not shown a certificate yet");
            return;
        }
        self.handshakes_by_address.insert(address, from_address + 1);
        let security = self.security.clone();
        self.handshakes.push(Box::pin(async move {
            let result = timeout(HANDSHAKE_TIMEOUT, authenticate(stream, security)).await;
            let timed_out = || {
                Err(HandshakeAbort::Refused("the handshake was not finished in time".to_owned()))
            };
            (address, result.unwrap_or_else(|_| timed_out()))
        }));
    }

    fn finish_handshake(&mut self, address: IpAddr) {
        if let Some(count) = self.handshakes_by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                self.handshakes_by_address.remove(&address);
            }
        }
    }

    fn log_refusal(&self, address: IpAddr, reason: &str) {
        if self.log_throttle.is_due(address, reason) {
            tracing::warn!(%address, why = reason, "refused a connection to cluster.listen");
        }
    }
}

/// Authenticates a new connection.
async fn authenticate(
    stream: TcpStream,
    security: PeerSecurity,
) -> Result<PeerConnection, HandshakeAbort> {
    let refused = |error: io::Error| HandshakeAbort::Refused(error.to_string());
    stream.set_nodelay(true).map_err(refused)?;
    let mut first = [0];
    // Distinguishes TLS from plain text first, so that a wrong configuration is reported clearly.
    match stream.peek(&mut first).await {
        Ok(0) => return Err(HandshakeAbort::ClosedByPeer),
        Ok(_) => {}
        Err(error) => return Err(refused(error)),
    }
    let speaks_tls = first[0] == TLS_HANDSHAKE;
    match (security, speaks_tls) {
        (PeerSecurity::Loopback, false) => {
            peer_uid::check_dialler(&stream)
                .await
                .map_err(|error| HandshakeAbort::Refused(error.message))?;
            Ok(PeerConnection::plain(stream))
        }
        (PeerSecurity::Loopback, true) => Err(HandshakeAbort::Refused(
            "it speaks TLS, and the configuration file of this node names no \
             certificates"
                .to_owned(),
        )),
        (PeerSecurity::Certificates(credentials), false) if first[0] == PARCEL_REQUEST_MAGIC[0] => {
            let Some(parcels) = credentials.parcels() else { return Err(not_tls()) };
            match serve_parcel_request(stream, parcels).await {
                Ok(true) => Err(HandshakeAbort::ParcelServed),
                Ok(false) => Err(HandshakeAbort::Refused(
                    "its token is unknown here, was used already, or has expired".to_owned(),
                )),
                Err(error) => Err(refused(error)),
            }
        }
        (PeerSecurity::Certificates(_), false) => Err(not_tls()),
        (PeerSecurity::Certificates(credentials), true) => {
            let current = credentials.current();
            let stream = TlsAcceptor::from(current.server.clone()).accept(stream).await.map_err(
                |error| HandshakeAbort::Refused(tls_error::explain_handshake_error(&error)),
            )?;
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
            Ok(PeerConnection::tls(
                TlsStream::Server(stream),
                RemotePeer::authenticated(chain, credentials, current),
            ))
        }
    }
}

fn not_tls() -> HandshakeAbort {
    HandshakeAbort::Refused(
        "it does not speak TLS; if it is a node of this cluster, its configuration file must name \
         its certificates"
            .to_owned(),
    )
}
