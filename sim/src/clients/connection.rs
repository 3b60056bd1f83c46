//! One connection to a server: frames, message ids, credits, and signatures in both directions. Responses are
//! matched with their requests, and lease breaks are processed in the order in which they arrive.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_client::{Answer, Exchange, NoAnswer, Patience, Sent};
use holdfast_proto::crypto::{Sender, SigningKey};
use holdfast_proto::frame::compound;
use holdfast_proto::frame::direct_tcp::{encode_prefix, take_frame};
use holdfast_proto::header::{Header, HeaderFlags, HeaderForm, UNSOLICITED};
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, LeaseBreakFlags, LeaseBreakNotification, OplockBreakAcknowledgment,
    OplockBreakResponse,
};
use holdfast_proto::msg::{CancelRequest, Request, Response};
use holdfast_proto::types::{LeaseKey, SessionId};
use holdfast_proto::{NtStatus, Opcode};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::leases::Leases;
use super::segments::Segments;
use crate::event::{At, ClientEvent, ClientId};
use crate::shared_recorder::SharedRecorder;
use holdfast_proto::msg::{Envelope, signed_request};

/// Credits that each request asks for.
const CREDITS: u16 = 16;
/// Longest frame that the server may send, in bytes.
const FRAME_MAX: usize = 9 << 20;

/// A simulated Linux client begins to process a break within this time.
const LATE_MILLIS: u64 = 40;
/// A client that is slow to write its cache back may take this long.
const BUSY_MILLIS: u64 = 250;

/// Time limit for a response to a request that runs beside the client's main task.
const BESIDE: Duration = Duration::from_secs(3);

struct Waiting {
    command: Opcode,
    /// Lease key and epoch of the break that the request acknowledges.
    acknowledges: Option<(LeaseKey, u16)>,
    answers: mpsc::UnboundedSender<Answer>,
}

struct State {
    next_id: u64,
    credits: u32,
    waiting: BTreeMap<u64, Waiting>,
    signing: Option<Arc<SigningKey>>,
    /// Header fields for acknowledgements and for writes from the cache.
    acknowledging: Envelope,
}

/// A connection to a node. Clones are the same connection.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    client: ClientId,
    recorder: Arc<SharedRecorder>,
    leases: Arc<Mutex<Leases>>,
    state: Mutex<State>,
    frames: mpsc::UnboundedSender<Bytes>,
    closed: AtomicBool,
    /// True if the client is gone without notice to the server.
    abandoned: AtomicBool,
    closing: Notify,
    credit_came: Notify,
}

impl Connection {
    /// Connects to a node.
    pub async fn open(
        address: SocketAddr,
        limit: Duration,
        client: ClientId,
        recorder: Arc<SharedRecorder>,
        leases: Arc<Mutex<Leases>>,
        mut segments: Segments,
    ) -> Result<Connection, NoAnswer> {
        let connecting = timeout(limit, TcpStream::connect(address)).await;
        let stream = connecting.map_err(|_| NoAnswer)?.map_err(|_| NoAnswer)?;
        let (reader, mut writer) = tokio::io::split(stream);
        let (frames, mut frames_rx) = mpsc::unbounded_channel::<Bytes>();
        let state = State {
            next_id: 0,
            credits: 1,
            waiting: BTreeMap::new(),
            signing: None,
            acknowledging: Envelope::default(),
        };
        let inner = Arc::new(Inner {
            client,
            recorder,
            leases,
            state: Mutex::new(state),
            frames,
            closed: AtomicBool::new(false),
            abandoned: AtomicBool::new(false),
            closing: Notify::new(),
            credit_came: Notify::new(),
        });
        let writing = inner.clone();
        tokio::spawn(async move {
            loop {
                let frame = tokio::select! {
                    biased;
                    () = writing.until_closed() => return,
                    frame = frames_rx.recv() => frame,
                };
                let Some(frame) = frame else { return };
                let goes_on = || !writing.is_closed();
                let sent = segments.send(&mut writer, frame, &mut frames_rx, goes_on).await;
                if sent.is_err() {
                    return writing.close();
                }
            }
        });
        tokio::spawn(inner.clone().read(reader));
        Ok(Connection(inner))
    }

    /// When the connection is closed later, the server gets no notice.
    pub fn abandon(&self) {
        self.0.abandoned.store(true, Ordering::Relaxed);
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Signs requests with the key of another connection, until this one has its own.
    pub fn share_key_of(&self, other: &Connection) {
        let key = other.0.state.lock().signing.clone();
        self.0.state.lock().signing = key;
    }

    /// Sets the ChannelSequence of writes from the cache.
    pub fn count_as(&self, channel_sequence: u16) {
        self.0.state.lock().acknowledging.channel_sequence = channel_sequence;
    }

    /// Records an event of the client that has this connection.
    pub fn tell(&self, event: ClientEvent) {
        self.0.recorder.client(self.0.client, event);
    }

    pub fn now(&self) -> At {
        self.0.recorder.now()
    }

    pub fn leases(&self) -> &Mutex<Leases> {
        &self.0.leases
    }

    /// Like [`Exchange::ask`], but beside the operation that the client itself runs.
    pub async fn ask_beside(
        &self,
        request: impl Into<Request>,
        replay: bool,
    ) -> Result<(NtStatus, Response), NoAnswer> {
        let envelope = Envelope { replay, ..self.0.state.lock().acknowledging };
        let patience = Patience { answer: BESIDE, pending: BESIDE, cancel: false };
        self.ask(&request.into(), envelope, patience).await
    }
}

impl Exchange for Connection {
    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<Sent>, NoAnswer> {
        self.0.send_all(requests, envelope, limit).await
    }

    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope) {
        self.0.cancel(id, async_id, envelope);
    }

    fn forget(&self, id: u64) {
        self.0.state.lock().waiting.remove(&id);
    }

    fn close(&self) {
        self.0.close();
    }

    fn sign_with(&self, key: SigningKey, acknowledging: Envelope) {
        let mut state = self.0.state.lock();
        state.signing = Some(Arc::new(key));
        state.acknowledging = acknowledging;
    }

    fn acknowledge_on(&self, tree: u32) {
        self.0.state.lock().acknowledging.tree = tree;
    }

    fn bad(&self, what: String) {
        self.0.bad(what);
    }
}

impl Inner {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    fn close(&self) {
        if !self.closed.swap(true, Ordering::Relaxed) {
            self.state.lock().waiting.clear();
            self.closing.notify_waiters();
            self.credit_came.notify_waiters();
        }
    }

    async fn until_closed(&self) {
        let closing = self.closing.notified();
        if !self.is_closed() {
            closing.await;
        }
    }

    fn bad(&self, what: String) {
        self.recorder.client(self.client, ClientEvent::BadAnswer { what });
    }

    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<Sent>, NoAnswer> {
        let deadline = Instant::now() + limit;
        let charge = requests.len() as u32;
        while self.state.lock().credits < charge {
            if self.is_closed() || Instant::now() >= deadline {
                return Err(NoAnswer);
            }
            sleep(Duration::from_millis(2)).await;
        }
        if self.is_closed() {
            return Err(NoAnswer);
        }
        let mut state = self.state.lock();
        state.credits -= charge;
        let ids = state.next_id..state.next_id + u64::from(charge);
        state.next_id = ids.end;
        // NEGOTIATE belongs to no session.
        let signing = state.signing.as_deref().filter(|_| envelope.session != SessionId(0));
        let message = envelope.compound(requests, ids.start, CREDITS, signing);
        let sent = requests.iter().zip(ids).map(|(request, id)| {
            let (answers_tx, answers) = mpsc::unbounded_channel();
            let command = request.opcode();
            state.waiting.insert(id, Waiting { command, acknowledges: None, answers: answers_tx });
            Sent { id, message: message.clone(), answers }
        });
        let sent = sent.collect();
        drop(state);
        self.frame(&message);
        Ok(sent)
    }

    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope) {
        let mut header = envelope.header(Opcode::CANCEL, id, CREDITS);
        header.credits = 0;
        if let Some(async_id) = async_id {
            header.form = HeaderForm::Async { async_id };
            header.flags |= HeaderFlags::ASYNC_COMMAND;
        }
        let signing = self.state.lock().signing.clone();
        let message = signed_request(&CancelRequest.into(), header, signing.as_deref());
        self.frame(&message);
    }

    fn frame(&self, message: &Bytes) {
        let Some(prefix) = encode_prefix(message.len()) else { return };
        let mut frame = BytesMut::with_capacity(message.len() + prefix.len());
        frame.extend_from_slice(&prefix);
        frame.extend_from_slice(message);
        // This fails only if the writer has ended. The connection is then closed.
        let _ = self.frames.send(frame.freeze());
    }

    async fn read<R: AsyncRead + Unpin>(self: Arc<Self>, mut reader: R) {
        let mut arrived = BytesMut::new();
        'connection: loop {
            let read = tokio::select! {
                biased;
                () = self.until_closed() => break,
                read = reader.read_buf(&mut arrived) => read,
            };
            if !matches!(read, Ok(length) if length > 0) {
                break;
            }
            loop {
                match take_frame(&mut arrived, FRAME_MAX) {
                    Ok(Some(frame)) => self.take(&frame),
                    Ok(None) => break,
                    Err(error) => {
                        self.bad(format!("a frame that is none: {error}"));
                        break 'connection;
                    }
                }
                if self.is_closed() {
                    break 'connection;
                }
            }
        }
        self.close();
        if self.abandoned.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }

    fn take(self: &Arc<Self>, frame: &Bytes) {
        let parts = match compound::split(frame, 8) {
            Ok(parts) => parts,
            Err(error) => return self.bad(format!("a frame that is no messages: {error}")),
        };
        for part in parts {
            if part.header.message_id == UNSOLICITED {
                self.take_break(&part.header, &part.message);
            } else {
                self.take_answer(part.header, part.message);
            }
        }
    }

    fn take_answer(&self, header: Header, message: Bytes) {
        let interim = header.status == NtStatus::PENDING;
        let mut state = self.state.lock();
        state.credits += u32::from(header.credits);
        // A logon checks the signatures of its responses itself.
        let is_logon = [Opcode::NEGOTIATE, Opcode::SESSION_SETUP].contains(&header.command);
        let signing = state.signing.clone().filter(|_| !is_logon);
        // A request that its sender gave up may still be answered. The server is not to blame.
        let command = state.waiting.get(&header.message_id).map(|waiting| waiting.command);
        let acknowledged =
            state.waiting.get(&header.message_id).and_then(|waiting| waiting.acknowledges);
        let answers = match interim {
            true => state.waiting.get(&header.message_id).map(|waiting| waiting.answers.clone()),
            false => state.waiting.remove(&header.message_id).map(|waiting| waiting.answers),
        };
        drop(state);
        if !header.is_response() || command.is_some_and(|command| command != header.command) {
            return self.bad(format!("{header:?} answers another request"));
        }
        if let Some(signing) = signing
            && !interim
            && !(header.flags.contains(HeaderFlags::SIGNED)
                && signing.verify_message(Sender::Server, &message))
        {
            self.bad(format!("{header:?} is not signed, or wrongly"));
            return self.close();
        }
        match acknowledged.filter(|_| !interim) {
            Some((key, epoch)) if header.status.is_success() => {
                self.recorder.client(self.client, ClientEvent::BreakEnded { key, epoch });
            }
            Some((key, _)) => self.leases.lock().acknowledgement_refused(key),
            None => {}
        }
        // The lease is recorded before later messages are processed: a lease break may follow at once.
        if let Ok(Response::Create(create)) = Response::decode(&header, &message)
            && header.status.is_success()
            && let Some(lease) = create.contexts.lease
        {
            self.leases.lock().granted(&lease, |event| self.recorder.client(self.client, event));
        }
        if let Some(answers) = answers {
            // The sender of the request may have stopped waiting.
            let _ = answers.send(Answer { header, message });
        }
    }

    fn take_break(self: &Arc<Self>, header: &Header, message: &Bytes) {
        match Response::decode(header, message) {
            Ok(Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification))) => {
                let leases = self.leases.lock();
                let is_late = leases.is_linux() || leases.keeps_back(notification.lease_key);
                let is_unknown = leases.is_expected(notification.lease_key);
                drop(leases);
                if is_unknown {
                    // Clients ignore breaks of leases that they do not know.
                    self.bad("a lease breaks before the response that grants it".to_owned());
                }
                if is_late {
                    self.break_later(notification);
                } else {
                    self.lease_break(&notification);
                }
            }
            other => self.bad(format!("unasked for: {other:?}")),
        }
    }

    /// Processes a lease break in a task of its own. Blocks that are only in the cache must be written before
    /// the lease is given up. Linux always uses such a task. The task may be slow.
    fn break_later(self: &Arc<Self>, notification: LeaseBreakNotification) {
        let key = notification.lease_key;
        let mut leases = self.leases.lock();
        leases.put_off(key);
        let most = if leases.is_slow() { BUSY_MILLIS } else { LATE_MILLIS };
        drop(leases);
        let to = notification.new_lease_state;
        let epoch = notification.new_epoch;
        self.recorder.client(self.client, ClientEvent::BreakPutOff { key, to, epoch });
        // A number that differs between breaks, but not between two runs of a plan.
        let number = u64::from(notification.new_epoch) * 7 + self.state.lock().next_id * 13;
        let late = number % most;
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            sleep(Duration::from_millis(late)).await;
            let is_written = Connection(Arc::clone(&inner)).write_back(key).await;
            let mut leases = inner.leases.lock();
            leases.take_up(key);
            // The same break may have arrived twice, and a later one was processed meanwhile.
            let is_over = leases.epoch(key) > notification.new_epoch;
            drop(leases);
            if is_written && !is_over && !inner.is_closed() {
                inner.lease_break(&notification);
            }
        });
    }

    /// Processes a lease break and acknowledges it ([MS-SMB2] 3.2.5.19.2).
    fn lease_break(&self, notification: &LeaseBreakNotification) {
        let known = self
            .leases
            .lock()
            .broken(notification, |event| self.recorder.client(self.client, event));
        let Some(state) = known else { return };
        if !notification.flags.contains(LeaseBreakFlags::ACK_REQUIRED) {
            return;
        }
        let key = notification.lease_key;
        let epoch = notification.new_epoch;
        self.recorder.client(self.client, ClientEvent::Acknowledging { key, to: state, epoch });
        let acknowledgement = OplockBreakAcknowledgment::Lease(LeaseBreak {
            flags: 0,
            lease_key: key,
            lease_state: state,
        });
        let mut connection = self.state.lock();
        let id = connection.next_id;
        // This may exceed the credits, but only by those that responses under way will grant.
        connection.credits = connection.credits.saturating_sub(1);
        connection.next_id += 1;
        let (answers, _) = mpsc::unbounded_channel();
        let acknowledges = Some((key, epoch));
        connection
            .waiting
            .insert(id, Waiting { command: Opcode::OPLOCK_BREAK, acknowledges, answers });
        let envelope = connection.acknowledging;
        let message =
            envelope.message(&acknowledgement.into(), id, CREDITS, connection.signing.as_deref());
        drop(connection);
        self.frame(&message);
    }
}
