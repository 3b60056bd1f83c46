//! The server under test, and logons to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::connection::{Connection, Watcher};
use holdfast_client::{Answer, Exchange, LoggedOn, Logon, LogonError, Offer, Random};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::msg::Envelope;
use holdfast_proto::types::{ClientGuid, FileTime, Guid, SessionId};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A server, and how long its clients wait.
#[derive(Clone)]
pub struct Target {
    pub nodes: Vec<SocketAddr>,
    /// Shares of the same directory.
    pub shares: Vec<Share>,
    pub user: String,
    pub domain: String,
    pub password: String,
    /// The source of keys and GUIDs.
    pub fill_random: fn(&mut [u8]),
    pub limits: Limits,
}

#[derive(Clone, Debug)]
pub struct Share {
    pub name: String,
    pub continuously_available: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The wait for a message that the server may send, but need not.
    pub grace: Duration,
    /// The wait for a message that the server must send. If nodes may fail, the client then tries another one.
    pub response: Duration,
    /// The duration of a history after which the server's timeouts may run out. The model knows no time.
    pub history: Duration,
}

impl Limits {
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
    NoAnswer(SocketAddr),
    #[error("{0} refuses the logon: {1}")]
    Refused(SocketAddr, NtStatus),
    #[error("{0} does not know the user, and offers only a guest session")]
    Guest(SocketAddr),
}

/// A connection with a session and a tree connect. It is closed when it is dropped.
pub(super) struct Link {
    pub connection: Connection,
    pub logged_on: LoggedOn,
}

impl Link {
    pub fn envelope(&self) -> Envelope {
        Envelope {
            session: self.logged_on.session,
            tree: self.logged_on.tree,
            ..Envelope::default()
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.connection.close();
    }
}

/// The client, node and share of one logon.
pub(super) struct Login<'a> {
    pub node: usize,
    pub share: usize,
    pub client_guid: ClientGuid,
    /// The client's last session. A logon replaces it, even if it fails later.
    pub session: &'a mut SessionId,
}

struct Keys(fn(&mut [u8]));

impl Random for Keys {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.0(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

impl Target {
    pub(super) fn new_guid(&self) -> Guid {
        let mut guid = Guid::ZERO;
        (self.fill_random)(&mut guid.0);
        guid
    }

    pub(super) fn share(&self, index: usize) -> &Share {
        &self.shares[index % self.shares.len()]
    }

    pub(super) async fn log_on(
        &self,
        login: Login<'_>,
        watcher: Arc<dyn Watcher>,
        observer: impl Fn(Answer) + Send + Sync + 'static,
    ) -> Result<Link, ConnectError> {
        let address = self.nodes[login.node % self.nodes.len()];
        let limit = self.limits.response;
        let connect = async {
            let stream = timeout(limit, TcpStream::connect(address)).await??;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        let stream = connect.await.map_err(|error| ConnectError::Socket(address, error))?;
        let connection = Connection::observed(stream, watcher, observer);
        let logon = Logon {
            user: &self.user,
            password: &self.password,
            share: &self.share(login.share).name,
            offer: Offer {
                server: &address.ip().to_string(),
                domain: &self.domain,
                ciphers: &[Cipher::Aes128Gcm, Cipher::Aes128Ccm],
                is_to_cluster: false,
                ..Offer::TO_CLUSTER
            },
            workstation: "MODEL",
            client_guid: login.client_guid,
            previous: *login.session,
            binds: SessionId(0),
            gmac: false,
            time: FileTime(0),
            connect: limit,
            limit,
        };
        match logon.run(&connection, &mut Keys(self.fill_random), login.session).await {
            Ok(logged_on) => Ok(Link { connection, logged_on }),
            Err(error) => {
                connection.close();
                Err(match error {
                    LogonError::Refused(_, status) => ConnectError::Refused(address, status),
                    LogonError::Guest => ConnectError::Guest(address),
                    LogonError::NoAnswer | LogonError::NoCipher => ConnectError::NoAnswer(address),
                })
            }
        }
    }
}
