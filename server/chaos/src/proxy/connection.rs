//! A connection through the proxy: frames pass in both directions, and faults happen to them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
use tokio::time::{Instant, sleep, sleep_until};

use super::conversation::{Conversation, Opened, request_message, response_message};
use super::credits::Credits;
use super::{Shared, frames};
use crate::fault::{Fault, Place};
use crate::moment::Message;
use crate::strike::{Strike, Target};
use crate::timeline::Event;

/// How late each message is on a slow connection.
const DELAY: Duration = Duration::from_millis(100);

/// Longest frame that is examined for notifications. Each has one message of fixed length.
const NOTIFICATION_MAX: usize = 256;

/// How a connection ends.
enum Ending {
    /// In order, or as the other side has ended it.
    Closed,
    /// By a reset.
    Reset,
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Ending {
        match error.kind() {
            io::ErrorKind::ConnectionReset => Ending::Reset,
            _ => Ending::Closed,
        }
    }
}

/// What happens to the response to a request.
enum Effect {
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
enum Delivery {
    Once,
    Twice,
    /// The first half, and then the end of the connection.
    Half,
    At(Instant),
}

/// Frames that are to reach the client later, in their order.
type Late = mpsc::UnboundedSender<(Instant, Bytes)>;
/// The client's side of the connection, to which late frames are written, too.
type Client = tokio::sync::Mutex<OwnedWriteHalf>;

struct State {
    conversation: Conversation,
    credits: Credits,
    /// By message id.
    effects: BTreeMap<u64, Effect>,
    /// The session that needs a new logon.
    expired: Option<SessionId>,
    silent_until: Option<Instant>,
    slow_until: Option<Instant>,
}

/// A connection of the command to a node.
pub struct Connection {
    shared: Arc<Shared>,
    node: NodeId,
    /// Number of the connection.
    id: u64,
    begun: Instant,
    state: Mutex<State>,
}

impl Connection {
    pub fn new(shared: Arc<Shared>, node: NodeId) -> Connection {
        let state = State {
            conversation: Conversation::new(shared.hash.clone()),
            credits: Credits::new(),
            effects: BTreeMap::new(),
            expired: None,
            silent_until: None,
            slow_until: None,
        };
        shared.observer.lock().connected();
        let id = shared.connections.fetch_add(1, Ordering::Relaxed);
        Connection { shared, node, id, begun: Instant::now(), state: Mutex::new(state) }
    }

    /// Passes frames on until one side closes the connection, or a fault does.
    pub async fn run(self, client: TcpStream, server: TcpStream) {
        // Small messages must not wait for more data. A socket that is closed already shows when it is read.
        let _ = client.set_nodelay(true).and_then(|()| server.set_nodelay(true));
        let (mut client_reader, client_writer) = client.into_split();
        let client_writer = Client::new(client_writer);
        let (late, late_frames) = mpsc::unbounded_channel();
        let (mut server_reader, mut server_writer) = server.into_split();
        let ending = tokio::select! {
            ending = self.pass_requests(&mut client_reader, &mut server_writer) => ending,
            ending = self.pass_responses(&mut server_reader, &client_writer, &late) => ending,
            ending = pass_late_frames(late_frames, &client_writer) => ending,
        };
        self.shared.observer.lock().disconnected(self.id);
        if let Err(Ending::Reset) = ending {
            // The reset is sent when the sockets are closed. If that fails, they are closed in order.
            let client = client_writer.into_inner().as_ref().set_zero_linger();
            let _ = client.and_then(|()| server_writer.as_ref().set_zero_linger());
        }
    }

    async fn pass_requests(
        &self,
        client: &mut OwnedReadHalf,
        server: &mut OwnedWriteHalf,
    ) -> Result<(), Ending> {
        while let Some(frame) = frames::read(client).await? {
            self.wait_if_slow().await;
            let frame = self.request(frame).await?;
            frames::write(server, &frame).await?;
        }
        Ok(())
    }

    async fn pass_responses(
        &self,
        server: &mut OwnedReadHalf,
        client: &Client,
        late: &Late,
    ) -> Result<(), Ending> {
        while let Some(frame) = frames::read(server).await? {
            self.wait_if_slow().await;
            self.notification(&frame).await?;
            let silent_until = self.state.lock().silent_until;
            if let Some(until) = silent_until {
                sleep_until(until).await;
            }
            let (frame, delivery) = self.response(frame)?;
            let mut client = client.lock().await;
            match delivery {
                Delivery::Once => frames::write(&mut *client, &frame).await?,
                Delivery::Twice => {
                    frames::write(&mut *client, &frame).await?;
                    frames::write(&mut *client, &frame).await?;
                }
                Delivery::Half => {
                    frames::write_half(&mut *client, &frame).await?;
                    return Ok(());
                }
                // The receiver lives as long as this connection.
                Delivery::At(time) => drop(late.send((time, frame))),
            }
        }
        Ok(())
    }

    async fn wait_if_slow(&self) {
        let slow_until = self.state.lock().slow_until;
        if slow_until.is_some_and(|until| Instant::now() < until) {
            sleep(DELAY).await;
        }
    }

    /// Counts the requests of a frame, lets faults begin, and returns what the server gets.
    async fn request(&self, frame: Bytes) -> Result<Bytes, Ending> {
        let opened = {
            let mut state = self.state.lock();
            let Some(opened) = state.conversation.open(&frame, Sender::Client) else {
                return Ok(frame);
            };
            for part in &opened.messages {
                state.conversation.note_request(part);
                if part.header.command != Opcode::CANCEL {
                    state.credits.spend(part.header.credit_charge);
                }
            }
            opened
        };
        for part in &opened.messages {
            self.count(Message::Request(part.header.command), part).await?;
        }
        Ok(self.with_refusals(&opened).unwrap_or(frame))
    }

    /// Counts a frame of the server if it asks for a lease or an oplock back, and lets faults begin.
    async fn notification(&self, frame: &Bytes) -> Result<(), Ending> {
        if frame.len() > NOTIFICATION_MAX {
            return Ok(());
        }
        let opened = self.state.lock().conversation.open(frame, Sender::Server);
        for part in opened.iter().flat_map(|opened| &opened.messages) {
            if part.header.message_id == UNSOLICITED && part.header.command == Opcode::OPLOCK_BREAK
            {
                self.shared.observer.lock().notification(self.id, part);
                self.count(Message::Break, part).await?;
            }
        }
        Ok(())
    }

    /// Counts a message, and lets faults begin that wait for it.
    async fn count(&self, message: Message, part: &Part) -> Result<(), Ending> {
        let (moment, strikes) = self.shared.count(message);
        if message != Message::Break {
            self.shared.observer.lock().request(self.id, moment, part);
        }
        for mut strike in strikes {
            let fault = strike.fault;
            let mut node = self.node;
            if fault.has_target() {
                node = self.shared.cluster.target(strike.node, node).await;
                strike.node = Target::Node(node);
            }
            self.shared.timeline.note(Event::Struck { fault, moment: Some(moment), node });
            self.shared.observer.lock().struck();
            self.begin(&strike, &part.header).await?;
        }
        Ok(())
    }

    /// Lets a fault begin with the request that has this header.
    async fn begin(&self, strike: &Strike, header: &Header) -> Result<(), Ending> {
        let until = Instant::now() + strike.lasts;
        if strike.fault.place() == Place::Node {
            let struck = match strike.node {
                Target::Node(node) => node,
                Target::Serving | Target::Leader => self.node,
            };
            self.shared.leave(struck);
            // A task of its own: the connection may end with its node, and the fault must go on.
            let cluster = Arc::clone(&self.shared.cluster);
            let strike = *strike;
            let node = self.node;
            let _ = tokio::spawn(async move { cluster.strike(&strike, node).await }).await;
            return Ok(());
        }
        let mut state = self.state.lock();
        match strike.fault {
            Fault::ResponseLost => drop(state.effects.insert(header.message_id, Effect::Lose)),
            Fault::Cut => drop(state.effects.insert(header.message_id, Effect::Cut)),
            Fault::BreakLate => {
                state.effects.insert(header.message_id, Effect::Delay(until));
            }
            Fault::BreakTwice => drop(state.effects.insert(header.message_id, Effect::Repeat)),
            Fault::Silence => state.silent_until = Some(until),
            Fault::Slow => state.slow_until = Some(until),
            Fault::FewCredits => state.credits.withhold_until(until),
            Fault::SessionExpired => state.expired = Some(header.session_id),
            Fault::DiskFull => self.shared.round.lock().disk_full_until = Some(until),
            Fault::HandleGone => {
                drop(state);
                // Until everything is closed, nobody can return and reclaim it.
                let _closed = self.shared.entrance.write().await;
                self.shared.cluster.close_files().await;
                return Err(Ending::Reset);
            }
            Fault::Reset
            | Fault::Crash
            | Fault::Freeze
            | Fault::Restart
            | Fault::RestartAll
            | Fault::Drain => {
                return Err(Ending::Reset);
            }
        }
        Ok(())
    }

    /// The frame with an ECHO in place of each request that is to be refused. None if there is no such request.
    ///
    /// The server answers the ECHO with the credits that it would have granted anyway, so that both sides agree on
    /// message ids.
    fn with_refusals(&self, opened: &Opened) -> Option<Bytes> {
        let session = opened.session();
        let mut state = self.state.lock();
        let disk_full_until = self.shared.round.lock().disk_full_until;
        let is_disk_full = disk_full_until.is_some_and(|until| Instant::now() < until);
        let is_expired = state.expired == Some(session);
        let mut refused = 0;
        let messages = opened.messages.iter().map(|part| {
            let command = part.header.command;
            let status = match command {
                // A server goes on with these in an expired session ([MS-SMB2] 3.3.5.2.9).
                Opcode::SESSION_SETUP | Opcode::LOGOFF | Opcode::CLOSE | Opcode::LOCK => None,
                Opcode::CANCEL => None,
                _ if is_expired => Some(NtStatus::NETWORK_SESSION_EXPIRED),
                Opcode::WRITE if is_disk_full => Some(NtStatus::DISK_FULL),
                _ => None,
            };
            let Some(status) = status else { return part.message.to_vec() };
            refused += 1;
            state.effects.insert(part.header.message_id, Effect::Refuse(command, status));
            let mut header = Header { command: Opcode::ECHO, session_id: session, ..part.header };
            header.flags = header.flags.without(HeaderFlags::RELATED_OPERATIONS);
            request_message(&EchoRequest.into(), &header)
        });
        let messages: Vec<Vec<u8>> = messages.collect();
        (refused > 0).then(|| state.conversation.close(opened, messages, Sender::Client))?
    }

    /// Returns what the client gets for a frame of the server, and how.
    fn response(&self, frame: Bytes) -> Result<(Bytes, Delivery), Ending> {
        let mut state = self.state.lock();
        let Some(opened) = state.conversation.open(&frame, Sender::Server) else {
            return Ok((frame, Delivery::Once));
        };
        let mut delivery = Delivery::Once;
        let mut is_changed = false;
        let mut served = Vec::new();
        let mut messages = Vec::with_capacity(opened.messages.len());
        for part in &opened.messages {
            state.conversation.note_response(part);
            let mut header = part.header;
            let is_final = header.status != NtStatus::PENDING;
            let effect = is_final.then(|| state.effects.remove(&header.message_id)).flatten();
            header.credits = state.credits.grant(header.credits, Instant::now());
            is_changed |= header.credits != part.header.credits;
            match effect {
                Some(Effect::Lose) => {
                    self.shared.observer.lock().response_lost(self.id, part);
                    return Err(Ending::Reset);
                }
                Some(Effect::Cut) => delivery = Delivery::Half,
                Some(Effect::Delay(until)) => delivery = Delivery::At(until),
                Some(Effect::Repeat) => delivery = Delivery::Twice,
                Some(Effect::Refuse(command, status)) => {
                    header.command = command;
                    header.status = status;
                    is_changed = true;
                    let message = response_message(&ErrorResponse::default().into(), &header);
                    let refusal = Part { header, message: message.clone().into() };
                    self.shared.observer.lock().response(self.id, &refusal);
                    messages.push(message);
                    continue;
                }
                None => {
                    self.shared.observer.lock().response(self.id, part);
                    served.extend(is_service(&header).then_some(header.command));
                }
            }
            if header.command == Opcode::SESSION_SETUP && header.status == NtStatus::SUCCESS {
                state.expired.take_if(|session| *session == header.session_id);
            }
            let mut message = part.message.to_vec();
            message[..holdfast_proto::header::HEADER_SIZE].copy_from_slice(&header.to_bytes());
            messages.push(message);
        }
        if !served.is_empty() {
            self.shared.timeline.served(self.begun, served.contains(&Opcode::WRITE));
        }
        let changed = match is_changed {
            true => state.conversation.close(&opened, messages, Sender::Server),
            false => None,
        };
        Ok((changed.unwrap_or(frame), delivery))
    }
}

/// Writes each frame at its time. Ends only if the client has gone.
async fn pass_late_frames(
    mut frames: mpsc::UnboundedReceiver<(Instant, Bytes)>,
    client: &Client,
) -> Result<(), Ending> {
    while let Some((time, frame)) = frames.recv().await {
        sleep_until(time).await;
        frames::write(&mut *client.lock().await, &frame).await?;
    }
    Ok(())
}

/// True for a successful response to a request that works with the share.
fn is_service(header: &Header) -> bool {
    let is_logon = matches!(
        header.command,
        Opcode::NEGOTIATE | Opcode::SESSION_SETUP | Opcode::TREE_CONNECT | Opcode::ECHO
    );
    header.status == NtStatus::SUCCESS && !is_logon
}
