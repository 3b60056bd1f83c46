//! The connections of a history's clients: requests go out, and events come in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_client::connection::{ClientConnection, ConnectionMonitor};
use holdfast_client::{RawResponse, SentRequest, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::header::UNSOLICITED;
use holdfast_proto::msg::Envelope;
use holdfast_proto::types::{ClientGuid, SessionId};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::requests::{GuidKind, WireCodec};
use super::responses::BadMessage;
use super::target::{ChannelRole, ConnectError, LoggedOnConnection, LogonParameters, TargetServer};
use crate::event::{HistoryEvent, HistoryRequestId, SentCompound, ServerMessage};
use crate::history::{ClientCommand, ClientTracker, History};
use crate::operation::{ClientOperation, HandleOperation, HistoryClientId};

/// What happens on a connection.
pub(super) enum ConnectionEvent {
    Event(HistoryEvent),
    Closed(HistoryClientId),
    BadMessage(String),
}

/// One of the connections of a session. Each one has message ids of its own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Channel {
    First,
    Second,
}

enum IncomingItem {
    Message(Channel, RawResponse),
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
    channel: Channel,
    message_ids: Vec<u64>,
    async_id: Option<u64>,
    responses: Vec<RawResponse>,
}

impl SentOperation {
    fn new(operation: &ClientOperation, channel: Channel, sent: &[SentRequest]) -> SentOperation {
        SentOperation {
            operation: operation.clone(),
            channel,
            message_ids: sent.iter().map(|sent| sent.message_id).collect(),
            async_id: None,
            responses: Vec::new(),
        }
    }
}

struct ClientSession {
    client: HistoryClientId,
    node: usize,
    share: usize,
    link: LoggedOnConnection,
    second_link: Option<LoggedOnConnection>,
    pending: BTreeMap<HistoryRequestId, SentOperation>,
    /// False once the client has asked to end the session. It then takes only the response to that.
    is_listening: bool,
}

/// A session that a history has left without opens and requests.
struct IdleSession {
    connection: u32,
    client_guid: ClientGuid,
    session: ClientSession,
}

/// Sessions that outlast their history. In a short history, logons and logoffs would take most of the time.
pub struct SessionPool {
    /// By client, node and share.
    idle: BTreeMap<(HistoryClientId, usize, usize), IdleSession>,
    /// The session that creates the directories of the histories.
    pub(super) workspace: Option<LoggedOnConnection>,
    last_connection: u32,
    arrivals_tx: mpsc::UnboundedSender<(u32, IncomingItem)>,
    arrivals: mpsc::UnboundedReceiver<(u32, IncomingItem)>,
}

impl Default for SessionPool {
    fn default() -> SessionPool {
        let (arrivals_tx, arrivals) = mpsc::unbounded_channel();
        SessionPool {
            idle: BTreeMap::new(),
            workspace: None,
            last_connection: 0,
            arrivals_tx,
            arrivals,
        }
    }
}

pub(super) struct ClientConnections<'a> {
    target: &'a TargetServer,
    pool: &'a mut SessionPool,
    codec: WireCodec,
    multichannel_clients: BTreeSet<HistoryClientId>,
    macs: BTreeSet<HistoryClientId>,
    /// The current session of each client, by the number of its connection.
    sessions: BTreeMap<u32, ClientSession>,
    /// Connections that clients have left without notice. The server still sees them as open.
    abandoned: Vec<LoggedOnConnection>,
    last_session_ids: BTreeMap<HistoryClientId, SessionId>,
    client_guids: BTreeMap<HistoryClientId, ClientGuid>,
}

impl<'a> ClientConnections<'a> {
    pub fn new(
        target: &'a TargetServer,
        pool: &'a mut SessionPool,
        codec: WireCodec,
        history: &History,
    ) -> ClientConnections<'a> {
        ClientConnections {
            target,
            pool,
            codec,
            multichannel_clients: history.multichannel_clients(),
            macs: history.macs(),
            sessions: BTreeMap::new(),
            abandoned: Vec::new(),
            last_session_ids: BTreeMap::new(),
            client_guids: BTreeMap::new(),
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
        for (_, session) in old {
            self.abandoned.extend([session.link].into_iter().chain(session.second_link));
        }
        self.codec.set_share(client, self.target.share(share));
        let is_multichannel = self.multichannel_clients.contains(&client);
        // A later logon must name the client's previous session.
        let may_reuse = !is_multichannel && !self.client_guids.contains_key(&client);
        if may_reuse && let Some(idle) = self.pool.idle.remove(&(client, node, share)) {
            self.client_guids.insert(client, idle.client_guid);
            self.last_session_ids.insert(client, idle.session.link.logged_on.session);
            self.sessions.insert(idle.connection, idle.session);
            return Ok(());
        }
        self.pool.last_connection += 1;
        let role = if is_multichannel { ChannelRole::First } else { ChannelRole::Only };
        let link = self.connect(client, node, share, role).await?;
        let mut second_link = None;
        if is_multichannel && link.allows_binding() {
            second_link =
                Some(self.connect(client, node, share, ChannelRole::Second(&link)).await?);
        }
        let pending = BTreeMap::new();
        let session =
            ClientSession { client, node, share, link, second_link, pending, is_listening: true };
        self.sessions.insert(self.pool.last_connection, session);
        Ok(())
    }

    /// Makes a connection of the newest session. The end of either connection counts as that of both.
    async fn connect(
        &mut self,
        client: HistoryClientId,
        node: usize,
        share: usize,
        role: ChannelRole<'_>,
    ) -> Result<LoggedOnConnection, ConnectError> {
        let sender = ArrivalSender {
            connection: self.pool.last_connection,
            queue: self.pool.arrivals_tx.clone(),
        };
        let new_guid = self.codec.guid(GuidKind::Client, client, 0);
        let client_guid = *self.client_guids.entry(client).or_insert(new_guid);
        let session = self.last_session_ids.entry(client).or_insert(SessionId(0));
        let is_mac = self.macs.contains(&client);
        let login = LogonParameters { node, share, client_guid, session, channel: role, is_mac };
        let channel = match role {
            ChannelRole::Only | ChannelRole::First => Channel::First,
            ChannelRole::Second(_) => Channel::Second,
        };
        let observer = sender.clone();
        let observe = move |message| observer.push(IncomingItem::Message(channel, message));
        let link = self.target.log_on(login, Arc::new(sender.clone()), observe).await?;
        let connection = link.connection.clone();
        tokio::spawn(async move {
            connection.closed().await;
            sender.push(IncomingItem::Closed);
        });
        Ok(link)
    }

    /// Leaves the sessions to later histories. The caller knows that they have no opens.
    pub fn return_to_pool(self) {
        for (connection, session) in self.sessions {
            if session.is_listening && session.pending.is_empty() && session.second_link.is_none() {
                let key = (session.client, session.node, session.share);
                let client_guid = self.client_guids[&session.client];
                self.pool.idle.insert(key, IdleSession { connection, client_guid, session });
            }
        }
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

    /// Sends the operation for a command. If that fails, the end of the connection follows as an event.
    pub async fn send(
        &mut self,
        client: HistoryClientId,
        id: HistoryRequestId,
        operation: &ClientOperation,
        command: &ClientCommand,
        clients: &ClientTracker,
    ) {
        let requests = match command {
            ClientCommand::Resent(handle, resent) if clients.uses_old_file_id(command) => {
                self.codec.requests_with_old_file_id(client, *handle, resent)
            }
            _ => self.codec.requests(client, operation, clients),
        };
        let limit = self.target.timeouts.response;
        let Some(session) = self.session_of(client) else { return };
        if matches!(operation, ClientOperation::LogOff | ClientOperation::DisconnectTree) {
            session.pending.clear();
            session.is_listening = false;
        }
        let replay = matches!(operation, ClientOperation::Replay(_, open) if open.apple.is_none());
        let envelope = Envelope { replay, ..session.link.envelope() };
        let channel = match command {
            ClientCommand::OnSecondChannel(..) if session.second_link.is_some() => Channel::Second,
            _ => Channel::First,
        };
        match session.connection(channel).send_all(&requests, envelope, limit).await {
            Ok(sent) => {
                session.pending.insert(id, SentOperation::new(operation, channel, &sent));
            }
            Err(_) => session.link.connection.close(),
        }
    }

    /// Like [`Self::send`], for the operations of a compound.
    pub async fn send_compound(
        &mut self,
        client: HistoryClientId,
        compound: SentCompound,
        operations: &[ClientOperation],
        clients: &ClientTracker,
    ) {
        let requests =
            self.codec.compound_requests(client, operations, compound.is_related, clients);
        let limit = self.target.timeouts.response;
        let Some(session) = self.session_of(client) else { return };
        let connection = &session.link.connection;
        let sent = if compound.is_related {
            connection.send_all(&requests, session.link.envelope(), limit).await
        } else {
            connection.send_unrelated(&requests, session.link.envelope(), limit).await
        };
        let Ok(sent) = sent else { return connection.close() };
        for ((id, operation), sent) in compound.requests().zip(operations).zip(sent) {
            session.pending.insert(id, SentOperation::new(operation, Channel::First, &[sent]));
        }
    }

    pub fn cancel(&mut self, client: HistoryClientId, id: HistoryRequestId) {
        if let Some(session) = self.session_of(client)
            && let Some(sent) = session.pending.get(&id)
        {
            session.connection(sent.channel).cancel(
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
                self.pool.arrivals.recv().await.expect("`arrivals_tx` keeps the queue open");
            let Some(session) = self.sessions.get_mut(&connection) else { continue };
            let event = match arrival {
                IncomingItem::Closed => return ConnectionEvent::Closed(session.client),
                // A server may lack the keys for late responses of a session that ends.
                IncomingItem::BadMessage(_) if !session.is_listening => continue,
                IncomingItem::BadMessage(description) => {
                    return ConnectionEvent::BadMessage(description);
                }
                IncomingItem::Message(channel, message) => {
                    session.handle_message(channel, message, &mut self.codec)
                }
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
    fn connection(&self, channel: Channel) -> &ClientConnection {
        match (channel, &self.second_link) {
            (Channel::Second, Some(link)) => &link.connection,
            _ => &self.link.connection,
        }
    }

    /// The event that a message completes, if any.
    fn handle_message(
        &mut self,
        channel: Channel,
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
        let Some((&id, sent)) = pending
            .find(|(_, sent)| sent.channel == channel && sent.message_ids.contains(&message_id))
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
