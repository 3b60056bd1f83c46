//! A client: its connection to a node, its handles, and its recovery after a failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::NtStatus;
use holdfast_proto::msg::{EchoRequest, Request, Response};
use holdfast_proto::types::{ClientGuid, LeaseState, SessionId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::super::history::{At, ClientId, Event, HandleId, Operation, Stamp};
use super::handle::{Attempt, Handle};
use super::{Around, LONGEST, PATIENCE, PENDING_PATIENCE, Telltale};
use crate::client::{Envelope, Exchange, Leases, Link, Logon, NoAnswer, Patience, Watcher};
use crate::random::Random;

/// Pause before a request is repeated that the server could not serve at that moment.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause after every node was tried in vain.
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
/// Time limit for a TCP connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// Time limit for each response until the share is connected. A server may hold a request that it cannot decide
/// for 10 s.
const LOGON_LIMIT: Duration = Duration::from_secs(12);

/// Current step of a client, reported if a round does not continue.
pub type Step = Arc<Mutex<String>>;

/// A client of a round.
pub struct Worker {
    pub(super) id: ClientId,
    client_guid: ClientGuid,
    pub(super) around: Arc<Around>,
    watcher: Arc<dyn Watcher>,
    pub(super) random: Random,
    pub(super) link: Option<Link>,
    /// The last session that a server created for this client, sent as PreviousSessionId.
    previous: SessionId,
    /// ChannelSequence. It rises with every lost connection ([MS-SMB2] 3.2.4.1.5).
    pub(super) channel_sequence: u16,
    pub(super) handles: BTreeMap<HandleId, Handle>,
    pub(super) leases: Arc<Mutex<Leases>>,
    /// The node to try first.
    pub(super) favourite: u64,
    step: Step,
    stamps: u64,
    pub(super) names: u64,
    /// Timeout to request for durable handles, in milliseconds. 0 requests the default of the share.
    pub(super) timeout: u32,
    /// True if the timeout of the handles is over: none may exist any more.
    pub(super) is_late: bool,
    /// Time limit for the next request only. The connection is dropped if the response takes longer.
    pub(super) haste: Option<Duration>,
}

impl Worker {
    /// Creates a client that tries the node `favourite` first.
    pub fn new(id: u64, around: Arc<Around>, favourite: u64, mut random: Random) -> Worker {
        let id = ClientId(id);
        let watcher = Arc::new(Telltale { around: around.clone(), client: id });
        Worker {
            id,
            client_guid: random.guid(),
            around,
            watcher,
            random,
            link: None,
            previous: SessionId(0),
            channel_sequence: 0,
            handles: BTreeMap::new(),
            leases: Arc::default(),
            favourite,
            step: Arc::default(),
            stamps: 0,
            names: 0,
            timeout: 0,
            is_late: false,
            haste: None,
        }
    }

    /// The client's current step, updated while it works.
    pub fn step(&self) -> Step {
        self.step.clone()
    }

    /// Number of lease breaks that the client received.
    pub fn breaks(&self) -> u64 {
        self.leases.lock().breaks
    }

    pub(super) fn tell(&self, event: Event) {
        self.around.history.tell(self.id, event);
    }

    pub(super) fn now(&self) -> At {
        self.around.history.now()
    }

    pub(super) fn at(&self, step: impl Into<String>) {
        *self.step.lock() = step.into();
    }

    pub(super) fn stamp(&mut self) -> Stamp {
        self.stamps += 1;
        Stamp((self.id.0 + 1) << 32 | self.stamps)
    }

    pub(super) fn patience(&self) -> Patience {
        Patience { answer: PATIENCE, pending: PENDING_PATIENCE, cancel: false }
    }

    fn nodes(&self) -> u64 {
        self.around.addresses.len() as u64
    }

    /// Tries another node next, because this one may be gone. A client with a floating address waits until the
    /// address has moved.
    fn look_elsewhere(&mut self) {
        if !self.around.floating {
            self.favourite = self.favourite % self.nodes() + 1;
        }
    }

    /// Disconnects and tries the next node.
    pub(super) fn go_elsewhere(&mut self) {
        self.drop_link();
        self.look_elsewhere();
    }

    /// Closes the connection without LOGOFF. The cache is emptied, and all handles must be reclaimed.
    pub(super) fn drop_link(&mut self) {
        if let Some(link) = self.link.take() {
            link.connection.close();
            self.around.links.lock().remove(&self.id);
            self.channel_sequence = self.channel_sequence.wrapping_add(1);
            self.tell(Event::Unlinked);
        }
        self.leases.lock().purge();
        for handle in self.handles.values_mut() {
            handle.attached = false;
        }
    }

    /// Makes sure that there is a connection to some node, however long that takes, and that all handles are
    /// reclaimed.
    pub(super) async fn ensure_link(&mut self) {
        let mut tried = 0;
        loop {
            if self.link.as_ref().is_some_and(|link| link.connection.is_closed()) {
                self.drop_link();
                self.look_elsewhere();
            }
            if self.link.is_some() {
                if self.reclaim_all().await.is_ok() {
                    return;
                }
                self.drop_link();
                self.look_elsewhere();
                continue;
            }
            self.connect().await;
            if self.link.is_none() {
                self.look_elsewhere();
                tried += 1;
                if tried % self.nodes() == 0 {
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the present connection is closed.
    pub(super) async fn until_cut_off(&self) {
        if let Some(link) = &self.link {
            link.connection.closed().await;
        }
    }

    /// Stays connected, through any node that can be reached, until `done` is notified.
    pub(super) async fn attend(&mut self, done: &Notify) {
        loop {
            self.ensure_link().await;
            tokio::select! {
                biased;
                () = done.notified() => return,
                () = self.until_cut_off() => {}
            }
        }
    }

    async fn connect(&mut self) {
        let node = self.favourite;
        self.at(format!("connecting to node {node}"));
        let Some(address) = self.around.addresses.get(node as usize - 1).copied() else { return };
        self.tell(Event::Connecting { node });
        let mut made = SessionId(0);
        let logon = Logon {
            account: &self.around.account,
            client_guid: self.client_guid,
            watcher: &self.watcher,
            leases: &self.leases,
            previous: self.previous,
            gmac: self.id.0.is_multiple_of(2),
            connect: CONNECT_LIMIT,
            limit: LOGON_LIMIT,
            patient: self.around.floating,
        };
        let linked = logon.run(node, address, &mut self.random, &mut made).await;
        if made != SessionId(0) {
            self.previous = made;
        }
        if let Ok(link) = linked {
            self.around.links.lock().insert(self.id, (node, link.connection.clone()));
            self.tell(Event::Linked { node });
            self.link = Some(link);
        }
    }

    /// Sends one request over the present connection.
    pub(super) async fn ask(
        &mut self,
        request: impl Into<Request>,
        replay: bool,
        patience: Patience,
    ) -> Result<(NtStatus, Response), NoAnswer> {
        let Some(link) = &self.link else { return Err(NoAnswer) };
        let envelope = Envelope {
            session: link.session,
            tree: link.tree,
            channel_sequence: self.channel_sequence,
            replay,
        };
        let connection = link.connection.clone();
        let patience = match self.haste.take() {
            Some(haste) => Patience { answer: haste, pending: haste, cancel: false },
            None => patience,
        };
        let answer = connection.ask(&request.into(), envelope, patience).await;
        let lost = match &answer {
            Err(_) => true,
            Ok((status, _)) => status.is_session_gone(),
        };
        if lost {
            self.drop_link();
            self.look_elsewhere();
            return Err(NoAnswer);
        }
        answer
    }

    /// Repeats a request until its status is a final one.
    pub(super) async fn settled(&mut self, request: impl Into<Request>) -> NtStatus {
        let request = request.into();
        loop {
            self.ensure_link().await;
            match self.ask(request.clone(), false, self.patience()).await {
                Ok((status, _)) if !status.is_not_now() => return status,
                Ok(_) | Err(_) => self.pause_before_retry().await,
            }
        }
    }

    /// State of a handle's lease as the server last sent it.
    pub(super) fn lease_of(&self, id: HandleId) -> LeaseState {
        let key = self.handles.get(&id).and_then(|handle| handle.lease);
        key.map(|key| self.leases.lock().state(key)).unwrap_or_default()
    }

    /// Sends an ECHO. If it succeeds, everything that the server sent before it has been processed.
    pub(super) async fn echo(&mut self) -> bool {
        matches!(self.ask(EchoRequest, false, self.patience()).await, Ok((NtStatus::SUCCESS, _)))
    }

    pub(super) async fn pause_before_retry(&mut self) {
        let jitter = self.random.below(RETRY_PAUSE.as_millis() as u64);
        sleep(RETRY_PAUSE + Duration::from_millis(jitter)).await;
    }

    /// True while an operation begun at `begun` is worth repeating.
    pub(super) fn goes_on(&self, begun: Instant) -> bool {
        begun.elapsed() < LONGEST
    }

    /// Removes a handle that is closed or gone.
    pub(super) fn forget(&mut self, id: HandleId) {
        if let Some(handle) = self.handles.remove(&id)
            && let Some(key) = handle.lease
        {
            self.leases.lock().forget(key);
        }
    }

    /// Handles the server's answer that a handle does not exist.
    pub(super) fn lost(&mut self, id: HandleId, answer: NtStatus) {
        if let Some(handle) = self.handles.get(&id) {
            // If the response to a CLOSE was lost, the missing handle is no violation.
            if self.is_late {
                self.tell(Event::Expired { handle: id });
            } else if !handle.closing && handle.file_id.is_some() {
                let file = handle.file.clone();
                let answer = answer.to_string();
                self.tell(Event::Lost { handle: id, file, answer });
            }
        }
        self.forget(id);
    }

    /// Records that a request on the handle was answered.
    pub(super) fn answered(&self, handle: HandleId, operation: Operation, attempt: Attempt) {
        let Attempt { invoked, sent } = attempt;
        self.tell(Event::Answered { handle, operation, invoked, sent });
    }

    pub(super) fn bad(&self, what: String) {
        self.tell(Event::BadAnswer { what });
    }
}
