//! A client's connection, as handlers and effects use it.
//!
//! All frames are sent through its outbox, in order. The outbox is bounded: if the client does not
//! read, the connection is closed before the server runs out of memory.

mod exchanges;
mod load;
#[cfg(test)]
mod tests;
mod unacked_timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use holdfast_cluster::command::{ClientPath, OpenRef};
use holdfast_cluster::signal::Signal;
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderForm};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{ClientGuid, SessionId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tracing::{debug, info};

use crate::framing::{
    ConnectionCore, Inbound, Misuse, Negotiated, SessionSecurity, Violation, prefix,
};
use crate::limits;
use crate::request::Pending;
use crate::session::Session;
pub use exchanges::Parked;
pub use load::NodeLoad;
use unacked_timeout::UnackedTimeout;

/// Maximum number of a connection's users that the log names.
const USERS_NAMED_MAX: usize = 3;

/// Number of a connection, unique within one incarnation of the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// The connection is closed, maybe before everything was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the connection is closed")]
pub struct ConnectionGone;

/// One frame for the socket, as pieces that are written one after the other. The first is the
/// transport prefix.
#[derive(Debug)]
pub struct OutboundFrame {
    pub pieces: Vec<Bytes>,
    /// The opens that the frame reveals something about: the gate checks them once more before it
    /// is written.
    pub about: Vec<OpenRef>,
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
pub struct Channel {
    pub session: Arc<Session>,
    /// The session's keys on this connection, with Channel.SigningKey.
    pub security: Arc<SessionSecurity>,
}

/// A client's connection to this node.
#[derive(Debug)]
pub struct Connection {
    pub id: ConnectionId,
    /// Address and port of the client, for logs.
    pub peer: String,
    /// Local address and the client's address, if the connection runs over the network.
    pub path: Option<ClientPath>,
    core: Mutex<ConnectionCore>,
    sessions: Mutex<BTreeMap<SessionId, Channel>>,
    exchanges: Mutex<BTreeMap<SessionId, Parked>>,
    logon_failures: AtomicU32,
    /// Kinds of misuse that were logged already, as bits.
    misuses: AtomicU32,
    requests: Mutex<Requests>,
    load: Arc<NodeLoad>,
    outbox: Mutex<Outbox>,
    /// Wakes the writer when something was queued.
    queued: Notify,
    /// Wakes the reader when there may be room for another request.
    room: Notify,
    closed: Signal,
    /// Set by tests that let a channel fail.
    pub unheard: UnackedTimeout,
}

#[derive(Debug, Default)]
struct Outbox {
    frames: VecDeque<OutboundFrame>,
    bytes: usize,
}

/// Requests that were begun and not yet answered, by message id, which is also their AsyncId.
#[derive(Debug, Default)]
struct Requests {
    pending: BTreeMap<u64, Arc<Pending>>,
    /// Credit charges of the requests that got no interim response.
    charges: u32,
    /// Credit charges of the requests that got an interim response.
    asynchronous: u32,
    /// The requests that got an interim response because they wait for other clients.
    waiting: BTreeSet<u64>,
    /// Credit charges of all other requests. They count for the [`NodeLoad`].
    working: u32,
}

impl Requests {
    fn set_working(&mut self, charges: u32, load: &NodeLoad) {
        load.note(std::mem::replace(&mut self.working, charges), charges);
    }
}

impl Drop for Connection {
    /// Requests stay registered if their frame broke the protocol, or their handler panicked.
    fn drop(&mut self) {
        self.requests.get_mut().set_working(0, &self.load);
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
            core: Mutex::default(),
            sessions: Mutex::default(),
            exchanges: Mutex::default(),
            logon_failures: AtomicU32::new(0),
            misuses: AtomicU32::new(0),
            requests: Mutex::default(),
            load,
            outbox: Mutex::default(),
            queued: Notify::new(),
            room: Notify::new(),
            closed: Signal::new(),
            unheard: UnackedTimeout::default(),
        }
    }

    /// ClientGuid of the NEGOTIATE; zeros before it.
    pub fn client_guid(&self) -> ClientGuid {
        self.negotiated().map(|negotiated| negotiated.client_guid).unwrap_or_default()
    }

    /// What NEGOTIATE agreed on.
    pub fn negotiated(&self) -> Option<Negotiated> {
        self.core.lock().negotiated()
    }

    /// Runs a short operation on the protocol state, which is locked meanwhile.
    pub fn core<T>(&self, look: impl FnOnce(&mut ConnectionCore) -> T) -> T {
        look(&mut self.core.lock())
    }

    /// True once the connection is being closed.
    pub fn is_closed(&self) -> bool {
        self.closed.is_raised()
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
        *self.outbox.lock() = Outbox::default();
        self.queued.notify_one();
        self.room.notify_one();
        let pending: Vec<_> = self.requests.lock().pending.values().cloned().collect();
        for pending in pending {
            pending.cancel();
        }
    }

    /// Sends an unsolicited message ([MS-SMB2] 3.3.4.6, 3.3.4.7): a lease or oplock break
    /// notification. `message` is header and body, encrypted if necessary. Returns once it was
    /// written to the socket.
    pub async fn notify(&self, message: Bytes) -> Result<(), ConnectionGone> {
        let (written_tx, written_rx) = oneshot::channel();
        let pieces = vec![prefix(message.len()), message];
        let frame = OutboundFrame { pieces, about: Vec::new(), written: Some(written_tx) };
        self.enqueue(frame)?;
        written_rx.await.map_err(|_| ConnectionGone)?;
        if self.unheard.is_forced() {
            self.close("a test has forced the timeout for unacknowledged messages");
            return Err(ConnectionGone);
        }
        Ok(())
    }

    /// Queues a frame. A full outbox closes the connection.
    pub fn enqueue(&self, frame: OutboundFrame) -> Result<(), ConnectionGone> {
        let full = {
            let mut outbox = self.outbox.lock();
            if self.closed.is_raised() {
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

    /// Waits for the next frame to write; none once the connection is closed. Only the writer may
    /// call this.
    pub async fn next_frame(&self) -> Option<OutboundFrame> {
        loop {
            if self.is_closed() {
                return None;
            }
            let frame = self.outbox.lock().frames.pop_front();
            match frame {
                Some(frame) => return Some(frame),
                None => self.queued.notified().await,
            }
        }
    }

    /// Records that the writer has written a frame of `bytes` bytes.
    pub fn note_written(&self, bytes: usize) {
        let mut outbox = self.outbox.lock();
        outbox.bytes = outbox.bytes.saturating_sub(bytes);
        drop(outbox);
        self.room.notify_one();
    }

    /// Waits until another request may be read: few enough requests run, and few enough bytes wait
    /// for the socket. A connection without a running request never waits for other connections. Only the reader may
    /// call this.
    pub async fn wait_room(&self) {
        loop {
            let written = self.outbox.lock().bytes <= limits::OUTBOX_PAUSE;
            let most = self.load.share().unwrap_or(u32::MAX).min(limits::CHARGES_IN_FLIGHT_MAX);
            let idle = self.requests.lock().charges < most;
            if (written && idle) || self.is_closed() {
                return;
            }
            self.room.notified().await;
        }
    }

    /// Registers a request: consumes its message ids and lets CANCEL find it.
    pub fn begin(&self, request: &mut Inbound) -> Result<Arc<Pending>, Violation> {
        self.core.lock().admit(request)?;
        let pending = Arc::new(Pending::new(request.charge()));
        let mut requests = self.requests.lock();
        requests.charges += pending.charge;
        let working = requests.working + pending.charge;
        requests.set_working(working, &self.load);
        requests.pending.insert(request.header.message_id, pending.clone());
        Ok(pending)
    }

    /// Counts a request as asynchronous, before its interim response is sent. False if too many
    /// requests of the connection wait already.
    pub fn go_async(&self, header: &Header, pending: &Pending) -> bool {
        let charge = pending.charge;
        let mut requests = self.requests.lock();
        if requests.asynchronous + charge > limits::ASYNC_CHARGES_MAX {
            return false;
        }
        requests.asynchronous += charge;
        requests.charges -= charge;
        if pending.is_waiting() {
            requests.waiting.insert(header.message_id);
            let working = requests.working - charge;
            requests.set_working(working, &self.load);
        }
        drop(requests);
        self.room.notify_one();
        true
    }

    /// Removes a request that has ended.
    pub fn finish(&self, header: &Header, pending: &Pending, asynchronous: bool) {
        let mut requests = self.requests.lock();
        requests.pending.remove(&header.message_id);
        if asynchronous {
            requests.asynchronous -= pending.charge;
        } else {
            requests.charges -= pending.charge;
        }
        if !requests.waiting.remove(&header.message_id) {
            let working = requests.working - pending.charge;
            requests.set_working(working, &self.load);
        }
        drop(requests);
        self.room.notify_one();
    }

    /// Handles CANCEL ([MS-SMB2] 3.3.5.16): cancels the request that it names, if that still runs.
    ///
    /// Unless it signs with AES-GMAC, Samba's client (seen with 4.17) sends MessageId 0 for a request
    /// whose interim response it has not read yet, and then waits for ever. That id belongs to
    /// NEGOTIATE, so it is taken for the connection's only request. Among several, none is guessed.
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

    /// Number of credits that a response grants, at most `requested`. An overloaded node grants none until the unused
    /// credits and the running requests of the client are within its share.
    pub fn grant(&self, requested: u16) -> u16 {
        let unused_max = self.load.share().and_then(|share| {
            let window = share.max(limits::CREDITS_MIN_OVERLOADED);
            u16::try_from(window.saturating_sub(self.requests.lock().working)).ok()
        });
        self.core.lock().grant(requested, unused_max.unwrap_or(limits::CREDITS_MAX))
    }

    /// Adds a response to the preauthentication hashes if it belongs there ([MS-SMB2] 3.3.5.4,
    /// 3.3.5.5). `frame` is a frame's pieces, the prefix first. Neither opcode is ever part of a
    /// compound.
    pub fn note_response(&self, header: &Header, frame: &[Bytes]) {
        let message: Vec<&[u8]> = frame.iter().skip(1).map(AsRef::as_ref).collect();
        match (header.command, header.status) {
            (Opcode::NEGOTIATE, NtStatus::SUCCESS) => {
                self.core.lock().note_negotiate_response(&message);
            }
            (Opcode::SESSION_SETUP, NtStatus::MORE_PROCESSING_REQUIRED) => {
                self.core.lock().note_setup_response(header.session_id, &message);
            }
            _ => {}
        }
    }

    /// The session with this id and its keys on this connection, if it is served here.
    pub fn channel(&self, id: SessionId) -> Option<Channel> {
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

    /// Names of the users who are logged on, for logs: at most [`USERS_NAMED_MAX`].
    pub fn users(&self) -> String {
        let sessions = self.sessions.lock();
        let names: BTreeSet<&str> = sessions.values().map(|c| c.session.user.as_str()).collect();
        names.into_iter().take(USERS_NAMED_MAX).collect::<Vec<_>>().join(", ")
    }

    /// Logs that a request is refused, and why. Each kind is logged at info level once per
    /// connection, so that a client cannot fill the log.
    pub fn note_misuse(&self, opcode: Opcode, why: Misuse) {
        let before = self.misuses.fetch_or(why.bit(), Ordering::Relaxed);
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
    pub fn add_session(&self, channel: Channel) -> bool {
        let mut sessions = self.sessions.lock();
        if self.is_closed() || sessions.len() >= limits::SESSIONS_PER_CONNECTION_MAX {
            return false;
        }
        sessions.insert(channel.session.id, channel);
        true
    }

    /// Counts a failed logon. Returns how many there were.
    pub fn note_logon_failure(&self) -> u32 {
        self.logon_failures.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Removes a session: later requests for it are refused.
    pub fn forget_session(&self, id: SessionId) {
        self.sessions.lock().remove(&id);
    }
}
