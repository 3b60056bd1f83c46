//! Serves one connection: one loop reads its frames, another one writes them. When either stops,
//! the sessions end.
//!
//! Both loops run in one task, and so does the first part of each small request. The response to a
//! request that need not wait is therefore written without waking another thread, which would cost
//! more than most requests.
//!
//! A lost connection does not stop handlers: each runs to its end. For a handover, both loops stop and the sessions stay.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::join;
use holdfast_host::sockets::ClientSocket;
use holdfast_node::Node;
use holdfast_node::connection::small_messages::SignatureLookahead;
use holdfast_node::connection::{
    Connection, DetachedStream, FrameKind, OutboundFrame, StreamBuffers,
};
use holdfast_node::framing::{
    ClientMisuse, InboundFrame, InboundProtection, InboundRequest, OutgoingProtection,
    OutgoingResponse, ProtocolViolation, decode_frame, encode_frames, transport_prefix,
};
use holdfast_node::opens::end::end_connection;
use holdfast_node::{limits, mac_reconnect};
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, decode_prefix};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::ClientGuid;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::frame_writer::write_frames;
use super::held_frames::{HeldFrames, RequestFrame};
use super::linux_repetition::LinuxRepetition;
use super::mac_repetition::MacRepetition;
use super::mac_requests;
use crate::dispatch::run_compound;
use crate::handlers::negotiate;

/// CreditCharge up to which a READ or WRITE counts as small: 64 KiB.
const SMALL_CHARGE_MAX: u32 = 1;
/// Minimum free space in the buffer before each read from the socket.
const READ_CHUNK: usize = 64 << 10;

/// Why reading stopped.
#[derive(Debug, thiserror::Error)]
enum ReadStopReason {
    #[error("the client closed the connection")]
    Eof,
    #[error("the server closed the connection")]
    Closed,
    #[error("the connection moves to another node")]
    Detached,
    #[error("no user logged on in time")]
    LogonTimeout,
    #[error("a Mac is to repeat its reconnect, which could not succeed now")]
    ReconnectDeferred,
    #[error("the client supports only old dialects")]
    OldDialects,
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Violation(#[from] ProtocolViolation),
}

/// Serves a connection that cannot move to its end. Returns when its sessions have ended, too.
pub async fn serve<S>(node: Arc<Node>, connection: Arc<Connection>, stream: S)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let into_socket = |_| Err(io::ErrorKind::Unsupported.into());
    serve_until_detached(node, connection, stream, Bytes::new(), into_socket).await;
}

/// Like [`serve`], but also returns when a handover has taken the socket. `unread` precedes what the stream brings.
pub(super) async fn serve_until_detached<S>(
    node: Arc<Node>,
    connection: Arc<Connection>,
    stream: S,
    unread: Bytes,
    into_socket: impl FnOnce(S) -> io::Result<ClientSocket>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut received = ReceivedBytes { buffer: unread.into(), frame: None };
    let mut unsent = Vec::new();
    let reading = async {
        let mut reading = FrameReader {
            node: &node,
            connection: &connection,
            held: HeldFrames::default(),
            repetition: LinuxRepetition::default(),
            mac_repetition: MacRepetition::default(),
            has_cancelled: false,
        };
        let Err(stop) = reading.run(&mut reader, &mut received).await;
        if let ReadStopReason::Violation(violation) = &stop {
            warn!(peer = %connection.peer, client = %connection.client_guid(),
                user = %connection.users(), %violation,
                "closing a connection: the client violated the protocol");
        }
        if !matches!(stop, ReadStopReason::Detached) {
            connection.close(&stop.to_string());
        }
    };
    let writing = async {
        let written = write_frames(&node, &connection, &mut writer, &mut unsent);
        if AssertUnwindSafe(written).catch_unwind().await.is_err() {
            connection.close("writing to the connection failed because of a bug in the server");
        }
    };
    // Reading comes first: what it queues is written in the same turn.
    join(reading, writing).await;
    // A closed stream is dropped here: the client sees the end of the connection before its sessions have ended.
    let stream = (!connection.is_closed()).then_some(reader.unsplit(writer));
    let close = |error: &_| connection.close(&format!("its socket cannot move: {error}"));
    let socket = stream.and_then(|stream| into_socket(stream).inspect_err(close).ok());
    let detached = socket.map(|socket| {
        let buffers =
            StreamBuffers { unread: received.into_stream(), unsent: unsent.concat().into() };
        DetachedStream { socket, buffers }
    });
    if !connection.transit.deliver(detached) {
        connection.close("its handover was given up");
        end_connection(&node, &connection).await;
    }
}

/// What was read from the socket, and is not a whole frame yet.
#[derive(Default)]
struct ReceivedBytes {
    /// The length and the beginning of a frame that precedes `buffer`.
    frame: Option<(usize, BytesMut)>,
    buffer: BytesMut,
}

impl ReceivedBytes {
    /// The bytes as the client has sent them.
    fn into_stream(self) -> Bytes {
        let (prefix, frame) =
            self.frame.map_or_default(|(length, frame)| (transport_prefix(length), frame));
        [&prefix[..], &frame, &self.buffer].concat().into()
    }
}

struct FrameReader<'a> {
    node: &'a Arc<Node>,
    connection: &'a Arc<Connection>,
    held: HeldFrames,
    repetition: LinuxRepetition,
    mac_repetition: MacRepetition,
    /// The last frame has cancelled a request.
    has_cancelled: bool,
}

impl FrameReader<'_> {
    async fn run(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        received: &mut ReceivedBytes,
    ) -> Result<!, ReadStopReason> {
        let connection = self.connection;
        let deadline = Instant::now() + limits::LOGON_TIME_MAX;
        let mut lookahead = SignatureLookahead::default();
        loop {
            connection.wait_for_capacity().await;
            let reading = read_frame(reader, received, connection, deadline);
            let frame = self.await_frame(reading).await?;
            let verified_with =
                lookahead.verify(&frame, &received.buffer, |id| connection.security(id));
            // A turn that is taken before the request has arrived would not keep many from arriving together.
            #[cfg(not(madsim))]
            if connection.take_is_recovering() {
                super::client_threads::pace_recovery().await;
            }
            let mut frame = decode_frame(frame, |session| connection.security(session))?;
            if let InboundFrame::Requests(requests) = &mut frame
                && let [request] = &mut requests[..]
            {
                request.verified_with = verified_with;
                if let Some(client) = mac_requests::reconnecting_client(request) {
                    Box::pin(self.admit_mac(client)).await?;
                    request.header.credits = mac_requests::NEGOTIATE_CREDITS;
                    connection.core(|core| core.expect_skipped_ids());
                }
            }
            self.process_frame(frame)?;
            // The response of a cancelled request comes before that of the next request.
            if std::mem::take(&mut self.has_cancelled) && cfg!(not(madsim)) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits for a frame, and meanwhile starts held frames that are released.
    async fn await_frame(
        &mut self,
        reading: impl Future<Output = Result<BytesMut, ReadStopReason>>,
    ) -> Result<BytesMut, ReadStopReason> {
        let connection = self.connection;
        let transit = &connection.transit;
        let mut reading = pin!(reading);
        loop {
            // Held frames are decoded already, and so cannot move.
            if transit.is_pause_requested() && self.held.is_empty() {
                self.pause().await?;
            }
            tokio::select! {
                biased;
                () = connection.wait_closed() => return Err(ReadStopReason::Closed),
                () = connection.intake.hold_changed(), if !self.held.is_empty() => self.start_released()?,
                frame = &mut reading => return frame,
                () = transit.changed(), if transit.entrance().is_some() => {}
            }
        }
    }

    /// Reads nothing until a handover takes the connection, or lets it go on.
    async fn pause(&self) -> Result<(), ReadStopReason> {
        let transit = &self.connection.transit;
        while transit.confirm_pause() {
            tokio::select! {
                biased;
                () = self.connection.wait_closed() => return Err(ReadStopReason::Closed),
                () = transit.wait_detached() => return Err(ReadStopReason::Detached),
                () = transit.changed() => {}
            }
        }
        Ok(())
    }

    /// Nothing is read meanwhile, so a client without a logon has only this one request waiting.
    async fn admit_mac(&self, client: ClientGuid) -> Result<(), ReadStopReason> {
        let admitted = mac_reconnect::admit(self.node, self.connection, client);
        tokio::select! {
            biased;
            () = self.connection.wait_closed() => Err(ReadStopReason::Closed),
            admitted = timeout(mac_requests::NEGOTIATE_WAIT_MAX, admitted) => {
                admitted.map_err(|_| ReadStopReason::ReconnectDeferred)
            }
        }
    }

    /// Begins to process a frame.
    fn process_frame(&mut self, frame: InboundFrame) -> Result<(), ReadStopReason> {
        let connection = self.connection;
        match frame {
            InboundFrame::Smb1Negotiate(request) => {
                connection.core(|core| core.admit_smb1_negotiate())?;
                let credits = connection.grant_credits(1);
                let negotiated =
                    negotiate::respond_to_smb1(self.node, connection, &request, credits);
                let (header, response) = negotiated.ok_or(ReadStopReason::OldDialects)?;
                for pieces in encode_frames(vec![OutgoingResponse {
                    header,
                    response,
                    protection: OutgoingProtection::Clear,
                }]) {
                    let frame = OutboundFrame { pieces, ..OutboundFrame::default() };
                    connection.enqueue(frame).map_err(|_| ReadStopReason::Closed)?;
                }
                Ok(())
            }
            InboundFrame::Requests(requests) => {
                if connection.is_mac_reconnecting()
                    && !requests.iter().all(mac_requests::may_belong_to_reconnect)
                {
                    connection.set_mac_reconnecting(false);
                }
                self.start_or_hold(RequestFrame::new(requests))
            }
        }
    }

    fn start_released(&mut self) -> Result<(), ReadStopReason> {
        while let Some(frame) = self.held.begin_next(self.connection) {
            self.start_requests(frame)?;
        }
        Ok(())
    }

    fn start_or_hold(&mut self, mut frame: RequestFrame) -> Result<(), ReadStopReason> {
        let connection = self.connection;
        self.repetition.record_frame(&frame.requests);
        let is_stopping_mac = connection.intake.is_stopping() && connection.is_apple_client();
        if is_stopping_mac {
            frame.kind = self.mac_repetition.frame_kind(&frame.requests);
        } else {
            self.mac_repetition = MacRepetition::default();
        }
        loop {
            self.start_released()?;
            if connection.intake.try_begin_frame(frame.kind) {
                return self.start_requests(frame);
            }
            if frame.kind == FrameKind::Repeatable
                && !is_stopping_mac
                && !self.repetition.is_repeated(connection, &frame.requests)
            {
                frame.kind = FrameKind::Other;
            } else if self.held.has_room_for(&frame) || !connection.intake.end_brief_holds() {
                self.held.push(connection, frame);
                return Ok(());
            }
        }
    }

    fn start_requests(&mut self, frame: RequestFrame) -> Result<(), ReadStopReason> {
        let RequestFrame { kind, charge, requests } = frame;
        let is_single = requests.len() == 1;
        // The responses of a compound wait for each other.
        if !is_single && charge > limits::CHARGES_IN_FLIGHT_MAX {
            return Err(ProtocolViolation::CompoundTooLarge.into());
        }
        let mut accepted = Vec::with_capacity(requests.len());
        for mut request in requests {
            let opcode = request.header.command;
            if !is_single && matches!(opcode, Opcode::NEGOTIATE | Opcode::SESSION_SETUP) {
                return Err(ProtocolViolation::SetupInCompound.into());
            }
            if opcode == Opcode::CANCEL {
                self.cancel(&request);
                continue;
            }
            let pending = self.connection.register_request(&mut request)?;
            accepted.push((request, pending));
        }
        let Some((first, _)) = accepted.first() else {
            self.connection.intake.end_frame(kind);
            return Ok(());
        };
        // Several large requests of one connection are signed or encrypted by several threads.
        let is_large = matches!(first.header.command, Opcode::READ | Opcode::WRITE)
            && charge > SMALL_CHARGE_MAX;
        let compound = run_compound(self.node.clone(), self.connection.clone(), accepted, kind);
        if is_large {
            #[cfg(madsim)]
            tokio::spawn(compound);
            #[cfg(not(madsim))]
            super::client_threads::spawn_transfer(compound);
            return Ok(());
        }
        // The first part of a request runs before the next frame is read. It has then taken its
        // place in a queue, or has passed the gate, where a CLOSE waits for it. Clients send a
        // CLOSE behind a search or a control without waiting, and a CREATE of the name that a
        // rename gives. Responses come in the order of the requests (3.3.1.3).
        let mut compound = Box::pin(compound);
        // A handler that panics has closed the connection. This task still has to end its sessions.
        if AssertUnwindSafe(&mut compound).catch_unwind().now_or_never().is_none() {
            tokio::spawn(compound);
        }
        Ok(())
    }

    /// Processes a CANCEL. It has no response, so one without the required protection is ignored.
    fn cancel(&mut self, request: &InboundRequest) {
        let security = self.connection.security(request.header.session_id);
        let trusted = match (request.protection, security) {
            (InboundProtection::Encrypted(_), _) => true,
            (InboundProtection::Clear, Some(security)) if request.is_signed() => {
                request.verify(&security)
            }
            (InboundProtection::Clear, Some(_)) => {
                let session = self.connection.session(request.header.session_id);
                session.is_some_and(|session| session.signing.is_unsigned())
            }
            (InboundProtection::Clear, None) => false,
        };
        if trusted {
            self.connection.cancel(&request.header);
            self.has_cancelled = true;
        } else {
            self.connection.log_misuse(Opcode::CANCEL, ClientMisuse::UnprotectedCancel);
        }
    }
}

/// Reads the next frame into an allocation of its own, because a waiting request keeps its message
/// and must not keep others. Bytes of the following frame stay in `bytes`, and so does all of this one if the future is dropped.
async fn read_frame<R: AsyncRead + Unpin>(
    reader: &mut R,
    bytes: &mut ReceivedBytes,
    connection: &Connection,
    deadline: Instant,
) -> Result<BytesMut, ReadStopReason> {
    let received = &mut bytes.buffer;
    let length = loop {
        if let Some(prefix) = received.first_chunk::<PREFIX_SIZE>() {
            let limit = connection.core(|core| core.frame_max());
            break decode_prefix(*prefix, limit).map_err(ProtocolViolation::Malformed)?;
        }
        received.reserve(READ_CHUNK);
        read_more(reader, received, usize::MAX, connection, deadline).await?;
    };
    received.advance(PREFIX_SIZE);
    let buffered = received.len().min(length);
    let allocation = BytesMut::with_capacity(allocation_size(connection, length));
    let (_, frame) = bytes.frame.insert((length, allocation));
    frame.extend_from_slice(&received[..buffered]);
    received.advance(buffered);
    while frame.len() < length {
        let missing = length - frame.len();
        frame.reserve(allocation_size(connection, missing));
        read_more(reader, frame, missing, connection, deadline).await?;
    }
    Ok(bytes.frame.take().map_or_default(|(_, frame)| frame))
}

/// Number of bytes to allocate for so many expected ones. A client that has not logged on must not
/// cause large allocations.
fn allocation_size(connection: &Connection, bytes: usize) -> usize {
    if connection.core(|core| core.is_authenticated()) { bytes } else { bytes.min(READ_CHUNK) }
}

/// Reads more bytes, but at most `limit`.
async fn read_more<R: AsyncRead + Unpin>(
    reader: &mut R,
    buffer: &mut BytesMut,
    limit: usize,
    connection: &Connection,
    deadline: Instant,
) -> Result<(), ReadStopReason> {
    let is_authenticated = || connection.core(|core| core.is_authenticated());
    let mut buffer = buffer.limit(limit);
    let mut reading = pin!(reader.read_buf(&mut buffer));
    let read = if is_authenticated() {
        reading.await?
    } else {
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            // This also ends a connection that never stops sending.
            return Err(ReadStopReason::LogonTimeout);
        }
        match timeout(remaining, &mut reading).await {
            Ok(read) => read?,
            // The logon was completed while this task waited for more data.
            Err(_) if is_authenticated() => reading.await?,
            Err(_) => return Err(ReadStopReason::LogonTimeout),
        }
    };
    if read == 0 { Err(ReadStopReason::Eof) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_node::connection::ConnectionId;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn only_connections_without_a_logon_have_an_idle_timeout() {
        let connection = Connection::new(ConnectionId(1), "test".to_owned(), None, Arc::default());
        let (mut client, mut reader) = tokio::io::duplex(64);
        let short = Duration::from_millis(30);
        let deadline = Instant::now() + short;
        let mut received = ReceivedBytes::default();
        let logs_on = async {
            connection.core(|core| core.set_authenticated());
            tokio::time::sleep(2 * short).await;
            client.write_all(&[0, 0, 0, 1, 7]).await.unwrap();
        };
        let reading = read_frame(&mut reader, &mut received, &connection, deadline);
        let (frame, ()) = tokio::join!(reading, logs_on);
        assert_eq!(frame.unwrap()[..], [7]);

        let stranger = Connection::new(ConnectionId(2), "test".to_owned(), None, Arc::default());
        let deadline = Instant::now() + short;
        let frame = read_frame(&mut reader, &mut received, &stranger, deadline).await;
        assert!(matches!(frame, Err(ReadStopReason::LogonTimeout)));
    }

    #[tokio::test]
    async fn an_interrupted_read_gives_back_every_byte() {
        let connection = Connection::new(ConnectionId(1), "test".to_owned(), None, Arc::default());
        let sent = [0, 0, 0, 5, 1, 2, 3, 4];
        for length in 0..=sent.len() {
            let (mut client, mut reader) = tokio::io::duplex(64);
            client.write_all(&sent[..length]).await.unwrap();
            let mut received = ReceivedBytes::default();
            let deadline = Instant::now() + limits::LOGON_TIME_MAX;
            assert!(
                read_frame(&mut reader, &mut received, &connection, deadline)
                    .now_or_never()
                    .is_none()
            );
            assert_eq!(received.into_stream(), sent[..length]);
        }
    }

    #[tokio::test]
    async fn each_frame_has_an_allocation_of_its_own() {
        let connection = Connection::new(ConnectionId(1), "test".to_owned(), None, Arc::default());
        connection.core(|core| core.set_authenticated());
        let lengths = [8 << 20, 120, 64, 0, 100_000, 120];
        let sent: Vec<u8> = lengths
            .iter()
            .flat_map(|length: &usize| {
                let prefix = (*length as u32).to_be_bytes();
                prefix.into_iter().chain((0..*length).map(|n| n as u8))
            })
            .collect();
        let mut reader = sent.as_slice();
        let mut received = ReceivedBytes::default();
        let deadline = Instant::now() + limits::LOGON_TIME_MAX;
        for length in lengths {
            let frame =
                read_frame(&mut reader, &mut received, &connection, deadline).await.unwrap();
            assert!(frame.iter().copied().eq((0..length).map(|n| n as u8)), "{length}");
            assert!(frame.capacity() <= length.max(64), "{length}");
            assert!(length == 0 || frame.freeze().is_unique(), "{length}");
        }
        let end = read_frame(&mut reader, &mut received, &connection, deadline).await;
        assert!(matches!(end, Err(ReadStopReason::Eof)));
        assert!(received.buffer.capacity() <= 4 * READ_CHUNK);
    }
}
