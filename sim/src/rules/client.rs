//! A client that sends one request at a time, and leaves every response to its caller.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use holdfast_client::connection::{ClientConnection, ConnectionMonitor, MacReconnect};
use holdfast_client::{
    ClientOffer, LogonAttempt, LogonError, RandomSource, RawResponse, ResponseTimeouts,
    ShareSession, SmbConnection,
};
use holdfast_proto::header::UNSOLICITED;
use holdfast_proto::info::Information;
use holdfast_proto::info::file::FileAllInformation;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, Envelope, OplockBreakResponse, Request, Response,
};
use holdfast_proto::types::{AccessMask, ClientGuid, FileId, FileTime, SessionId};
use holdfast_proto::wire::Reader;
use holdfast_proto::{NtStatus, Opcode};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{RuleResult, RuleRun, RuleViolation, expect, requests};
use crate::clients::{PASSWORD, SMB_PORT, USER};
use crate::event::SimEvent;
use crate::shared_recorder::SharedRecorder;
use crate::world::address::node_ip;

/// Longer than every timer of a plan with rules.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a quiet cluster has sent everything that no timer delays.
pub const SETTLE_TIME: Duration = Duration::from_millis(100);
/// How late the cluster may notice that a timer has run out.
pub const TIMER_SLACK: Duration = Duration::from_millis(700);

/// The node, share, credentials and client identity of a logon.
#[derive(Clone, Debug)]
pub struct LogonRequest {
    pub node: u64,
    /// If set, the client connects to this address instead of the node's own.
    pub floating_address: Option<IpAddr>,
    pub share: String,
    pub user: String,
    pub password: String,
    pub client_guid: ClientGuid,
    pub previous_session: SessionId,
    pub offer: ClientOffer<'static>,
    /// Set if the client is a Mac that reconnects.
    pub mac_reconnect: Option<MacReconnect>,
}

/// The status with which a request was refused, or its response.
pub type SmbResult<T> = Result<T, NtStatus>;

/// A connection with a session and a tree connect. It is closed when it is dropped.
pub struct RuleClient {
    pub logon: LogonRequest,
    pub session: ShareSession,
    pub response_timeout: Duration,
    connection: ClientConnection,
    notifications: tokio::sync::Mutex<mpsc::UnboundedReceiver<RawResponse>>,
}

/// Reports violations of the protocol. A logon reports its own by its result, and counts a refusal as one.
struct ProtocolMonitor {
    recorder: Arc<SharedRecorder>,
    is_logged_on: AtomicBool,
}

impl ConnectionMonitor for ProtocolMonitor {
    fn protocol_violation(&self, description: String) {
        if self.is_logged_on.load(Ordering::Relaxed) {
            self.recorder
                .record(SimEvent::RuleViolated { topic: "the protocol".to_owned(), description });
        }
    }

    fn received_after_close(&self, _bytes: usize) {}
}

struct KeyRandom(Rng);

impl RandomSource for KeyRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        self.0.u64(..)
    }
}

impl RuleRun {
    /// The logon of a new client of the usual user, through any node.
    pub(super) fn logon_request(&mut self, share: &str) -> LogonRequest {
        LogonRequest {
            node: self.any_node(),
            floating_address: None,
            share: share.to_owned(),
            user: USER.to_owned(),
            password: PASSWORD.to_owned(),
            client_guid: self.new_guid(),
            previous_session: SessionId(0),
            offer: ClientOffer { expects_cluster: false, ..ClientOffer::FOR_CLUSTER },
            mac_reconnect: None,
        }
    }

    /// A new client of the usual user, on any node.
    pub(super) async fn new_client(&mut self, share: &str) -> RuleResult<RuleClient> {
        let logon = self.logon_request(share);
        self.log_on(logon).await
    }

    /// A logon that must succeed.
    pub(super) async fn log_on(&mut self, logon: LogonRequest) -> RuleResult<RuleClient> {
        let client = self.try_log_on(logon).await?;
        client.map_err(|error| RuleViolation(format!("a logon fails: {error:?}")))
    }

    pub(super) async fn try_log_on(
        &mut self,
        logon: LogonRequest,
    ) -> RuleResult<Result<RuleClient, LogonError>> {
        self.try_log_on_and_observe(logon, || {}).await
    }

    /// Like [`Self::try_log_on`]. Calls `on_negotiated` when the response to NEGOTIATE arrives.
    pub(super) async fn try_log_on_and_observe(
        &mut self,
        logon: LogonRequest,
        on_negotiated: impl Fn() + Send + Sync + 'static,
    ) -> RuleResult<Result<RuleClient, LogonError>> {
        let address = logon.floating_address.unwrap_or(node_ip(logon.node));
        let stream = TcpStream::connect(SocketAddr::new(address, SMB_PORT)).await;
        let stream = stream.map_err(|error| RuleViolation(format!("cannot connect: {error}")))?;
        let (notifications_tx, notifications) = mpsc::unbounded_channel();
        let observer = move |message: RawResponse| {
            if message.header.message_id == UNSOLICITED {
                // The receiver is gone only when the client is.
                let _ = notifications_tx.send(message);
            } else if message.header.command == Opcode::NEGOTIATE {
                on_negotiated();
            }
        };
        let recorder = self.world.recorder.clone();
        let monitor = Arc::new(ProtocolMonitor { recorder, is_logged_on: AtomicBool::new(false) });
        let connection = ClientConnection::with_observer(stream, monitor.clone(), observer);
        let mut offer = logon.offer;
        if let Some(reconnect) = logon.mac_reconnect {
            connection.prepare_mac_reconnect(reconnect);
            offer = offer.of_reconnecting_mac();
        }
        let attempt = LogonAttempt {
            user: &logon.user,
            password: &logon.password,
            share: &logon.share,
            offer,
            workstation: "RULES",
            client_guid: logon.client_guid,
            previous_session: logon.previous_session,
            bind_to_session: SessionId(0),
            prefers_gmac: false,
            time: FileTime(0),
            negotiate_timeout: RESPONSE_TIMEOUT,
            response_timeout: RESPONSE_TIMEOUT,
        };
        let mut random = KeyRandom(self.random.fork());
        let session = attempt.run(&connection, &mut random, &mut SessionId(0)).await;
        match session {
            Ok(_) => monitor.is_logged_on.store(true, Ordering::Relaxed),
            Err(_) => connection.close(),
        }
        let notifications = notifications.into();
        Ok(session.map(|session| RuleClient {
            logon,
            session,
            response_timeout: RESPONSE_TIMEOUT,
            connection,
            notifications,
        }))
    }
}

impl Drop for RuleClient {
    fn drop(&mut self) {
        self.connection.close();
    }
}

impl RuleClient {
    fn envelope(&self) -> Envelope {
        Envelope { session: self.session.session, tree: self.session.tree, ..Envelope::default() }
    }

    fn timeouts(&self) -> ResponseTimeouts {
        let limit = self.response_timeout;
        ResponseTimeouts { response: limit, after_interim: limit, cancel_on_timeout: false }
    }

    async fn exchange(&self, request: Request, replay: bool) -> RuleResult<(NtStatus, Response)> {
        let envelope = Envelope { replay, ..self.envelope() };
        let response = self.connection.request(&request, envelope, self.timeouts()).await;
        response.map_err(|_| RuleViolation(format!("{:?} gets no response", request.opcode())))
    }

    /// The response to a request, also if that is an error.
    pub async fn request(&self, request: impl Into<Request>) -> RuleResult<(NtStatus, Response)> {
        self.exchange(request.into(), false).await
    }

    /// The status with which a request is refused. None if it succeeds.
    pub async fn refusal(&self, request: impl Into<Request>) -> RuleResult<Option<NtStatus>> {
        let (status, _) = self.request(request).await?;
        Ok(Some(status).filter(|status| *status != NtStatus::SUCCESS))
    }

    /// Sends a request that must succeed.
    pub async fn perform(&self, request: impl Into<Request>) -> RuleResult<Response> {
        let request = request.into();
        let subject = format!("the status of {:?}", request.opcode());
        let (status, response) = self.request(request).await?;
        expect(&subject, status, NtStatus::SUCCESS)?;
        Ok(response)
    }

    /// Sends a compound whose requests must all succeed.
    pub async fn perform_compound(&self, requests: &[Request]) -> RuleResult {
        let mut statuses = self.compound_statuses(requests).await?.into_iter();
        statuses.try_for_each(|status| expect("a status in a compound", status, NtStatus::SUCCESS))
    }

    /// Sends a compound, and returns the status of each request.
    pub async fn compound_statuses(&self, requests: &[Request]) -> RuleResult<Vec<NtStatus>> {
        let responses =
            self.connection.request_compound(requests, self.envelope(), self.timeouts()).await;
        let responses =
            responses.map_err(|_| RuleViolation("a compound gets no response".to_owned()))?;
        Ok(responses.into_iter().map(|(status, _)| status).collect())
    }

    /// Spends every credit that the client has counted on ECHOs, which must succeed. Returns the credits of their responses.
    pub async fn spend_all_credits(&self) -> RuleResult<u64> {
        let mut granted = 0;
        for sent in self.connection.echo_with_all_credits(self.envelope()) {
            let response =
                self.connection.final_response(sent, self.envelope(), self.timeouts()).await;
            let (response, _) = response.map_err(|_| {
                RuleViolation(
                    "an ECHO gets no response, although its credits were granted".to_owned(),
                )
            })?;
            expect("the status of an ECHO", response.header.status, NtStatus::SUCCESS)?;
            granted += u64::from(response.header.credits);
        }
        Ok(granted)
    }

    pub async fn try_open(&self, request: CreateRequest) -> RuleResult<SmbResult<CreateResponse>> {
        Ok(create_result(self.exchange(request.into(), false).await?))
    }

    /// Sends a CREATE with SMB2_FLAGS_REPLAY_OPERATION.
    pub async fn replay(&self, request: CreateRequest) -> RuleResult<SmbResult<CreateResponse>> {
        Ok(create_result(self.exchange(request.into(), true).await?))
    }

    /// Sends a CREATE that must succeed.
    pub async fn open(&self, request: CreateRequest) -> RuleResult<CreateResponse> {
        let name = request.name.clone();
        let opened = self.try_open(request).await?;
        opened.map_err(|status| RuleViolation(format!("the open of {name:?} gets {status:?}")))
    }

    pub async fn close(&self, file_id: FileId) -> RuleResult {
        self.perform(CloseRequest { file_id, ..CloseRequest::default() }).await.map(drop)
    }

    /// Sends a CREATE, and closes the open if there is one.
    pub async fn try_briefly(
        &self,
        request: CreateRequest,
    ) -> RuleResult<SmbResult<CreateResponse>> {
        let opened = self.try_open(request).await?;
        if let Ok(open) = &opened {
            self.close(open.file_id).await?;
        }
        Ok(opened)
    }

    /// Sends a CREATE that must succeed, and closes the open.
    pub async fn open_briefly(&self, request: CreateRequest) -> RuleResult<CreateResponse> {
        let opened = self.open(request).await?;
        self.close(opened.file_id).await?;
        Ok(opened)
    }

    pub async fn exists(&self, name: &str) -> RuleResult<bool> {
        match self.try_briefly(requests::open(name, AccessMask::READ_ATTRIBUTES)).await? {
            Ok(_) => Ok(true),
            Err(status) => {
                expect("the status of a lookup", status, NtStatus::OBJECT_NAME_NOT_FOUND)?;
                Ok(false)
            }
        }
    }

    /// The output of a QUERY_INFO or QUERY_DIRECTORY that must succeed.
    pub async fn output_of(&self, request: Request) -> RuleResult<Bytes> {
        match self.perform(request).await? {
            Response::QueryInfo(response) => Ok(response.output),
            Response::QueryDirectory(response) => Ok(response.output),
            other => Err(RuleViolation(format!("a query gets {other:?}"))),
        }
    }

    /// The information that a QUERY_INFO returns.
    pub async fn query<T: Information>(&self, request: Request) -> RuleResult<T> {
        let information = T::decode(&mut Reader::new(&self.output_of(request).await?));
        information.map_err(|error| RuleViolation(format!("a query gets bad output: {error}")))
    }

    pub async fn query_all(&self, file_id: FileId) -> RuleResult<FileAllInformation> {
        self.query(requests::query_all(file_id)).await
    }

    /// The next break notification. None if none arrives within [`SETTLE_TIME`].
    pub async fn next_break(&self) -> RuleResult<Option<OplockBreakResponse>> {
        let mut notifications = self.notifications.lock().await;
        let Ok(Some(message)) = timeout(SETTLE_TIME, notifications.recv()).await else {
            return Ok(None);
        };
        match Response::decode(&message.header, &message.message) {
            Ok(Response::OplockBreak(notification)) => Ok(Some(notification)),
            other => Err(RuleViolation(format!("a notification is {other:?}"))),
        }
    }
}

fn create_result((status, response): (NtStatus, Response)) -> SmbResult<CreateResponse> {
    match response {
        Response::Create(response) => Ok(response),
        _ => Err(status),
    }
}

/// The status of a refused request. None if it has succeeded.
pub fn refusal_of<T>(result: &SmbResult<T>) -> Option<NtStatus> {
    result.as_ref().err().copied()
}
