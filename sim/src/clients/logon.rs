//! A connection that has logged on, with a tree connect to a share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Exchange, LoggedOn, NoAnswer, Offer, Random};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_proto::types::{ClientGuid, FileTime, SessionId};
use parking_lot::Mutex;

use super::PASSWORD;
use super::connection::Connection;
use super::leases::Leases;
use super::segments::Segments;
use crate::event::ClientId;
use crate::shared_recorder::SharedRecorder;

/// A connection with a session and a share.
pub struct Link {
    pub connection: Connection,
    pub session: SessionId,
    pub tree: u32,
    /// Number of the node, from 1.
    pub node: u64,
}

/// Credentials and options of a logon.
pub struct Logon<'a> {
    pub client: ClientId,
    pub client_guid: ClientGuid,
    pub recorder: &'a Arc<SharedRecorder>,
    pub leases: &'a Arc<Mutex<Leases>>,
    /// The session that was lost with the last connection; 0 for none.
    pub previous: SessionId,
    /// The connection and session to which this one is added as a further channel.
    pub binds: Option<(&'a Connection, SessionId)>,
    /// Name of the share to connect to.
    pub share: String,
    pub user: &'static str,
    /// Seed for frames that are split and joined at random. None sends each frame by itself.
    pub torn: Option<u64>,
    pub limit: Duration,
}

/// The simulator's random numbers for the client's keys.
struct Keys<'a>(&'a mut SimRandom);

impl Random for Keys<'_> {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }
}

impl Logon<'_> {
    /// Logs on at `node` and connects to the share. If the server created a session, `made` is its id, even if
    /// a later step fails.
    pub async fn run(
        &self,
        node: u64,
        address: SocketAddr,
        random: &mut SimRandom,
        made: &mut SessionId,
    ) -> Result<Link, NoAnswer> {
        let connection = Connection::open(
            address,
            self.limit,
            self.client,
            self.recorder.clone(),
            self.leases.clone(),
            Segments::new(self.torn),
        )
        .await?;
        if let Some((first, _)) = self.binds {
            connection.share_key_of(first);
        }
        let logon = holdfast_client::Logon {
            user: self.user,
            password: PASSWORD,
            share: &self.share,
            offer: Offer::TO_CLUSTER,
            workstation: "SIM",
            client_guid: self.client_guid,
            previous: self.previous,
            binds: self.binds.map_or(SessionId(0), |(_, session)| session),
            // Half of the clients support GMAC.
            gmac: self.client.0 % 2 == 0,
            time: FileTime(134_000_000_000_000_000 + self.recorder.now().as_nanos() as u64 / 100),
            connect: self.limit,
            limit: self.limit,
        };
        match logon.run(&connection, &mut Keys(random), made).await {
            Ok(LoggedOn { session, tree, .. }) => Ok(Link { connection, session, tree, node }),
            Err(_) => {
                connection.close();
                Err(NoAnswer)
            }
        }
    }
}
