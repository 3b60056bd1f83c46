//! The stream on which this node sends requests to one other node.
//!
//! The stream is opened when there is a request, and again after it broke, at bounded intervals. Between a failed
//! attempt and the next one, requests fail at once. If a request times out and nothing at all has arrived meanwhile,
//! the stream is given up, because its connection may have died silently. No request is sent twice: callers without a
//! reply send a new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::frame::{Body, from_packet, to_packet};
use super::handshake::{HandshakeIdentity, LinkEvent};
use super::pb::peer_client::PeerClient as Stub;
use super::transport::{Dialer, Remote};
use super::{MAX_PACKET_BYTES, pb};
use crate::gap;
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::version;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const REST_MIN: Duration = Duration::from_millis(20);
const REST_MAX: Duration = Duration::from_millis(400);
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
    Mismatch(u64),
}

/// The requesting end of the stream to one peer.
pub struct PeerLink {
    me: HandshakeIdentity,
    peer: u64,
    dialer: Dialer,
    slot: Mutex<Slot>,
    /// Notified when there is a request and no stream.
    demand: Notify,
    /// Notified when the stream is to be given up.
    reset: Notify,
    events: mpsc::UnboundedSender<LinkEvent>,
    known: Arc<FolderIdentities>,
    next_session: AtomicU64,
}

enum Phase {
    Down,
    Resting(String),
    Up { outbox: mpsc::UnboundedSender<pb::Packet>, machine_version: u32 },
}

struct Slot {
    phase: Phase,
    next_tag: u64,
    /// Requests that wait for the stream, in order.
    queued: Vec<(u64, Body)>,
    pending: BTreeMap<u64, oneshot::Sender<Result<Body, LinkError>>>,
    /// When anything last arrived on the stream.
    heard: Instant,
    /// Since when a prompt reply is due and nothing has arrived.
    silent_since: Option<Instant>,
    give_up: bool,
}

/// A stream after its handshake.
struct Opened {
    outbox: mpsc::UnboundedSender<pb::Packet>,
    inbound: Streaming<pb::Packet>,
    remote: Remote,
    /// The newest version of the state machine that the peer supports.
    machine_version: u32,
}

/// A request that was sent.
pub struct Question {
    link: Arc<PeerLink>,
    tag: u64,
    sent: Instant,
    answer: oneshot::Receiver<Result<Body, LinkError>>,
}

impl PeerLink {
    /// A link that is not open yet. [`run`](Self::run) must be driven.
    pub fn new(
        me: HandshakeIdentity,
        peer: u64,
        dialer: Dialer,
        events: mpsc::UnboundedSender<LinkEvent>,
        known: Arc<FolderIdentities>,
    ) -> Arc<PeerLink> {
        Arc::new(PeerLink {
            me,
            peer,
            dialer,
            slot: Mutex::new(Slot {
                phase: Phase::Down,
                next_tag: 1,
                queued: Vec::new(),
                pending: BTreeMap::new(),
                heard: Instant::now(),
                silent_since: None,
                give_up: false,
            }),
            demand: Notify::new(),
            reset: Notify::new(),
            events,
            known,
            next_session: AtomicU64::new(1),
        })
    }

    /// The node at the other end.
    pub fn peer(&self) -> u64 {
        self.peer
    }

    /// The newest version of the state machine that the peer supports. None: there is no stream.
    pub fn machine_version(&self) -> Option<u32> {
        match self.slot.lock().phase {
            Phase::Up { machine_version, .. } => Some(machine_version),
            Phase::Down | Phase::Resting(_) => None,
        }
    }

    /// A number that no other session of this link has.
    pub fn new_session(&self) -> u64 {
        self.next_session.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request. Requests leave in the order of the calls.
    ///
    /// # Errors
    /// There is no stream and the next attempt is not due, or too many requests are open.
    pub fn ask(self: &Arc<Self>, body: Body) -> Result<Question, LinkError> {
        let (tx, answer) = oneshot::channel();
        let mut slot = self.slot.lock();
        if slot.pending.len() >= PENDING_MAX {
            return Err(LinkError::Unreachable(
                self.peer,
                "too many requests wait for a reply".into(),
            ));
        }
        let tag = slot.next_tag;
        let prompt = is_prompt(&body);
        match &slot.phase {
            Phase::Resting(why) => {
                return Err(LinkError::Unreachable(self.peer, why.clone()));
            }
            Phase::Down => {
                slot.queued.push((tag, body));
                self.demand.notify_one();
            }
            Phase::Up { outbox, .. } => {
                outbox.send(to_packet(tag, body)).map_err(|_| LinkError::Broken(self.peer))?;
            }
        }
        slot.next_tag += 1;
        slot.pending.insert(tag, tx);
        let now = Instant::now();
        if prompt && matches!(slot.phase, Phase::Up { .. }) {
            let since = *slot.silent_since.get_or_insert(now);
            if now - since > SILENCE_MAX {
                slot.give_up = true;
                self.reset.notify_one();
            }
        }
        Ok(Question { link: self.clone(), tag, sent: now, answer })
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    /// No reply came, or the other node could not carry the request out.
    pub async fn call(self: &Arc<Self>, body: Body, limit: Duration) -> Result<Body, LinkError> {
        let answer = self.ask(body)?.answer(limit).await?;
        gap::after_reply(&answer).await;
        if gap::loses(&answer) {
            return Err(LinkError::TimedOut(self.peer));
        }
        Ok(answer)
    }

    /// Sends a message that has no reply, if there is a stream.
    pub fn tell(&self, body: Body) {
        if let Phase::Up { outbox, .. } = &self.slot.lock().phase {
            // If the stream has just ended, the message is lost.
            let _ = outbox.send(to_packet(0, body));
        }
    }

    /// Keeps a stream open while there are requests. Opens the first one at once, so that running nodes know each
    /// other's data directories. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut down_since = Instant::now();
        let mut met = false;
        loop {
            if met {
                self.wait_for_demand().await;
            }
            match self.connect().await {
                Ok(opened) => {
                    met = true;
                    let why = self.keep_open(opened).await;
                    down_since = Instant::now();
                    tracing::info!(peer = self.peer, why, "lost the connection to a node");
                    self.go_down(&why, true);
                    // There is no receiver any more once the node shuts down.
                    let _ = self.events.send(LinkEvent::Lost { peer: self.peer });
                }
                Err(why) => {
                    tracing::debug!(peer = self.peer, why, "cannot connect to a node");
                    self.go_down(&why, false);
                }
            }
            // Clients wait for a node that restarts at once, so the pause adds little to the time for which it was away.
            sleep((down_since.elapsed() / 8).clamp(REST_MIN, REST_MAX)).await;
            self.slot.lock().phase = Phase::Down;
        }
    }

    /// Delivers replies until the stream ends, and returns why it did. If this node's certificates are replaced, a new
    /// stream is opened before this one is closed.
    async fn keep_open(&self, mut opened: Opened) -> String {
        loop {
            let Opened { outbox, inbound, remote, machine_version } = opened;
            self.go_up(outbox, machine_version);
            opened = tokio::select! {
                biased;
                why = self.listen(inbound, &remote) => return why,
                next = self.opened_anew(&remote) => next,
            };
            // Requests on the old stream are not answered on the new one.
            self.go_down("opened again with new certificates", true);
        }
    }

    async fn opened_anew(&self, remote: &Remote) -> Opened {
        remote.outdated().await;
        loop {
            match self.connect().await {
                Ok(opened) => return opened,
                Err(_) => sleep(REST_MAX).await,
            }
        }
    }

    async fn wait_for_demand(&self) {
        while self.slot.lock().queued.is_empty() {
            self.demand.notified().await;
        }
    }

    async fn connect(&self) -> Result<Opened, String> {
        timeout(CONNECT_TIMEOUT, self.shake_hands())
            .await
            .unwrap_or_else(|_| Err("no connection in time".to_owned()))
    }

    /// Returns what the node at the other end reports about itself, and closes the stream.
    ///
    /// # Errors
    /// The node does not reply, or is not the one meant. The text is for administrators.
    pub async fn probe(&self) -> Result<pb::Welcome, String> {
        self.greet().await.map(|(welcome, _)| welcome)
    }

    /// Ends a link that is not used any more. [`run`](Self::run) must not be driven after that.
    pub fn retire(&self) {
        self.go_down("it is not a member any more", false);
    }

    async fn shake_hands(&self) -> Result<Opened, String> {
        let (welcome, opened) = self.greet().await?;
        // A node that has lost its data directory could contradict its earlier replies.
        let checked = self.known.check(self.peer, &welcome.folder, welcome.log.as_ref()).await;
        checked.inspect_err(|why| {
            tracing::warn!(
                peer = self.peer,
                why,
                "refused a node that must not take part in the cluster"
            )
        })?;
        Ok(opened)
    }

    async fn greet(&self) -> Result<(pb::Welcome, Opened), String> {
        let (channel, remote) = self.dialer.dial().await?;
        let mut stub = Stub::new(channel)
            .max_decoding_message_size(MAX_PACKET_BYTES)
            .max_encoding_message_size(MAX_PACKET_BYTES);
        let (outbox, mut packets) = mpsc::unbounded_channel();
        // The receiver is alive: it is in this function.
        let _ = outbox.send(to_packet(0, Body::Hello(self.me.hello(self.peer))));
        let stream = futures::stream::poll_fn(move |cx| packets.poll_recv(cx));
        let explain = |status| self.dialer.explain(&status);
        let mut inbound = stub.link(stream).await.map_err(explain)?.into_inner();
        let first = inbound.message().await.map_err(explain)?;
        match from_packet(first.ok_or("the connection ended during the handshake")?) {
            Ok((_, Body::Welcome(welcome))) => {
                let machine_version = welcome.machine_version.max(version::FIRST);
                Ok((welcome, Opened { outbox, inbound, remote, machine_version }))
            }
            Ok((_, Body::TurnedAway(why))) => {
                tracing::error!(peer = self.peer, why, "another node refuses this node for good");
                self.known.note_turned_away(why.clone());
                Err(why)
            }
            Ok((_, Body::Failed(why))) => {
                tracing::warn!(
                    peer = self.peer,
                    why,
                    "another node refuses the connection of this node"
                );
                Err(why)
            }
            Ok(_) => Err("the first message is not a handshake".to_owned()),
            Err(bad) => Err(bad.to_string()),
        }
    }

    fn go_up(&self, outbox: mpsc::UnboundedSender<pb::Packet>, machine_version: u32) {
        let mut slot = self.slot.lock();
        for (tag, body) in std::mem::take(&mut slot.queued) {
            // Requests are not sent if their callers have given up.
            if slot.pending.contains_key(&tag) {
                let _ = outbox.send(to_packet(tag, body));
            }
        }
        slot.heard = Instant::now();
        slot.silent_since = None;
        slot.give_up = false;
        slot.phase = Phase::Up { outbox, machine_version };
    }

    fn go_down(&self, why: &str, was_up: bool) {
        let pending = {
            let mut slot = self.slot.lock();
            slot.phase = Phase::Resting(why.to_owned());
            slot.queued.clear();
            std::mem::take(&mut slot.pending)
        };
        for (_, tx) in pending {
            let error = match was_up {
                true => LinkError::Broken(self.peer),
                false => LinkError::Unreachable(self.peer, why.to_owned()),
            };
            // The caller may have given up.
            let _ = tx.send(Err(error));
        }
    }

    /// Delivers replies until the stream ends, and returns why it did.
    async fn listen(&self, mut inbound: Streaming<pb::Packet>, remote: &Remote) -> String {
        let mut distrusted = std::pin::pin!(remote.distrusted());
        loop {
            let packet = tokio::select! {
                biased;
                packet = inbound.message() => packet,
                () = self.reset.notified() => {
                    if self.slot.lock().give_up {
                        return "no message in time".to_owned();
                    }
                    continue;
                }
                why = &mut distrusted => return why,
            };
            match packet.map(|packet| packet.map(from_packet)) {
                Ok(Some(Ok((tag, mut body)))) => {
                    if let Body::Renewed(renewed) = &mut body {
                        renewed.logs.drain(..).for_each(|end| self.known.logs.note(end));
                    }
                    let waiter = {
                        let mut slot = self.slot.lock();
                        slot.heard = Instant::now();
                        slot.silent_since = None;
                        slot.pending.remove(&tag)
                    };
                    if let Some(tx) = waiter {
                        let _ = tx.send(match body {
                            Body::Failed(why) => Err(LinkError::Failed(self.peer, why)),
                            body => Ok(body),
                        });
                    }
                }
                Ok(Some(Err(bad))) => return bad.to_string(),
                Ok(None) => return "closed by the other node".to_owned(),
                Err(status) => return status.message().to_owned(),
            }
        }
    }
}

impl Question {
    /// Waits for the reply.
    ///
    /// # Errors
    /// None came in time, or the other node could not carry the request out.
    pub async fn answer(&mut self, limit: Duration) -> Result<Body, LinkError> {
        let peer = self.link.peer;
        match timeout(limit, &mut self.answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(LinkError::Broken(peer)),
            Err(_) => {
                let mut slot = self.link.slot.lock();
                slot.pending.remove(&self.tag);
                if slot.heard < self.sent && matches!(slot.phase, Phase::Up { .. }) {
                    slot.give_up = true;
                    self.link.reset.notify_one();
                }
                Err(LinkError::TimedOut(peer))
            }
        }
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        self.link.slot.lock().pending.remove(&self.tag);
    }
}

/// Whether the peer replies at once. Other requests may wait for a quorum, or for a client's I/O.
fn is_prompt(body: &Body) -> bool {
    matches!(body, Body::Append(_) | Body::Vote(_) | Body::Renew(_) | Body::SnapshotPiece(_))
}
