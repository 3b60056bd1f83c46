//! A connection to a server: frames, message ids, credits, and protection in both directions.

mod arrivals;
mod leases;
mod protection;
#[cfg(not(madsim))]
mod socket;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_proto::Opcode;
use holdfast_proto::crypto::{CipherKeys, SigningKey};
use holdfast_proto::frame::compound;
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, decode_prefix, take_frame};
use holdfast_proto::header::{Header, HeaderFlags, HeaderForm};
use holdfast_proto::msg::{CancelRequest, Envelope, Request};
use holdfast_proto::types::SessionId;
use holdfast_proto::wire::Encoded;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use super::{Answer, Exchange, NoAnswer, Sent};
pub use leases::{CachedBlock, Leases};
use protection::{Encryption, Protection};

/// Credits that a request asks for if it costs one. Others ask for as many more as they cost.
const CREDITS: u16 = 64;
/// Longest frame that the server may send, in bytes.
const FRAME_MAX: usize = 9 << 20;
/// How long a node gets no notice that a client has silently left its connection.
const SILENCE: Duration = Duration::from_secs(30);
/// Smallest free part of the buffer before a read from the socket.
const READ_MIN: usize = 64 << 10;
/// Bytes that one credit pays for ([MS-SMB2] 3.1.5.2).
const BYTES_PER_CREDIT: u32 = 64 << 10;

/// Receives reports of what a server must not do.
pub trait Watcher: Send + Sync {
    /// The server sent a response that no server may send.
    fn bad_answer(&self, what: String);

    /// Bytes arrived after the client had silently left the connection.
    fn heard_late(&self, bytes: usize);
}

/// How a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Parting {
    /// The socket is closed, and the node is notified of it.
    Told,
    /// As if the network path were lost: the node gets no notice for [`SILENCE`].
    Silent,
}

/// Selects whether the connection or its owner handles lease and oplock breaks.
enum BreakHandler {
    /// The connection records leases, and acknowledges their breaks at once.
    #[cfg_attr(madsim, expect(dead_code, reason = "only real sockets have it"))]
    Cache(Arc<Mutex<Leases>>),
    /// The owner of the connection gets every response and break notification, in the order of their arrival.
    Observer(Box<dyn Fn(Answer) + Send + Sync>),
}

struct Waiting {
    command: Opcode,
    answers: mpsc::UnboundedSender<Answer>,
}

struct State {
    next_id: u64,
    credits: u32,
    waiting: BTreeMap<u64, Waiting>,
    protection: Protection,
    /// Header fields for acknowledgements of lease breaks.
    acknowledging: Envelope,
}

/// A connection to a node. Clones are the same connection.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

struct Inner {
    watcher: Arc<dyn Watcher>,
    break_handler: BreakHandler,
    state: Mutex<State>,
    frames: mpsc::UnboundedSender<Bytes>,
    /// Whether the connection is open, or how it ended. The first caller that ends it decides.
    ended: AtomicU8,
    closing: Notify,
    credits_came: Notify,
}

const OPEN: u8 = 0;
const ENDED: u8 = 1;
const ENDED_SILENTLY: u8 = 2;

impl Connection {
    /// A connection over `stream` that acknowledges no break. `observer` gets every response and break notification,
    /// in the order of their arrival.
    pub fn observed(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        watcher: Arc<dyn Watcher>,
        observer: impl Fn(Answer) + Send + Sync + 'static,
    ) -> Connection {
        let (reader, mut writer) = tokio::io::split(stream);
        let (inner, frames) = Inner::new(watcher, BreakHandler::Observer(Box::new(observer)));
        let writing = inner.clone();
        tokio::spawn(async move { writing.write_frames(&mut writer, frames).await });
        tokio::spawn(inner.clone().read(reader));
        Connection(inner)
    }

    /// Ends the connection in the given way.
    pub fn part(&self, parting: Parting) {
        self.0.end(match parting {
            Parting::Told => ENDED,
            Parting::Silent => ENDED_SILENTLY,
        });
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
        self.part(Parting::Told);
    }

    fn sign_with(&self, key: SigningKey, acknowledging: Envelope) {
        let mut state = self.0.state.lock();
        state.protection = Protection::Signed(Arc::new(key));
        state.acknowledging = acknowledging;
    }

    fn encrypt_with(&self, session: SessionId, keys: &CipherKeys) {
        let encryption = Encryption::new(session, keys);
        self.0.state.lock().protection = Protection::Encrypted(Arc::new(encryption));
    }

    fn acknowledge_on(&self, tree: u32) {
        self.0.state.lock().acknowledging.tree = tree;
    }

    fn bad(&self, what: String) {
        self.0.bad(what);
    }
}

impl Inner {
    /// A connection without a socket, and the frames that it will send.
    fn new(
        watcher: Arc<dyn Watcher>,
        break_handler: BreakHandler,
    ) -> (Arc<Inner>, mpsc::UnboundedReceiver<Bytes>) {
        let (frames, frames_rx) = mpsc::unbounded_channel();
        let state = State {
            next_id: 0,
            credits: 1,
            waiting: BTreeMap::new(),
            protection: Protection::None,
            acknowledging: Envelope::default(),
        };
        let inner = Inner {
            watcher,
            break_handler,
            state: Mutex::new(state),
            frames,
            ended: AtomicU8::new(OPEN),
            closing: Notify::new(),
            credits_came: Notify::new(),
        };
        (Arc::new(inner), frames_rx)
    }

    fn is_closed(&self) -> bool {
        self.ended.load(Ordering::SeqCst) != OPEN
    }

    fn close(&self) {
        self.end(ENDED);
    }

    fn end(&self, how: u8) {
        let first = self.ended.compare_exchange(OPEN, how, Ordering::SeqCst, Ordering::SeqCst);
        if first.is_ok() {
            self.state.lock().waiting.clear();
            self.closing.notify_waiters();
            self.credits_came.notify_waiters();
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

    fn bad(&self, what: String) {
        self.watcher.bad_answer(what);
    }

    /// Sends requests in one frame once there are credits for them.
    async fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> Result<Vec<Sent>, NoAnswer> {
        let deadline = Instant::now() + limit;
        let charge: u32 = requests.iter().map(|request| u32::from(credit_charge(request))).sum();
        loop {
            let credits_came = self.credits_came.notified();
            tokio::pin!(credits_came);
            credits_came.as_mut().enable();
            if let Some(sent) = self.try_send(requests, envelope, charge)? {
                return Ok(sent);
            }
            timeout(time_until(deadline), credits_came).await.map_err(|_| NoAnswer)?;
        }
    }

    /// Sends requests that cost `charge` credits. None if there are not enough.
    fn try_send(
        &self,
        requests: &[Request],
        envelope: Envelope,
        charge: u32,
    ) -> Result<Option<Vec<Sent>>, NoAnswer> {
        let mut state = self.state.lock();
        // Checked under the lock: `end` first marks the connection as ended and then clears the waiting
        // requests.
        if self.is_closed() {
            return Err(NoAnswer);
        }
        if state.credits < charge {
            return Ok(None);
        }
        state.credits -= charge;
        let mut waiting = Vec::with_capacity(requests.len());
        let mut messages = Vec::with_capacity(requests.len());
        for request in requests {
            let mut header = envelope.header(request.opcode(), state.next_id, CREDITS);
            header.credit_charge = credit_charge(request);
            header.credits = header.credits.saturating_add(header.credit_charge - 1);
            if !messages.is_empty() {
                header.flags |= HeaderFlags::RELATED_OPERATIONS;
            }
            state.next_id += u64::from(header.credit_charge);
            let (answers_tx, answers) = mpsc::unbounded_channel();
            let command = request.opcode();
            state.waiting.insert(header.message_id, Waiting { command, answers: answers_tx });
            messages.push(encoded(request, header, &state.protection));
            waiting.push((header.message_id, answers));
        }
        compound::join(&mut messages);
        // Sent under the lock, so that messages are in the order of their ids.
        let message = self.frame(&state, &messages);
        drop(state);
        let sent = |(id, answers)| Sent { id, message: message.clone(), answers };
        Ok(Some(waiting.into_iter().map(sent).collect()))
    }

    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope) {
        let mut header = envelope.header(Opcode::CANCEL, id, CREDITS);
        header.credits = 0;
        if let Some(async_id) = async_id {
            header.form = HeaderForm::Async { async_id };
            header.flags |= HeaderFlags::ASYNC_COMMAND;
        }
        let state = self.state.lock();
        let message = encoded(&CancelRequest.into(), header, &state.protection);
        self.frame(&state, &[message]);
    }

    /// Protects and sends messages in one frame. Returns its content.
    fn frame(&self, state: &State, messages: &[Encoded]) -> Bytes {
        let Some(frame) = state.protection.frame(messages) else { return Bytes::new() };
        let content = frame.slice(PREFIX_SIZE..);
        // This fails only if the writer has ended. The connection is then closed.
        let _ = self.frames.send(frame);
        content
    }

    /// Writes frames until the connection is closed.
    async fn write_frames(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        mut frames: mpsc::UnboundedReceiver<Bytes>,
    ) {
        loop {
            let frame = tokio::select! {
                biased;
                () = self.until_closed() => return,
                frame = frames.recv() => frame,
            };
            let Some(frame) = frame else { return };
            // A simulated socket sends nothing before it is flushed.
            let send = async {
                writer.write_all(&frame).await?;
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
        if self.ended.load(Ordering::SeqCst) == ENDED_SILENTLY {
            self.listen_in_silence(&mut reader).await;
        }
    }

    /// Keeps the socket open without notice to the node, and reports how many bytes the node still sends.
    async fn listen_in_silence(&self, reader: &mut (impl AsyncRead + Unpin)) {
        let deadline = Instant::now() + SILENCE;
        let mut arrived = BytesMut::new();
        while let Ok(Ok(bytes)) = timeout(time_until(deadline), reader.read_buf(&mut arrived)).await
            && bytes > 0
        {
            self.watcher.heard_late(bytes);
            arrived.clear();
        }
    }

    async fn read_frames(&self, reader: &mut (impl AsyncRead + Unpin)) {
        let mut arrived = BytesMut::new();
        'connection: loop {
            arrived.reserve(missing(&arrived).max(READ_MIN));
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
                    Ok(Some(frame)) => self.take(frame),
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
    }
}

/// The simulator has no `timeout_at`.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// A request as a message, not signed yet.
fn encoded(request: &Request, mut header: Header, protection: &Protection) -> Encoded {
    if protection.signs() {
        header.flags |= HeaderFlags::SIGNED;
    }
    request.to_message(&header)
}

/// Number of bytes that have not arrived of the first frame.
fn missing(arrived: &[u8]) -> usize {
    let length = arrived.first_chunk().and_then(|prefix| decode_prefix(*prefix, FRAME_MAX).ok());
    length.map_or(0, |length| (PREFIX_SIZE + length).saturating_sub(arrived.len()))
}
