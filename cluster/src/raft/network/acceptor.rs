//! Serves the streams of other nodes.
//!
//! A stream begins with a handshake. It is refused if the other node belongs to another cluster, is not a member, or
//! meant another node. After that, every request is a task of its own, so that none delays the others. Only the appends
//! of one session keep their order.

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::Stream;
use holdfast_proto::types::{Guid, Incarnation, NodeId};
use openraft::Snapshot;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::append_sessions::AppendSessions;
use super::frame::{FrameBody, from_packet};
use super::handshake::HandshakeIdentity;
use super::lease_messages::{FenceRequester, RenewalHealth, decode_incarnation};
use super::member_messages::decode_member_change;
use super::pb::peer_server::{Peer, PeerServer};
use super::peer_messages::{decode_request, encode_reply, request_timeout};
use super::peer_requests::RequestError;
use super::reply_sender::ReplySender;
use super::snapshot_transfer::{AssemblyStatus, SnapshotAssembler};
use super::split_vote;
use super::transport::{PeerListener, PeerSecurity, RemotePeer};
use super::{MAX_PACKET_BYTES, PROTOCOL_VERSION, pb};
use crate::command::NodeIncarnation;
use crate::members::MemberChange;
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::log_health::LogHealth;
use crate::raft::messages::{
    decode_transfer_request, decode_vote_request, encode_ballot, encode_vote_reply,
};
use crate::raft::peers::identities::PeerIdentities;
use crate::raft::peers::log_ends::NodeProcess;
use crate::raft::peers::successors::PeerProcess;
use crate::raft::storage::Raft;
use crate::raft::storage::snapshot_store::SnapshotContent;
use crate::raft::task_scope::TaskScope;
use crate::task;

/// The services that a node offers its peers, apart from Raft itself.
#[async_trait]
pub trait PeerServices: Send + Sync {
    /// Proposes an encoded entry, if this node leads.
    async fn propose(&self, entry: Bytes) -> pb::Submitted;
    /// The index that a linearizable read of the node `from` must have seen, if this node leads.
    async fn read_index(&self, from: NodeId) -> pb::ReadAt;
    /// Has the next entry carry an encoded report of changes, if this node leads.
    async fn accept_report(&self, report: Bytes) -> pb::ReadAt;
    /// Whether this node may serve clients now.
    fn has_node_lease(&self) -> bool;
    /// Renews another node's lease, if this node leads.
    async fn renew(&self, incarnation: NodeIncarnation, health: RenewalHealth) -> pb::Renewed;
    /// Records which process of a node has connected.
    fn record_process(&self, node: u64, process: PeerProcess);
    /// Records that a node is to be fenced although it renews its lease.
    fn request_fence(&self, incarnation: NodeIncarnation, requester: FenceRequester);
    /// Hands leadership over to the node `to`, if this node leads and nothing speaks against it.
    async fn yield_leadership(&self, to: NodeId);
    /// Takes the next step of a change of the members, if this node leads.
    async fn change_members(&self, change: MemberChange) -> pb::MembersChanged;
    /// Forwards a request to a node that the requesting node cannot reach.
    async fn forward(&self, from: u64, forwarded: pb::PassOn) -> Result<pb::Answer, RequestError>;
    /// Answers a request of [`crate::peer`].
    async fn handle_request(&self, from: NodeIncarnation, request: PeerRequest) -> PeerReply;
}

/// Accepts the peers' streams.
pub struct PeerAcceptor {
    pub identity: HandshakeIdentity,
    pub raft: Raft,
    pub log: Arc<LogHealth>,
    pub identities: Arc<PeerIdentities>,
    pub services: Arc<dyn PeerServices>,
    pub tasks: Arc<TaskScope>,
}

/// Serves until the node closes.
///
/// # Errors
/// Accepting fails.
pub async fn serve(
    acceptor: PeerAcceptor,
    listener: PeerListener,
    security: PeerSecurity,
) -> Result<(), tonic::transport::Error> {
    let tasks = acceptor.tasks.clone();
    let service = PeerServer::new(acceptor)
        .max_decoding_message_size(MAX_PACKET_BYTES)
        .max_encoding_message_size(MAX_PACKET_BYTES);
    let router = Server::builder()
        .http2_keepalive_interval(Some(std::time::Duration::from_millis(500)))
        .http2_keepalive_timeout(Some(std::time::Duration::from_secs(1)))
        .add_service(service);
    listener.serve(router, security, async move { tasks.closed().await }).await
}

#[async_trait]
impl Peer for PeerAcceptor {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::Packet, Status>> + Send>>;

    async fn link(
        &self,
        request: Request<Streaming<pb::Packet>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let remote = RemotePeer::of(&request)?;
        let (tx, mut packets) = mpsc::unbounded_channel();
        let stream = IncomingStream {
            identity: self.identity.clone(),
            remote: remote.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            identities: self.identities.clone(),
            services: self.services.clone(),
            replies: ReplySender(tx),
            appends: AppendSessions::default(),
            snapshot: SnapshotAssembler::default(),
        };
        let tasks = self.tasks.clone();
        let inbound = request.into_inner();
        task::spawn(async move {
            tokio::select! {
                biased;
                () = tasks.closed() => {}
                reason = remote.wait_untrusted() => tracing::warn!(why = reason, "closed the connection of a node"),
                () = stream.run(inbound) => {}
            }
        });
        let outbound = futures::stream::poll_fn(move |cx| packets.poll_recv(cx));
        Ok(Response::new(Box::pin(outbound)))
    }
}

/// Why a hello is not meant for this node.
#[derive(Debug, thiserror::Error)]
enum HelloError {
    #[error("protocol version {0} is not supported here")]
    UnsupportedVersion(u32),
    #[error(
        "this is cluster {cluster}, and node {from} belongs to another one: its configuration file \
         names an address of this cluster, or its data directory was created without \
         \"--cluster-id {cluster}\""
    )]
    OtherCluster { cluster: Guid, from: u64 },
    #[error(
        "this is node {node}, not node {to}: the configuration file of node {from} gives this \
         address to another node"
    )]
    OtherNode { node: u64, to: u64, from: u64 },
}

/// One peer's stream.
struct IncomingStream {
    identity: HandshakeIdentity,
    remote: RemotePeer,
    raft: Raft,
    log: Arc<LogHealth>,
    identities: Arc<PeerIdentities>,
    services: Arc<dyn PeerServices>,
    replies: ReplySender,
    appends: AppendSessions,
    snapshot: SnapshotAssembler,
}

impl IncomingStream {
    async fn run(mut self, mut inbound: Streaming<pb::Packet>) {
        let first = inbound.message().await.map(|first| first.map(from_packet));
        let Ok(Some(Ok((_, FrameBody::Hello(hello))))) = first else {
            return self.replies.fail(0, "the first frame must be a handshake".to_owned());
        };
        let peer = hello.from;
        if let Err(refusal) = self.check_hello(&hello) {
            if let FrameBody::Failed(why) | FrameBody::TurnedAway(why) = &refusal {
                tracing::warn!(from = peer, why, "refused the connection of a node");
            }
            return self.replies.reply(0, refusal);
        }
        if let Err(error) = self.identities.check(peer, &hello.folder, hello.log.as_ref()).await {
            let reason = error.to_string();
            if !error.is_permanent() {
                tracing::warn!(from = peer, why = reason, "refused the connection of a node");
                return self.replies.reply(0, FrameBody::Failed(reason));
            }
            tracing::warn!(
                from = peer,
                why = reason,
                "refused a node that must not take part in the cluster"
            );
            return self.replies.reply(0, FrameBody::TurnedAway(reason));
        }
        let process_id = hello.log.as_ref().map(|log| log.life);
        self.services.record_process(peer, PeerProcess { boot_id: hello.boot_id, process_id });
        self.replies.reply(0, FrameBody::Welcome(self.identity.welcome()));
        loop {
            match inbound.message().await.map(|packet| packet.map(from_packet)) {
                Ok(Some(Ok((tag, body)))) => {
                    if let Some(reason) = self.identities.removal_reason(peer) {
                        tracing::warn!(
                            from = peer,
                            why = reason.to_string(),
                            "refused a node that must not take part in the cluster"
                        );
                        return;
                    }
                    self.dispatch(peer, tag, body);
                }
                Ok(Some(Err(error))) => {
                    tracing::warn!(
                        peer, %error,
                        "closed the connection of a node: it sent a malformed message"
                    );
                    return;
                }
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// Checks whether a node may open this stream. The error is the reply that it gets instead of a welcome.
    fn check_hello(&self, hello: &pb::Hello) -> Result<(), FrameBody> {
        self.check_address(hello).map_err(|error| FrameBody::Failed(error.to_string()))?;
        let conflict = self.identity.founders.conflict(hello);
        if let Some(reason) = &conflict
            && !(self.identity.founders.is_bootstrapped() && hello.begun)
        {
            return Err(self.refuse_conflicting_founder(hello, reason));
        }
        let roster = &self.identity.roster;
        let is_unknown =
            !roster.contains(hello.from) && !roster.may_be_member_by_newer_log(hello.member_since);
        // A removed node is rejected later, after it has proved its identity.
        if is_unknown && self.identities.removal_reason(hello.from).is_none() {
            let unknown = || {
                format!(
                    "node {0} is not a member of this cluster. If its data directory was created \
                     with `holdfast cluster init --join`, add it with `holdfast node add {0}`",
                    hello.from
                )
            };
            return Err(FrameBody::Failed(conflict.unwrap_or_else(unknown)));
        }
        self.remote.verify_node_id(hello.from).map_err(|error| FrameBody::Failed(error.to_string()))
    }

    /// Refuses a founder that lists other founders than this node. Of the two, the one that has not bootstrapped the
    /// cluster must not begin it.
    fn refuse_conflicting_founder(&self, hello: &pb::Hello, reason: &str) -> FrameBody {
        if let Err(error) = self.remote.verify_node_id(hello.from) {
            return FrameBody::Failed(error.message);
        }
        if !self.identity.founders.is_bootstrapped() {
            self.identities.record_rejection(reason.to_owned());
        }
        match hello.begun {
            true => FrameBody::Failed(reason.to_owned()),
            false => FrameBody::TurnedAway(reason.to_owned()),
        }
    }

    /// Checks that a hello is of this protocol version, and meant for this node of this cluster.
    fn check_address(&self, hello: &pb::Hello) -> Result<(), HelloError> {
        if hello.version != PROTOCOL_VERSION {
            return Err(HelloError::UnsupportedVersion(hello.version));
        }
        let cluster = self.identity.cluster_id;
        if hello.cluster_id[..] != cluster.0 {
            return Err(HelloError::OtherCluster { cluster, from: hello.from });
        }
        let node = self.identity.node;
        if hello.to != node {
            return Err(HelloError::OtherNode { node, to: hello.to, from: hello.from });
        }
        Ok(())
    }

    fn dispatch(&mut self, peer: u64, tag: u64, body: FrameBody) {
        match body {
            FrameBody::Append(append) => {
                let refused = self.log.append_refusal().filter(|_| !append.entries.is_empty());
                match refused {
                    Some(reason) => self.appends.refuse(tag, &append, reason, &self.replies),
                    None => self.appends.receive(&self.raft, tag, append, &self.replies),
                }
            }
            FrameBody::SnapshotPiece(piece) => self.receive_snapshot_piece(tag, piece),
            body => {
                let handler = RequestHandler {
                    own_process: self.identity.process(),
                    raft: self.raft.clone(),
                    identities: self.identities.clone(),
                    services: self.services.clone(),
                    peer,
                };
                let replies = self.replies.clone();
                task::spawn(async move {
                    match handler.handle(body).await {
                        Ok(reply) => replies.reply(tag, reply),
                        Err(error) => replies.fail(tag, error.to_string()),
                    }
                });
            }
        }
    }

    fn receive_snapshot_piece(&mut self, tag: u64, piece: pb::SnapshotPiece) {
        let length = piece.offset.saturating_add(piece.data.len() as u64);
        if !self.log.has_space_for_snapshot(length) {
            return self.replies.fail(tag, "not enough free space for a snapshot".to_owned());
        }
        let (vote, snapshot) = match self.snapshot.add_piece(piece) {
            Ok(AssemblyStatus::Incomplete) => {
                return self
                    .replies
                    .reply(tag, FrameBody::SnapshotTaken(pb::SnapshotTaken::default()));
            }
            Ok(AssemblyStatus::Complete(vote, snapshot)) => (vote, snapshot),
            Err(malformed) => return self.replies.fail(tag, malformed.to_string()),
        };
        let snapshot =
            Snapshot { meta: snapshot.meta, snapshot: SnapshotContent::Loaded(snapshot.snapshot) };
        let raft = self.raft.clone();
        let log = self.log.clone();
        let replies = self.replies.clone();
        task::spawn(async move {
            match raft.install_full_snapshot(vote, snapshot).await {
                Ok(response) => {
                    // The leader treats the reply as an acknowledgement of everything in the snapshot. If entries have
                    // made the snapshot unnecessary, Raft replies before these are durable.
                    if let Err(error) = log.flush().await {
                        return replies.fail(tag, error.to_string());
                    }
                    let vote = Some(encode_ballot(&response.vote));
                    replies.reply(tag, FrameBody::SnapshotTaken(pb::SnapshotTaken { vote }));
                }
                Err(error) => replies.fail(tag, error.to_string()),
            }
        });
    }
}

/// A request whose order among others does not matter.
struct RequestHandler {
    own_process: NodeProcess,
    raft: Raft,
    identities: Arc<PeerIdentities>,
    services: Arc<dyn PeerServices>,
    peer: u64,
}

impl RequestHandler {
    async fn handle(self, body: FrameBody) -> Result<FrameBody, RequestError> {
        let services = &self.services;
        Ok(match body {
            FrameBody::Vote(vote) => self.vote(vote).await?,
            FrameBody::TransferLeader(transfer) => {
                let request = decode_transfer_request(transfer)?;
                let taken = self.raft.handle_transfer_leader(request).await;
                match taken.map_err(|fatal| RequestError::Raft(fatal.to_string()))? {
                    Ok(()) => FrameBody::Done(pb::Done {}),
                    Err(refused) => return Err(RequestError::Raft(format!("{refused:?}"))),
                }
            }
            FrameBody::Submit(submit) => FrameBody::Submitted(services.propose(submit.entry).await),
            FrameBody::ReadIndex(pb::ReadIndex { is_lease_query: true }) => {
                FrameBody::ReadAt(pb::ReadAt {
                    lacks_node_lease: !services.has_node_lease(),
                    ..pb::ReadAt::default()
                })
            }
            FrameBody::ReadIndex(_) => {
                FrameBody::ReadAt(services.read_index(NodeId(self.peer)).await)
            }
            FrameBody::ChangeReport(report) => {
                FrameBody::ReadAt(services.accept_report(report).await)
            }
            FrameBody::Renew(renew) => {
                let health = RenewalHealth {
                    fit_to_lead: !renew.log_troubled,
                    applied_index: renew.applied,
                };
                let incarnation = renew.life.ok_or(RequestError::MissingIncarnation)?;
                let mut renewed = services.renew(decode_incarnation(incarnation), health).await;
                self.identities.log_ends.record_followers(&self.raft, self.own_process);
                renewed.logs = self.identities.log_ends.all();
                FrameBody::Renewed(renewed)
            }
            FrameBody::Stuck(stuck) => {
                let requester = match stuck.ordered {
                    true => FenceRequester::Administrator,
                    false => FenceRequester::Node(NodeId(self.peer)),
                };
                let incarnation = stuck.life.ok_or(RequestError::MissingIncarnation)?;
                services.request_fence(decode_incarnation(incarnation), requester);
                FrameBody::Done(pb::Done {})
            }
            FrameBody::LeadershipRequest(_) => {
                services.yield_leadership(NodeId(self.peer)).await;
                FrameBody::Done(pb::Done {})
            }
            FrameBody::ChangeMembers(change) => {
                let change = decode_member_change(change)?;
                FrameBody::MembersChanged(services.change_members(change).await)
            }
            FrameBody::PassOn(forwarded) => {
                FrameBody::Answer(services.forward(self.peer, forwarded).await?)
            }
            FrameBody::Ask(ask) => {
                let node = if ask.asked_by == 0 { self.peer } else { ask.asked_by };
                let from = NodeIncarnation {
                    node: NodeId(node),
                    number: Incarnation(ask.from_incarnation),
                };
                let time_limit = request_timeout(&ask);
                let request = decode_request(ask)?;
                // A node that gets no reply sends the request again, so work without a waiting caller must not pile up.
                let reply = timeout(time_limit, services.handle_request(from, request)).await;
                FrameBody::Answer(encode_reply(reply.map_err(|_| RequestError::TimedOut)?))
            }
            _ => return Err(RequestError::NotARequest),
        })
    }

    async fn vote(&self, vote: pb::Vote) -> Result<FrameBody, RequestError> {
        let pre = vote.pre;
        // Raft's metrics show a vote only once it is saved.
        let own_vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        let own_vote = own_vote.map_err(|fatal| RequestError::Raft(fatal.to_string()))?;
        let request = decode_vote_request(vote, own_vote)?;
        let response = match pre {
            true => self.raft.pre_vote(request).await,
            false => split_vote::vote(&self.raft, request).await,
        };
        response
            .map(|response| FrameBody::Voted(encode_vote_reply(&response)))
            .map_err(|error| RequestError::Raft(error.to_string()))
    }
}
