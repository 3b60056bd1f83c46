//! The source's requests to the node that gets its connections. None is repeated: a request without a reply ends the handover.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::encoding::ProtobufCodec;
use holdfast_cluster::peer::SecretBytes;
use holdfast_proto::pb::handover::{self as pb, request::Kind};
use holdfast_proto::types::VolumeId;
use prost::Message;

use super::FORMAT;
use crate::Node;
use crate::connection::Entrance;
use crate::ports::{PeerReply, PeerRequest};

const OFFER_TIMEOUT: Duration = Duration::from_secs(1);
/// The target builds all sessions of a parcel before it replies to the last piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(8);
/// Larger pieces would delay the heartbeats on the same link.
const PIECE_BYTES: usize = 256 << 10;
/// A parcel is sent once it has this size, which bounds the copies on both nodes.
const PARCEL_BYTES: usize = 8 << 20;

/// Why connections do not move. The text is for administrators.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum HandoverError {
    #[error("not all nodes are updated yet")]
    OldVersion,
    #[error("no other node can take over")]
    NoTarget,
    #[error("node {0} does not answer")]
    NoReply(u64),
    #[error("node {0} refuses: {1}")]
    Refused(u64, String),
    #[error("the log has refused the move")]
    Log,
    #[error("no node has served the volume in time")]
    VolumeUnserved,
    #[error("the floating address has not left this node in time")]
    AddressStays,
}

pub(super) struct Target {
    pub incarnation: NodeIncarnation,
    id: u64,
}

/// What a source offers.
#[derive(Clone, Copy)]
pub(super) struct Cargo {
    pub entrance: Entrance,
    pub connections: usize,
    pub sessions: usize,
}

impl Target {
    pub fn new(node: &Node, incarnation: NodeIncarnation) -> Target {
        Target { incarnation, id: node.random.next_u64() }
    }

    /// Returns the volumes that the target serves.
    pub async fn offer(
        &self,
        node: &Node,
        cargo: Cargo,
        is_final: bool,
    ) -> Result<BTreeSet<VolumeId>, HandoverError> {
        let offer = pb::Offer {
            address: match cargo.entrance {
                Entrance::Address(address) => Some(address.to_pb()),
                Entrance::Relay => None,
            },
            connections: cargo.connections as u64,
            sessions: cargo.sessions as u64,
            is_final,
        };
        let reply = self.request(node, Kind::Offer(offer), OFFER_TIMEOUT).await?;
        Ok(reply.volumes.into_iter().map(VolumeId).collect())
    }

    /// Sends parcels, each of which arrives whole. Encoded messages that follow each other decode as one.
    pub async fn send(
        &self,
        node: &Node,
        mut parcels: impl Iterator<Item = pb::Parcel>,
    ) -> Result<(), HandoverError> {
        loop {
            let mut joined = Vec::new();
            while joined.len() < PARCEL_BYTES
                && let Some(parcel) = parcels.next()
            {
                joined.extend(parcel.encode_to_vec());
            }
            let mut rest = Bytes::from(joined);
            if rest.is_empty() {
                return Ok(());
            }
            while !rest.is_empty() {
                let data = rest.split_to(rest.len().min(PIECE_BYTES));
                let piece = pb::Piece { data, is_last: rest.is_empty() };
                self.request(node, Kind::Piece(piece), PIECE_TIMEOUT).await?;
            }
        }
    }

    pub async fn finish(&self, node: &Node) -> Result<(), HandoverError> {
        self.request(node, Kind::Finish(pb::Finish {}), PIECE_TIMEOUT).await.map(drop)
    }

    pub async fn cancel(&self, node: &Node) {
        if let Err(error) = self.request(node, Kind::Cancel(pb::Cancel {}), OFFER_TIMEOUT).await {
            tracing::debug!(%error, "cannot cancel a handover, which its target ends by itself");
        }
    }

    async fn request(
        &self,
        node: &Node,
        kind: Kind,
        timeout: Duration,
    ) -> Result<pb::Reply, HandoverError> {
        let request = pb::Request {
            format: FORMAT,
            target: Some(self.incarnation.to_pb()),
            id: self.id,
            applied_index: node.cluster.applied_index(),
            kind: Some(kind),
        };
        let request = PeerRequest::Handover(SecretBytes(request.encode_to_vec().into()));
        let peer = self.incarnation.node;
        let reply = match node.cluster.request_peer(peer, request, timeout).await {
            Ok(PeerReply::Examined(encoded)) => pb::Reply::decode(encoded).ok(),
            Ok(_) | Err(_) => None,
        };
        match reply.ok_or(HandoverError::NoReply(peer.0))? {
            reply if reply.refusal.is_empty() => Ok(reply),
            reply => Err(HandoverError::Refused(peer.0, reply.refusal)),
        }
    }
}
