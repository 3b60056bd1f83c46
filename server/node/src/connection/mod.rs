//! A client's connection, as handlers and effects use it.
//!
//! All frames are sent through its outbox, in order. The outbox is bounded: if the client does not
//! read, the connection is closed before the server runs out of memory.

mod intake;
mod load;
mod pending_auth;
mod pending_request;
mod signing_queue;
pub mod small_messages;
#[cfg(test)]
mod tests;
mod transfer;
mod transit;
mod unacked_timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::{ClientPath, OpenRef};
use holdfast_cluster::signal::OnceSignal;
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderForm};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{ClientGuid, SessionId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tracing::{debug, info};

use crate::framing::{
    ClientMisuse, ConnectionParameters, InboundRequest, ProtocolState, ProtocolViolation,
    SessionSecurity, transport_prefix,
};
use crate::limits;
use crate::session::Session;
pub use intake::{FrameKind, HoldReason, RequestHold, RequestIntake, StopScope};
pub use load::NodeLoad;
pub use pending_auth::PendingAuth;
pub use pending_request::PendingRequest;
pub use signing_queue::SigningQueue;
pub use transit::{DetachedStream, Entrance, StreamBuffers, SuspendedCompound, Transit};
use unacked_timeout::UnackedTimeout;

/// Maximum number of a connection's users that the log names.
const USERS_NAMED_MAX: usize = 3;
/// Maximum number of frames in one write to the socket. With more, the client would idle until all are signed. The
/// simulation writes each frame by itself, so that its faults can strike between any two.
const FRAMES_PER_WRITE_MAX: usize = if cfg!(madsim) { 1 } else { 16 };
/// Maximum size of the frames in one write to the socket, if there are several.
const BYTES_PER_WRITE_MAX: usize = 1 << 20;

/// A Mac has finished its reconnect once it has been silent for this long.
const RECONNECT_GAP_MAX: Duration = Duration::from_secs(3);

/// Number of a connection, unique within one incarnation of the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// The connection is closed, maybe before everything was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the connection is closed")]
pub struct ConnectionGone;

/// One frame for the socket, as pieces that are written one after the other. The first is the
/// transport prefix.
#[derive(Debug, Default)]
pub struct OutboundFrame {
    pub pieces: Vec<Bytes>,
    /// The keys with which the writer still has to sign the frame. Its pieces are then prefix, head and data of one message.
    pub unsigned: Option<Arc<SessionSecurity>>,
    /// The opens that the frame reveals something about: the gate checks them once more before it
    /// is written.
    pub opens: Vec<OpenRef>,
    /// Signalled once the frame was written and flushed.
    pub written: Option<oneshot::Sender<()>>,
}

impl OutboundFrame {
    /// Number of bytes in all pieces.
    pub fn len(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    /// True if there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A session on one of its connections ([MS-SMB2] 3.3.1.14).
#[derive(Clone, Debug)]
pub struct SessionChannel {
    pub session: Arc<Session>,
    /// The session's keys on this connection, with Channel.SigningKey.
    pub security: Arc<SessionSecurity>,
}

/// What clients may do over QUIC, which often is reachable from the Internet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuicPolicy {
    /// AllowNamedPipeAccessOverQUIC ([MS-SMB2] 3.3.1.5).
    pub allows_named_pipes: bool,
}

/// A client's connection to this node.
#[derive(Debug)]
pub struct Connection {
    pub id: ConnectionId,
    /// Address and port of the client, for logs.
    pub peer: String,
    /// Local address and the client's address, if the connection runs over the network.
    pub path: Option<ClientPath>,
    /// Set if the connection runs over QUIC.
    quic_policy: OnceLock<QuicPolicy>,
    core: Mutex<ProtocolState>,
    sessions: Mutex<BTreeMap<SessionId, SessionChannel>>,
    pending_auths: Mutex<BTreeMap<SessionId, PendingAuth>>,
    logon_failures: AtomicU32,
    /// Kinds of misuse that were logged already, as bits.
    logged_misuses: AtomicU32,
    /// [`Self::record_recovery_step`] was called since [`Self::take_is_recovering`].
    is_recovering: AtomicBool,
    is_mac_reconnecting: AtomicBool,
    pub intake: RequestIntake,
    pub transit: Transit,
    requests: Mutex<ActiveRequests>,
    load: Arc<NodeLoad>,
    outbox: Mutex<ConnectionOutbox>,
    /// Wakes the writer when something was queued.
    queued: Notify,
    /// Wakes the reader when there may be room for another request.
    capacity_freed: Notify,
    closed: OnceSignal,
    /// Set by tests that let a channel fail.
    pub unacked_timeout: UnackedTimeout,
}

#[derive(Debug, Default)]
struct ConnectionOutbox {
    frames: VecDeque<OutboundFrame>,
    bytes: usize,
}

impl ConnectionOutbox {
    fn take_batch(&mut self) -> Vec<OutboundFrame> {
        let mut bytes = 0;
        let has_room = |frame: &&OutboundFrame| {
            bytes += frame.len();
            bytes <= BYTES_PER_WRITE_MAX
        };
        let fitting = self.frames.iter().take(FRAMES_PER_WRITE_MAX).take_while(has_room).count();
        self.frames.drain(..fitting.max(1).min(self.frames.len())).collect()
    }
}

/// Requests that have started and have no final response yet, by message id, which is also their
/// AsyncId.
#[derive(Debug, Default)]
struct ActiveRequests {
    pending: BTreeMap<u64, Arc<PendingRequest>>,
    /// Credit charges of the requests that got no interim response.
    sync_charges: u32,
    /// Credit charges of the requests that got an interim response.
    async_charges: u32,
    /// The requests that got an interim response because they wait for other clients.
    waiting: BTreeSet<u64>,
    /// Credit charges of all other requests. They count for the [`NodeLoad`].
    load_charges: u32,
}

impl ActiveRequests {
    fn set_load_charges(&mut self, charges: u32, load: &NodeLoad) {
        load.record_change(std::mem::replace(&mut self.load_charges, charges), charges);
    }
}

impl Drop for Connection {
    /// Requests stay registered if their frame broke the protocol, or their handler panicked.
    fn drop(&mut self) {
        self.requests.get_mut().set_load_charges(0, &self.load);
    }
}

impl Connection {
    /// A connection that was just accepted.
    pub fn new(
        id: ConnectionId,
        peer: String,
        path: Option<ClientPath>,
        load: Arc<NodeLoad>,
    ) -> Connection {
        Connection {
            id,
            peer,
            path,
            quic_policy: OnceLock::new(),
            core: Mutex::default(),
            sessions: Mutex::default(),
            pending_auths: Mutex::default(),
            logon_failures: AtomicU32::new(0),
            logged_misuses: AtomicU32::new(0),
            is_recovering: AtomicBool::new(false),
            is_mac_reconnecting: AtomicBool::new(false),
            intake: RequestIntake::default(),
            transit: Transit::default(),
            requests: Mutex::default(),
            load,
            outbox: Mutex::default(),
            queued: Notify::new(),
            capacity_freed: Notify::new(),
            closed: OnceSignal::new(),
            unacked_timeout: UnackedTimeout::default(),
        }
    }

    /// Records that the connection runs over QUIC. Must be called only once, before its first request.
    pub fn set_quic_policy(&self, policy: QuicPolicy) {
        assert!(self.quic_policy.set(policy).is_ok(), "a connection has one transport");
    }

    /// Records that the client logs on, connects to a share or reconnects to an open.
    pub fn record_recovery_step(&self) {
        self.is_recovering.store(true, Ordering::Relaxed);
    }

    /// True if the client has yet to log on, or has taken a step of a recovery since the last call.
    pub fn take_is_recovering(&self) -> bool {
        self.is_recovering.swap(false, Ordering::Relaxed)
            || !self.core(|core| core.is_authenticated())
    }

    pub fn set_mac_reconnecting(&self, is_reconnecting: bool) {
        self.is_mac_reconnecting.store(is_reconnecting, Ordering::SeqCst);
    }

    /// True from the NEGOTIATE of a Mac's reconnect until the first request of one of its programs.
    pub fn is_mac_reconnecting(&self) -> bool {
        self.is_mac_reconnecting.load(Ordering::SeqCst)
    }

    /// True while a Mac that reconnects has not fallen silent.
    pub(crate) fn is_reconnect_under_way(&self) -> bool {
        let activity = self.intake.activity();
        let is_active = activity.running_frames > 0 || activity.silence < RECONNECT_GAP_MAX;
        is_active && self.is_mac_reconnecting()
    }

    /// True if the connection runs over QUIC.
    pub fn is_quic(&self) -> bool {
        self.quic_policy.get().is_some()
    }

    /// Whether the transport permits opening named pipes ([MS-SMB2] 3.3.5.9).
    pub fn allows_named_pipes(&self) -> bool {
        self.quic_policy.get().is_none_or(|policy| policy.allows_named_pipes)
    }

    /// ClientGuid of the NEGOTIATE; zeros before it.
    pub fn client_guid(&self) -> ClientGuid {
        self.negotiated().map(|negotiated| negotiated.client_guid).unwrap_or_default()
    }

    /// What NEGOTIATE agreed on.
    pub fn negotiated(&self) -> Option<ConnectionParameters> {
        self.core.lock().negotiated()
    }

    /// Runs a short operation on the protocol state, which is locked meanwhile.
    pub fn core<T>(&self, operation: impl FnOnce(&mut ProtocolState) -> T) -> T {
        operation(&mut self.core.lock())
    }

    /// True once the connection is being closed.
    pub fn is_closed(&self) -> bool {
        self.closed.is_raised()
    }

    /// None for a connection that does not run over the network.
    pub fn client_address(&self) -> Option<std::net::IpAddr> {
        self.path.map(|path| path.client)
    }

    /// Returns once the connection is being closed.
    pub async fn wait_closed(&self) {
        self.closed.wait().await;
    }

    /// Closes the connection. Frames in the outbox are dropped, and every running request is
    /// cancelled. The connection's task ends the sessions.
    pub fn close(&self, why: &str) {
        if !self.closed.raise() {
            return;
        }
        info!(peer = %self.peer, client = %self.client_guid(), user = %self.users(), why,
            "connection closed");
        *self.outbox.lock() = ConnectionOutbox::default();
        self.queued.notify_one();
        self.capacity_freed.notify_one();
        let pending: Vec<_> = self.requests.lock().pending.values().cloned().collect();
        for pending in pending {
            pending.cancel();
        }
    }

    /// Sends an unsolicited message ([MS-SMB2] 3.3.4.6, 3.3.4.7): a lease or oplock break
    /// notification. `message` is header and body, encrypted if necessary. Returns once it was
    /// written to the socket.
    pub async fn send_unsolicited(&self, message: Bytes) -> Result<(), ConnectionGone> {
        let (written_tx, written_rx) = oneshot::channel();
        let pieces = vec![transport_prefix(message.len()), message];
        let frame = OutboundFrame { pieces, written: Some(written_tx), ..OutboundFrame::default() };
        self.enqueue(frame)?;
        written_rx.await.map_err(|_| ConnectionGone)?;
        if self.unacked_timeout.is_forced() {
            self.close("a test has forced the timeout for unacknowledged messages");
            return Err(ConnectionGone);
        }
        Ok(())
    }

    /// Queues a frame. A full outbox closes the connection.
    pub fn enqueue(&self, frame: OutboundFrame) -> Result<(), ConnectionGone> {
        let full = {
            let mut outbox = self.outbox.lock();
            if self.closed.is_raised() || self.transit.is_detached() {
                return Err(ConnectionGone);
            }
            let full = outbox.bytes + frame.len() > limits::OUTBOX_MAX;
            if !full {
                outbox.bytes += frame.len();
                outbox.frames.push_back(frame);
            }
            full
        };
        if full {
            self.close("the client does not read its responses");
            return Err(ConnectionGone);
        }
        self.queued.notify_one();
        Ok(())
    }

    /// Waits for the next frames to write together, at least one. None once the connection is closed, or is detached and
    /// has no frame left. Only the writer may call this.
    pub async fn next_frames(&self) -> Option<Vec<OutboundFrame>> {
        loop {
            if self.is_closed() {
                return None;
            }
            // Read first: no frame is queued afterwards.
            let is_detached = self.transit.is_detached();
            let frames = self.outbox.lock().take_batch();
            if !frames.is_empty() || is_detached {
                return Some(frames).filter(|frames| !frames.is_empty());
            }
            self.queued.notified().await;
        }
    }

    /// Records that the writer has written frames of `bytes` bytes.
    pub fn record_written(&self, bytes: usize) {
        let mut outbox = self.outbox.lock();
        outbox.bytes = outbox.bytes.saturating_sub(bytes);
        drop(outbox);
        self.capacity_freed.notify_one();
    }

    /// Waits until another request may be read: few enough requests run, and few enough bytes wait
    /// for the socket. A connection without a running request never waits for other connections.
    /// Only the reader may call this.
    pub async fn wait_for_capacity(&self) {
        loop {
            let outbox_has_capacity = self.outbox.lock().bytes <= limits::OUTBOX_PAUSE;
            let charges_max =
                self.load.fair_share().unwrap_or(u32::MAX).min(limits::CHARGES_IN_FLIGHT_MAX);
            let may_start_request = self.requests.lock().sync_charges < charges_max;
            let is_interrupted = self.is_closed() || self.transit.is_pause_requested();
            if (outbox_has_capacity && may_start_request) || is_interrupted {
                return;
            }
            self.capacity_freed.notified().await;
        }
    }

    /// Registers a request: consumes its message ids and lets CANCEL find it.
    pub fn register_request(
        &self,
        request: &mut InboundRequest,
    ) -> Result<Arc<PendingRequest>, ProtocolViolation> {
        self.core.lock().admit(request)?;
        Ok(self.register_admitted_request(request))
    }

    /// Registers a request whose message ids were consumed before, maybe by another node.
    pub fn register_admitted_request(&self, request: &InboundRequest) -> Arc<PendingRequest> {
        let pending = Arc::new(PendingRequest::new(request.charge()));
        let mut requests = self.requests.lock();
        requests.sync_charges += pending.charge;
        let load_charges = requests.load_charges + pending.charge;
        requests.set_load_charges(load_charges, &self.load);
        requests.pending.insert(request.header.message_id, pending.clone());
        pending
    }

    /// Counts a request as asynchronous, before its interim response is sent. False if too many
    /// requests of the connection wait already.
    pub fn try_mark_async(&self, header: &Header, pending: &PendingRequest) -> bool {
        let charge = pending.charge;
        let mut requests = self.requests.lock();
        if requests.async_charges + charge > limits::ASYNC_CHARGES_MAX {
            return false;
        }
        requests.async_charges += charge;
        requests.sync_charges -= charge;
        if pending.is_waiting() {
            requests.waiting.insert(header.message_id);
            let load_charges = requests.load_charges - charge;
            requests.set_load_charges(load_charges, &self.load);
        }
        drop(requests);
        self.capacity_freed.notify_one();
        true
    }

    /// Removes a request that has ended.
    pub fn finish_request(&self, header: &Header, pending: &PendingRequest, is_async: bool) {
        let mut requests = self.requests.lock();
        requests.pending.remove(&header.message_id);
        if is_async {
            requests.async_charges -= pending.charge;
        } else {
            requests.sync_charges -= pending.charge;
        }
        if !requests.waiting.remove(&header.message_id) {
            let load_charges = requests.load_charges - pending.charge;
            requests.set_load_charges(load_charges, &self.load);
        }
        drop(requests);
        self.capacity_freed.notify_one();
    }

    /// The requests that wait for other clients, or for a change.
    pub(crate) fn waiting_requests(&self) -> Vec<Arc<PendingRequest>> {
        self.requests.lock().pending.values().filter(|it| it.is_waiting()).cloned().collect()
    }

    /// True if a frame is being carried out. Requests that wait for others do not count.
    pub(crate) fn has_running_request(&self) -> bool {
        self.intake.activity().running_frames > self.waiting_requests().len()
    }

    /// True while a frame is queued or is being written.
    pub(crate) fn has_unsent_frames(&self) -> bool {
        self.outbox.lock().bytes > 0
    }

    /// True for the client of the Linux kernel, which repeats only some requests after the loss of its connection.
    pub fn is_linux_client(&self) -> bool {
        self.negotiated().is_some_and(|negotiated| negotiated.offers_posix_extensions)
    }

    /// True if a session of the connection has negotiated Apple's extensions.
    pub fn is_apple_client(&self) -> bool {
        self.sessions.lock().values().any(|channel| channel.session.has_negotiated_aapl())
    }

    /// Handles CANCEL ([MS-SMB2] 3.3.5.16): cancels the request that it names, if that still runs.
    ///
    /// Unless it signs with AES-GMAC, Samba's client (seen with 4.17) sends MessageId 0 for a
    /// request whose interim response it has not read yet, and then waits for ever. That id belongs
    /// to NEGOTIATE, so it is taken for the connection's only request. Among several, none is
    /// guessed.
    pub fn cancel(&self, header: &Header) {
        let requests = self.requests.lock();
        let pending = match header.form {
            HeaderForm::Async { async_id } => requests.pending.get(&async_id),
            HeaderForm::Sync { .. } if header.message_id == 0 && requests.pending.len() == 1 => {
                requests.pending.values().next()
            }
            HeaderForm::Sync { .. } => requests.pending.get(&header.message_id),
        };
        let pending = pending.cloned();
        drop(requests);
        if let Some(pending) = pending {
            pending.cancel();
        }
    }

    /// Number of credits that a response grants, at most `requested`. An overloaded node grants
    /// none until the unused credits and the running requests of the client are within its share.
    pub fn grant_credits(&self, requested: u16) -> u16 {
        let unused_max = self.load.fair_share().and_then(|share| {
            let window = share.max(limits::CREDITS_MIN_OVERLOADED);
            u16::try_from(window.saturating_sub(self.requests.lock().load_charges)).ok()
        });
        self.core.lock().grant_credits(requested, unused_max.unwrap_or(limits::CREDITS_MAX))
    }

    /// Adds a response to the preauthentication hashes if it belongs there ([MS-SMB2] 3.3.5.4,
    /// 3.3.5.5). `frame` is a frame's pieces, the prefix first. Neither opcode is ever part of a
    /// compound.
    pub fn hash_response(&self, header: &Header, frame: &[Bytes]) {
        let message: Vec<&[u8]> = frame.iter().skip(1).map(AsRef::as_ref).collect();
        match (header.command, header.status) {
            (Opcode::NEGOTIATE, NtStatus::SUCCESS) => {
                self.core.lock().hash_negotiate_response(&message);
            }
            (Opcode::SESSION_SETUP, NtStatus::MORE_PROCESSING_REQUIRED) => {
                self.core.lock().hash_setup_response(header.session_id, &message);
            }
            _ => {}
        }
    }

    /// The session with this id and its keys on this connection, if it is served here.
    pub fn channel(&self, id: SessionId) -> Option<SessionChannel> {
        self.sessions.lock().get(&id).cloned()
    }

    /// The session with this id, if it is served on this connection.
    pub fn session(&self, id: SessionId) -> Option<Arc<Session>> {
        self.channel(id).map(|channel| channel.session)
    }

    /// Keys of the session with this id on this connection.
    pub fn security(&self, id: SessionId) -> Option<Arc<SessionSecurity>> {
        self.channel(id).map(|channel| channel.security)
    }

    /// True if the connection is one of this client, or serves one of its sessions.
    pub fn serves(&self, client: ClientGuid) -> bool {
        self.client_guid() == client
            || self.sessions.lock().values().any(|channel| channel.session.client_guid == client)
    }

    /// The sessions of this connection, in order of id.
    pub fn sessions(&self) -> Vec<Arc<Session>> {
        self.sessions.lock().values().map(|channel| channel.session.clone()).collect()
    }

    /// Names of the users who are logged on, for logs: at most `USERS_NAMED_MAX`.
    pub fn users(&self) -> String {
        let sessions = self.sessions.lock();
        let names: BTreeSet<&str> = sessions.values().map(|c| c.session.user.as_str()).collect();
        names.into_iter().take(USERS_NAMED_MAX).collect::<Vec<_>>().join(", ")
    }

    /// Names the client for administrators, with a remark in parentheses.
    pub(crate) fn describe_with(&self, remark: impl std::fmt::Display) -> String {
        match self.users() {
            users if users.is_empty() => format!("{} ({remark})", self.peer),
            users => format!("{users} at {} ({remark})", self.peer),
        }
    }

    /// Logs that a request is refused, and why. Each kind is logged at info level once per
    /// connection, so that a client cannot fill the log.
    pub fn log_misuse(&self, opcode: Opcode, why: ClientMisuse) {
        let before = self.logged_misuses.fetch_or(why.bit(), Ordering::Relaxed);
        if before & why.bit() == 0 {
            info!(peer = %self.peer, client = %self.client_guid(), user = %self.users(), %opcode,
                %why, "request refused; more of the kind on this connection are logged at debug");
        } else {
            debug!(peer = %self.peer, user = %self.users(), %opcode, %why, "request refused");
        }
    }

    /// Adds a session that was just logged on or bound. False if the connection was closed
    /// meanwhile, or has too many sessions.
    #[must_use]
    pub fn add_session(&self, channel: SessionChannel) -> bool {
        let mut sessions = self.sessions.lock();
        if self.is_closed() || sessions.len() >= limits::SESSIONS_PER_CONNECTION_MAX {
            return false;
        }
        sessions.insert(channel.session.id, channel);
        true
    }

    /// Counts a failed logon. Returns how many there were.
    pub fn record_logon_failure(&self) -> u32 {
        self.logon_failures.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Removes a session: later requests for it are refused.
    pub fn remove_session(&self, id: SessionId) {
        self.sessions.lock().remove(&id);
    }
}
