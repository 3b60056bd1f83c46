//! The stream on which this node sends requests to one other node.
//!
//! The stream is opened when there is a request, and again after it broke, at bounded intervals. Between a failed
//! attempt and the next one, requests fail at once. If a request times out and nothing at all has arrived meanwhile,
//! the stream is given up, because its connection may have died silently. No request is sent twice: callers without a
//! reply send a new one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::ConnectError;
use super::frame::{FrameBody, from_packet, to_packet};
use super::handshake::{HandshakeIdentity, LinkEvent};
use super::pb::peer_client::PeerClient as Stub;
use super::transport::{PeerDialer, RemotePeer};
use super::{MAX_PACKET_BYTES, pb};
use crate::gap;
use crate::raft::peers::identities::PeerIdentities;
use crate::version;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(20);
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(400);
/// A stream is given up if a reply is due and nothing has arrived for this long.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The most requests that may wait for a reply.
const PENDING_MAX: usize = 8192;

/// Why there is no reply.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LinkError {
    /// There is no stream, and another attempt is not due yet.
    #[error("node {0} cannot be reached: {1}")]
    Unreachable(u64, String),
    /// The stream broke after the request was sent.
    #[error("the connection to node {0} broke")]
    Broken(u64),
    /// No reply in time.
    #[error("node {0} did not answer in time")]
    TimedOut(u64),
    /// The other node could not carry the request out.
    #[error("node {0}: {1}")]
    Failed(u64, String),
    /// The reply is of another kind than the request.
    #[error("node {0} sent a reply of the wrong kind")]
    UnexpectedReply(u64),
}

/// The requesting end of the stream to one peer.
pub struct PeerLink {
    identity: HandshakeIdentity,
    peer: u64,
    dialer: PeerDialer,
    state: Mutex<LinkState>,
    /// Notified when there is a request and no stream.
    demand: Notify,
    /// Notified when the stream is to be given up.
    reset: Notify,
    events: mpsc::UnboundedSender<LinkEvent>,
    identities: Arc<PeerIdentities>,
    next_session: AtomicU64,
}

enum LinkPhase {
    Down,
    BackingOff(String),
    Up { outbox: mpsc::UnboundedSender<pb::Packet>, machine_version: u32 },
}

struct LinkState {
    phase: LinkPhase,
    next_tag: u64,
    /// Requests that wait for the stream, in order.
    queued: Vec<(u64, FrameBody)>,
    pending: BTreeMap<u64, oneshot::Sender<Result<FrameBody, LinkError>>>,
    /// When anything last arrived on the stream.
    last_received_at: Instant,
    /// Since when a prompt reply is due and nothing has arrived.
    silent_since: Option<Instant>,
    reset_requested: bool,
}

/// A stream after its handshake.
struct EstablishedStream {
    outbox: mpsc::UnboundedSender<pb::Packet>,
    inbound: Streaming<pb::Packet>,
    remote: RemotePeer,
    /// The newest version of the state machine that the peer supports.
    machine_version: u32,
}

/// A request that was sent.
pub struct PendingReply {
    link: Arc<PeerLink>,
    tag: u64,
    sent_at: Instant,
    receiver: oneshot::Receiver<Result<FrameBody, LinkError>>,
}

impl PeerLink {
    /// A link that is not open yet. [`run`](Self::run) must be driven.
    pub fn new(
        identity: HandshakeIdentity,
        peer: u64,
        dialer: PeerDialer,
        events: mpsc::UnboundedSender<LinkEvent>,
        identities: Arc<PeerIdentities>,
    ) -> Arc<PeerLink> {
        Arc::new(PeerLink {
            identity,
            peer,
            dialer,
            state: Mutex::new(LinkState {
                phase: LinkPhase::Down,
                next_tag: 1,
                queued: Vec::new(),
                pending: BTreeMap::new(),
                last_received_at: Instant::now(),
                silent_since: None,
                reset_requested: false,
            }),
            demand: Notify::new(),
            reset: Notify::new(),
            events,
            identities,
            next_session: AtomicU64::new(1),
        })
    }

    /// The node at the other end.
    pub fn peer(&self) -> u64 {
        self.peer
    }

    /// The newest version of the state machine that the peer supports. None: there is no stream.
    pub fn machine_version(&self) -> Option<u32> {
        match self.state.lock().phase {
            LinkPhase::Up { machine_version, .. } => Some(machine_version),
            LinkPhase::Down | LinkPhase::BackingOff(_) => None,
        }
    }

    /// The IP address and port of the peer. None: there is no stream.
    pub fn connected_address(&self) -> Option<SocketAddr> {
        let is_up = matches!(self.state.lock().phase, LinkPhase::Up { .. });
        self.dialer.last_connected_address().filter(|_| is_up)
    }

    /// A number that no other session of this link has.
    pub fn new_session(&self) -> u64 {
        self.next_session.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request. Requests leave in the order of the calls.
    ///
    /// # Errors
    /// There is no stream and the next attempt is not due, or too many requests are open.
    pub fn send_request(self: &Arc<Self>, body: FrameBody) -> Result<PendingReply, LinkError> {
        let (tx, reply) = oneshot::channel();
        let mut state = self.state.lock();
        if state.pending.len() >= PENDING_MAX {
            return Err(LinkError::Unreachable(
                self.peer,
                "too many requests wait for a reply".into(),
            ));
        }
        let tag = state.next_tag;
        let prompt = expects_prompt_reply(&body);
        match &state.phase {
            LinkPhase::BackingOff(reason) => {
                return Err(LinkError::Unreachable(self.peer, reason.clone()));
            }
            LinkPhase::Down => {
                state.queued.push((tag, body));
                self.demand.notify_one();
            }
            LinkPhase::Up { outbox, .. } => {
                outbox.send(to_packet(tag, body)).map_err(|_| LinkError::Broken(self.peer))?;
            }
        }
        state.next_tag += 1;
        state.pending.insert(tag, tx);
        let now = Instant::now();
        if prompt && matches!(state.phase, LinkPhase::Up { .. }) {
            let since = *state.silent_since.get_or_insert(now);
            if now - since > SILENCE_MAX {
                state.reset_requested = true;
                self.reset.notify_one();
            }
        }
        Ok(PendingReply { link: self.clone(), tag, sent_at: now, receiver: reply })
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    /// No reply came, or the other node could not carry the request out.
    pub async fn call(
        self: &Arc<Self>,
        body: FrameBody,
        limit: Duration,
    ) -> Result<FrameBody, LinkError> {
        let reply = self.send_request(body)?.wait(limit).await?;
        gap::after_reply(&reply).await;
        if gap::is_reply_lost(&reply) {
            return Err(LinkError::TimedOut(self.peer));
        }
        Ok(reply)
    }

    /// Sends a message that has no reply, if there is a stream.
    pub fn send_one_way(&self, body: FrameBody) {
        if let LinkPhase::Up { outbox, .. } = &self.state.lock().phase {
            // If the stream has just ended, the message is lost.
            let _ = outbox.send(to_packet(0, body));
        }
    }

    /// Keeps a stream open while there are requests. Opens the first one at once, so that running nodes know each
    /// other's data directories. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut down_since = Instant::now();
        let mut has_connected = false;
        loop {
            if has_connected {
                self.wait_for_demand().await;
            }
            match self.connect().await {
                Ok(stream) => {
                    has_connected = true;
                    let reason = self.keep_open(stream).await;
                    down_since = Instant::now();
                    tracing::info!(peer = self.peer, why = reason, "lost the connection to a node");
                    self.set_down(&reason, LinkError::Broken(self.peer));
                    // There is no receiver any more once the node shuts down.
                    let _ = self.events.send(LinkEvent::Lost { peer: self.peer });
                }
                Err(ConnectError { message: reason, .. }) => {
                    tracing::debug!(peer = self.peer, why = reason, "cannot connect to a node");
                    self.set_unreachable(&reason);
                }
            }
            // Clients wait for a node that restarts at once, so the pause adds little to the time for which it was
            // away.
            sleep((down_since.elapsed() / 8).clamp(RECONNECT_BACKOFF_MIN, RECONNECT_BACKOFF_MAX))
                .await;
            self.state.lock().phase = LinkPhase::Down;
        }
    }

    /// Delivers replies until the stream ends, and returns why it did. If this node's certificates are replaced, a new
    /// stream is opened before this one is closed.
    async fn keep_open(&self, mut stream: EstablishedStream) -> String {
        loop {
            let EstablishedStream { outbox, inbound, remote, machine_version } = stream;
            self.set_up(outbox, machine_version);
            stream = tokio::select! {
                biased;
                reason = self.receive_replies(inbound, &remote) => return reason,
                next = self.reconnect_with_new_certificates(&remote) => next,
            };
            // Requests on the old stream are not answered on the new one.
            self.set_down("opened again with new certificates", LinkError::Broken(self.peer));
        }
    }

    async fn reconnect_with_new_certificates(&self, remote: &RemotePeer) -> EstablishedStream {
        remote.wait_credentials_replaced().await;
        loop {
            match self.connect().await {
                Ok(stream) => return stream,
                Err(_) => sleep(RECONNECT_BACKOFF_MAX).await,
            }
        }
    }

    async fn wait_for_demand(&self) {
        while self.state.lock().queued.is_empty() {
            self.demand.notified().await;
        }
    }

    async fn connect(&self) -> Result<EstablishedStream, ConnectError> {
        timeout(CONNECT_TIMEOUT, self.handshake())
            .await
            .unwrap_or_else(|_| Err(ConnectError::new("the connection timed out")))
    }

    /// Returns what the node at the other end reports about itself, and closes the stream.
    ///
    /// # Errors
    /// The node does not reply, or is not the one meant. The text is for administrators.
    pub async fn probe(&self) -> Result<pb::Welcome, ConnectError> {
        self.exchange_hello().await.map(|(welcome, _)| welcome)
    }

    /// Ends the stream, as a reset in the network would.
    #[cfg(madsim)]
    pub fn reset(&self) {
        self.set_down("the stream was reset", LinkError::Broken(self.peer));
    }

    /// Ends a link that is not used any more. [`run`](Self::run) must not be driven after that.
    pub fn retire(&self) {
        self.set_unreachable("it is not a member any more");
    }

    async fn handshake(&self) -> Result<EstablishedStream, ConnectError> {
        let (welcome, stream) = self.exchange_hello().await?;
        // A node that has lost its data directory could contradict its earlier replies.
        let checked = self.identities.check(self.peer, &welcome.folder, welcome.log.as_ref()).await;
        checked.map_err(ConnectError::new).inspect_err(|error| {
            tracing::warn!(
                peer = self.peer,
                why = error.message,
                "refused a node that must not take part in the cluster"
            )
        })?;
        Ok(stream)
    }

    async fn exchange_hello(&self) -> Result<(pb::Welcome, EstablishedStream), ConnectError> {
        let (channel, remote) = self.dialer.dial().await?;
        let mut stub = Stub::new(channel)
            .max_decoding_message_size(MAX_PACKET_BYTES)
            .max_encoding_message_size(MAX_PACKET_BYTES);
        let (outbox, mut packets) = mpsc::unbounded_channel();
        // The receiver is alive: it is in this function.
        let _ = outbox.send(to_packet(0, FrameBody::Hello(self.identity.hello(self.peer))));
        let outbound = futures::stream::poll_fn(move |cx| packets.poll_recv(cx));
        let explain = |status| self.dialer.explain(&status);
        let mut inbound = stub.link(outbound).await.map_err(explain)?.into_inner();
        let first = inbound.message().await.map_err(explain)?;
        let ended = || ConnectError::new("the connection ended during the handshake");
        match from_packet(first.ok_or_else(ended)?) {
            Ok((_, FrameBody::Welcome(welcome))) => {
                let machine_version = welcome.machine_version.max(version::FIRST);
                Ok((welcome, EstablishedStream { outbox, inbound, remote, machine_version }))
            }
            Ok((_, FrameBody::TurnedAway(reason))) => {
                tracing::error!(
                    peer = self.peer,
                    why = reason,
                    "another node refuses this node permanently"
                );
                self.identities.record_rejection(reason.clone());
                Err(ConnectError::new(reason))
            }
            Ok((_, FrameBody::Failed(reason))) => {
                tracing::warn!(
                    peer = self.peer,
                    why = reason,
                    "another node refuses the connection of this node"
                );
                Err(ConnectError::new(reason))
            }
            Ok(_) => Err(ConnectError::new("the first message is not a handshake")),
            Err(error) => Err(ConnectError::new(error)),
        }
    }

    fn set_up(&self, outbox: mpsc::UnboundedSender<pb::Packet>, machine_version: u32) {
        let mut state = self.state.lock();
        for (tag, body) in std::mem::take(&mut state.queued) {
            // Requests are not sent if their callers have given up.
            if state.pending.contains_key(&tag) {
                let _ = outbox.send(to_packet(tag, body));
            }
        }
        state.last_received_at = Instant::now();
        state.silent_since = None;
        state.reset_requested = false;
        state.phase = LinkPhase::Up { outbox, machine_version };
    }

    fn set_unreachable(&self, reason: &str) {
        self.set_down(reason, LinkError::Unreachable(self.peer, reason.to_owned()));
    }

    /// Fails all pending requests with `error`. New ones fail with `reason` until the next attempt to connect.
    fn set_down(&self, reason: &str, error: LinkError) {
        let pending = {
            let mut state = self.state.lock();
            state.phase = LinkPhase::BackingOff(reason.to_owned());
            state.queued.clear();
            std::mem::take(&mut state.pending)
        };
        for (_, tx) in pending {
            // The caller may have given up.
            let _ = tx.send(Err(error.clone()));
        }
    }

    /// Delivers replies until the stream ends, and returns why it did.
    async fn receive_replies(
        &self,
        mut inbound: Streaming<pb::Packet>,
        remote: &RemotePeer,
    ) -> String {
        let mut distrusted = std::pin::pin!(remote.wait_untrusted());
        loop {
            let packet = tokio::select! {
                biased;
                packet = inbound.message() => packet,
                () = self.reset.notified() => {
                    if self.state.lock().reset_requested {
                        return "the node has stopped responding".to_owned();
                    }
                    continue;
                }
                reason = &mut distrusted => return reason,
            };
            match packet.map(|packet| packet.map(from_packet)) {
                Ok(Some(Ok((tag, mut body)))) => {
                    if let FrameBody::Renewed(renewed) = &mut body {
                        renewed.logs.drain(..).for_each(|end| self.identities.log_ends.merge(end));
                    }
                    let waiter = {
                        let mut state = self.state.lock();
                        state.last_received_at = Instant::now();
                        state.silent_since = None;
                        state.pending.remove(&tag)
                    };
                    if let Some(tx) = waiter {
                        let _ = tx.send(match body {
                            FrameBody::Failed(reason) => Err(LinkError::Failed(self.peer, reason)),
                            body => Ok(body),
                        });
                    }
                }
                Ok(Some(Err(error))) => return error.to_string(),
                Ok(None) => return "closed by the other node".to_owned(),
                Err(status) => return status.message().to_owned(),
            }
        }
    }
}

impl PendingReply {
    /// Waits for the reply.
    ///
    /// # Errors
    /// None came in time, or the other node could not carry the request out.
    pub async fn wait(&mut self, limit: Duration) -> Result<FrameBody, LinkError> {
        let peer = self.link.peer;
        match timeout(limit, &mut self.receiver).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(LinkError::Broken(peer)),
            Err(_) => {
                let mut state = self.link.state.lock();
                state.pending.remove(&self.tag);
                if state.last_received_at < self.sent_at
                    && matches!(state.phase, LinkPhase::Up { .. })
                {
                    state.reset_requested = true;
                    self.link.reset.notify_one();
                }
                Err(LinkError::TimedOut(peer))
            }
        }
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        self.link.state.lock().pending.remove(&self.tag);
    }
}

/// Whether the peer replies at once. Other requests may wait for a quorum, or for a client's I/O.
fn expects_prompt_reply(body: &FrameBody) -> bool {
    matches!(
        body,
        FrameBody::Append(_)
            | FrameBody::Vote(_)
            | FrameBody::Renew(_)
            | FrameBody::SnapshotPiece(_)
    )
}
