//! The account of a client, its logon, and the connection that results from it.

use std::time::Duration;

use holdfast_client::connection::ClientConnection;
use holdfast_client::{ClientOffer, LogonAttempt};
use holdfast_proto::types::{ClientGuid, FileTime, SessionId};

/// Time in the client's NTLM message. Any value will do: the server sends its own with the challenge.
const ARBITRARY_TIME: FileTime = FileTime(134_000_000_000_000_000);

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

    /// The first logon of a client at a node of a cluster. `timeout` limits the wait for each response.
    pub fn logon_attempt(&self, client_guid: ClientGuid, timeout: Duration) -> LogonAttempt<'_> {
        LogonAttempt {
            user: &self.user,
            password: &self.password,
            share: &self.share,
            offer: ClientOffer::FOR_CLUSTER,
            workstation: "RUNNER",
            client_guid,
            previous_session: SessionId(0),
            bind_to_session: SessionId(0),
            prefers_gmac: false,
            time: ARBITRARY_TIME,
            negotiate_timeout: timeout,
            response_timeout: timeout,
        }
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
