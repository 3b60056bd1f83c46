//! The connections of a history's clients: requests go out, and events come in.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_client::connection::Watcher;
use holdfast_client::{Answer, Exchange};
use holdfast_proto::NtStatus;
use holdfast_proto::header::UNSOLICITED;
use holdfast_proto::msg::Envelope;
use holdfast_proto::types::SessionId;
use tokio::sync::mpsc;

use super::requests::{Codec, GuidKind};
use super::responses::BadMessage;
use super::target::{ConnectError, Link, Login, Target};
use crate::event::{Event, Message, RequestId};
use crate::history::Clients;
use crate::operation::{ClientId, HandleOperation, Operation};

/// What happens on a connection.
pub(super) enum Incident {
    Event(Event),
    Closed(ClientId),
    BadMessage(String),
}

enum Arrival {
    Message(Answer),
    BadMessage(String),
    Closed,
}

/// Puts what arrives on one connection into the queue of all.
#[derive(Clone)]
struct Inlet {
    connection: u32,
    queue: mpsc::UnboundedSender<(u32, Arrival)>,
}

impl Inlet {
    fn push(&self, arrival: Arrival) {
        // The queue is gone only when the history has ended.
        let _ = self.queue.send((self.connection, arrival));
    }
}

impl Watcher for Inlet {
    fn bad_answer(&self, what: String) {
        self.push(Arrival::BadMessage(what));
    }

    fn heard_late(&self, _bytes: usize) {}
}

/// An operation that has been sent.
struct Exchanged {
    operation: Operation,
    message_ids: Vec<u64>,
    async_id: Option<u64>,
    answers: Vec<Answer>,
}

struct Session {
    client: ClientId,
    link: Link,
    pending: BTreeMap<RequestId, Exchanged>,
    /// False once the client has asked to end the session. It then takes only the response to that.
    is_listening: bool,
}

pub(super) struct Connections<'a> {
    target: &'a Target,
    codec: Codec,
    /// The present session of each client, by the number of its connection.
    sessions: BTreeMap<u32, Session>,
    /// Connections that clients have left without notice. They stay open until the history ends.
    abandoned: Vec<Link>,
    last_session_ids: BTreeMap<ClientId, SessionId>,
    next_connection: u32,
    inlets: mpsc::UnboundedSender<(u32, Arrival)>,
    arrivals: mpsc::UnboundedReceiver<(u32, Arrival)>,
}

impl<'a> Connections<'a> {
    pub fn new(target: &'a Target, codec: Codec) -> Connections<'a> {
        let (inlets, arrivals) = mpsc::unbounded_channel();
        Connections {
            target,
            codec,
            sessions: BTreeMap::new(),
            abandoned: Vec::new(),
            last_session_ids: BTreeMap::new(),
            next_connection: 0,
            inlets,
            arrivals,
        }
    }

    /// Gives a client a new session. The server gets no notice on the connection of the old one.
    pub async fn log_on(
        &mut self,
        client: ClientId,
        node: usize,
        share: usize,
    ) -> Result<(), ConnectError> {
        let old = self.sessions.extract_if(.., |_, session| session.client == client);
        self.abandoned.extend(old.map(|(_, session)| session.link));
        self.next_connection += 1;
        let inlet = Inlet { connection: self.next_connection, queue: self.inlets.clone() };
        let client_guid = self.codec.guid(GuidKind::Client, client, 0);
        let session = self.last_session_ids.entry(client).or_insert(SessionId(0));
        let login = Login { node, share, client_guid, session };
        let observer = inlet.clone();
        let observe = move |answer| observer.push(Arrival::Message(answer));
        let link = self.target.log_on(login, Arc::new(inlet.clone()), observe).await?;
        let connection = link.connection.clone();
        let session = Session { client, link, pending: BTreeMap::new(), is_listening: true };
        self.sessions.insert(inlet.connection, session);
        tokio::spawn(async move {
            connection.closed().await;
            inlet.push(Arrival::Closed);
        });
        Ok(())
    }

    pub fn close(&mut self, client: ClientId) {
        self.sessions.retain(|_, session| session.client != client);
    }

    /// Sends an operation. If that fails, the end of the connection follows as an incident.
    pub async fn send(
        &mut self,
        client: ClientId,
        id: RequestId,
        operation: &Operation,
        clients: &Clients,
    ) {
        let requests = self.codec.requests(client, operation, clients);
        let limit = self.target.limits.response;
        let Some(session) = self.session_of(client) else { return };
        if matches!(operation, Operation::LogOff | Operation::DisconnectTree) {
            session.pending.clear();
            session.is_listening = false;
        }
        let replay = matches!(operation, Operation::Replay(..));
        let envelope = Envelope { replay, ..session.link.envelope() };
        match session.link.connection.send_all(&requests, envelope, limit).await {
            Ok(sent) => {
                let message_ids = sent.iter().map(|sent| sent.id).collect();
                let operation = operation.clone();
                session.pending.insert(
                    id,
                    Exchanged { operation, message_ids, async_id: None, answers: Vec::new() },
                );
            }
            Err(_) => session.link.connection.close(),
        }
    }

    pub fn cancel(&mut self, client: ClientId, id: RequestId) {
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
                && matches!(sent.operation, Operation::OnHandle(_, HandleOperation::Watch { .. }))
        })
    }

    /// Waits for the next incident on a connection that a client still uses. Nothing is lost if the wait is cancelled.
    pub async fn next_incident(&mut self) -> Incident {
        loop {
            let (connection, arrival) =
                self.arrivals.recv().await.expect("`inlets` keeps the queue open");
            let Some(session) = self.sessions.get_mut(&connection) else { continue };
            let event = match arrival {
                Arrival::Closed => return Incident::Closed(session.client),
                // A server may lack the keys for late responses of a session that ends.
                Arrival::BadMessage(_) if !session.is_listening => continue,
                Arrival::BadMessage(what) => return Incident::BadMessage(what),
                Arrival::Message(answer) => session.take(answer, &mut self.codec),
            };
            match event {
                Ok(Some(event)) => return Incident::Event(event),
                Ok(None) => {}
                Err(error) => {
                    return Incident::BadMessage(format!("{} gets {error}", session.client));
                }
            }
        }
    }

    fn session_of(&mut self, client: ClientId) -> Option<&mut Session> {
        self.sessions.values_mut().find(|session| session.client == client)
    }
}

impl Session {
    /// The event that a message completes, if any.
    fn take(&mut self, answer: Answer, codec: &mut Codec) -> Result<Option<Event>, BadMessage> {
        let client = self.client;
        let message_id = answer.header.message_id;
        if message_id == UNSOLICITED && self.is_listening {
            let notification = codec.notification(client, &answer)?;
            return Ok(Some(Event::Received(client, Message::Break(notification))));
        }
        let mut pending = self.pending.iter_mut();
        let Some((&id, sent)) = pending.find(|(_, sent)| sent.message_ids.contains(&message_id))
        else {
            return Ok(None);
        };
        if answer.header.status == NtStatus::PENDING {
            sent.async_id = answer.header.async_id();
            return Ok(match sent.operation {
                Operation::OnHandle(handle, HandleOperation::Watch { .. }) => {
                    Some(Event::Watching(client, handle))
                }
                _ => None,
            });
        }
        sent.answers.push(answer);
        if sent.answers.len() < sent.message_ids.len() {
            return Ok(None);
        }
        let reply = codec.reply(client, &sent.operation, &sent.answers);
        self.pending.remove(&id);
        Ok(Some(Event::Received(client, Message::Response(id, reply?))))
    }
}
