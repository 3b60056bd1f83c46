//! A connection through the proxy: forwards frames in both directions, and injects faults.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::crypto::Sender;
use holdfast_proto::frame::compound::Part;
use holdfast_proto::header::{Header, HeaderFlags, UNSOLICITED};
use holdfast_proto::msg::{EchoRequest, ErrorResponse};
use holdfast_proto::types::{NodeId, SessionId};
use holdfast_proto::{NtStatus, Opcode};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::connection_crypto::{ConnectionCrypto, DecodedFrame, request_message, response_message};
use super::credits::CreditThrottle;
use super::{ProxyState, frames, service};
use crate::client_waits::ResponseKind;
use crate::fault::{Fault, FaultLayer};
use crate::scheduled_fault::{FaultTarget, ScheduledFault};
use crate::timeline::TimelineEvent;
use crate::trigger_point::MessageKind;

/// How late each message is on a slow connection.
const SLOW_MESSAGE_DELAY: Duration = Duration::from_millis(100);

/// For how long the request that triggers a planned stop is held. A node that has not stopped by then waits for
/// this client to finish its work.
const PLANNED_STOP_HOLD: Duration = Duration::from_millis(500);

/// Longest frame that is examined for notifications. Each has one message of fixed length.
const NOTIFICATION_BYTES_MAX: usize = 256;

/// How a connection ends.
enum ConnectionEnd {
    /// By FIN.
    Closed,
    /// By RST.
    Reset,
}

impl From<io::Error> for ConnectionEnd {
    fn from(error: io::Error) -> ConnectionEnd {
        match error.kind() {
            io::ErrorKind::ConnectionReset => ConnectionEnd::Reset,
            _ => ConnectionEnd::Closed,
        }
    }
}

/// What happens to the response to a request.
enum ResponseAction {
    /// The connection is reset instead.
    Lose,
    /// The connection ends in the middle of the response.
    Cut,
    /// The request was replaced by an ECHO, and the client gets this status.
    Refuse(Opcode, NtStatus),
    /// The message arrives at this time, and others overtake it.
    Delay(Instant),
    Repeat,
}

/// How a frame reaches the client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FrameDelivery {
    Once,
    Twice,
    /// The first half, and then the end of the connection.
    Half,
    At(Instant),
}

/// Frames that are to reach the client later, in their order.
type DelayedFrameSender = mpsc::UnboundedSender<(Instant, Bytes)>;
/// The client's side of the connection, to which late frames are written, too.
type ClientWriter = tokio::sync::Mutex<OwnedWriteHalf>;

struct ConnectionState {
    crypto: ConnectionCrypto,
    credits: CreditThrottle,
    /// By message id.
    response_actions: BTreeMap<u64, ResponseAction>,
    /// What the client waits for, by message id.
    awaited: BTreeMap<u64, ResponseKind>,
    /// The session that needs a new logon.
    expired_session: Option<SessionId>,
    silent_until: Option<Instant>,
    slow_until: Option<Instant>,
}

/// A connection of the command to a node.
pub struct ProxyConnection {
    shared: Arc<ProxyState>,
    /// The node that has accepted the connection, which may have handed it over since.
    first_node: NodeId,
    /// Number of the connection.
    id: u64,
    state: Mutex<ConnectionState>,
}

impl ProxyConnection {
    pub fn new(shared: Arc<ProxyState>, node: NodeId, id: u64) -> ProxyConnection {
        let state = ConnectionState {
            crypto: ConnectionCrypto::new(shared.passwords.hashes()),
            credits: CreditThrottle::new(),
            response_actions: BTreeMap::new(),
            awaited: BTreeMap::new(),
            expired_session: None,
            silent_until: None,
            slow_until: None,
        };
        shared.observer.lock().on_connect();
        ProxyConnection { shared, first_node: node, id, state: Mutex::new(state) }
    }

    /// Passes frames on until one side closes the connection, or a fault does. Returns false if the client has closed it.
    pub async fn run(self, client: TcpStream, server: TcpStream) -> bool {
        // Small messages must not wait for more data. A socket that is closed already shows when it
        // is read.
        let _ = client.set_nodelay(true).and_then(|()| server.set_nodelay(true));
        let (mut client_reader, client_writer) = client.into_split();
        let client_writer = ClientWriter::new(client_writer);
        let (delayed, delayed_frames) = mpsc::unbounded_channel();
        let (mut server_reader, mut server_writer) = server.into_split();
        let mut is_lost = true;
        let ending = tokio::select! {
            ending = self.forward_requests(&mut client_reader, &mut server_writer, &mut is_lost) => ending,
            ending = self.forward_responses(&mut server_reader, &client_writer, &delayed) => ending,
            ending = self.forward_delayed_frames(delayed_frames, &client_writer) => ending,
            () = self.shared.reset.notified() => Err(ConnectionEnd::Reset),
            never = self.end_healed_faults() => match never {},
        };
        let has_requests = !self.state.lock().awaited.is_empty();
        if is_lost || has_requests {
            self.shared.observer.lock().on_connection_lost(has_requests);
        }
        self.shared.observer.lock().on_disconnect(self.id);
        if let Err(ConnectionEnd::Reset) = ending {
            // The reset is sent when the sockets are closed. If that fails, they are closed in
            // order.
            let client = client_writer.into_inner().as_ref().set_zero_linger();
            let _ = client.and_then(|()| server_writer.as_ref().set_zero_linger());
        }
        is_lost
    }

    async fn forward_requests(
        &self,
        client: &mut OwnedReadHalf,
        server: &mut OwnedWriteHalf,
        is_lost: &mut bool,
    ) -> Result<(), ConnectionEnd> {
        loop {
            let frame = frames::read(client).await;
            *is_lost = matches!(frame, Ok(Some(_)));
            let Some(frame) = frame? else { return Ok(()) };
            let frame = self.process_request(frame).await?;
            frames::write(server, &frame).await?;
        }
    }

    async fn forward_responses(
        &self,
        server: &mut OwnedReadHalf,
        client: &ClientWriter,
        delayed: &DelayedFrameSender,
    ) -> Result<(), ConnectionEnd> {
        while let Some(frame) = frames::read(server).await? {
            self.wait_if_slow().await;
            self.process_notification(&frame).await?;
            let silent_until = self.state.lock().silent_until;
            if let Some(until) = silent_until {
                self.shared.wait_for_fault_end(until).await;
            }
            let (frame, delivery) = self.process_response(frame)?;
            let mut client = client.lock().await;
            match delivery {
                FrameDelivery::Once => frames::write(&mut *client, &frame).await?,
                FrameDelivery::Twice => {
                    frames::write(&mut *client, &frame).await?;
                    frames::write(&mut *client, &frame).await?;
                }
                FrameDelivery::Half => {
                    frames::write_half(&mut *client, &frame).await?;
                    return Ok(());
                }
                // The receiver lives as long as this connection.
                FrameDelivery::At(time) => drop(delayed.send((time, frame))),
            }
        }
        Ok(())
    }

    /// Writes each frame at its time. Ends only if the client has gone.
    async fn forward_delayed_frames(
        &self,
        mut frames: mpsc::UnboundedReceiver<(Instant, Bytes)>,
        client: &ClientWriter,
    ) -> Result<(), ConnectionEnd> {
        while let Some((time, frame)) = frames.recv().await {
            self.shared.wait_for_fault_end(time).await;
            frames::write(&mut *client.lock().await, &frame).await?;
        }
        Ok(())
    }

    async fn end_healed_faults(&self) -> ! {
        loop {
            self.shared.healed.notified().await;
            let mut state = self.state.lock();
            state.silent_until = None;
            state.slow_until = None;
            state.expired_session = None;
            state.credits.withhold_until(Instant::now());
        }
    }

    async fn wait_if_slow(&self) {
        let slow_until = self.state.lock().slow_until;
        if slow_until.is_some_and(|until| Instant::now() < until) {
            sleep(SLOW_MESSAGE_DELAY).await;
        }
    }

    /// Decodes a frame of the client, and records its keys, its credits, and what the client now waits for.
    fn note_request(&self, frame: &Bytes) -> Option<DecodedFrame> {
        let mut state = self.state.lock();
        let decoded = state.crypto.decode(frame, Sender::Client);
        let mut is_awaited = decoded.is_none();
        for part in decoded.iter().flat_map(|decoded| &decoded.messages) {
            state.crypto.observe_request(part);
            if part.header.command != Opcode::CANCEL {
                state.credits.spend(part.header.credit_charge);
            }
            if let Some(expected) = service::expected_response(part) {
                state.awaited.insert(part.header.message_id, expected);
                is_awaited = true;
            }
        }
        if is_awaited {
            self.shared.timeline.waits.lock().on_request(self.id, Instant::now());
        }
        decoded
    }

    /// Records a response as the client gets it.
    fn note_response(&self, state: &mut ConnectionState, header: &Header) {
        if service::is_answer(header)
            && let Some(expected) = state.awaited.remove(&header.message_id)
        {
            let kind = service::actual_response(expected, header.status);
            self.shared.timeline.record_response(self.id, kind, state.awaited.is_empty());
        } else if header.command == Opcode::NEGOTIATE {
            // The request was one of SMB 1.
            self.shared.timeline.record_response(self.id, ResponseKind::Logon, true);
        }
    }

    /// Counts the requests of a frame, injects the faults that they trigger, and returns the frame
    /// to forward.
    async fn process_request(&self, frame: Bytes) -> Result<Bytes, ConnectionEnd> {
        let decoded = self.note_request(&frame);
        self.wait_if_slow().await;
        let Some(decoded) = decoded else { return Ok(frame) };
        if self.state.lock().crypto.lacks_password() {
            self.shared.passwords.read_from(&self.shared.cluster).await;
            self.state.lock().crypto.nt_hashes = self.shared.passwords.hashes();
        }
        for part in &decoded.messages {
            self.count_and_trigger(MessageKind::Request(part.header.command), part).await?;
        }
        Ok(self.replace_refused_requests(&decoded).unwrap_or(frame))
    }

    /// Counts the lease and oplock break notifications in a server's frame, and injects the faults
    /// that they trigger.
    async fn process_notification(&self, frame: &Bytes) -> Result<(), ConnectionEnd> {
        if frame.len() > NOTIFICATION_BYTES_MAX {
            return Ok(());
        }
        let decoded = self.state.lock().crypto.decode(frame, Sender::Server);
        for part in decoded.iter().flat_map(|decoded| &decoded.messages) {
            if part.header.message_id == UNSOLICITED && part.header.command == Opcode::OPLOCK_BREAK
            {
                self.shared.observer.lock().on_break_notification(self.id, part);
                self.count_and_trigger(MessageKind::Break, part).await?;
            }
        }
        Ok(())
    }

    /// Counts a message, and injects the faults that it triggers.
    async fn count_and_trigger(
        &self,
        message: MessageKind,
        part: &Part,
    ) -> Result<(), ConnectionEnd> {
        let (point, triggered) = self.shared.count_message(message);
        if message != MessageKind::Break {
            self.shared.observer.lock().on_request(self.id, point, part);
        }
        for mut scheduled in triggered {
            let fault = scheduled.fault;
            let mut node = self.serving_node(fault, part.header.session_id).await;
            if fault.has_target() {
                node = self.shared.cluster.resolve_target(scheduled.target, node).await;
                scheduled.target = FaultTarget::Node(node);
            }
            self.shared.timeline.record(TimelineEvent::FaultInjected {
                fault,
                point: Some(point),
                node,
            });
            self.shared.observer.lock().on_fault();
            self.inject(&scheduled, &part.header, node).await?;
        }
        Ok(())
    }

    /// Only a fault of a node is worth a question to the cluster.
    async fn serving_node(&self, fault: Fault, session: SessionId) -> NodeId {
        match fault.layer() {
            FaultLayer::Node => {
                self.shared.cluster.node_of(session).await.unwrap_or(self.first_node)
            }
            FaultLayer::Connection | FaultLayer::Response => self.first_node,
        }
    }

    /// Injects a fault that the message with this header has triggered. `node` is its target, or serves the connection.
    async fn inject(
        &self,
        scheduled: &ScheduledFault,
        header: &Header,
        node: NodeId,
    ) -> Result<(), ConnectionEnd> {
        let until = Instant::now() + scheduled.duration;
        if scheduled.fault.layer() == FaultLayer::Node {
            self.shared.redirect_from(node);
            // A separate task: the fault may close this connection, and must not be cancelled with
            // it.
            let cluster = Arc::clone(&self.shared.cluster);
            let scheduled = *scheduled;
            let injection = tokio::spawn(async move { cluster.inject(&scheduled, node).await });
            let hold =
                if scheduled.fault.is_planned_stop() { PLANNED_STOP_HOLD } else { Duration::MAX };
            // `FaultInjector::finish_injections` reports a fault that could not be injected.
            let _ = timeout(hold, injection).await;
            return Ok(());
        }
        let mut state = self.state.lock();
        match scheduled.fault {
            Fault::ResponseLost => {
                state.response_actions.insert(header.message_id, ResponseAction::Lose);
            }
            Fault::Cut => {
                state.response_actions.insert(header.message_id, ResponseAction::Cut);
            }
            Fault::BreakLate => {
                state.response_actions.insert(header.message_id, ResponseAction::Delay(until));
            }
            Fault::BreakTwice => {
                state.response_actions.insert(header.message_id, ResponseAction::Repeat);
            }
            Fault::Silence => state.silent_until = Some(until),
            Fault::Slow => state.slow_until = Some(until),
            Fault::FewCredits => state.credits.withhold_until(until),
            Fault::SessionExpired => state.expired_session = Some(header.session_id),
            Fault::DiskFull => self.shared.round.lock().disk_full_until = Some(until),
            Fault::HandleGone => {
                drop(state);
                // Blocks new connections until all opens are closed, so that no client can reclaim
                // one.
                let _blocked = self.shared.admission_lock.write().await;
                self.shared.cluster.close_files().await;
                return Err(ConnectionEnd::Reset);
            }
            Fault::Reset
            | Fault::Crash
            | Fault::Freeze
            | Fault::Restart
            | Fault::RestartAll
            | Fault::Drain => {
                return Err(ConnectionEnd::Reset);
            }
        }
        Ok(())
    }

    /// The frame with an ECHO in place of each request that is to be refused. None if there is no
    /// such request.
    ///
    /// The server answers the ECHO with the credits that it would have granted anyway, so that both
    /// sides agree on message ids.
    fn replace_refused_requests(&self, decoded: &DecodedFrame) -> Option<Bytes> {
        let session = decoded.session();
        let mut state = self.state.lock();
        let disk_full_until = self.shared.round.lock().disk_full_until;
        let is_disk_full = disk_full_until.is_some_and(|until| Instant::now() < until);
        let is_expired = state.expired_session == Some(session);
        let mut refused = 0;
        let messages = decoded.messages.iter().map(|part| {
            let command = part.header.command;
            let status = match command {
                // A server still processes these in an expired session ([MS-SMB2] 3.3.5.2.9).
                Opcode::SESSION_SETUP | Opcode::LOGOFF | Opcode::CLOSE | Opcode::LOCK => None,
                Opcode::CANCEL => None,
                _ if is_expired => Some(NtStatus::NETWORK_SESSION_EXPIRED),
                Opcode::WRITE if is_disk_full => Some(NtStatus::DISK_FULL),
                _ => None,
            };
            let Some(status) = status else { return part.message.to_vec() };
            refused += 1;
            state
                .response_actions
                .insert(part.header.message_id, ResponseAction::Refuse(command, status));
            let mut header = Header { command: Opcode::ECHO, session_id: session, ..part.header };
            header.flags = header.flags.without(HeaderFlags::RELATED_OPERATIONS);
            request_message(&EchoRequest.into(), &header)
        });
        let messages: Vec<Vec<u8>> = messages.collect();
        (refused > 0).then(|| state.crypto.encode(decoded, messages, Sender::Client))?
    }

    /// Returns what the client gets for a frame of the server, and how.
    fn process_response(&self, frame: Bytes) -> Result<(Bytes, FrameDelivery), ConnectionEnd> {
        let mut state = self.state.lock();
        let Some(decoded) = state.crypto.decode(&frame, Sender::Server) else {
            let is_last = state.awaited.is_empty();
            self.shared.timeline.record_response(self.id, service::UNREADABLE_RESPONSE, is_last);
            return Ok((frame, FrameDelivery::Once));
        };
        let mut delivery = FrameDelivery::Once;
        let mut is_changed = false;
        let mut messages = Vec::with_capacity(decoded.messages.len());
        for part in &decoded.messages {
            state.crypto.observe_response(part);
            let mut header = part.header;
            let is_final = header.status != NtStatus::PENDING;
            let action =
                is_final.then(|| state.response_actions.remove(&header.message_id)).flatten();
            header.credits = state.credits.grant(header.credits, Instant::now());
            is_changed |= header.credits != part.header.credits;
            match action {
                Some(ResponseAction::Lose) => {
                    self.shared.observer.lock().on_response_lost(self.id, part);
                    return Err(ConnectionEnd::Reset);
                }
                Some(ResponseAction::Cut) => delivery = FrameDelivery::Half,
                Some(ResponseAction::Delay(until)) => delivery = FrameDelivery::At(until),
                Some(ResponseAction::Repeat) => delivery = FrameDelivery::Twice,
                Some(ResponseAction::Refuse(command, status)) => {
                    header.command = command;
                    header.status = status;
                    is_changed = true;
                    let message = response_message(&ErrorResponse::default().into(), &header);
                    let refusal = Part { header, message: message.clone().into() };
                    self.shared.observer.lock().on_response(self.id, &refusal);
                    self.note_response(&mut state, &header);
                    messages.push(message);
                    continue;
                }
                None => {
                    self.shared.observer.lock().on_response(self.id, part);
                    self.note_response(&mut state, &header);
                }
            }
            if header.command == Opcode::SESSION_SETUP && header.status == NtStatus::SUCCESS {
                state.expired_session.take_if(|session| *session == header.session_id);
            }
            let mut message = part.message.to_vec();
            message[..holdfast_proto::header::HEADER_SIZE].copy_from_slice(&header.to_bytes());
            messages.push(message);
        }
        let changed = match is_changed {
            true => state.crypto.encode(&decoded, messages, Sender::Server),
            false => None,
        };
        Ok((changed.unwrap_or(frame), delivery))
    }
}
