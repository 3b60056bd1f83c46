//! One QUIC connection: its parameters, its handshake, its stream and its end.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::join;
use holdfast_node::connection::Connection;
use holdfast_node::{Node, limits};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{ConnectionError, RecvStream, ServerConfig, TransportConfig, VarInt};
use rustls::server::ResolvesServerCert;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{sleep, timeout};

use super::QuicContext;
use super::client_registry::ClientRegistration;
use crate::transport::serve;

/// The name of the protocol in TLS ([MS-SMB2] 2.1).
pub(super) const ALPN: &[u8] = b"smb";
/// SMB defines no error codes for QUIC.
pub(super) const NO_ERROR: VarInt = VarInt::from_u32(0);

/// Bytes in flight in each direction: enough for 1 Gbit/s at a round trip of 60 ms.
const WINDOW: u32 = 8 << 20;
/// Bytes that a client without a logon can make the node buffer.
const WINDOW_BEFORE_LOGON: u32 = 128 << 10;
/// Attempts to connect that wait for a decision, and the bytes that each may send meanwhile.
const BACKLOG: usize = 1024;
const BACKLOG_BYTES_EACH: u64 = 16 << 10;
/// How long a client may take to finish the handshake and begin its stream.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the last responses may take to be acknowledged. Unlike TCP, QUIC discards them when it closes.
const LINGER_TIMEOUT: Duration = Duration::from_millis(250);

/// The TLS and transport parameters of all connections.
pub(super) fn server_config(certificate: Arc<dyn ResolvesServerCert>) -> ServerConfig {
    let provider = holdfast_cluster::tls::crypto_provider();
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring supports TLS 1.3")
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    tls.alpn_protocols = vec![ALPN.to_vec()];
    // Samba's client (seen with 4.25) fails when it gets a ticket. No other node could resume the session anyway.
    tls.send_tls13_tickets = 0;
    let tls = QuicServerConfig::try_from(tls).expect("ring supports AES-128-GCM");

    let idle_timeout = VarInt::from_u32(limits::TCP_USER_TIMEOUT.as_millis() as u32);
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .receive_window(WINDOW_BEFORE_LOGON.into())
        .stream_receive_window(WINDOW.into())
        .send_window(WINDOW.into())
        .keep_alive_interval(Some(limits::KEEPALIVE_IDLE))
        .max_idle_timeout(Some(idle_timeout.into()));

    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config.transport_config(Arc::new(transport));
    config.max_incoming(BACKLOG).incoming_buffer_size(BACKLOG_BYTES_EACH);
    // Access rules, the audit log and resets rely on the address from which a client has connected.
    config.migration(false);
    config
}

/// Serves a connection from its handshake to its end, and removes it from the node.
pub(super) async fn run(
    context: Arc<QuicContext>,
    node: Arc<Node>,
    connection: Arc<Connection>,
    registration: ClientRegistration,
    handshake: impl Future<Output = Result<quinn::Connection, ConnectionError>>,
) {
    let open_stream = async {
        let quic = handshake.await?;
        let stream = quic.accept_bi().await?;
        Ok((quic, stream))
    };
    let opened = tokio::select! {
        biased;
        () = connection.wait_closed() => Err(ConnectionError::LocallyClosed),
        opened = open_stream => opened,
        () = sleep(HANDSHAKE_TIMEOUT) => Err(ConnectionError::TimedOut),
    };
    let (quic, (writer, stream)) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            connection.close(&format!("the QUIC handshake failed: {error}"));
            return node.remove_connection(connection.id);
        }
    };
    let acknowledged = writer.stopped();
    let closing = async {
        tokio::select! {
            biased;
            () = connection.wait_closed() => {}
            error = quic.closed() => connection.close(&format!("QUIC: {error}")),
        }
        // A node that stops serving is about to lose its floating addresses, and could not send the close later.
        if context.serving_node().is_some() {
            // Acknowledged or not, the connection ends next.
            let _ = timeout(LINGER_TIMEOUT, acknowledged).await;
        }
        quic.close(NO_ERROR, b"");
    };
    let reader = RequestStream {
        stream,
        quic: quic.clone(),
        connection: connection.clone(),
        registration,
        has_logon: false,
    };
    // `closing` comes first: it has the reason why a connection was lost.
    join(closing, serve(node, connection.clone(), tokio::io::join(reader, writer))).await;
}

/// The client's half of the stream. It gets the full window once a user has logged on.
struct RequestStream {
    stream: RecvStream,
    quic: quinn::Connection,
    connection: Arc<Connection>,
    registration: ClientRegistration,
    has_logon: bool,
}

impl AsyncRead for RequestStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_logon && self.connection.core(|core| core.is_authenticated()) {
            self.has_logon = true;
            self.quic.set_receive_window(WINDOW.into());
            self.registration.record_logon();
        }
        AsyncRead::poll_read(Pin::new(&mut self.stream), cx, buffer)
    }
}
