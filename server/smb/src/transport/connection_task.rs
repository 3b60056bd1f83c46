//! Serves one connection: one loop reads its frames, another one writes them. When either stops, the
//! sessions end.
//!
//! Both loops run in one task, and so does the first part of each small request. The response to a request that need not
//! wait is therefore written without waking another thread, which would cost more than most requests.
//!
//! A lost connection does not stop handlers: each runs to its end.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::join;
use holdfast_cluster::command::EndHow;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::observe::{self, Observed};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_node::Node;
use holdfast_node::connection::{Connection, OutboundFrame};
use holdfast_node::framing::{
    Frame, Inbound, InboundProtection, Misuse, Outgoing, OutgoingProtection, Violation, open_frame,
    seal,
};
use holdfast_node::limits;
use holdfast_node::session::end_session;
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, decode_prefix};
use holdfast_proto::opcode::Opcode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::dispatch::run_chain;
use crate::handlers::negotiate;

/// CreditCharge up to which a READ or WRITE counts as small: 64 KiB.
const SMALL_CHARGE_MAX: u32 = 1;
/// Minimum free space in the buffer before each read from the socket.
const READ_CHUNK: usize = 64 << 10;

/// Why reading stopped.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error("the client closed the connection")]
    Eof,
    #[error("the server closed the connection")]
    Closed,
    #[error("no user logged on in time")]
    NobodyLoggedOn,
    #[error("the client supports only old dialects")]
    OldDialects,
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Violation(#[from] Violation),
}

/// Serves one connection to its end. Returns when its sessions have ended, too.
pub async fn serve<S>(node: Arc<Node>, connection: Arc<Connection>, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    // Each loop owns its half of the stream: the client sees the end of the connection before its sessions have ended.
    let reading = async {
        let arrived = BytesMut::new();
        let has_cancelled = Cell::new(false);
        let mut reading =
            Reading { node: &node, connection: &connection, reader, arrived, has_cancelled };
        let stop = reading.run().await;
        if let Stop::Violation(violation) = &stop {
            warn!(peer = %connection.peer, client = %connection.client_guid(),
                user = %connection.users(), %violation,
                "closing a connection: the client violated the protocol");
        }
        connection.close(&stop.to_string());
    };
    let writing = async {
        let written = AssertUnwindSafe(write_frames(&node, &connection, writer)).catch_unwind();
        if written.await.is_err() {
            connection.close("writing to the connection failed because of a bug in the server");
        }
    };
    // Reading comes first: what it queues is written in the same turn.
    join(reading, writing).await;
    for session in connection.sessions() {
        // 3.3.7.1: a session continues as long as it has another connection.
        if session.remove_channel(&connection) {
            end_session(&node, &session, EndHow::ConnectionLost).await;
        }
    }
    node.remove_connection(connection.id);
}

struct Reading<'a, R> {
    node: &'a Arc<Node>,
    connection: &'a Arc<Connection>,
    reader: R,
    arrived: BytesMut,
    /// The last frame has cancelled a request.
    has_cancelled: Cell<bool>,
}

impl<R: AsyncRead + Unpin> Reading<'_, R> {
    async fn run(&mut self) -> Stop {
        let deadline = Instant::now() + limits::LOGON_TIME_MAX;
        loop {
            self.connection.wait_room().await;
            let reading =
                read_frame(&mut self.reader, &mut self.arrived, self.connection, deadline);
            let next = tokio::select! {
                biased;
                () = self.connection.wait_closed() => Err(Stop::Closed),
                frame = reading => frame,
            };
            if let Err(stop) = next.and_then(|frame| self.take(frame)) {
                return stop;
            }
            // The response of a cancelled request comes before that of the next request.
            #[cfg(not(madsim))]
            if self.has_cancelled.take() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Begins to process a frame.
    fn take(&self, frame: BytesMut) -> Result<(), Stop> {
        let connection = self.connection;
        match open_frame(frame, |session| connection.security(session))? {
            Frame::Smb1Negotiate(request) => {
                connection.core(|core| core.admit_smb1_negotiate())?;
                let credits = connection.grant(1);
                let answer = negotiate::answer_smb1(self.node, connection, &request, credits);
                let (header, response) = answer.ok_or(Stop::OldDialects)?;
                for pieces in
                    seal(vec![Outgoing { header, response, sealing: OutgoingProtection::Clear }])
                {
                    let frame = OutboundFrame { pieces, about: Vec::new(), written: None };
                    connection.enqueue(frame).map_err(|_| Stop::Closed)?;
                }
                Ok(())
            }
            Frame::Requests(requests) => self.start(requests),
        }
    }

    fn start(&self, requests: Vec<Inbound>) -> Result<(), Stop> {
        let alone = requests.len() == 1;
        // The responses of a compound wait for each other.
        let charge: u32 = requests.iter().map(Inbound::charge).sum();
        if !alone && charge > limits::CHARGES_IN_FLIGHT_MAX {
            return Err(Violation::CompoundTooLarge.into());
        }
        let mut begun = Vec::with_capacity(requests.len());
        for mut request in requests {
            let opcode = request.header.command;
            if !alone && matches!(opcode, Opcode::NEGOTIATE | Opcode::SESSION_SETUP) {
                return Err(Violation::SetupInCompound.into());
            }
            if opcode == Opcode::CANCEL {
                self.cancel(&request);
                continue;
            }
            let pending = self.connection.begin(&mut request)?;
            begun.push((request, pending));
        }
        let Some((first, _)) = begun.first() else { return Ok(()) };
        // Several large requests of one connection are signed or encrypted by several threads.
        let is_large = matches!(first.header.command, Opcode::READ | Opcode::WRITE)
            && charge > SMALL_CHARGE_MAX;
        let chain = run_chain(self.node.clone(), self.connection.clone(), begun);
        if is_large {
            #[cfg(madsim)]
            tokio::spawn(chain);
            #[cfg(not(madsim))]
            super::client_threads::spawn_transfer(chain);
            return Ok(());
        }
        // The first part of a request runs before the next frame is read. It has then taken its place in a queue, or has
        // passed the gate, where a CLOSE waits for it. Clients send a CLOSE behind a search or a control without waiting,
        // and a CREATE of the name that a rename gives. Responses come in the order of the requests (3.3.1.3).
        let mut chain = Box::pin(chain);
        // A handler that panics has closed the connection. This task still has to end its sessions.
        if AssertUnwindSafe(&mut chain).catch_unwind().now_or_never().is_none() {
            tokio::spawn(chain);
        }
        Ok(())
    }

    /// Processes a CANCEL. It has no response, so one without the required protection is ignored.
    fn cancel(&self, request: &Inbound) {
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
            self.has_cancelled.set(true);
        } else {
            self.connection.note_misuse(Opcode::CANCEL, Misuse::UnprotectedCancel);
        }
    }
}

/// Reads the next frame into an allocation of its own, because a waiting request keeps its message
/// and must not keep others. Bytes of the following frame stay in `arrived`.
async fn read_frame<R: AsyncRead + Unpin>(
    reader: &mut R,
    arrived: &mut BytesMut,
    connection: &Connection,
    deadline: Instant,
) -> Result<BytesMut, Stop> {
    let length = loop {
        if let Some(prefix) = arrived.first_chunk::<PREFIX_SIZE>() {
            let limit = connection.core(|core| core.frame_max());
            break decode_prefix(*prefix, limit).map_err(Violation::Malformed)?;
        }
        arrived.reserve(READ_CHUNK);
        fill(reader, arrived, usize::MAX, connection, deadline).await?;
    };
    arrived.advance(PREFIX_SIZE);
    if planted::is(PlantedBug::FramePerRead) {
        return Ok(arrived.split_to(arrived.len()));
    }
    let there = arrived.len().min(length);
    let mut frame = BytesMut::with_capacity(room(connection, length));
    frame.extend_from_slice(&arrived[..there]);
    arrived.advance(there);
    while frame.len() < length {
        let missing = length - frame.len();
        frame.reserve(room(connection, missing));
        fill(reader, &mut frame, missing, connection, deadline).await?;
    }
    Ok(frame)
}

/// Number of bytes to allocate for so many expected ones. A client that has not logged on must not
/// cause large allocations.
fn room(connection: &Connection, bytes: usize) -> usize {
    if connection.core(|core| core.is_authenticated()) { bytes } else { bytes.min(READ_CHUNK) }
}

/// Reads more bytes, but at most `most`.
async fn fill<R: AsyncRead + Unpin>(
    reader: &mut R,
    buffer: &mut BytesMut,
    most: usize,
    connection: &Connection,
    deadline: Instant,
) -> Result<(), Stop> {
    let is_authenticated = || connection.core(|core| core.is_authenticated());
    let mut buffer = buffer.limit(most);
    let mut reading = pin!(reader.read_buf(&mut buffer));
    let read = if is_authenticated() {
        reading.await?
    } else {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            // This also ends a connection that never stops sending.
            return Err(Stop::NobodyLoggedOn);
        }
        match timeout(left, &mut reading).await {
            Ok(read) => read?,
            // The logon was completed while this task waited for more data.
            Err(_) if is_authenticated() => reading.await?,
            Err(_) => return Err(Stop::NobodyLoggedOn),
        }
    };
    if read == 0 { Err(Stop::Eof) } else { Ok(()) }
}

async fn write_frames<W: AsyncWrite + Unpin>(node: &Node, connection: &Connection, mut writer: W) {
    while let Some(frame) = connection.next_frame().await {
        tokio::select! {
            biased;
            () = connection.wait_closed() => return,
            spoken = node.gate.wait_to_speak() => if let Err(error) = spoken {
                return connection.close(&error.to_string());
            },
        }
        for open in &frame.about {
            if node.gate.wait_to_answer(*open).await.is_err() {
                return connection
                    .close("another node has taken over an open of a pending response");
            }
        }
        if !frame.about.is_empty() {
            gap::pass(Gap::GateToReply).await;
            observe::tell(Observed::Replied { life: node.cluster.life() });
        }
        let length = frame.len();
        let written = tokio::select! {
            biased;
            () = connection.wait_closed() => return,
            written = write_frame(&mut writer, frame.pieces) => written,
        };
        if let Err(error) = written {
            return connection.close(&format!("writing failed: {error}"));
        }
        connection.note_written(length);
        if let Some(written) = frame.written {
            // The receiver may have stopped waiting.
            let _ = written.send(());
        }
    }
}

/// Writes all pieces and flushes. Fails if the client takes no data for too long.
async fn write_frame<W: AsyncWrite + Unpin>(
    writer: &mut W,
    mut pieces: Vec<Bytes>,
) -> io::Result<()> {
    let stalled =
        |_| io::Error::new(io::ErrorKind::TimedOut, "the client does not read its responses");
    pieces.retain(|piece| !piece.is_empty());
    let mut first = 0;
    while first < pieces.len() {
        let slices: Vec<IoSlice<'_>> = pieces[first..].iter().map(|p| IoSlice::new(p)).collect();
        let written = timeout(limits::SEND_STALL_MAX, writer.write_vectored(&slices)).await;
        let mut written = written.map_err(stalled)??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while written > 0 {
            let step = written.min(pieces[first].len());
            pieces[first].advance(step);
            written -= step;
            if pieces[first].is_empty() {
                first += 1;
            }
        }
    }
    timeout(limits::SEND_STALL_MAX, writer.flush()).await.map_err(stalled)?
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_node::connection::ConnectionId;

    use super::*;

    #[tokio::test]
    async fn only_connections_without_a_logon_have_an_idle_timeout() {
        let connection = Connection::new(ConnectionId(1), "test".to_owned(), None, Arc::default());
        let (mut client, mut reader) = tokio::io::duplex(64);
        let short = Duration::from_millis(30);
        let deadline = Instant::now() + short;
        let mut arrived = BytesMut::new();
        let logs_on = async {
            connection.core(|core| core.set_authenticated());
            tokio::time::sleep(2 * short).await;
            client.write_all(&[0, 0, 0, 1, 7]).await.unwrap();
        };
        let reading = read_frame(&mut reader, &mut arrived, &connection, deadline);
        let (frame, ()) = tokio::join!(reading, logs_on);
        assert_eq!(frame.unwrap()[..], [7]);

        let stranger = Connection::new(ConnectionId(2), "test".to_owned(), None, Arc::default());
        let deadline = Instant::now() + short;
        let frame = read_frame(&mut reader, &mut arrived, &stranger, deadline).await;
        assert!(matches!(frame, Err(Stop::NobodyLoggedOn)));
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
        let mut arrived = BytesMut::new();
        let deadline = Instant::now() + limits::LOGON_TIME_MAX;
        for length in lengths {
            let frame = read_frame(&mut reader, &mut arrived, &connection, deadline).await.unwrap();
            assert!(frame.iter().copied().eq((0..length).map(|n| n as u8)), "{length}");
            assert!(frame.capacity() <= length.max(64), "{length}");
            assert!(length == 0 || frame.freeze().is_unique(), "{length}");
        }
        let end = read_frame(&mut reader, &mut arrived, &connection, deadline).await;
        assert!(matches!(end, Err(Stop::Eof)));
        assert!(arrived.capacity() <= 4 * READ_CHUNK);
    }
}
