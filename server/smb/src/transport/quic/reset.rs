//! Stateless resets (RFC 9000, 10.3): how a process ends connections that another one has accepted.
//!
//! A client accepts a reset that ends with the token of its connection id. Tokens are derived from a secret that all
//! nodes have, so the next holder of an address can answer any packet of a lost connection.
//!
//! A client that waits sends no packet. Therefore the first id of a connection is derived too, from the addresses and
//! ports of its ends. Whoever knows these and the secret can send the reset unasked.
//!
//! Each address has keys of its own. Otherwise a node would reveal the tokens of another node's live connections to
//! anybody who sends it their ids (RFC 9000, 21.11).
//!
//! Nodes of different releases must derive the same values.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use holdfast_cluster::ports::RandomSource;
use holdfast_host::certificates::read_private;
use holdfast_proto::types::NodeId;
use quinn::{
    Connecting, ConnectionError, ConnectionId, ConnectionIdGenerator, EndpointConfig, Incoming,
};
use ring::hmac::{self, HMAC_SHA256};
use zeroize::Zeroizing;

use super::QuicError;

/// The fewest characters of the secret: 128 bits in hexadecimal.
const SECRET_LENGTH_MIN: usize = 32;
const CONNECTION_ID_SIZE: usize = 16;
const TOKEN_SIZE: usize = 16;
/// Size of a reset that is sent unasked. It passes for a packet with the longest connection id, which has 41 bytes.
const RESET_SIZE: usize = 48;

thread_local! {
    /// The id for the connection that this thread is accepting. quinn passes no arguments to its generator, but calls
    /// it within [`Incoming::accept`].
    static FIRST_CONNECTION_ID: Cell<Option<ConnectionId>> = const { Cell::new(None) };
}

/// The content of `quic.reset_key`.
pub(super) struct ResetSecret(hmac::Key);

impl ResetSecret {
    pub(super) fn load(path: &Path) -> Result<ResetSecret, QuicError> {
        let setting = "reset_key";
        let text = read_private(path).map_err(|error| QuicError::Unreadable { setting, error })?;
        let text = Zeroizing::new(text);
        let secret = text.trim();
        if secret.len() < SECRET_LENGTH_MIN || !secret.is_ascii() {
            let problem = format!(
                "the secret needs at least {SECRET_LENGTH_MIN} ASCII characters: make one with \
                 `openssl rand -hex 32`, and copy it to every node"
            );
            return Err(QuicError::Unusable { setting, path: path.to_owned(), problem });
        }
        Ok(ResetSecret(hmac::Key::new(HMAC_SHA256, secret.as_bytes())))
    }

    /// Lets administrators compare the secrets of nodes without seeing them.
    pub(super) fn fingerprint(&self) -> String {
        let tag = hmac::sign(&self.0, b"fingerprint");
        tag.as_ref()[..4].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The keys for an address of `quic.listen`, which may be the wildcard on every node.
    pub(super) fn for_fixed_address(&self, node: NodeId, address: SocketAddr) -> ResetKeys {
        self.derive(&format!("node {} {address}", node.0))
    }

    /// The keys that every holder of a floating address has.
    pub(super) fn for_floating_address(&self, address: SocketAddr) -> ResetKeys {
        self.derive(&format!("floating {address}"))
    }

    fn derive(&self, scope: &str) -> ResetKeys {
        let key = |purpose| {
            let tag = hmac::sign(&self.0, format!("{purpose} {scope}").as_bytes());
            Arc::new(hmac::Key::new(HMAC_SHA256, tag.as_ref()))
        };
        ResetKeys { connection_ids: key("id"), tokens: key("token") }
    }
}

/// The keys of one socket.
#[derive(Clone)]
pub(super) struct ResetKeys {
    connection_ids: Arc<hmac::Key>,
    tokens: Arc<hmac::Key>,
}

impl ResetKeys {
    /// Settings of an endpoint that answers packets of unknown connections with resets.
    pub(super) fn endpoint_config(&self, random: Arc<dyn RandomSource>) -> EndpointConfig {
        let mut config = EndpointConfig::new(self.tokens.clone());
        config.cid_generator(move || Box::new(ConnectionIdSource(random.clone())));
        // After a failover all clients need one at once. Each is smaller than the packet that causes it.
        config.min_reset_interval(Duration::ZERO);
        config
    }

    /// Begins the handshake of a connection that [`ResetKeys::reset_packet`] can end. Its id is random if another
    /// connection on the same path still has the derived one.
    pub(super) fn accept(
        &self,
        incoming: Incoming,
        path: ClientPath,
    ) -> Result<Connecting, ConnectionError> {
        FIRST_CONNECTION_ID.set(Some(self.first_connection_id(path)));
        let connecting = incoming.accept();
        FIRST_CONNECTION_ID.set(None);
        connecting
    }

    /// The datagram that ends the connection on `path`, unless its client has changed to another id.
    pub(super) fn reset_packet(
        &self,
        path: ClientPath,
        random: &dyn RandomSource,
    ) -> [u8; RESET_SIZE] {
        let mut packet = [0; RESET_SIZE];
        random.fill(&mut packet);
        // A short header begins with the bits 01.
        packet[0] = 0x40 | (packet[0] >> 2);
        let token = hmac::sign(&self.tokens, &self.first_connection_id(path));
        packet[RESET_SIZE - TOKEN_SIZE..].copy_from_slice(&token.as_ref()[..TOKEN_SIZE]);
        packet
    }

    fn first_connection_id(&self, path: ClientPath) -> ConnectionId {
        let ends = format!("{} {} {} {}", path.address, path.port, path.client, path.client_port);
        let tag = hmac::sign(&self.connection_ids, ends.as_bytes());
        ConnectionId::new(&tag.as_ref()[..CONNECTION_ID_SIZE])
    }
}

/// Issues the derived id first, and random ones afterwards.
struct ConnectionIdSource(Arc<dyn RandomSource>);

impl ConnectionIdGenerator for ConnectionIdSource {
    fn generate_cid(&mut self) -> ConnectionId {
        FIRST_CONNECTION_ID.take().unwrap_or_else(|| {
            let mut id = [0; CONNECTION_ID_SIZE];
            self.0.fill(&mut id);
            ConnectionId::new(&id)
        })
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_SIZE
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
