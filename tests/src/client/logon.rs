//! A connection that has logged on, with a tree connect to the share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::connection::{Connection, Leases, Watcher};
use holdfast_client::{Exchange, LoggedOn, NoAnswer, Offer};
use holdfast_proto::types::{ClientGuid, FileTime, SessionId};
use parking_lot::Mutex;

use crate::random::Random;

/// The credentials of a client, and its share.
#[derive(Clone, Debug)]
pub struct Account {
    pub user: String,
    pub password: String,
    pub share: String,
}

impl Account {
    /// The account that clusters of the runners have.
    pub fn of_runners() -> Account {
        let [user, password, share] = ["test", "a password", "demo"].map(str::to_owned);
        Account { user, password, share }
    }
}

/// A connection with a session and a share.
pub struct Link {
    pub connection: Connection,
    pub session: SessionId,
    pub tree: u32,
    /// Number of the node, from 1.
    pub node: u64,
    /// The node's wall clock when the connection was made.
    pub clock: FileTime,
}

/// One attempt to log on.
pub struct Logon<'a> {
    pub account: &'a Account,
    pub client_guid: ClientGuid,
    pub watcher: &'a Arc<dyn Watcher>,
    pub leases: &'a Arc<Mutex<Leases>>,
    /// The session that was lost with the last connection; 0 for none.
    pub previous: SessionId,
    /// Offer AES-GMAC before AES-CMAC.
    pub gmac: bool,
    /// Time limit for the TCP connection, and for the response to NEGOTIATE. A host accepts connections even if
    /// its server process is stopped.
    pub connect: Duration,
    /// Time limit for each later response.
    pub limit: Duration,
    /// True if the connection does not check by itself whether the path is lost.
    pub patient: bool,
}

/// Time in the client's NTLM message. Any value will do: the server sends its own with the challenge.
const SOME_TIME: FileTime = FileTime(134_000_000_000_000_000);

impl Logon<'_> {
    /// Logs on at `node` and connects to the share. If the server created a session, `made` is its id, even if
    /// a later step fails.
    pub async fn run(
        &self,
        node: u64,
        address: SocketAddr,
        random: &mut Random,
        made: &mut SessionId,
    ) -> Result<Link, NoAnswer> {
        let watcher = self.watcher.clone();
        let leases = self.leases.clone();
        let connection = Connection::open(address, self.connect, self.patient, watcher, leases)
            .await
            .map_err(|_| NoAnswer)?;
        let logon = holdfast_client::Logon {
            user: &self.account.user,
            password: &self.account.password,
            share: &self.account.share,
            offer: Offer::TO_CLUSTER,
            workstation: "RUNNER",
            client_guid: self.client_guid,
            previous: self.previous,
            binds: SessionId(0),
            gmac: self.gmac,
            time: SOME_TIME,
            connect: self.connect,
            limit: self.limit,
        };
        match logon.run(&connection, random, made).await {
            Ok(LoggedOn { session, tree, server, .. }) => {
                Ok(Link { connection, session, tree, node, clock: server.clock })
            }
            Err(_) => {
                connection.close();
                Err(NoAnswer)
            }
        }
    }
}
