//! The second half of a handover at its source, from which there is no way back.
//!
//! The sessions move while the address is still here, so that the kernel acknowledges what clients send meanwhile. Only the move
//! of the sockets loses segments.

use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::{ClusterCommand, Command, NodeIncarnation};
use holdfast_cluster::gap::{self, HandoverStep};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::{AddressDestination, OwnerPhase, limits};
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::{SessionId, VolumeId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::freeze::{Frozen, freeze};
use super::group::Group;
use super::target::{Cargo, HandoverError, Target};
use super::{DepartureStage, EntranceClaim, POLL_INTERVAL};
use crate::Node;
use crate::connection::Entrance;
use crate::opens::end::end_unserved_session;
use crate::request::submit::submit_until_decided;

/// Sessions are added to an entry until it has this many opens. Commands of other clients wait behind these entries.
const OPENS_PER_ENTRY: usize = 4_096;
/// How long clients wait for the next owner of their volume. A Mac waits 35 s for a response.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(30);
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Destination {
    pub target: Target,
    /// If set, the connections go to whichever node serves this volume next, which may be this one.
    pub moving_volume: Option<VolumeId>,
}

/// A session as it was when it left this node's table.
struct LeavingSession {
    id: SessionId,
    moves: u32,
    opens: usize,
}

struct Transfer {
    node: Arc<Node>,
    claim: EntranceClaim,
    destination: Destination,
    frozen: Frozen,
    sessions: Vec<LeavingSession>,
}

/// Hands groups over that are at rest. The address stays until `sealed`, for the connections that do not move.
pub(super) async fn run(
    claim: EntranceClaim,
    destination: Destination,
    groups: Vec<Group>,
    sealed: Arc<OnceSignal>,
) {
    let node = Arc::clone(&claim.node);
    let started_at = Instant::now();
    let frozen = freeze(&node, groups).await;
    let sessions = frozen.parcels.iter().flat_map(|parcel| &parcel.sessions);
    let sessions = Vec::from_iter(sessions.map(|session| LeavingSession {
        id: SessionId(session.id),
        moves: session.moves,
        opens: session.opens.len(),
    }));
    let mut transfer = Transfer { node, claim, destination, frozen, sessions };
    gap::pass_handover(HandoverStep::Detached).await;
    let result = transfer.move_all(&sealed).await;
    let entrance = transfer.claim.entrance;
    match &result {
        Ok(0) => {}
        Ok(connections) => {
            transfer.node.handovers.moved_count.fetch_add(*connections as u64, Ordering::Relaxed);
            let to = transfer.destination.target.incarnation.node;
            info!(?entrance, %to, connections, took = ?started_at.elapsed(), "handed connections over");
        }
        Err(error) => {
            warn!(?entrance, %error, "a handover has failed: its clients have to reconnect")
        }
    }
    transfer.clean_up(result.is_ok()).await;
}

impl Transfer {
    /// Returns the number of connections that have moved.
    async fn move_all(&mut self, sealed: &OnceSignal) -> Result<usize, HandoverError> {
        if self.sessions.is_empty() && self.destination.moving_volume.is_some() {
            // Only suspended sessions let a volume leave before its address.
            return Ok(0);
        }
        self.submit_for_all(|sessions| Command::SuspendSessions { sessions }).await?;
        self.claim.set_stage(DepartureStage::Suspended);
        gap::pass_handover(HandoverStep::Suspended).await;
        if let Some(volume) = self.destination.moving_volume {
            self.offer_to_next_owner(volume).await?;
        }
        self.send_parcels().await?;
        gap::pass_handover(HandoverStep::StateSent).await;
        let to = self.destination.target.incarnation;
        self.submit_for_all(|sessions| Command::MoveSessions { sessions, to }).await?;
        gap::pass_handover(HandoverStep::Moved).await;
        sealed.wait().await;
        self.remove_address().await?;
        gap::pass_handover(HandoverStep::AddressRemoved).await;
        self.add_latecomers().await?;
        self.send_sockets().await
    }

    /// Submits a command for each batch of sessions, all at once.
    async fn submit_for_all(
        &self,
        command: impl Fn(Vec<SessionId>) -> Command,
    ) -> Result<(), HandoverError> {
        let mut batches: Vec<Vec<SessionId>> = Vec::new();
        let mut opens = 0;
        for session in &self.sessions {
            match batches.last_mut() {
                Some(batch)
                    if batch.len() < limits::HANDOVER_SESSIONS && opens < OPENS_PER_ENTRY =>
                {
                    batch.push(session.id);
                    opens += session.opens;
                }
                _ => {
                    batches.push(vec![session.id]);
                    opens = session.opens;
                }
            }
        }
        let submit = |batch| submit_until_decided(&self.node, command(batch), "a handover");
        let outcomes = join_all(batches.into_iter().map(submit)).await;
        let is_done = outcomes.iter().all(|outcome| *outcome == Some(Outcome::Done));
        is_done.then_some(()).ok_or(HandoverError::Log)
    }

    async fn offer_to_next_owner(&mut self, volume: VolumeId) -> Result<(), HandoverError> {
        let owner = async {
            loop {
                if let Some(owner) = self.next_owner(volume)? {
                    return Ok(owner);
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let owner =
            timeout(VOLUME_TIMEOUT, owner).await.unwrap_or(Err(HandoverError::VolumeUnserved))?;
        self.destination.target = Target::new(&self.node, owner);
        let cargo = Cargo {
            entrance: self.claim.entrance,
            connections: self.frozen.sockets.len(),
            sessions: self.sessions.len(),
        };
        self.destination.target.offer(&self.node, cargo, true).await.map(drop)
    }

    /// The incarnation that serves the volume and can get the entrance. Fails if there will be none.
    fn next_owner(&self, volume: VolumeId) -> Result<Option<NodeIncarnation>, HandoverError> {
        let state = self.node.cluster.state();
        let owner = state.moving_volume(volume).and_then(|volume| volume.owner);
        let owner = owner.filter(|_| !self.node.cluster.node_lease().is_fenced());
        let owner = owner.ok_or(HandoverError::VolumeUnserved)?;
        let can_get_entrance = match self.claim.entrance {
            Entrance::Address(address) if !state.has_suspended_sessions_at(address) => {
                return Err(HandoverError::Log);
            }
            Entrance::Address(_) => state.addresses().is_eligible(owner.incarnation),
            Entrance::Relay => true,
        };
        Ok((owner.phase == OwnerPhase::Serving && can_get_entrance).then_some(owner.incarnation))
    }

    async fn send_parcels(&mut self) -> Result<(), HandoverError> {
        self.destination.target.send(&self.node, take(&mut self.frozen.parcels).into_iter()).await
    }

    async fn remove_address(&self) -> Result<(), HandoverError> {
        let Entrance::Address(address) = self.claim.entrance else { return Ok(()) };
        if self.destination.moving_volume.is_none() {
            // An administrator may have named another node since the offer.
            move_address(&self.node, address, self.destination.target.incarnation).await?;
        }
        self.claim.set_stage(DepartureStage::Exporting);
        let removed = async {
            while self.node.addresses.assigned().contains(&address) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(ADDRESS_TIMEOUT, removed).await.map_err(|_| HandoverError::AddressStays)
    }

    /// Connections that were accepted during the pause have no session, and so need no entry in the log.
    async fn add_latecomers(&mut self) -> Result<(), HandoverError> {
        let mut connections = self.node.connections_at(self.claim.entrance);
        connections.retain(|connection| {
            connection.transit.is_leaving() && !connection.transit.is_detached()
        });
        let latecomers = freeze(&self.node, Group::all_of(connections)).await;
        self.frozen.parcels = latecomers.parcels;
        self.frozen.sockets.extend(latecomers.sockets);
        self.send_parcels().await
    }

    async fn send_sockets(&mut self) -> Result<usize, HandoverError> {
        let mover = &self.node.handovers.ports().mover;
        let mut guards = Vec::new();
        let sockets = take(&mut self.frozen.sockets).into_iter();
        let open = sockets.filter(|(connection, _)| !connection.is_closed());
        let parcels = open.filter_map(|(connection, socket)| {
            let close = |error: &_| connection.close(&format!("its socket cannot move: {error}"));
            let exported = mover.export(socket).inspect_err(close).ok()?;
            guards.push(exported.guard);
            let socket = pb::Socket { connection: connection.id.0, state: Some(exported.state) };
            Some(pb::Parcel { sockets: vec![socket], ..pb::Parcel::default() })
        });
        self.destination.target.send(&self.node, parcels).await?;
        gap::pass_handover(HandoverStep::SocketsSent).await;
        self.destination.target.finish(&self.node).await?;
        gap::pass_handover(HandoverStep::Finished).await;
        Ok(guards.len())
    }

    /// Forgets what has moved, and ends what has not as if its connection was lost.
    async fn clean_up(self, has_succeeded: bool) {
        let Transfer { node, claim, destination, frozen, sessions } = self;
        let Frozen { parcels, sockets, claims } = frozen;
        drop((parcels, sockets));
        let state = node.cluster.state();
        let own = node.cluster.incarnation();
        let unmoved = sessions.iter().filter(|session| {
            let record = state.session(session.id);
            record.is_some_and(|record| record.incarnation == own && record.moves == session.moves)
        });
        let ends = Vec::from_iter(
            unmoved.map(|session| end_unserved_session(Arc::clone(&node), session.id)),
        );
        drop(state);
        let cancel = async {
            if !has_succeeded {
                destination.target.cancel(&node).await;
            }
        };
        tokio::join!(biased; join_all(ends), cancel);
        let entrance = claim.entrance;
        drop((claims, claim));
        for connection in node.connections_left_at(entrance) {
            match connection.transit.is_detached() {
                // A close would make this node repeat break notifications that have moved with the socket.
                true => node.remove_connection(connection.id),
                false => connection.close("it has come too late for a handover"),
            }
        }
    }
}

/// Makes `target` the next holder of an address of this node.
pub(super) async fn move_address(
    node: &Node,
    address: IpAddr,
    target: NodeIncarnation,
) -> Result<(), HandoverError> {
    let state = node.cluster.state();
    let record = state.addresses().get(address);
    let record = record.filter(|record| record.holder == Some(node.cluster.incarnation()));
    if record.ok_or(HandoverError::Log)?.moving_to == Some(AddressDestination::Node(target.node)) {
        return Ok(());
    }
    drop(state);
    let command = Command::Cluster(ClusterCommand::MoveAddress { address, to: target.node });
    let is_done = node.cluster.submit(command).await == Ok(Outcome::Done);
    is_done.then_some(()).ok_or(HandoverError::Log)
}
