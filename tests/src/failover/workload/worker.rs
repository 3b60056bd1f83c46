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

use super::super::history::{
    ClientEvent, ClientId, HandleId, OperationKind, RoundTime, WriteStamp,
};
use super::handle::{AttemptTimes, ClientHandle};
use super::{
    HistoryRecorder, PENDING_RESPONSE_TIMEOUT, RESPONSE_TIMEOUT, RETRY_DURATION_MAX, WorkloadState,
};
use crate::client::{
    ClientConnection, ConnectionMonitor, Envelope, LeaseCache, LogonAttempt, NoResponse,
    ResponseTimeouts, ShareConnection, ShareSession, SmbConnection,
};
use crate::random::SeededRandom;

/// Pause before a request is repeated that the server could not serve at that moment.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause after every node was tried in vain.
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
/// Time limit for a TCP connection, and for the response to NEGOTIATE.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for each response until the share is connected. A server may hold a request that it cannot decide
/// for 10 s.
const LOGON_TIMEOUT: Duration = Duration::from_secs(12);

/// Current step of a client, reported if a round does not continue.
pub type CurrentStep = Arc<Mutex<String>>;

/// A client of a round.
pub struct WorkloadClient {
    pub(super) id: ClientId,
    client_guid: ClientGuid,
    pub(super) workload: Arc<WorkloadState>,
    watcher: Arc<dyn ConnectionMonitor>,
    pub(super) random: SeededRandom,
    pub(super) link: Option<ShareConnection>,
    /// The last session that a server created for this client, sent as PreviousSessionId.
    previous_session: SessionId,
    /// ChannelSequence. It rises with every lost connection ([MS-SMB2] 3.2.4.1.5).
    pub(super) channel_sequence: u16,
    pub(super) handles: BTreeMap<HandleId, ClientHandle>,
    pub(super) leases: Arc<Mutex<LeaseCache>>,
    /// The node to try first.
    pub(super) preferred_node: u64,
    step: CurrentStep,
    stamps_issued: u64,
    pub(super) files_created: u64,
    /// Timeout to request for durable handles, in milliseconds. 0 requests the default of the share.
    pub(super) durable_timeout_ms: u32,
    /// True if the timeout of the handles is over: none may exist any more.
    pub(super) expects_expiry: bool,
    /// Time limit for the next request only. The connection is dropped if the response takes longer.
    pub(super) next_request_timeout: Option<Duration>,
    /// True if the client's connections do not check by themselves whether their path is lost.
    pub(super) is_keepalive_disabled: bool,
}

impl WorkloadClient {
    /// Creates a client that tries the node `preferred_node` first.
    pub fn new(
        id: u64,
        workload: Arc<WorkloadState>,
        preferred_node: u64,
        mut random: SeededRandom,
    ) -> WorkloadClient {
        let id = ClientId(id);
        let watcher = Arc::new(HistoryRecorder { workload: workload.clone(), client: id });
        WorkloadClient {
            id,
            client_guid: random.guid(),
            is_keepalive_disabled: workload.floating,
            workload,
            watcher,
            random,
            link: None,
            previous_session: SessionId(0),
            channel_sequence: 0,
            handles: BTreeMap::new(),
            leases: Arc::default(),
            preferred_node,
            step: Arc::default(),
            stamps_issued: 0,
            files_created: 0,
            durable_timeout_ms: 0,
            expects_expiry: false,
            next_request_timeout: None,
        }
    }

    /// The client's current step, updated while it works.
    pub fn step(&self) -> CurrentStep {
        self.step.clone()
    }

    /// Number of lease breaks that the client received.
    pub fn breaks(&self) -> u64 {
        self.leases.lock().breaks
    }

    pub(super) fn record(&self, event: ClientEvent) {
        self.workload.history.record(self.id, event);
    }

    pub(super) fn now(&self) -> RoundTime {
        self.workload.history.now()
    }

    pub(super) fn set_step(&self, step: impl Into<String>) {
        *self.step.lock() = step.into();
    }

    pub(super) fn next_stamp(&mut self) -> WriteStamp {
        self.stamps_issued += 1;
        WriteStamp((self.id.0 + 1) << 32 | self.stamps_issued)
    }

    pub(super) fn timeouts(&self) -> ResponseTimeouts {
        ResponseTimeouts {
            response: RESPONSE_TIMEOUT,
            after_interim: PENDING_RESPONSE_TIMEOUT,
            cancel_on_timeout: false,
        }
    }

    fn nodes(&self) -> u64 {
        self.workload.addresses.len() as u64
    }

    /// Tries another node next, because this one may be gone. A client with a floating address waits until the
    /// address has moved.
    fn prefer_next_node(&mut self) {
        if !self.workload.floating {
            self.preferred_node = self.preferred_node % self.nodes() + 1;
        }
    }

    /// Disconnects and tries the next node.
    pub(super) fn switch_node(&mut self) {
        self.disconnect();
        self.prefer_next_node();
    }

    /// Closes the connection without LOGOFF. The cache is emptied, and all handles must be reclaimed.
    pub(super) fn disconnect(&mut self) {
        if let Some(link) = self.link.take() {
            link.connection.close();
            self.workload.connections.lock().remove(&self.id);
            self.channel_sequence = self.channel_sequence.wrapping_add(1);
            self.record(ClientEvent::Disconnected);
        }
        self.leases.lock().purge();
        for handle in self.handles.values_mut() {
            handle.attached = false;
        }
    }

    /// Makes sure that there is a connection to some node, however long that takes, and that all handles are
    /// reclaimed.
    pub(super) async fn ensure_connected(&mut self) {
        let mut tried = 0;
        loop {
            if self.link.as_ref().is_some_and(|link| link.connection.is_closed()) {
                self.disconnect();
                self.prefer_next_node();
            }
            if self.link.is_some() {
                if self.reclaim_all().await.is_ok() {
                    return;
                }
                self.disconnect();
                self.prefer_next_node();
                continue;
            }
            self.connect().await;
            if self.link.is_none() {
                self.prefer_next_node();
                tried += 1;
                if tried % self.nodes() == 0 {
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the current connection is closed.
    pub(super) async fn wait_for_disconnect(&self) {
        if let Some(link) = &self.link {
            link.connection.closed().await;
        }
    }

    /// Stays connected, through any node that can be reached, until `done` is notified.
    pub(super) async fn stay_connected_until(&mut self, done: &Notify) {
        loop {
            self.ensure_connected().await;
            tokio::select! {
                biased;
                () = done.notified() => return,
                () = self.wait_for_disconnect() => {}
            }
        }
    }

    async fn connect(&mut self) {
        let node = self.preferred_node;
        self.set_step(format!("connecting to node {node}"));
        let Some(address) = self.workload.addresses.get(node as usize - 1).copied() else { return };
        self.record(ClientEvent::Connecting { node });
        let connecting = ClientConnection::open(
            address,
            CONNECT_TIMEOUT,
            self.is_keepalive_disabled,
            self.watcher.clone(),
            self.leases.clone(),
        );
        let Ok(connection) = connecting.await else { return };
        let logon = LogonAttempt {
            previous_session: self.previous_session,
            prefers_gmac: self.id.0.is_multiple_of(2),
            negotiate_timeout: CONNECT_TIMEOUT,
            ..self.workload.account.logon_attempt(self.client_guid, LOGON_TIMEOUT)
        };
        let mut created_session = SessionId(0);
        let logged_on = logon.run(&connection, &mut self.random, &mut created_session).await;
        if created_session != SessionId(0) {
            self.previous_session = created_session;
        }
        let Ok(ShareSession { session, tree, server, .. }) = logged_on else {
            return connection.close();
        };
        self.workload.connections.lock().insert(self.id, (node, connection.clone()));
        self.record(ClientEvent::Connected { node });
        let clock = server.server_time;
        self.link = Some(ShareConnection { connection, session, tree, node, clock });
    }

    /// Sends one request over the current connection, without the replay flag.
    pub(super) async fn send_request(
        &mut self,
        request: impl Into<Request>,
        timeouts: ResponseTimeouts,
    ) -> Result<(NtStatus, Response), NoResponse> {
        let is_replay = false;
        self.send_or_replay(request, is_replay, timeouts).await
    }

    /// Sends one request over the current connection. `is_replay` sets SMB2_FLAGS_REPLAY_OPERATION.
    pub(super) async fn send_or_replay(
        &mut self,
        request: impl Into<Request>,
        is_replay: bool,
        timeouts: ResponseTimeouts,
    ) -> Result<(NtStatus, Response), NoResponse> {
        let Some(link) = &self.link else { return Err(NoResponse) };
        let envelope = Envelope {
            session: link.session,
            tree: link.tree,
            channel_sequence: self.channel_sequence,
            replay: is_replay,
        };
        let connection = link.connection.clone();
        let timeouts = match self.next_request_timeout.take() {
            Some(next_request_timeout) => ResponseTimeouts {
                response: next_request_timeout,
                after_interim: next_request_timeout,
                cancel_on_timeout: false,
            },
            None => timeouts,
        };
        let result = connection.request(&request.into(), envelope, timeouts).await;
        let lost = match &result {
            Err(_) => true,
            Ok((status, _)) => status.is_session_gone(),
        };
        if lost {
            self.disconnect();
            self.prefer_next_node();
            return Err(NoResponse);
        }
        result
    }

    /// Repeats a request until its status is a final one.
    pub(super) async fn retry_until_final(&mut self, request: impl Into<Request>) -> NtStatus {
        let request = request.into();
        loop {
            self.ensure_connected().await;
            match self.send_request(request.clone(), self.timeouts()).await {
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
        matches!(self.send_request(EchoRequest, self.timeouts()).await, Ok((NtStatus::SUCCESS, _)))
    }

    pub(super) async fn pause_before_retry(&mut self) {
        let jitter = self.random.below(RETRY_PAUSE.as_millis() as u64);
        sleep(RETRY_PAUSE + Duration::from_millis(jitter)).await;
    }

    /// True while an operation that started at `started_at` is worth repeating.
    pub(super) fn may_retry(&self, started_at: Instant) -> bool {
        started_at.elapsed() < RETRY_DURATION_MAX
    }

    /// Removes a handle that is closed or gone.
    pub(super) fn remove_handle(&mut self, id: HandleId) {
        if let Some(handle) = self.handles.remove(&id)
            && let Some(key) = handle.lease
        {
            self.leases.lock().unregister(key);
        }
    }

    /// Handles the server's answer that a handle does not exist.
    pub(super) fn on_handle_gone(&mut self, id: HandleId, status: NtStatus) {
        if let Some(handle) = self.handles.get(&id) {
            // If the response to a CLOSE was lost, the missing handle is no violation.
            if self.expects_expiry {
                self.record(ClientEvent::Expired { handle: id });
            } else if !handle.closing && handle.file_id.is_some() {
                let file = handle.file.clone();
                let status = status.to_string();
                self.record(ClientEvent::Lost { handle: id, file, answer: status });
            }
        }
        self.remove_handle(id);
    }

    /// Records that a request on the handle was answered.
    pub(super) fn record_response(
        &self,
        handle: HandleId,
        operation: OperationKind,
        attempt: AttemptTimes,
    ) {
        let AttemptTimes { invoked, sent } = attempt;
        self.record(ClientEvent::Answered { handle, operation, invoked, sent });
    }

    pub(super) fn record_bad_response(&self, what: String) {
        self.record(ClientEvent::BadAnswer { what });
    }
}
