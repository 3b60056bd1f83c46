//! Raft's calls to one peer, over its link.
//!
//! Appends are pipelined. A session is a series of requests, which are answered in order, and of which at most
//! [`APPENDS_IN_FLIGHT_MAX`] are unanswered. Each heartbeat stands alone, so that none waits behind a session. Raft's
//! input is polled only while its output is, because Raft stops reading one to stop the other.
//!
//! Raft does not count replies. It treats a reply as one to all open appends up to the entry that it names. An append
//! without entries names the last entry again, so the reply to an earlier append, perhaps from before this node stood
//! still, would pass for a reply to this one. Such a reply is left out; the next one has the same contents.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdfast_proto::types::NodeId;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{
    ErrorSource, NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{RPCTypes, StorageError};
use tokio::time::{Instant, sleep};

use super::frame::FrameBody;
use super::link::{LinkError, PeerLink, PendingReply};
use super::{PeerLinks, pb, snapshot_transfer};
use crate::gap;
use crate::raft::messages::{self as wire, AppendOutcome, VoteKind};
use crate::raft::replication_pacing::{ReplicationPacer, SessionPacer};
use crate::raft::storage::snapshot_store::SnapshotContent;
use crate::raft::type_config::{LogId, PeerNode, TypeConfig};

/// Appends that may be unanswered at one time.
const APPENDS_IN_FLIGHT_MAX: usize = 4;
/// How long an append may take, with the other node's sync. After that it counts as lost.
const APPEND_TIMEOUT: Duration = Duration::from_millis(1500);
const VOTE_TIMEOUT: Duration = Duration::from_millis(1000);
/// How long a snapshot waits for a node that cannot be reached. The snapshot is read again for each attempt.
const SNAPSHOT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it is checked whether the node can be reached.
const PEER_POLL_INTERVAL: Duration = Duration::from_millis(50);

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type BoxStream<'a, T> = Pin<Box<dyn Stream<Item = T> + Send + 'a>>;
type AppendResult = Result<AppendOutcome, RPCError<TypeConfig>>;

/// The links to all peers, in the form that openraft requires.
#[derive(Clone)]
pub struct RaftClientFactory {
    pub own_id: u64,
    pub links: Arc<PeerLinks>,
    pub pacer: Arc<ReplicationPacer>,
    /// The longest that the pacer holds an append back.
    pub replication_delay: Duration,
}

impl RaftClientFactory {
    fn client(&self, target: u64, node: &PeerNode, kind: ClientKind) -> RaftPeerClient {
        let link = self.links.get_or_connect(target, &node.addr);
        RaftPeerClient { own_id: self.own_id, target, link, kind }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftPeerClient;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> RaftPeerClient {
        let kind =
            ClientKind::Replication { pacer: self.pacer.clone(), delay: self.replication_delay };
        self.client(target, node, kind)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> RaftPeerClient {
        self.client(target, node, ClientKind::Heartbeat)
    }
}

/// A network in which no peer can be reached.
#[cfg(test)]
pub struct NoLinks;

#[cfg(test)]
impl RaftNetworkFactory<TypeConfig> for NoLinks {
    type Network = RaftPeerClient;

    async fn new_client(&mut self, target: u64, _node: &PeerNode) -> RaftPeerClient {
        RaftPeerClient { own_id: 0, target, link: None, kind: ClientKind::Heartbeat }
    }
}

/// What Raft uses a client for.
enum ClientKind {
    /// Appends are paced, and pipelined in sessions.
    Replication { pacer: Arc<ReplicationPacer>, delay: Duration },
    /// Each append is sent outside any session.
    Heartbeat,
}

/// Raft's calls to one peer.
pub struct RaftPeerClient {
    own_id: u64,
    target: u64,
    /// None for a member whose address may not be used.
    link: Option<Arc<PeerLink>>,
    kind: ClientKind,
}

impl RaftPeerClient {
    fn link(&self) -> Result<&Arc<PeerLink>, RPCError<TypeConfig>> {
        self.link.as_ref().ok_or_else(|| {
            RPCError::Unreachable(Unreachable::from_string(format!(
                "the address of node {} must not be used",
                self.target
            )))
        })
    }

    fn to_rpc_error(
        &self,
        action: RPCTypes,
        limit: Duration,
        error: LinkError,
    ) -> RPCError<TypeConfig> {
        match error {
            LinkError::Unreachable(..) => RPCError::Unreachable(Unreachable::new(&error)),
            LinkError::TimedOut(_) => RPCError::Timeout(Timeout {
                action,
                id: self.own_id,
                target: self.target,
                timeout: limit,
            }),
            _ => RPCError::Network(NetworkError::new(&error)),
        }
    }

    async fn request_vote(
        &mut self,
        kind: VoteKind,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let limit = option.soft_ttl().min(VOTE_TIMEOUT);
        let body = FrameBody::Vote(wire::encode_vote_request(kind, &request));
        match self.link()?.call(body, limit).await {
            Ok(FrameBody::Voted(voted)) => wire::decode_vote_reply(voted).map_err(network_error),
            Ok(_) => Err(network_error(LinkError::UnexpectedReply(self.target))),
            Err(error) => Err(self.to_rpc_error(RPCTypes::Vote, limit, error)),
        }
    }
}

fn network_error<E: std::error::Error + 'static>(error: E) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

impl RaftNetworkV2<TypeConfig> for RaftPeerClient {
    type SnapshotData = SnapshotContent;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> AppendResult {
        let body = FrameBody::Append(wire::encode_append_request(&request));
        match self.link()?.call(body, APPEND_TIMEOUT).await {
            Ok(FrameBody::Appended(appended)) => {
                wire::decode_append_reply(appended).map_err(network_error)
            }
            Ok(_) => Err(network_error(LinkError::UnexpectedReply(self.target))),
            Err(error) => Err(self.to_rpc_error(RPCTypes::AppendEntries, APPEND_TIMEOUT, error)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let link = self.link()?.clone();
            let (session, pacer) = match &self.kind {
                ClientKind::Heartbeat => (0, None),
                ClientKind::Replication { pacer, delay } => {
                    (link.new_session(), Some(pacer.start_session(NodeId(self.target), *delay)))
                }
            };
            let session = AppendSession {
                client: self,
                link,
                session,
                pacer,
                input,
                input_ended: false,
                sent_any: false,
                in_flight: VecDeque::new(),
                ended: false,
            };
            let output: BoxStream<'s, AppendResult> =
                Box::pin(futures::stream::unfold(session, AppendSession::next));
            Ok(output)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(VoteKind::Vote, request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(VoteKind::PreVote, request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotContent>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let link = self.link()?.clone();
        let mut cancel = std::pin::pin!(cancel);
        let transfer = async {
            let started_at = Instant::now();
            while link.machine_version().is_none()
                && started_at.elapsed() < SNAPSHOT_CONNECT_TIMEOUT
            {
                sleep(PEER_POLL_INTERVAL).await;
            }
            let loaded = snapshot.snapshot.load(snapshot.meta).await;
            let loaded = loaded.map_err(|error| {
                StorageError::read_snapshot(None, ErrorSource::from_error(&error))
            })?;
            snapshot_transfer::send(&link, vote, loaded).await.map_err(|error| {
                let limit = snapshot_transfer::PIECE_TIMEOUT;
                self.to_rpc_error(RPCTypes::InstallSnapshot, limit, error).into()
            })
        };
        tokio::select! {
            biased;
            closed = &mut cancel => Err(StreamingError::Closed(closed)),
            sent = transfer => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = FrameBody::TransferLeader(wire::encode_transfer_request(&request));
        match self.link()?.call(body, VOTE_TIMEOUT).await {
            Ok(FrameBody::Done(_)) => Ok(Ok(())),
            Ok(_) => Err(network_error(LinkError::UnexpectedReply(self.target))),
            Err(error) => Err(self.to_rpc_error(RPCTypes::TransferLeader, VOTE_TIMEOUT, error)),
        }
    }
}

/// One pipelined session of appends.
struct AppendSession<'s, S> {
    client: &'s RaftPeerClient,
    link: Arc<PeerLink>,
    /// 0: each request stands alone.
    session: u64,
    /// None for heartbeats.
    pacer: Option<SessionPacer>,
    input: S,
    input_ended: bool,
    sent_any: bool,
    in_flight: VecDeque<InFlightAppend>,
    ended: bool,
}

/// An append that is not answered yet.
struct InFlightAppend {
    reply: PendingReply,
    previous: Option<LogId>,
    last: Option<LogId>,
}

impl InFlightAppend {
    /// Whether Raft would treat that reply as one to this append.
    fn would_be_acknowledged_by(&self, matching: &Option<LogId>) -> bool {
        *matching >= self.last || *matching > self.previous
    }
}

impl<'s, S> AppendSession<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    async fn next(mut self) -> Option<(AppendResult, Self)> {
        while !self.ended {
            if self.in_flight.is_empty() && self.input_ended {
                return None;
            }
            let result = match self.next_event().await {
                SessionEvent::Send(None) => {
                    self.input_ended = true;
                    continue;
                }
                SessionEvent::Send(Some(request)) => match self.send(request) {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
                SessionEvent::Reply(reply) => {
                    let answered = self.in_flight.pop_front();
                    gap::after_reply(&"appended").await;
                    let result = self.decode_reply(reply);
                    if let (Some(pacer), Some(append), Ok(Ok(Some(matching)))) =
                        (&self.pacer, answered, &result)
                        && append.last != append.previous
                    {
                        pacer.record_acknowledgement(matching.index);
                    }
                    if self.is_covered_by_next_reply(&result) {
                        continue;
                    }
                    result
                }
            };
            // The session goes on only after a success. Otherwise the peer ends it.
            self.ended = !matches!(result, Ok(Ok(_)));
            return Some((result, self));
        }
        None
    }

    async fn next_event(&mut self) -> SessionEvent {
        let may_send = !self.input_ended && self.in_flight.len() < APPENDS_IN_FLIGHT_MAX;
        let next_request = async {
            if let Some(pacer) = &mut self.pacer {
                pacer.wait_until_due().await;
            }
            self.input.next().await
        };
        match self.in_flight.front_mut() {
            None => SessionEvent::Send(next_request.await),
            Some(first) if may_send => tokio::select! {
                biased;
                reply = first.reply.wait(APPEND_TIMEOUT) => SessionEvent::Reply(reply),
                request = next_request => SessionEvent::Send(request),
            },
            Some(first) => SessionEvent::Reply(first.reply.wait(APPEND_TIMEOUT).await),
        }
    }

    fn send(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), RPCError<TypeConfig>> {
        let first = !self.sent_any;
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let body = FrameBody::Append(pb::Append {
            session: self.session,
            first,
            ..wire::encode_append_request(&request)
        });
        let reply = self.link.send_request(body).map_err(|error| {
            self.client.to_rpc_error(RPCTypes::AppendEntries, APPEND_TIMEOUT, error)
        })?;
        self.sent_any = true;
        if let Some(pacer) = &mut self.pacer {
            pacer.record_sent(last.map_or(0, |last| last.index));
        }
        self.in_flight.push_back(InFlightAppend { reply, previous, last });
        Ok(())
    }

    /// Whether the reply to the next append has everything that this one has.
    fn is_covered_by_next_reply(&self, result: &AppendResult) -> bool {
        let (Ok(Ok(matching)), Some(next)) = (result, self.in_flight.front()) else { return false };
        next.would_be_acknowledged_by(matching)
    }

    fn decode_reply(&self, reply: Result<FrameBody, LinkError>) -> AppendResult {
        match reply {
            Ok(FrameBody::Appended(appended)) => {
                wire::decode_append_reply(appended).map_err(network_error)
            }
            Ok(_) => Err(network_error(LinkError::UnexpectedReply(self.client.target))),
            Err(error) => {
                Err(self.client.to_rpc_error(RPCTypes::AppendEntries, APPEND_TIMEOUT, error))
            }
        }
    }
}

enum SessionEvent {
    Send(Option<AppendEntriesRequest<TypeConfig>>),
    Reply(Result<FrameBody, LinkError>),
}

impl<S> Drop for AppendSession<'_, S> {
    fn drop(&mut self) {
        if self.session != 0 && self.sent_any {
            let end = pb::Append { session: self.session, end: true, ..Default::default() };
            self.link.send_one_way(FrameBody::Append(end));
        }
    }
}
