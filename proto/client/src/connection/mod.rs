//! A connection to a server: frames, message ids, credits, and protection in both directions.

mod batches;
mod leases;
mod protection;
mod receive;
#[cfg(not(madsim))]
mod socket;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_proto::Opcode;
use holdfast_proto::crypto::SIGNING_BATCH_MAX;
use holdfast_proto::crypto::{CipherKeys, SigningKey};
use holdfast_proto::frame::compound;
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, decode_prefix, encode_prefix, take_frame};
use holdfast_proto::header::{Header, HeaderFlags, HeaderForm};
use holdfast_proto::msg::{CancelRequest, EchoRequest, Envelope, Request};
use holdfast_proto::types::SessionId;
use holdfast_proto::wire::EncodedMessage;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use super::{CreditAccount, NoResponse, RawResponse, SentRequest, SmbConnection};
use batches::{BATCHED_BYTES_MIN, QueuedFrame};
pub use leases::{CachedBlock, LeaseCache};
use protection::MessageProtection;
pub use protection::SessionEncryption;

/// Credits requested with a request that costs one. Each further credit of the charge adds one.
const CREDITS_REQUESTED: u16 = 64;
/// Longest frame that the server may send, in bytes.
const FRAME_MAX: usize = 9 << 20;
/// How long [`CloseMode::Silent`] keeps the socket open.
const SILENT_CLOSE_DURATION: Duration = Duration::from_secs(30);
/// Minimum free space in the buffer before a read from the socket.
const READ_MIN: usize = 64 << 10;
/// Bytes that one credit pays for ([MS-SMB2] 3.1.5.2).
const BYTES_PER_CREDIT: u32 = 64 << 10;

/// Receives reports of the server's protocol violations.
pub trait ConnectionMonitor: Send + Sync {
    /// The server sent a message that violates the protocol.
    fn protocol_violation(&self, description: String);

    /// Bytes arrived after a [`CloseMode::Silent`] close.
    fn received_after_close(&self, bytes: usize);
}

/// How a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseMode {
    /// The socket is closed immediately.
    Normal,
    /// Simulates a lost network path: the socket stays open for `SILENT_CLOSE_DURATION`.
    Silent,
}

/// How a Mac begins the connection that replaces a lost one. Its NEGOTIATE asks for no credits.
#[derive(Clone, Copy, Debug, Default)]
pub struct MacReconnect {
    /// Message ids after NEGOTIATE that are never sent. Calls that begin during a reconnect take them.
    pub skipped_ids: u8,
}

/// Selects whether the connection or its owner handles lease and oplock breaks.
enum BreakHandler {
    /// The connection records leases, and acknowledges their breaks at once.
    #[cfg_attr(madsim, expect(dead_code, reason = "only real sockets have it"))]
    Cache(Arc<Mutex<LeaseCache>>),
    /// The owner of the connection gets every response and break notification, in the order of their arrival.
    Observer(Box<dyn Fn(RawResponse) + Send + Sync>),
}

struct PendingRequest {
    command: Opcode,
    responses: mpsc::UnboundedSender<RawResponse>,
}

struct ConnectionState {
    credits: CreditAccount,
    /// Set if the client is a Mac that reconnects.
    mac_reconnect: Option<MacReconnect>,
    pending: BTreeMap<u64, PendingRequest>,
    protection: MessageProtection,
    /// The protection of the session that this connection is about to join as a further channel.
    binding: Option<MessageProtection>,
    /// The key with which further channels of this connection's session sign their binding.
    signing_key: Option<Arc<SigningKey>>,
    /// The encryption of the session that this connection is bound to. All channels share it.
    shared_encryption: Option<MessageProtection>,
    /// Header fields for acknowledgements of lease breaks.
    acknowledgment_envelope: Envelope,
}

impl ConnectionState {
    /// Records that a request is being sent. Its responses arrive in the returned queue.
    fn expect_response(&mut self, header: &Header) -> mpsc::UnboundedReceiver<RawResponse> {
        let (responses, receiver) = mpsc::unbounded_channel();
        self.pending
            .insert(header.message_id, PendingRequest { command: header.command, responses });
        receiver
    }
}

/// A connection to a node. Clones are the same connection.
#[derive(Clone)]
pub struct ClientConnection(Arc<SharedConnection>);

struct SharedConnection {
    monitor: Arc<dyn ConnectionMonitor>,
    break_handler: BreakHandler,
    state: Mutex<ConnectionState>,
    frames: mpsc::UnboundedSender<QueuedFrame>,
    /// How the connection was closed; unset while it is open. The first close wins.
    close_mode: OnceLock<CloseMode>,
    closing: Notify,
    credits_granted: Notify,
}

impl ClientConnection {
    /// A connection over `stream` that acknowledges no break. `observer` gets every response and break notification,
    /// in the order of their arrival.
    pub fn with_observer(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        monitor: Arc<dyn ConnectionMonitor>,
        observer: impl Fn(RawResponse) + Send + Sync + 'static,
    ) -> ClientConnection {
        let (reader, mut writer) = tokio::io::split(stream);
        let (inner, frames) =
            SharedConnection::new(monitor, BreakHandler::Observer(Box::new(observer)));
        let writing = inner.clone();
        tokio::spawn(async move { writing.write_frames(&mut writer, frames).await });
        tokio::spawn(inner.clone().read(reader));
        ClientConnection(inner)
    }

    /// Prepares a logon that binds this connection to the session that `first` has set up ([MS-SMB2] 3.2.4.2.3).
    pub fn prepare_binding(&self, first: &ClientConnection) {
        let (key, protection) = {
            let first = first.0.state.lock();
            (first.signing_key.clone(), first.protection.clone())
        };
        let mut state = self.0.state.lock();
        state.binding = key.map(MessageProtection::Signed);
        state.shared_encryption =
            matches!(protection, MessageProtection::Encrypted(..)).then_some(protection);
    }

    /// Prepares the logon of a Mac that reconnects. Its offer must be [`ClientOffer::of_reconnecting_mac`](crate::ClientOffer).
    pub fn prepare_mac_reconnect(&self, reconnect: MacReconnect) {
        self.0.state.lock().mac_reconnect = Some(reconnect);
    }

    /// Like [`SmbConnection::send_all`], for requests that do not depend on each other.
    ///
    /// # Errors
    /// The connection has ended, or the credits do not come within `limit`.
    pub async fn send_unrelated(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<SentRequest>, NoResponse> {
        self.0.send_all(requests, envelope, HeaderFlags::NONE, limit).await
    }

    /// Sends ECHOs that together cost every credit of the connection, and ask for as many as the server grants.
    pub fn echo_with_all_credits(&self, envelope: Envelope) -> Vec<SentRequest> {
        let mut state = self.0.state.lock();
        let mut sent = Vec::new();
        for ids in state.credits.spend_all() {
            for message_id in ids.clone().step_by(u16::MAX.into()) {
                let charge = u16::try_from(ids.end - message_id).unwrap_or(u16::MAX);
                let mut header = envelope.header(Opcode::ECHO, message_id, u16::MAX);
                header.credit_charge = charge;
                let responses = state.expect_response(&header);
                let message = encode_request(&EchoRequest.into(), header, &state.protection);
                let message = self.0.send_frame(&state, &[message]);
                sent.push(SentRequest { message_id, message, responses });
            }
        }
        sent
    }

    /// Closes the connection in the given mode.
    pub fn close_with(&self, mode: CloseMode) {
        self.0.close_with(mode);
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Waits until the connection has ended.
    pub async fn closed(&self) {
        self.0.until_closed().await;
    }
}

/// Number of credits that a request costs: its data or that of its response counts ([MS-SMB2] 3.1.5.2).
fn credit_charge(request: &Request) -> u16 {
    let bytes = match request {
        Request::Read(read) => read.length,
        Request::Write(write) => write.data.len() as u32,
        Request::QueryDirectory(query) => query.output_buffer_length,
        Request::QueryInfo(query) => query.output_buffer_length,
        _ => 0,
    };
    bytes.div_ceil(BYTES_PER_CREDIT).clamp(1, u32::from(u16::MAX)) as u16
}

impl SmbConnection for ClientConnection {
    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<SentRequest>, NoResponse> {
        self.0.send_all(requests, envelope, HeaderFlags::RELATED_OPERATIONS, limit).await
    }

    fn cancel(&self, message_id: u64, async_id: Option<u64>, envelope: Envelope) {
        self.0.cancel(message_id, async_id, envelope);
    }

    fn abandon(&self, message_id: u64) {
        self.0.state.lock().pending.remove(&message_id);
    }

    fn close(&self) {
        self.close_with(CloseMode::Normal);
    }

    fn enable_signing(&self, key: SigningKey, acknowledgment_envelope: Envelope) {
        let mut state = self.0.state.lock();
        let key = Arc::new(key);
        state.signing_key = Some(key.clone());
        state.protection =
            state.shared_encryption.clone().unwrap_or(MessageProtection::Signed(key));
        state.binding = None;
        state.acknowledgment_envelope = acknowledgment_envelope;
    }

    fn enable_encryption(&self, session: SessionId, keys: &CipherKeys) {
        let own = MessageProtection::Encrypted(session, Arc::new(SessionEncryption::new(keys)));
        let mut state = self.0.state.lock();
        state.protection = state.shared_encryption.clone().unwrap_or(own);
    }

    fn set_acknowledgment_tree(&self, tree: u32) {
        self.0.state.lock().acknowledgment_envelope.tree = tree;
    }

    fn report_violation(&self, description: String) {
        self.0.report_violation(description);
    }
}

impl SharedConnection {
    /// A connection without a socket, and the frames that it will send.
    fn new(
        monitor: Arc<dyn ConnectionMonitor>,
        break_handler: BreakHandler,
    ) -> (Arc<SharedConnection>, mpsc::UnboundedReceiver<QueuedFrame>) {
        let (frames, frames_rx) = mpsc::unbounded_channel();
        let state = ConnectionState {
            // Only the simulator tests its server's account. Other servers get ids in the order that real clients use.
            credits: if cfg!(madsim) {
                CreditAccount::probing()
            } else {
                CreditAccount::ascending()
            },
            mac_reconnect: None,
            pending: BTreeMap::new(),
            binding: None,
            signing_key: None,
            shared_encryption: None,
            protection: MessageProtection::None,
            acknowledgment_envelope: Envelope::default(),
        };
        let inner = SharedConnection {
            monitor,
            break_handler,
            state: Mutex::new(state),
            frames,
            close_mode: OnceLock::new(),
            closing: Notify::new(),
            credits_granted: Notify::new(),
        };
        (Arc::new(inner), frames_rx)
    }

    fn is_closed(&self) -> bool {
        self.close_mode.get().is_some()
    }

    fn close(&self) {
        self.close_with(CloseMode::Normal);
    }

    fn close_with(&self, mode: CloseMode) {
        if self.close_mode.set(mode).is_ok() {
            self.state.lock().pending.clear();
            self.closing.notify_waiters();
            self.credits_granted.notify_waiters();
        }
    }

    async fn until_closed(&self) {
        let closing = self.closing.notified();
        tokio::pin!(closing);
        closing.as_mut().enable();
        if !self.is_closed() {
            closing.await;
        }
    }

    fn report_violation(&self, description: String) {
        self.monitor.protocol_violation(description);
    }

    /// Sends requests in one frame once there are credits for them. All but the first get `later_flags`.
    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        later_flags: HeaderFlags,
        limit: Duration,
    ) -> Result<Vec<SentRequest>, NoResponse> {
        let deadline = Instant::now() + limit;
        let charge: u64 = requests.iter().map(|request| u64::from(credit_charge(request))).sum();
        loop {
            let credits_granted = self.credits_granted.notified();
            tokio::pin!(credits_granted);
            credits_granted.as_mut().enable();
            if let Some(sent) = self.try_send(requests, envelope, later_flags, charge)? {
                return Ok(sent);
            }
            timeout(time_until(deadline), credits_granted).await.map_err(|_| NoResponse)?;
        }
    }

    /// Sends requests that cost `charge` credits. None if there are not enough.
    fn try_send(
        &self,
        requests: &[Request],
        envelope: Envelope,
        later_flags: HeaderFlags,
        charge: u64,
    ) -> Result<Option<Vec<SentRequest>>, NoResponse> {
        let mut state = self.state.lock();
        // Checked under the lock: `close_with` first sets `close_mode` and then clears the pending requests.
        if self.is_closed() {
            return Err(NoResponse);
        }
        let Some(mut message_id) = state.credits.spend(charge) else { return Ok(None) };
        if let ([Request::SessionSetup(_)], Some(binding)) = (requests, &state.binding) {
            state.protection = binding.clone();
        }
        let mut receivers = Vec::with_capacity(requests.len());
        let mut messages = Vec::with_capacity(requests.len());
        for request in requests {
            let mut header = envelope.header(request.opcode(), message_id, CREDITS_REQUESTED);
            header.credit_charge = credit_charge(request);
            header.credits = header.credits.saturating_add(header.credit_charge - 1);
            if let (Request::Negotiate(_), Some(reconnect)) = (request, state.mac_reconnect) {
                header.credits = 0;
                for _ in 0..reconnect.skipped_ids {
                    state.credits.spend_or_borrow();
                }
            }
            if !messages.is_empty() {
                header.flags |= later_flags;
            }
            message_id += u64::from(header.credit_charge);
            let responses = state.expect_response(&header);
            messages.push(encode_request(request, header, &state.protection));
            receivers.push((header.message_id, responses));
        }
        compound::join(&mut messages);
        // Sent under the lock, so that messages are in the order in which they got their ids.
        let message = self.send_frame(&state, &messages);
        drop(state);
        let sent = |(message_id, responses)| SentRequest {
            message_id,
            message: message.clone(),
            responses,
        };
        Ok(Some(receivers.into_iter().map(sent).collect()))
    }

    fn cancel(&self, message_id: u64, async_id: Option<u64>, envelope: Envelope) {
        let mut header = envelope.header(Opcode::CANCEL, message_id, CREDITS_REQUESTED);
        header.credits = 0;
        if let Some(async_id) = async_id {
            header.form = HeaderForm::Async { async_id };
            header.flags |= HeaderFlags::ASYNC_COMMAND;
        }
        let state = self.state.lock();
        let message = encode_request(&CancelRequest.into(), header, &state.protection);
        self.send_frame(&state, &[message]);
    }

    /// Protects and sends messages in one frame. Returns its content.
    fn send_frame(&self, state: &ConnectionState, messages: &[EncodedMessage]) -> Bytes {
        if let (MessageProtection::Signed(key), [message]) = (&state.protection, messages)
            && message.payload.len() >= BATCHED_BYTES_MIN
            && let Some(prefix) = encode_prefix(message.len())
        {
            let frame = QueuedFrame::Unsigned {
                key: Arc::clone(key),
                prefix,
                head: message.head.to_vec(),
                data: message.payload.clone(),
            };
            // The receiver is gone once the connection is closed. Only a logon needs the bytes that it has sent.
            let _ = self.frames.send(frame);
            return Bytes::new();
        }
        let Some(frame) = state.protection.build_frame(messages) else { return Bytes::new() };
        let content = frame.slice(PREFIX_SIZE..);
        // This fails only if the writer has ended. The connection is then closed.
        let _ = self.frames.send(QueuedFrame::Complete(frame));
        content
    }

    /// Writes frames until the connection is closed.
    async fn write_frames(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        mut frames: mpsc::UnboundedReceiver<QueuedFrame>,
    ) {
        loop {
            let frame = tokio::select! {
                biased;
                () = self.until_closed() => return,
                frame = frames.recv() => frame,
            };
            let Some(frame) = frame else { return };
            // A simulated socket sends nothing before it is flushed.
            let mut batch = vec![frame];
            while let [.., QueuedFrame::Unsigned { .. }] = batch[..]
                && batch.len() < SIGNING_BATCH_MAX
                && let Ok(next) = frames.try_recv()
            {
                batch.push(next);
            }
            let send = async {
                for piece in batches::sign_frames(batch) {
                    writer.write_all(&piece).await?;
                }
                writer.flush().await
            };
            let sent = tokio::select! {
                biased;
                () = self.until_closed() => return,
                sent = send => sent,
            };
            if sent.is_err() {
                return self.close();
            }
        }
    }

    async fn read(self: Arc<Self>, mut reader: impl AsyncRead + Unpin) {
        self.read_frames(&mut reader).await;
        self.close();
        if self.close_mode.get() == Some(&CloseMode::Silent) {
            self.drain_after_silent_close(&mut reader).await;
        }
    }

    /// Keeps the socket open, so that the node notices no close, and reports how many bytes the node still sends.
    async fn drain_after_silent_close(&self, reader: &mut (impl AsyncRead + Unpin)) {
        let deadline = Instant::now() + SILENT_CLOSE_DURATION;
        let mut buffer = BytesMut::new();
        while let Ok(Ok(bytes)) = timeout(time_until(deadline), reader.read_buf(&mut buffer)).await
            && bytes > 0
        {
            self.monitor.received_after_close(bytes);
            buffer.clear();
        }
    }

    async fn read_frames(&self, reader: &mut (impl AsyncRead + Unpin)) {
        let mut buffer = BytesMut::new();
        'connection: loop {
            buffer.reserve(missing_frame_bytes(&buffer).max(READ_MIN));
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
                    Ok(Some(frame)) => {
                        let frames = with_following_frames(frame, reader, &mut buffer);
                        let protection = self.state.lock().protection.clone();
                        let is_verified = batches::verify_frames(&protection, &frames);
                        frames.into_iter().for_each(|frame| self.process_frame(frame, is_verified));
                    }
                    Ok(None) => break,
                    Err(error) => {
                        self.report_violation(format!("a malformed frame: {error}"));
                        break 'connection;
                    }
                }
                if self.is_closed() {
                    break 'connection;
                }
            }
        }
    }
}

/// The simulator has no `timeout_at`.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// A request as a message, not signed yet.
fn encode_request(
    request: &Request,
    mut header: Header,
    protection: &MessageProtection,
) -> EncodedMessage {
    if protection.signs() {
        header.flags |= HeaderFlags::SIGNED;
    }
    request.to_message(&header)
}

/// Number of bytes of the first frame that have not arrived yet.
fn missing_frame_bytes(buffer: &[u8]) -> usize {
    let length = buffer.first_chunk().and_then(|prefix| decode_prefix(*prefix, FRAME_MAX).ok());
    length.map_or(0, |length| (PREFIX_SIZE + length).saturating_sub(buffer.len()))
}

/// After a large frame, also takes those that have arrived already. The next read finds an error or the end again.
fn with_following_frames(
    first: Bytes,
    reader: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
) -> Vec<Bytes> {
    let mut frames = vec![first];
    while frames.len() < SIGNING_BATCH_MAX
        && frames.iter().all(|frame| frame.len() >= BATCHED_BYTES_MIN)
    {
        match take_frame(buffer, FRAME_MAX) {
            Ok(Some(frame)) => frames.push(frame),
            Ok(None) => {
                buffer.reserve(missing_frame_bytes(buffer).max(READ_MIN));
                let read =
                    pin!(reader.read_buf(buffer)).poll(&mut Context::from_waker(Waker::noop()));
                if !matches!(read, Poll::Ready(Ok(1..))) {
                    break;
                }
            }
            Err(_) => break,
        }
    }
    frames
}
