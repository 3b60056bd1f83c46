//! One connection to a server: frames, message ids, credits, and signatures in both directions. Responses are
//! matched with their requests, and lease breaks are processed in the order in which they arrive.
//!
//! `holdfast_client`'s connection cannot replace it: only this one splits frames at random, writes its cache back before it
//! acknowledges a break, and records acknowledgements for the checkers of caches and breaks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_client::{
    CreditAccount, NoResponse, RawResponse, ResponseTimeouts, SentRequest, SmbConnection,
};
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

use super::leases::LeaseCache;
use super::segments::FrameSegmenter;
use crate::event::{ClientEvent, SimClientId, SimTime};
use crate::shared_recorder::SharedRecorder;
use holdfast_proto::msg::{Envelope, signed_request};

/// Credits that each request asks for.
const CREDITS_REQUESTED: u16 = 16;
/// Longest frame that the server may send, in bytes.
const FRAME_MAX: usize = 9 << 20;

/// A simulated Linux client begins to process a break within this time.
const BREAK_DELAY_MILLIS_MAX: u64 = 40;
/// A client that is slow to write its cache back may take this long.
const SLOW_BREAK_DELAY_MILLIS_MAX: u64 = 250;

/// Time limit for a response to a request that runs beside the client's main task.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(3);

struct PendingRequest {
    command: Opcode,
    /// Lease key and epoch of the break that the request acknowledges.
    acknowledges: Option<(LeaseKey, u16)>,
    responses: mpsc::UnboundedSender<RawResponse>,
}

struct ConnectionState {
    credits: CreditAccount,
    pending: BTreeMap<u64, PendingRequest>,
    signing: Option<Arc<SigningKey>>,
    /// Header fields for acknowledgements and for writes from the cache.
    background_envelope: Envelope,
}

/// A connection to a node. Clones are the same connection.
#[derive(Clone)]
pub struct SimConnection(Arc<SharedConnection>);

struct SharedConnection {
    client: SimClientId,
    recorder: Arc<SharedRecorder>,
    leases: Arc<Mutex<LeaseCache>>,
    state: Mutex<ConnectionState>,
    frames: mpsc::UnboundedSender<Bytes>,
    closed: AtomicBool,
    /// True if the client is gone without notice to the server.
    abandoned: AtomicBool,
    closing: Notify,
    credits_granted: Notify,
}

impl SimConnection {
    /// Connects to a node.
    pub async fn open(
        address: SocketAddr,
        connect_timeout: Duration,
        client: SimClientId,
        recorder: Arc<SharedRecorder>,
        leases: Arc<Mutex<LeaseCache>>,
        mut segments: FrameSegmenter,
    ) -> Result<SimConnection, NoResponse> {
        let connecting = timeout(connect_timeout, TcpStream::connect(address)).await;
        let stream = connecting.map_err(|_| NoResponse)?.map_err(|_| NoResponse)?;
        let (reader, mut writer) = tokio::io::split(stream);
        let (frames, mut frames_rx) = mpsc::unbounded_channel::<Bytes>();
        let state = ConnectionState {
            credits: CreditAccount::probing(),
            pending: BTreeMap::new(),
            signing: None,
            background_envelope: Envelope::default(),
        };
        let inner = Arc::new(SharedConnection {
            client,
            recorder,
            leases,
            state: Mutex::new(state),
            frames,
            closed: AtomicBool::new(false),
            abandoned: AtomicBool::new(false),
            closing: Notify::new(),
            credits_granted: Notify::new(),
        });
        let writer_side = inner.clone();
        tokio::spawn(async move {
            loop {
                let frame = tokio::select! {
                    biased;
                    () = writer_side.until_closed() => return,
                    frame = frames_rx.recv() => frame,
                };
                let Some(frame) = frame else { return };
                let is_open = || !writer_side.is_closed();
                let sent = segments.send(&mut writer, frame, &mut frames_rx, is_open).await;
                if sent.is_err() {
                    return writer_side.close();
                }
            }
        });
        tokio::spawn(inner.clone().read_loop(reader));
        Ok(SimConnection(inner))
    }

    /// When the connection is closed later, the server gets no notice.
    pub fn leave_half_open(&self) {
        self.0.abandoned.store(true, Ordering::Relaxed);
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Signs requests with the key of another connection, until this one has its own.
    pub fn share_key_of(&self, other: &SimConnection) {
        let key = other.0.state.lock().signing.clone();
        self.0.state.lock().signing = key;
    }

    /// Sets the ChannelSequence of writes from the cache.
    pub fn set_channel_sequence(&self, channel_sequence: u16) {
        self.0.state.lock().background_envelope.channel_sequence = channel_sequence;
    }

    /// Records an event of the client that has this connection.
    pub fn record(&self, event: ClientEvent) {
        self.0.recorder.record_client_event(self.0.client, event);
    }

    pub fn now(&self) -> SimTime {
        self.0.recorder.now()
    }

    pub fn leases(&self) -> &Mutex<LeaseCache> {
        &self.0.leases
    }

    /// Like [`SmbConnection::request`], but concurrently with the operation that the client itself runs.
    pub async fn request_in_background(
        &self,
        request: impl Into<Request>,
        replay: bool,
    ) -> Result<(NtStatus, Response), NoResponse> {
        let envelope = Envelope { replay, ..self.0.state.lock().background_envelope };
        let timeouts = ResponseTimeouts {
            response: BACKGROUND_TIMEOUT,
            after_interim: BACKGROUND_TIMEOUT,
            cancel_on_timeout: false,
        };
        self.request(&request.into(), envelope, timeouts).await
    }
}

impl SmbConnection for SimConnection {
    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<SentRequest>, NoResponse> {
        self.0.send_all(requests, envelope, limit).await
    }

    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope) {
        self.0.cancel(id, async_id, envelope);
    }

    fn abandon(&self, id: u64) {
        self.0.state.lock().pending.remove(&id);
    }

    fn close(&self) {
        self.0.close();
    }

    fn enable_signing(&self, key: SigningKey, background_envelope: Envelope) {
        let mut state = self.0.state.lock();
        state.signing = Some(Arc::new(key));
        state.background_envelope = background_envelope;
    }

    fn set_acknowledgment_tree(&self, tree: u32) {
        self.0.state.lock().background_envelope.tree = tree;
    }

    fn report_violation(&self, description: String) {
        self.0.report_bad_response(description);
    }
}

impl SharedConnection {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    fn close(&self) {
        if !self.closed.swap(true, Ordering::Relaxed) {
            self.state.lock().pending.clear();
            self.closing.notify_waiters();
            self.credits_granted.notify_waiters();
        }
    }

    async fn until_closed(&self) {
        let closing = self.closing.notified();
        if !self.is_closed() {
            closing.await;
        }
    }

    fn report_bad_response(&self, description: String) {
        self.recorder.record_client_event(self.client, ClientEvent::BadResponse { description });
    }

    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<SentRequest>, NoResponse> {
        let deadline = Instant::now() + limit;
        let charge = requests.len() as u64;
        let ids = loop {
            if self.is_closed() {
                return Err(NoResponse);
            }
            if let Some(first) = self.state.lock().credits.spend(charge) {
                break first..first + charge;
            }
            if Instant::now() >= deadline {
                return Err(NoResponse);
            }
            sleep(Duration::from_millis(2)).await;
        };
        let mut state = self.state.lock();
        // NEGOTIATE belongs to no session.
        let signing = state.signing.as_deref().filter(|_| envelope.session != SessionId(0));
        let message = envelope.compound(requests, ids.start, CREDITS_REQUESTED, signing);
        let sent = requests.iter().zip(ids).map(|(request, message_id)| {
            let (responses_tx, responses) = mpsc::unbounded_channel();
            let command = request.opcode();
            state.pending.insert(
                message_id,
                PendingRequest { command, acknowledges: None, responses: responses_tx },
            );
            SentRequest { message_id, message: message.clone(), responses }
        });
        let sent = sent.collect();
        drop(state);
        self.send_frame(&message);
        Ok(sent)
    }

    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope) {
        let mut header = envelope.header(Opcode::CANCEL, id, CREDITS_REQUESTED);
        header.credits = 0;
        if let Some(async_id) = async_id {
            header.form = HeaderForm::Async { async_id };
            header.flags |= HeaderFlags::ASYNC_COMMAND;
        }
        let signing = self.state.lock().signing.clone();
        let message = signed_request(&CancelRequest.into(), header, signing.as_deref());
        self.send_frame(&message);
    }

    fn send_frame(&self, message: &Bytes) {
        let Some(prefix) = encode_prefix(message.len()) else { return };
        let mut frame = BytesMut::with_capacity(message.len() + prefix.len());
        frame.extend_from_slice(&prefix);
        frame.extend_from_slice(message);
        // This fails only if the writer has ended. The connection is then closed.
        let _ = self.frames.send(frame.freeze());
    }

    async fn read_loop<R: AsyncRead + Unpin>(self: Arc<Self>, mut reader: R) {
        let mut buffer = BytesMut::new();
        'connection: loop {
            let read = tokio::select! {
                biased;
                () = self.until_closed() => break,
                read = reader.read_buf(&mut buffer) => read,
            };
            if !matches!(read, Ok(length) if length > 0) {
                break;
            }
            loop {
                match take_frame(&mut buffer, FRAME_MAX) {
                    Ok(Some(frame)) => self.handle_frame(&frame),
                    Ok(None) => break,
                    Err(error) => {
                        self.report_bad_response(format!("a frame that is none: {error}"));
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

    fn handle_frame(self: &Arc<Self>, frame: &Bytes) {
        let parts = match compound::split(frame, 8) {
            Ok(parts) => parts,
            Err(error) => {
                return self.report_bad_response(format!("a frame that is no messages: {error}"));
            }
        };
        for part in parts {
            if part.header.message_id == UNSOLICITED {
                self.handle_break(&part.header, &part.message);
            } else {
                self.handle_response(part.header, part.message);
            }
        }
    }

    fn handle_response(&self, header: Header, message: Bytes) {
        let interim = header.status == NtStatus::PENDING;
        let mut state = self.state.lock();
        state.credits.grant(header.credits);
        // A logon checks the signatures of its responses itself.
        let is_logon = [Opcode::NEGOTIATE, Opcode::SESSION_SETUP].contains(&header.command);
        let signing = state.signing.clone().filter(|_| !is_logon);
        // A request that its sender gave up may still be answered. That is no violation.
        let command = state.pending.get(&header.message_id).map(|pending| pending.command);
        let acknowledged =
            state.pending.get(&header.message_id).and_then(|pending| pending.acknowledges);
        let responses = match interim {
            true => state.pending.get(&header.message_id).map(|pending| pending.responses.clone()),
            false => state.pending.remove(&header.message_id).map(|pending| pending.responses),
        };
        drop(state);
        if !header.is_response() || command.is_some_and(|command| command != header.command) {
            return self.report_bad_response(format!("{header:?} answers another request"));
        }
        if let Some(signing) = signing
            && !interim
            && !(header.flags.contains(HeaderFlags::SIGNED)
                && signing.verify_message(Sender::Server, &message))
        {
            self.report_bad_response(format!("{header:?} is not signed, or wrongly"));
            return self.close();
        }
        match acknowledged.filter(|_| !interim) {
            Some((key, epoch)) if header.status.is_success() => {
                self.recorder.record_client_event(
                    self.client,
                    ClientEvent::AcknowledgementAccepted { key, epoch },
                );
            }
            Some((key, _)) => self.leases.lock().on_acknowledgement_refused(key),
            None => {}
        }
        // The lease is recorded before later messages are processed: a lease break may follow at once.
        if let Ok(Response::Create(create)) = Response::decode(&header, &message)
            && header.status.is_success()
            && let Some(lease) = create.contexts.lease
        {
            self.leases
                .lock()
                .on_granted(&lease, |event| self.recorder.record_client_event(self.client, event));
        }
        if let Some(responses) = responses {
            // The sender of the request may have stopped waiting.
            let _ = responses.send(RawResponse { header, message });
        }
    }

    fn handle_break(self: &Arc<Self>, header: &Header, message: &Bytes) {
        self.state.lock().credits.grant_unsolicited(header.credits);
        match Response::decode(header, message) {
            Ok(Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification))) => {
                let leases = self.leases.lock();
                let is_deferred =
                    leases.is_linux() || leases.has_dirty_blocks(notification.lease_key);
                let is_unknown = leases.is_grant_pending(notification.lease_key);
                drop(leases);
                if is_unknown {
                    // Clients ignore breaks of leases that they do not know.
                    self.report_bad_response(
                        "a lease breaks before the response that grants it".to_owned(),
                    );
                }
                if is_deferred {
                    self.defer_break(notification);
                } else {
                    self.process_break(&notification);
                }
            }
            other => self.report_bad_response(format!("unasked for: {other:?}")),
        }
    }

    /// Processes a lease break in a task of its own. Blocks that are only in the cache must be written before
    /// the lease is given up. Linux always uses such a task. The task may be slow.
    fn defer_break(self: &Arc<Self>, notification: LeaseBreakNotification) {
        let key = notification.lease_key;
        let mut leases = self.leases.lock();
        leases.defer_break(key);
        let delay_max =
            if leases.is_slow() { SLOW_BREAK_DELAY_MILLIS_MAX } else { BREAK_DELAY_MILLIS_MAX };
        drop(leases);
        let to = notification.new_lease_state;
        let epoch = notification.new_epoch;
        self.recorder
            .record_client_event(self.client, ClientEvent::BreakDeferred { key, to, epoch });
        // A number that differs between breaks, but not between two runs of a plan.
        let number = u64::from(notification.new_epoch) * 7 + self.state.lock().credits.spent() * 13;
        let delay = number % delay_max;
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            sleep(Duration::from_millis(delay)).await;
            let is_written = SimConnection(Arc::clone(&inner)).write_back(key).await;
            let mut leases = inner.leases.lock();
            leases.end_deferred_break(key);
            // The same break may have arrived twice, and a later one was processed meanwhile.
            let is_superseded = leases.epoch(key) > notification.new_epoch;
            drop(leases);
            if is_written && !is_superseded && !inner.is_closed() {
                inner.process_break(&notification);
            }
        });
    }

    /// Processes a lease break and acknowledges it ([MS-SMB2] 3.2.5.19.2).
    fn process_break(&self, notification: &LeaseBreakNotification) {
        let state_to_acknowledge = self
            .leases
            .lock()
            .on_break(notification, |event| self.recorder.record_client_event(self.client, event));
        let Some(state) = state_to_acknowledge else { return };
        if !notification.flags.contains(LeaseBreakFlags::ACK_REQUIRED) {
            return;
        }
        let key = notification.lease_key;
        let epoch = notification.new_epoch;
        self.recorder.record_client_event(
            self.client,
            ClientEvent::AcknowledgementSent { key, to: state, epoch },
        );
        let acknowledgement = OplockBreakAcknowledgment::Lease(LeaseBreak {
            flags: 0,
            lease_key: key,
            lease_state: state,
        });
        let mut connection = self.state.lock();
        let id = connection.credits.spend_or_borrow();
        let (responses, _) = mpsc::unbounded_channel();
        let acknowledges = Some((key, epoch));
        connection
            .pending
            .insert(id, PendingRequest { command: Opcode::OPLOCK_BREAK, acknowledges, responses });
        let envelope = connection.background_envelope;
        let message = envelope.message(
            &acknowledgement.into(),
            id,
            CREDITS_REQUESTED,
            connection.signing.as_deref(),
        );
        drop(connection);
        self.send_frame(&message);
    }
}
