//! The target's side of a handover: answers the source's requests, and decides when the connections are served or dropped.

use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::encoding::{EncodingError, ProtobufCodec, required};
use holdfast_cluster::peer::SecretBytes;
use holdfast_cluster::task;
use holdfast_proto::pb::handover::{self as pb, request::Kind};
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::arrived::Arrived;
use super::{FORMAT, POLL_INTERVAL};
use crate::connection::Entrance;
use crate::ports::PeerReply;
use crate::{Node, limits};

/// A handover is given up if its source is silent for this long, or its address does not come.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Several channels of one session can each have a full outbox.
const PARCEL_BYTES_MAX: usize = 1 << 30;

/// Why this node does not carry a request out. The text is for administrators.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("it takes no such connections (smb.handover, and its log at the start)")]
    Disabled,
    #[error("its program is older")]
    Format,
    #[error("it has restarted")]
    Restarted,
    #[error("it is not in service")]
    OutOfService,
    #[error("it has no room for that many clients")]
    NoRoom,
    #[error("it has given the handover up")]
    GivenUp,
    #[error("a message is malformed: {0}")]
    Malformed(#[from] EncodingError),
}

impl From<prost::DecodeError> for Refusal {
    fn from(error: prost::DecodeError) -> Refusal {
        EncodingError::Malformed(error.to_string()).into()
    }
}

pub(super) struct Arrival {
    source: NodeIncarnation,
    entrance: Entrance,
    /// Locked while a request is carried out. None once the handover has ended.
    progress: Mutex<Option<Progress>>,
}

struct Progress {
    arrived: Arrived,
    /// The pieces of the next parcel.
    pieces: Vec<u8>,
    last_request_at: Instant,
    is_finished: bool,
    is_cancelled: bool,
}

/// Carries out one request of a source.
pub(crate) async fn receive(
    node: &Arc<Node>,
    source: NodeIncarnation,
    step: SecretBytes,
) -> PeerReply {
    let reply = match carry_out(node, source, step).await {
        Ok(volumes) => pb::Reply { refusal: String::new(), volumes },
        Err(refusal) => pb::Reply { refusal: refusal.to_string(), volumes: Vec::new() },
    };
    PeerReply::Examined(reply.encode_to_vec().into())
}

/// Returns the volumes for the reply.
async fn carry_out(
    node: &Arc<Node>,
    source: NodeIncarnation,
    step: SecretBytes,
) -> Result<Vec<u64>, Refusal> {
    let request = pb::Request::decode(step.0)?;
    if request.format > FORMAT {
        return Err(Refusal::Format);
    }
    if required::<NodeIncarnation>(request.target, "target")? != node.cluster.incarnation() {
        return Err(Refusal::Restarted);
    }
    let kind = request.kind.ok_or(EncodingError::Missing("kind"))?;
    if let Kind::Offer(offer) = kind {
        return accept(node, source, request.id, offer);
    }
    let arrival = node.handovers.arrivals.lock().get(&request.id).cloned();
    let arrival = arrival.filter(|arrival| arrival.source == source).ok_or(Refusal::GivenUp)?;
    node.cluster.wait_applied(request.applied_index).await;
    let mut progress = arrival.progress.lock().await;
    let progress = progress.as_mut().ok_or(Refusal::GivenUp)?;
    match kind {
        Kind::Piece(piece) if progress.pieces.len() + piece.data.len() > PARCEL_BYTES_MAX => {
            return Err(Refusal::NoRoom);
        }
        Kind::Piece(piece) => {
            progress.pieces.extend_from_slice(&piece.data);
            if piece.is_last {
                // From a slice, so that no field keeps the whole parcel in memory.
                let parcel = pb::Parcel::decode(&take(&mut progress.pieces)[..])?;
                progress.arrived.add(node, source, parcel).await?;
            }
        }
        Kind::Finish(_) => progress.is_finished = true,
        Kind::Cancel(_) | Kind::Offer(_) => progress.is_cancelled = true,
    }
    progress.last_request_at = Instant::now();
    Ok(Vec::new())
}

fn accept(
    node: &Arc<Node>,
    source: NodeIncarnation,
    id: u64,
    offer: pb::Offer,
) -> Result<Vec<u64>, Refusal> {
    let address = offer.address.map(IpAddr::from_pb).transpose()?;
    let ports = node.handovers.ports.get();
    ports
        .filter(|ports| ports.mover.relays().is_empty() == address.is_some())
        .ok_or(Refusal::Disabled)?;
    let fits = |present: usize, offered: u64, limit: usize| {
        offered <= limit.saturating_sub(present) as u64
    };
    let has_room = fits(node.connections.lock().len(), offer.connections, limits::CONNECTIONS_MAX)
        && fits(node.sessions.len(), offer.sessions, limits::SESSIONS_MAX)
        && node.descriptors.has_room_for_connections(offer.connections as usize);
    if !has_room {
        return Err(Refusal::NoRoom);
    }
    // Locked before the check: a drain that begins now either is seen, or waits for the arrival.
    let mut arrivals = node.handovers.arrivals.lock();
    if node.service.is_draining() || node.rejects_clients() && !node.is_standby() {
        return Err(Refusal::OutOfService);
    }
    if offer.is_final {
        let progress = Progress {
            arrived: Arrived::default(),
            pieces: Vec::new(),
            last_request_at: Instant::now(),
            is_finished: false,
            is_cancelled: false,
        };
        let entrance = address.map_or(Entrance::Relay, Entrance::Address);
        let arrival = Arc::new(Arrival { source, entrance, progress: Mutex::new(Some(progress)) });
        arrivals.insert(id, Arc::clone(&arrival));
        task::spawn(complete(Arc::clone(node), id, arrival));
    }
    let health = &node.storage_health;
    Ok(health.volumes().into_iter().filter(|id| health.serves(*id)).map(|id| id.0).collect())
}

/// Serves the connections as soon as their address is here, or drops them.
async fn complete(node: Arc<Node>, id: u64, arrival: Arc<Arrival>) {
    let (progress, result) = loop {
        let mut progress = arrival.progress.lock().await;
        if let Some(result) = progress.as_ref().and_then(|progress| arrival.result(&node, progress))
        {
            break (progress.take(), result);
        }
        drop(progress);
        sleep(POLL_INTERVAL).await;
    };
    let arrived = progress.map_or_default(|progress| progress.arrived);
    match result {
        Ok(()) => arrived.serve(&node, arrival.source, arrival.entrance).await,
        Err(why) => {
            if !arrived.is_empty() {
                warn!(source = %arrival.source.node, why, "a handover has failed: its clients have to reconnect");
            }
            arrived.discard(&node);
        }
    }
    node.handovers.arrivals.lock().remove(&id);
}

impl Arrival {
    /// None while the handover goes on.
    fn result(&self, node: &Node, progress: &Progress) -> Option<Result<(), &'static str>> {
        let state = node.cluster.state();
        let (is_here, holder) = match self.entrance {
            Entrance::Address(address) => {
                (node.addresses.assigned().contains(&address), state.address_holder(address))
            }
            Entrance::Relay => (true, None),
        };
        let next_holder = holder.filter(|holder| *holder != self.source);
        if progress.is_cancelled {
            Some(Err("its source has cancelled it"))
        } else if progress.is_finished && is_here {
            Some(Ok(()))
        } else if !progress.is_finished && (next_holder.is_some() || !state.is_active(self.source))
        {
            Some(Err("its source was lost, or has given the address up"))
        } else if next_holder.is_some_and(|holder| holder != node.cluster.incarnation()) {
            Some(Err("another node has got the address"))
        } else {
            (progress.last_request_at.elapsed() >= SILENCE_MAX)
                .then_some(Err("it has taken too long"))
        }
    }
}
