//! Serves the streams of other nodes.
//!
//! A stream begins with a handshake. It is refused if the other node belongs to another cluster, is not a member, or
//! meant another node. After that, every request is a task of its own, so that none delays the others. Only the appends
//! of one session keep their order.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use futures::Stream;
use holdfast_proto::types::{Incarnation, NodeId};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::append_sessions::AppendSessions;
use super::frame::{Body, from_packet, to_packet};
use super::handshake::HandshakeIdentity;
use super::member_messages::change_from;
use super::pb::peer_server::{Peer, PeerServer};
use super::peer_messages::{asked_within, question_from, reply_to};
use super::raft_messages::{ballot_to, transfer_from, vote_from, voted_to};
use super::snapshot_transfer::{Incoming, Received};
use super::transport::{Listener, PeerSecurity, Remote};
use super::{MAX_PACKET_BYTES, VERSION, pb};
use crate::command::NodeLife;
use crate::members::MemberChange;
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::Raft;
use crate::raft::log_health::LogHealth;
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::raft::node_lease::lessor::Condition;
use crate::raft::node_lease::reports::FenceRequester;
use crate::raft::shutdown::Shutdown;

/// The services that a node offers its peers, apart from Raft itself.
#[async_trait]
pub trait Services: Send + Sync {
    /// Proposes an encoded entry, if this node leads.
    async fn propose(&self, entry: Bytes) -> pb::Submitted;
    /// The index that a linearizable read must have seen, if this node leads.
    async fn read_index(&self) -> pb::ReadAt;
    /// Renews another node's lease, if this node leads.
    async fn renew(&self, life: NodeLife, condition: Condition) -> pb::Renewed;
    /// Records the boot id of the host on which a node runs.
    fn heard_from_boot(&self, node: u64, boot_id: String);
    /// Records that a node is to be fenced although it renews its lease.
    fn stuck(&self, life: NodeLife, by: FenceRequester);
    /// Takes the next step of a change of the members, if this node leads.
    async fn change_members(&self, change: MemberChange) -> pb::MembersChanged;
    /// Forwards a request to a node that the requesting node cannot reach.
    async fn pass_on(&self, from: u64, passed: pb::PassOn) -> Result<pb::Answer, String>;
    /// Answers a request of [`crate::peer`].
    async fn ask(&self, from: NodeLife, request: PeerRequest) -> PeerReply;
}

/// Accepts the peers' streams.
pub struct Acceptor {
    pub me: HandshakeIdentity,
    pub raft: Raft,
    pub log: Arc<LogHealth>,
    pub known: Arc<FolderIdentities>,
    pub services: Arc<dyn Services>,
    pub closing: Arc<Shutdown>,
}

/// Sends the replies of one stream.
#[derive(Clone)]
pub struct Outbox(mpsc::UnboundedSender<Result<pb::Packet, Status>>);

impl Outbox {
    /// Sends a reply. If the stream has ended, the requesting node notices that itself.
    pub fn answer(&self, tag: u64, body: Body) {
        let _ = self.0.send(Ok(to_packet(tag, body)));
    }

    /// Replies that a request could not be carried out.
    pub fn fail(&self, tag: u64, why: String) {
        self.answer(tag, Body::Failed(why));
    }
}

/// Serves until the node closes.
///
/// # Errors
/// Accepting fails.
pub async fn serve(
    acceptor: Acceptor,
    listener: Listener,
    security: PeerSecurity,
) -> Result<(), tonic::transport::Error> {
    let closing = acceptor.closing.clone();
    let service = PeerServer::new(acceptor)
        .max_decoding_message_size(MAX_PACKET_BYTES)
        .max_encoding_message_size(MAX_PACKET_BYTES);
    let router = Server::builder()
        .http2_keepalive_interval(Some(std::time::Duration::from_millis(500)))
        .http2_keepalive_timeout(Some(std::time::Duration::from_secs(1)))
        .add_service(service);
    listener.serve(router, security, async move { closing.closed().await }).await
}

#[async_trait]
impl Peer for Acceptor {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::Packet, Status>> + Send>>;

    async fn link(
        &self,
        request: Request<Streaming<pb::Packet>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let remote = Remote::of(&request)?;
        let (tx, mut packets) = mpsc::unbounded_channel();
        let stream = IncomingStream {
            me: self.me.clone(),
            remote: remote.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            known: self.known.clone(),
            services: self.services.clone(),
            outbox: Outbox(tx),
            appends: AppendSessions::default(),
            snapshot: Incoming::default(),
        };
        let closing = self.closing.clone();
        let inbound = request.into_inner();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = closing.closed() => {}
                why = remote.distrusted() => tracing::warn!(why, "closed the connection of a node"),
                () = stream.run(inbound) => {}
            }
        });
        let outbound = futures::stream::poll_fn(move |cx| packets.poll_recv(cx));
        Ok(Response::new(Box::pin(outbound)))
    }
}

/// One peer's stream.
struct IncomingStream {
    me: HandshakeIdentity,
    remote: Remote,
    raft: Raft,
    log: Arc<LogHealth>,
    known: Arc<FolderIdentities>,
    services: Arc<dyn Services>,
    outbox: Outbox,
    appends: AppendSessions,
    snapshot: Incoming,
}

impl IncomingStream {
    async fn run(mut self, mut inbound: Streaming<pb::Packet>) {
        let peer = match inbound.message().await.map(|first| first.map(from_packet)) {
            Ok(Some(Ok((_, Body::Hello(hello))))) => match self.check(&hello) {
                Ok(()) => {
                    match self.known.check(hello.from, &hello.folder, hello.log.as_ref()).await {
                        Ok(()) => {
                            self.services.heard_from_boot(hello.from, hello.boot_id);
                            hello.from
                        }
                        Err(why) => {
                            tracing::warn!(
                                from = hello.from,
                                why,
                                "refused a node that must not take part in the cluster"
                            );
                            return self.outbox.answer(0, Body::TurnedAway(why));
                        }
                    }
                }
                Err(refusal) => {
                    tracing::warn!(from = hello.from, ?refusal, "refused the connection of a node");
                    return self.outbox.answer(0, refusal);
                }
            },
            _ => return self.outbox.fail(0, "the first frame must be a handshake".to_owned()),
        };
        let incarnation = self.me.incarnation.load(Ordering::Acquire);
        let folder = self.me.folder.0.to_vec().into();
        let waiting = self.me.roster.is_waiting();
        let arbiter = self.me.roster.is_arbiter();
        let machine_version = self.me.machine_version;
        let welcome = pb::Welcome {
            version: VERSION,
            incarnation,
            folder,
            waiting,
            arbiter,
            machine_version,
            log: self.me.log.end(),
        };
        self.outbox.answer(0, Body::Welcome(welcome));
        loop {
            match inbound.message().await.map(|packet| packet.map(from_packet)) {
                Ok(Some(Ok((tag, body)))) => {
                    if let Some(why) = self.known.removed(peer) {
                        tracing::warn!(
                            from = peer,
                            why,
                            "refused a node that must not take part in the cluster"
                        );
                        return;
                    }
                    self.take(peer, tag, body);
                }
                Ok(Some(Err(bad))) => {
                    tracing::warn!(
                        peer, %bad,
                        "closed the connection of a node: it sent a malformed message"
                    );
                    return;
                }
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// Checks whether a node may open this stream. The error is the reply that it gets instead of a welcome.
    fn check(&self, hello: &pb::Hello) -> Result<(), Body> {
        self.check_address(hello).map_err(Body::Failed)?;
        let conflict = self.me.founders.conflict(hello);
        if let Some(why) = &conflict
            && !(self.me.founders.have_begun() && hello.begun)
        {
            return Err(self.keep_apart(hello, why));
        }
        let roster = &self.me.roster;
        let stranger = !roster.knows(hello.from) && !roster.may_be_newer(hello.member_since);
        // A removed node is told so later, after it has proved its identity.
        if stranger && self.known.removed(hello.from).is_none() {
            let unknown = || {
                format!(
                    "node {0} is not a member of this cluster. If its data directory was created \
                     with «holdfast cluster init --join», add it with «holdfast node add {0}»",
                    hello.from
                )
            };
            return Err(Body::Failed(conflict.unwrap_or_else(unknown)));
        }
        self.remote.speaks_for(hello.from).map_err(Body::Failed)
    }

    /// Refuses a founder that lists other founders than this node. Of the two, the one that has not begun the cluster
    /// must not begin it.
    fn keep_apart(&self, hello: &pb::Hello, why: &str) -> Body {
        if let Err(unproven) = self.remote.speaks_for(hello.from) {
            return Body::Failed(unproven);
        }
        if !self.me.founders.have_begun() {
            self.known.note_turned_away(why.to_owned());
        }
        match hello.begun {
            true => Body::Failed(why.to_owned()),
            false => Body::TurnedAway(why.to_owned()),
        }
    }

    fn check_address(&self, hello: &pb::Hello) -> Result<(), String> {
        if hello.version != VERSION {
            return Err(format!("protocol version {} is not supported here", hello.version));
        }
        if hello.cluster_id[..] != self.me.cluster_id.0 {
            return Err(format!(
                "this is cluster {0}, and node {1} belongs to another one: its configuration file \
                 names an address of this cluster, or its data directory was created without \
                 «--cluster-id {0}»",
                self.me.cluster_id, hello.from
            ));
        }
        if hello.to != self.me.node {
            return Err(format!(
                "this is node {}, not node {}: the configuration file of node {} gives this \
                 address to another node",
                self.me.node, hello.to, hello.from
            ));
        }
        Ok(())
    }

    fn take(&mut self, peer: u64, tag: u64, body: Body) {
        match body {
            Body::Append(append) => {
                let refused = self.log.refuses_entries().filter(|_| !append.entries.is_empty());
                match refused {
                    Some(why) => self.appends.refuse(tag, &append, why, &self.outbox),
                    None => self.appends.take(&self.raft, tag, append, &self.outbox),
                }
            }
            Body::SnapshotPiece(piece) => self.take_piece(tag, piece),
            body => {
                let question = Asked {
                    own: (self.me.node, self.me.log.life()),
                    raft: self.raft.clone(),
                    known: self.known.clone(),
                    services: self.services.clone(),
                    peer,
                };
                let outbox = self.outbox.clone();
                tokio::spawn(async move {
                    match question.answer(body).await {
                        Ok(answer) => outbox.answer(tag, answer),
                        Err(why) => outbox.fail(tag, why),
                    }
                });
            }
        }
    }

    fn take_piece(&mut self, tag: u64, piece: pb::SnapshotPiece) {
        let length = piece.offset.saturating_add(piece.data.len() as u64);
        if !self.log.has_room_for_snapshot(length) {
            return self.outbox.fail(tag, "not enough free space for a snapshot".to_owned());
        }
        let (vote, snapshot) = match self.snapshot.take(piece) {
            Ok(Received::Piece) => {
                return self.outbox.answer(tag, Body::SnapshotTaken(pb::SnapshotTaken::default()));
            }
            Ok(Received::Complete(vote, snapshot)) => (vote, snapshot),
            Err(bad) => return self.outbox.fail(tag, bad.to_string()),
        };
        let raft = self.raft.clone();
        let log = self.log.clone();
        let outbox = self.outbox.clone();
        tokio::spawn(async move {
            match raft.install_full_snapshot(vote, snapshot).await {
                Ok(response) => {
                    // The leader treats the reply as an acknowledgement of everything in the snapshot. If entries have
                    // made the snapshot unnecessary, Raft replies before these are durable.
                    if let Err(error) = log.flush().await {
                        return outbox.fail(tag, error.to_string());
                    }
                    let vote = Some(ballot_to(&response.vote));
                    outbox.answer(tag, Body::SnapshotTaken(pb::SnapshotTaken { vote }));
                }
                Err(error) => outbox.fail(tag, error.to_string()),
            }
        });
    }
}

/// A request whose order among others does not matter.
struct Asked {
    /// This node's id, and the number that identifies its process.
    own: (u64, u64),
    raft: Raft,
    known: Arc<FolderIdentities>,
    services: Arc<dyn Services>,
    peer: u64,
}

impl Asked {
    async fn answer(self, body: Body) -> Result<Body, String> {
        let services = &self.services;
        Ok(match body {
            Body::Vote(vote) => self.vote(vote).await?,
            Body::TransferLeader(transfer) => {
                let request = transfer_from(transfer).map_err(|bad| bad.to_string())?;
                let taken = self.raft.handle_transfer_leader(request).await;
                match taken.map_err(|fatal| fatal.to_string())? {
                    Ok(()) => Body::Done(pb::Done {}),
                    Err(refused) => return Err(format!("{refused:?}")),
                }
            }
            Body::Submit(submit) => Body::Submitted(services.propose(submit.entry).await),
            Body::ReadIndex(_) => Body::ReadAt(services.read_index().await),
            Body::Renew(renew) => {
                let condition = Condition { fit: !renew.log_troubled, applied: renew.applied };
                let mut renewed = services.renew(life_from(renew.life)?, condition).await;
                self.known.logs.note_followers(&self.raft, self.own);
                renewed.logs = self.known.logs.all();
                Body::Renewed(renewed)
            }
            Body::Stuck(stuck) => {
                let by = match stuck.ordered {
                    true => FenceRequester::Administrator,
                    false => FenceRequester::Node(NodeId(self.peer)),
                };
                services.stuck(life_from(stuck.life)?, by);
                Body::Done(pb::Done {})
            }
            Body::ChangeMembers(change) => {
                let change = change_from(change).map_err(|bad| bad.to_string())?;
                Body::MembersChanged(services.change_members(change).await)
            }
            Body::PassOn(passed) => Body::Answer(services.pass_on(self.peer, passed).await?),
            Body::Ask(ask) => {
                let node = if ask.asked_by == 0 { self.peer } else { ask.asked_by };
                let from =
                    NodeLife { node: NodeId(node), incarnation: Incarnation(ask.from_incarnation) };
                let within = asked_within(&ask);
                let request = question_from(ask).map_err(|bad| bad.to_string())?;
                // A node that gets no reply sends the request again, so work without a waiting caller must not pile up.
                let answer = timeout(within, services.ask(from, request)).await;
                Body::Answer(reply_to(answer.map_err(|_| "no answer in time")?))
            }
            _ => return Err("not a question".to_owned()),
        })
    }

    async fn vote(&self, vote: pb::Vote) -> Result<Body, String> {
        let pre = vote.pre;
        let request = vote_from(vote).map_err(|bad| bad.to_string())?;
        let response = match pre {
            true => self.raft.pre_vote(request).await,
            false => self.raft.vote(request).await,
        };
        response.map(|response| Body::Voted(voted_to(&response))).map_err(|e| e.to_string())
    }
}

fn life_from(life: Option<pb::Life>) -> Result<NodeLife, String> {
    let life = life.ok_or("which incarnation?")?;
    Ok(NodeLife { node: NodeId(life.node), incarnation: Incarnation(life.incarnation) })
}
