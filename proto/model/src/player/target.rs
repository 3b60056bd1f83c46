//! The server under test, and logons to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::connection::{ClientConnection, ConnectionMonitor, MacReconnect};
use holdfast_client::{
    ClientOffer, LogonAttempt, LogonError, RandomSource, RawResponse, ShareSession, SmbConnection,
};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::msg::Envelope;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::types::{ClientGuid, FileTime, Guid, SessionId};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::operation::ShareKind;

/// A server, and how long its clients wait.
#[derive(Clone)]
pub struct TargetServer {
    pub nodes: Vec<SocketAddr>,
    /// Shares that all contain the directory in which histories are played.
    pub shares: Vec<TargetShare>,
    pub user: String,
    pub domain: String,
    pub password: String,
    /// The source of keys and GUIDs.
    pub fill_random: fn(&mut [u8]),
    /// For a server that is slow at known times: how long until the next one. The first of overlapping requests waits for it.
    pub time_until_slow: Option<fn() -> Duration>,
    pub timeouts: PlayerTimeouts,
}

#[derive(Clone, Debug)]
pub struct TargetShare {
    pub name: String,
    pub kind: ShareKind,
    /// The path of the share's root in the first share, with backslashes. Empty unless the share is nested.
    pub root: String,
}

impl TargetShare {
    /// A path of the first share as this one has it.
    pub fn path_of<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.root).unwrap_or(path).trim_start_matches('\\')
    }
}

#[derive(Clone, Copy, Debug)]
pub struct PlayerTimeouts {
    /// The wait for a message that the server may send, but need not.
    pub grace: Duration,
    /// The wait for a message that the server must send. If nodes may fail, the client then tries another one.
    pub response: Duration,
    /// The duration of a history after which the server's timeouts may run out. The model knows no time.
    pub history: Duration,
}

impl PlayerTimeouts {
    /// The time for which a server is asked to keep a disconnected open.
    pub fn handle_timeout(&self) -> Duration {
        self.history + self.response
    }
}

/// Why a client has no session.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("cannot connect to {0}: {1}")]
    Socket(SocketAddr, std::io::Error),
    #[error("{0} does not answer the logon, or does not speak SMB 3")]
    NoResponse(SocketAddr),
    #[error("{0} refuses the logon: {1}")]
    Refused(SocketAddr, NtStatus),
    #[error("{0} does not know the user, and offers only a guest session")]
    Guest(SocketAddr),
}

/// A connection with a session and a tree connect. It is closed when it is dropped.
pub(super) struct LoggedOnConnection {
    pub connection: ClientConnection,
    pub logged_on: ShareSession,
}

impl LoggedOnConnection {
    /// True if another connection can be bound to the session.
    pub fn allows_binding(&self) -> bool {
        self.logged_on.server.capabilities.contains(GlobalCapabilities::MULTI_CHANNEL)
    }

    pub fn envelope(&self) -> Envelope {
        Envelope {
            session: self.logged_on.session,
            tree: self.logged_on.tree,
            ..Envelope::default()
        }
    }
}

impl Drop for LoggedOnConnection {
    fn drop(&mut self) {
        self.connection.close();
    }
}

/// The client, node and share of one logon.
pub(super) struct LogonParameters<'a> {
    pub node: usize,
    pub share: usize,
    pub client_guid: ClientGuid,
    /// The client's last session. A logon replaces it, even if it fails later.
    pub session: &'a mut SessionId,
    pub channel: ChannelRole<'a>,
    pub is_mac: bool,
}

/// What a connection is to its session.
#[derive(Clone, Copy)]
pub(super) enum ChannelRole<'a> {
    Only,
    /// The channel of the logon. Another one may be bound later.
    First,
    /// A further channel of the session of this connection.
    Second(&'a LoggedOnConnection),
}

struct KeyRandom(fn(&mut [u8]));

impl RandomSource for KeyRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.0(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

impl TargetServer {
    pub(super) fn new_guid(&self) -> Guid {
        let mut guid = Guid::ZERO;
        (self.fill_random)(&mut guid.0);
        guid
    }

    pub(super) fn share(&self, index: usize) -> &TargetShare {
        &self.shares[index % self.shares.len()]
    }

    pub(super) async fn log_on(
        &self,
        login: LogonParameters<'_>,
        watcher: Arc<dyn ConnectionMonitor>,
        observer: impl Fn(RawResponse) + Send + Sync + 'static,
    ) -> Result<LoggedOnConnection, ConnectError> {
        let address = self.nodes[login.node % self.nodes.len()];
        let response_timeout = self.timeouts.response;
        let connect = async {
            let stream = timeout(response_timeout, TcpStream::connect(address)).await??;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        let stream = connect.await.map_err(|error| ConnectError::Socket(address, error))?;
        let connection = ClientConnection::with_observer(stream, watcher, observer);
        let (previous_session, bind_to_session) = match login.channel {
            ChannelRole::Only | ChannelRole::First => (*login.session, SessionId(0)),
            ChannelRole::Second(first) => {
                connection.prepare_binding(&first.connection);
                (SessionId(0), first.logged_on.session)
            }
        };
        let mut logon = LogonAttempt {
            user: &self.user,
            password: &self.password,
            share: &self.share(login.share).name,
            offer: ClientOffer {
                server: &address.ip().to_string(),
                domain: &self.domain,
                ciphers: &[Cipher::Aes128Gcm, Cipher::Aes128Ccm],
                multichannel: !matches!(login.channel, ChannelRole::Only),
                expects_cluster: false,
                ..ClientOffer::FOR_CLUSTER
            },
            workstation: "MODEL",
            client_guid: login.client_guid,
            previous_session,
            bind_to_session,
            prefers_gmac: false,
            time: FileTime(0),
            negotiate_timeout: response_timeout,
            response_timeout,
        };
        if login.is_mac && previous_session != SessionId(0) {
            connection.prepare_mac_reconnect(MacReconnect::default());
            logon.offer = logon.offer.of_reconnecting_mac();
        }
        match logon.run(&connection, &mut KeyRandom(self.fill_random), login.session).await {
            Ok(logged_on) => Ok(LoggedOnConnection { connection, logged_on }),
            Err(error) => {
                connection.close();
                Err(match error {
                    LogonError::Refused(_, status) => ConnectError::Refused(address, status),
                    LogonError::Guest => ConnectError::Guest(address),
                    LogonError::NoResponse | LogonError::NoCipher => {
                        ConnectError::NoResponse(address)
                    }
                })
            }
        }
    }
}
