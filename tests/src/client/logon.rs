//! A connection that has logged on, with a tree connect to the share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::connection::{ClientConnection, ConnectionMonitor, LeaseCache};
use holdfast_client::{ClientOffer, NoResponse, ShareSession, SmbConnection};
use holdfast_proto::types::{ClientGuid, FileTime, SessionId};
use parking_lot::Mutex;

use crate::random::SeededRandom;

/// The credentials of a client, and its share.
#[derive(Clone, Debug)]
pub struct TestAccount {
    pub user: String,
    pub password: String,
    pub share: String,
}

impl TestAccount {
    /// The account that clusters of the runners have.
    pub fn standard() -> TestAccount {
        let [user, password, share] = ["test", "a password", "demo"].map(str::to_owned);
        TestAccount { user, password, share }
    }
}

/// A connection with a session and a share.
pub struct ShareConnection {
    pub connection: ClientConnection,
    pub session: SessionId,
    pub tree: u32,
    /// Number of the node, from 1.
    pub node: u64,
    /// The node's wall clock when the connection was made.
    pub clock: FileTime,
}

/// One attempt to log on.
pub struct LogonAttempt<'a> {
    pub account: &'a TestAccount,
    pub client_guid: ClientGuid,
    pub watcher: &'a Arc<dyn ConnectionMonitor>,
    pub leases: &'a Arc<Mutex<LeaseCache>>,
    /// The session that was lost with the last connection; 0 for none.
    pub previous_session: SessionId,
    /// Offer AES-GMAC before AES-CMAC.
    pub gmac: bool,
    /// Time limit for the TCP connection, and for the response to NEGOTIATE. A host accepts connections even if
    /// its server process is stopped.
    pub connect_timeout: Duration,
    /// Time limit for each later response.
    pub response_timeout: Duration,
    /// True if the connection does not check by itself whether the path is lost.
    pub is_keepalive_disabled: bool,
}

/// Time in the client's NTLM message. Any value will do: the server sends its own with the challenge.
const ARBITRARY_TIME: FileTime = FileTime(134_000_000_000_000_000);

impl LogonAttempt<'_> {
    /// Logs on at `node` and connects to the share. If the server created a session, `created_session` is its id, even if
    /// a later step fails.
    pub async fn run(
        &self,
        node: u64,
        address: SocketAddr,
        random: &mut SeededRandom,
        created_session: &mut SessionId,
    ) -> Result<ShareConnection, NoResponse> {
        let watcher = self.watcher.clone();
        let leases = self.leases.clone();
        let connection = ClientConnection::open(
            address,
            self.connect_timeout,
            self.is_keepalive_disabled,
            watcher,
            leases,
        )
        .await
        .map_err(|_| NoResponse)?;
        let logon = holdfast_client::LogonAttempt {
            user: &self.account.user,
            password: &self.account.password,
            share: &self.account.share,
            offer: ClientOffer::FOR_CLUSTER,
            workstation: "RUNNER",
            client_guid: self.client_guid,
            previous_session: self.previous_session,
            bind_to_session: SessionId(0),
            prefers_gmac: self.gmac,
            time: ARBITRARY_TIME,
            negotiate_timeout: self.connect_timeout,
            response_timeout: self.response_timeout,
        };
        match logon.run(&connection, random, created_session).await {
            Ok(ShareSession { session, tree, server, .. }) => {
                Ok(ShareConnection { connection, session, tree, node, clock: server.server_time })
            }
            Err(_) => {
                connection.close();
                Err(NoResponse)
            }
        }
    }
}
