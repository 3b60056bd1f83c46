//! A connection that has logged on, with a tree connect to a share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{ClientOffer, NoResponse, RandomSource, ShareSession, SmbConnection};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_proto::types::{ClientGuid, FileTime, SessionId};
use parking_lot::Mutex;

use super::PASSWORD;
use super::connection::SimConnection;
use super::leases::LeaseCache;
use super::segments::FrameSegmenter;
use crate::event::SimClientId;
use crate::shared_recorder::SharedRecorder;

/// A connection with a session and a share.
pub struct ClientSession {
    pub connection: SimConnection,
    pub session: SessionId,
    pub tree: u32,
    /// Number of the node, from 1.
    pub node: u64,
}

/// Credentials and options of a logon.
pub struct SimLogon<'a> {
    pub client: SimClientId,
    pub client_guid: ClientGuid,
    pub recorder: &'a Arc<SharedRecorder>,
    pub leases: &'a Arc<Mutex<LeaseCache>>,
    /// The session that was lost with the last connection; 0 for none.
    pub previous_session: SessionId,
    /// The connection and session to which this one is added as a further channel.
    pub bind_to: Option<(&'a SimConnection, SessionId)>,
    /// Name of the share to connect to.
    pub share: String,
    pub user: &'static str,
    /// Seed for frames that are split and joined at random. None sends each frame by itself.
    pub segment_seed: Option<u64>,
    pub timeout: Duration,
}

/// The simulator's random numbers for the client's keys.
struct KeyRandom<'a>(&'a mut SimRandom);

impl RandomSource for KeyRandom<'_> {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }
}

impl SimLogon<'_> {
    /// Logs on at `node` and connects to the share. If the server created a session, `created_session` is its id,
    /// even if a later step fails.
    pub async fn run(
        &self,
        node: u64,
        address: SocketAddr,
        random: &mut SimRandom,
        created_session: &mut SessionId,
    ) -> Result<ClientSession, NoResponse> {
        let connection = SimConnection::open(
            address,
            self.timeout,
            self.client,
            self.recorder.clone(),
            self.leases.clone(),
            FrameSegmenter::new(self.segment_seed),
        )
        .await?;
        if let Some((first, _)) = self.bind_to {
            connection.share_key_of(first);
        }
        let logon = holdfast_client::LogonAttempt {
            user: self.user,
            password: PASSWORD,
            share: &self.share,
            offer: ClientOffer::FOR_CLUSTER,
            workstation: "SIM",
            client_guid: self.client_guid,
            previous_session: self.previous_session,
            bind_to_session: self.bind_to.map_or(SessionId(0), |(_, session)| session),
            // Half of the clients support GMAC.
            prefers_gmac: self.client.0.is_multiple_of(2),
            time: FileTime(134_000_000_000_000_000 + self.recorder.now().as_nanos() as u64 / 100),
            negotiate_timeout: self.timeout,
            response_timeout: self.timeout,
        };
        match logon.run(&connection, &mut KeyRandom(random), created_session).await {
            Ok(ShareSession { session, tree, .. }) => {
                Ok(ClientSession { connection, session, tree, node })
            }
            Err(_) => {
                connection.close();
                Err(NoResponse)
            }
        }
    }
}
