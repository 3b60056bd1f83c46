//! The connections of a history's clients: requests go out, and events come in.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_client::connection::ConnectionMonitor;
use holdfast_client::{RawResponse, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::header::UNSOLICITED;
use holdfast_proto::msg::Envelope;
use holdfast_proto::types::SessionId;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::requests::{GuidKind, WireCodec};
use super::responses::BadMessage;
use super::target::{ConnectError, LoggedOnConnection, LogonParameters, TargetServer};
use crate::event::{HistoryEvent, HistoryRequestId, ServerMessage};
use crate::history::ClientTracker;
use crate::operation::{ClientOperation, HandleOperation, HistoryClientId};

/// What happens on a connection.
pub(super) enum ConnectionEvent {
    Event(HistoryEvent),
    Closed(HistoryClientId),
    BadMessage(String),
}

enum IncomingItem {
    Message(RawResponse),
    BadMessage(String),
    Closed,
}

/// Puts what arrives on one connection into the queue of all.
#[derive(Clone)]
struct ArrivalSender {
    connection: u32,
    queue: mpsc::UnboundedSender<(u32, IncomingItem)>,
}

impl ArrivalSender {
    fn push(&self, arrival: IncomingItem) {
        // The queue is gone only when the history has ended.
        let _ = self.queue.send((self.connection, arrival));
    }
}

impl ConnectionMonitor for ArrivalSender {
    fn protocol_violation(&self, description: String) {
        self.push(IncomingItem::BadMessage(description));
    }

    fn received_after_close(&self, _bytes: usize) {}
}

/// An operation that has been sent.
struct SentOperation {
    operation: ClientOperation,
    message_ids: Vec<u64>,
    async_id: Option<u64>,
    responses: Vec<RawResponse>,
}

struct ClientSession {
    client: HistoryClientId,
    link: LoggedOnConnection,
    pending: BTreeMap<HistoryRequestId, SentOperation>,
    /// False once the client has asked to end the session. It then takes only the response to that.
    is_listening: bool,
}

pub(super) struct ClientConnections<'a> {
    target: &'a TargetServer,
    codec: WireCodec,
    /// The current session of each client, by the number of its connection.
    sessions: BTreeMap<u32, ClientSession>,
    /// Connections that clients have left without notice. The server still sees them as open.
    abandoned: Vec<LoggedOnConnection>,
    last_session_ids: BTreeMap<HistoryClientId, SessionId>,
    next_connection: u32,
    arrivals_tx: mpsc::UnboundedSender<(u32, IncomingItem)>,
    arrivals: mpsc::UnboundedReceiver<(u32, IncomingItem)>,
}

impl<'a> ClientConnections<'a> {
    pub fn new(target: &'a TargetServer, codec: WireCodec) -> ClientConnections<'a> {
        let (arrivals_tx, arrivals) = mpsc::unbounded_channel();
        ClientConnections {
            target,
            codec,
            sessions: BTreeMap::new(),
            abandoned: Vec::new(),
            last_session_ids: BTreeMap::new(),
            next_connection: 0,
            arrivals_tx,
            arrivals,
        }
    }

    /// Gives a client a new session. The server gets no notice on the connection of the old one.
    pub async fn log_on(
        &mut self,
        client: HistoryClientId,
        node: usize,
        share: usize,
    ) -> Result<(), ConnectError> {
        let old = self.sessions.extract_if(.., |_, session| session.client == client);
        self.abandoned.extend(old.map(|(_, session)| session.link));
        self.next_connection += 1;
        let sender =
            ArrivalSender { connection: self.next_connection, queue: self.arrivals_tx.clone() };
        let client_guid = self.codec.guid(GuidKind::Client, client, 0);
        let session = self.last_session_ids.entry(client).or_insert(SessionId(0));
        let login = LogonParameters { node, share, client_guid, session };
        let observer = sender.clone();
        let observe = move |message| observer.push(IncomingItem::Message(message));
        let link = self.target.log_on(login, Arc::new(sender.clone()), observe).await?;
        self.codec.set_share(client, self.target.share(share));
        let connection = link.connection.clone();
        let session = ClientSession { client, link, pending: BTreeMap::new(), is_listening: true };
        self.sessions.insert(sender.connection, session);
        tokio::spawn(async move {
            connection.closed().await;
            sender.push(IncomingItem::Closed);
        });
        Ok(())
    }

    pub fn close_abandoned(&mut self) {
        self.abandoned.clear();
    }

    pub fn close(&mut self, client: HistoryClientId) {
        self.sessions.retain(|_, session| session.client != client);
    }

    /// Gives a client's connection up, and closes it after the grace period.
    pub fn close_later(&mut self, client: HistoryClientId) {
        let delay = self.target.timeouts.grace;
        for (_, session) in self.sessions.extract_if(.., |_, session| session.client == client) {
            tokio::spawn(async move {
                sleep(delay).await;
                drop(session);
            });
        }
    }

    /// Sends an operation. If that fails, the end of the connection follows as an event.
    pub async fn send(
        &mut self,
        client: HistoryClientId,
        id: HistoryRequestId,
        operation: &ClientOperation,
        clients: &ClientTracker,
    ) {
        let requests = self.codec.requests(client, operation, clients);
        let limit = self.target.timeouts.response;
        let Some(session) = self.session_of(client) else { return };
        if matches!(operation, ClientOperation::LogOff | ClientOperation::DisconnectTree) {
            session.pending.clear();
            session.is_listening = false;
        }
        let replay = matches!(operation, ClientOperation::Replay(..));
        let envelope = Envelope { replay, ..session.link.envelope() };
        match session.link.connection.send_all(&requests, envelope, limit).await {
            Ok(sent) => {
                let message_ids = sent.iter().map(|sent| sent.message_id).collect();
                let operation = operation.clone();
                session.pending.insert(
                    id,
                    SentOperation { operation, message_ids, async_id: None, responses: Vec::new() },
                );
            }
            Err(_) => session.link.connection.close(),
        }
    }

    pub fn cancel(&mut self, client: HistoryClientId, id: HistoryRequestId) {
        if let Some(session) = self.session_of(client)
            && let Some(sent) = session.pending.get(&id)
        {
            session.link.connection.cancel(
                sent.message_ids[0],
                sent.async_id,
                session.link.envelope(),
            );
        }
    }

    /// True if a CHANGE_NOTIFY has got neither an interim nor a final response.
    pub fn awaits_interim_response(&self) -> bool {
        let mut pending = self.sessions.values().flat_map(|session| session.pending.values());
        pending.any(|sent| {
            sent.async_id.is_none()
                && matches!(
                    sent.operation,
                    ClientOperation::OnHandle(_, HandleOperation::Watch { .. })
                )
        })
    }

    /// Waits for the next event on a connection that a client still uses. Nothing is lost if the wait is cancelled.
    pub async fn next_event(&mut self) -> ConnectionEvent {
        loop {
            let (connection, arrival) =
                self.arrivals.recv().await.expect("`inlets` keeps the queue open");
            let Some(session) = self.sessions.get_mut(&connection) else { continue };
            let event = match arrival {
                IncomingItem::Closed => return ConnectionEvent::Closed(session.client),
                // A server may lack the keys for late responses of a session that ends.
                IncomingItem::BadMessage(_) if !session.is_listening => continue,
                IncomingItem::BadMessage(description) => {
                    return ConnectionEvent::BadMessage(description);
                }
                IncomingItem::Message(message) => session.handle_message(message, &mut self.codec),
            };
            match event {
                Ok(Some(event)) => return ConnectionEvent::Event(event),
                Ok(None) => {}
                Err(error) => {
                    return ConnectionEvent::BadMessage(format!("{} gets {error}", session.client));
                }
            }
        }
    }

    fn session_of(&mut self, client: HistoryClientId) -> Option<&mut ClientSession> {
        self.sessions.values_mut().find(|session| session.client == client)
    }
}

impl ClientSession {
    /// The event that a message completes, if any.
    fn handle_message(
        &mut self,
        message: RawResponse,
        codec: &mut WireCodec,
    ) -> Result<Option<HistoryEvent>, BadMessage> {
        let client = self.client;
        let message_id = message.header.message_id;
        if message_id == UNSOLICITED && self.is_listening {
            let notification = codec.decode_notification(client, &message)?;
            return Ok(Some(HistoryEvent::Received(
                client,
                ServerMessage::BreakNotification(notification),
            )));
        }
        let mut pending = self.pending.iter_mut();
        let Some((&id, sent)) = pending.find(|(_, sent)| sent.message_ids.contains(&message_id))
        else {
            return Ok(None);
        };
        if message.header.status == NtStatus::PENDING {
            sent.async_id = message.header.async_id();
            return Ok(match sent.operation {
                ClientOperation::OnHandle(handle, HandleOperation::Watch { .. }) => {
                    Some(HistoryEvent::Watching(client, handle))
                }
                _ => None,
            });
        }
        sent.responses.push(message);
        if sent.responses.len() < sent.message_ids.len() {
            return Ok(None);
        }
        let response = codec.decode_response(client, &sent.operation, &sent.responses);
        self.pending.remove(&id);
        Ok(Some(HistoryEvent::Received(client, ServerMessage::Response(id, response?))))
    }
}
