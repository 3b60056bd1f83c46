//! A client of the measured share: its logon, and the requests that measurements consist of.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_client::connection::{ClientConnection, ConnectionMonitor, LeaseCache};
use holdfast_client::{
    ClientOffer, LogonAttempt, LogonError, LogonStep, ResponseTimeouts, ShareSession, SmbConnection,
};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::{Clock, RandomSource as _};
use holdfast_host::random::HostRandom;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::msg::create::{LeaseContext, LeaseV2};
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, Envelope, LogoffRequest, Request, Response,
};
use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateDisposition, CreateOptions, Dialect, FileId, FileTime, Guid,
    LeaseKey, LeaseState, OplockLevel, SessionId, ShareAccess,
};
use holdfast_proto::{NtStatus, Opcode};
use holdfast_terminal::share_address::ServerAddress;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Timeout for a connection, and for the first response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for every later response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUTS: ResponseTimeouts = ResponseTimeouts {
    response: RESPONSE_TIMEOUT,
    after_interim: RESPONSE_TIMEOUT,
    cancel_on_timeout: false,
};
/// Timeout for the response to LOGOFF, which nothing depends on.
const LOGOFF_TIMEOUT: Duration = Duration::from_secs(2);

const DIALECTS: &[Dialect] = &[Dialect::SMB_3_0, Dialect::SMB_3_0_2, Dialect::SMB_3_1_1];
const CIPHERS: &[Cipher] =
    &[Cipher::Aes128Gcm, Cipher::Aes128Ccm, Cipher::Aes256Gcm, Cipher::Aes256Ccm];
/// Others may do everything with a file that a client has open.
const SHARE_ALL: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

/// The account of the clients, their share, and how they protect messages.
pub struct LogonSettings {
    /// `NAME` or `DOMAIN\NAME`.
    pub user: String,
    pub password: String,
    pub share: String,
    pub encrypt: bool,
    /// Sign with AES-CMAC, even if the server knows AES-GMAC.
    pub cmac: bool,
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0} did not answer within {RESPONSE_TIMEOUT:?}")]
    Timeout(ServerAddress),
    #[error("{0} closed the connection")]
    ConnectionClosed(ServerAddress),
    #[error("{0} refuses {1}: {2}")]
    ErrorStatus(ServerAddress, Opcode, NtStatus),
    #[error("{0} gives a wrong answer to {1}")]
    InvalidResponse(ServerAddress, Opcode),
}

impl RequestError {
    /// The status with which the server has refused the request.
    pub fn status(&self) -> Option<NtStatus> {
        match self {
            RequestError::ErrorStatus(.., status) => Some(*status),
            RequestError::Timeout(_)
            | RequestError::ConnectionClosed(_)
            | RequestError::InvalidResponse(..) => None,
        }
    }
}

/// Only logs invalid responses. They close the connection, which the pending requests report.
struct LoggingObserver;

impl ConnectionMonitor for LoggingObserver {
    fn protocol_violation(&self, what: String) {
        tracing::debug!("wrong answer: {what}");
    }

    fn received_after_close(&self, _bytes: usize) {}
}

/// Random numbers for the logon.
struct LogonRandom;

impl holdfast_client::RandomSource for LogonRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        HostRandom.fill(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        HostRandom.next_u64()
    }
}

/// Returns a random GUID.
pub fn new_guid() -> Guid {
    let mut guid = [0; 16];
    HostRandom.fill(&mut guid);
    Guid(guid)
}

/// A session with a tree connect to the share. Its connection ends with it.
pub struct BenchClient {
    pub server: ServerAddress,
    pub guid: ClientGuid,
    pub logon: ShareSession,
    /// Leases whose breaks are acknowledged.
    pub leases: Arc<Mutex<LeaseCache>>,
    connection: ClientConnection,
}

impl Drop for BenchClient {
    fn drop(&mut self) {
        self.connection.close();
    }
}

impl BenchClient {
    /// Logs on. `previous_session` is the session that the client has lost, or 0.
    ///
    /// # Errors
    /// A message for the user, with a remedy.
    pub async fn log_on(
        server: &ServerAddress,
        settings: &LogonSettings,
        guid: ClientGuid,
        previous_session: SessionId,
    ) -> anyhow::Result<BenchClient> {
        let leases = Arc::<Mutex<LeaseCache>>::default();
        let connection = connect(server, &leases).await?;
        let (domain, user) = settings.user.split_once('\\').unwrap_or(("", &settings.user));
        let now = HostClock.wall();
        let logon = LogonAttempt {
            user,
            password: &settings.password,
            share: &settings.share,
            offer: ClientOffer {
                server: &server.host,
                domain,
                dialects: DIALECTS,
                ciphers: CIPHERS,
                encrypt: settings.encrypt,
                multichannel: false,
                expects_cluster: false,
                offers_posix_extensions: false,
                has_mac_capabilities: false,
            },
            workstation: "HOLDFAST-BENCH",
            client_guid: guid,
            previous_session,
            bind_to_session: SessionId(0),
            prefers_gmac: !settings.cmac,
            time: FileTime::from_unix(now.as_secs() as i64, now.subsec_nanos()),
            negotiate_timeout: CONNECT_TIMEOUT,
            response_timeout: RESPONSE_TIMEOUT,
        };
        match logon.run(&connection, &mut LogonRandom, &mut SessionId(0)).await {
            Ok(logon) => {
                Ok(BenchClient { server: server.clone(), guid, logon, leases, connection })
            }
            Err(error) => {
                connection.close();
                Err(anyhow!(describe_logon_error(server, settings, error)))
            }
        }
    }

    fn envelope(&self) -> Envelope {
        Envelope { session: self.logon.session, tree: self.logon.tree, ..Envelope::default() }
    }

    /// Sends a request, and returns its successful response.
    pub async fn request(&self, request: impl Into<Request>) -> Result<Response, RequestError> {
        let request = request.into();
        let result = self.connection.request(&request, self.envelope(), REQUEST_TIMEOUTS).await;
        let (status, response) = result.map_err(|_| self.transport_error())?;
        self.check_status(request.opcode(), status, response)
    }

    /// Sends a related compound. Returns the error of the first request that fails.
    pub async fn request_compound(
        &self,
        requests: &[Request],
    ) -> Result<Vec<Response>, RequestError> {
        let responses =
            self.connection.request_compound(requests, self.envelope(), REQUEST_TIMEOUTS).await;
        let responses = responses.map_err(|_| self.transport_error())?;
        let responses = requests.iter().zip(responses);
        responses
            .map(|(request, (status, response))| {
                self.check_status(request.opcode(), status, response)
            })
            .collect()
    }

    fn check_status(
        &self,
        command: Opcode,
        status: NtStatus,
        response: Response,
    ) -> Result<Response, RequestError> {
        match status {
            NtStatus::SUCCESS => Ok(response),
            status => Err(RequestError::ErrorStatus(self.server.clone(), command, status)),
        }
    }

    fn transport_error(&self) -> RequestError {
        match self.connection.is_closed() {
            true => RequestError::ConnectionClosed(self.server.clone()),
            false => RequestError::Timeout(self.server.clone()),
        }
    }

    /// The error for a response that does not fit its request.
    pub fn invalid_response(&self, command: Opcode) -> RequestError {
        RequestError::InvalidResponse(self.server.clone(), command)
    }

    /// Opens or creates a file.
    pub async fn create(&self, request: CreateRequest) -> Result<CreateResponse, RequestError> {
        match self.request(request).await? {
            Response::Create(created) => Ok(created),
            _ => Err(self.invalid_response(Opcode::CREATE)),
        }
    }

    /// Opens a file with an RWH lease, as Windows and Linux clients do. Close it with
    /// [`BenchClient::close_leased`].
    pub async fn open_leased(
        &self,
        mut request: CreateRequest,
        key: LeaseKey,
    ) -> Result<CreateResponse, RequestError> {
        self.leases.lock().register(key);
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(rwh_lease_context(key));
        let created = self.create(request).await;
        if created.is_err() {
            self.leases.lock().unregister(key);
        }
        created
    }

    pub async fn close_leased(&self, file_id: FileId, key: LeaseKey) -> Result<(), RequestError> {
        let closed = self.close(file_id).await;
        self.leases.lock().unregister(key);
        closed
    }

    pub async fn close(&self, file_id: FileId) -> Result<(), RequestError> {
        self.request(CloseRequest { file_id, ..CloseRequest::default() }).await.map(|_| ())
    }

    /// Ends the session, so that the server closes everything that is still open.
    pub async fn log_off(&self) {
        let timeouts = ResponseTimeouts {
            response: LOGOFF_TIMEOUT,
            after_interim: LOGOFF_TIMEOUT,
            cancel_on_timeout: false,
        };
        let _ = self.connection.request(&LogoffRequest.into(), self.envelope(), timeouts).await;
        self.connection.close();
    }

    /// Closes the connection, as a failure of the network would. The session remains for a while.
    pub fn disconnect(&self) {
        self.connection.close();
    }
}

/// A request for a read, write and handle lease.
pub fn rwh_lease_context(key: LeaseKey) -> LeaseContext {
    LeaseContext {
        lease_key: key,
        lease_state: LeaseState::RWH,
        v2: Some(LeaseV2::default()),
        ..LeaseContext::default()
    }
}

/// A request to open an existing file for reading.
pub fn open_request(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ,
        share_access: SHARE_ALL,
        create_options: CreateOptions::NON_DIRECTORY_FILE,
        name,
        ..CreateRequest::default()
    }
}

/// A request to create a file, which must not exist yet.
pub fn create_request(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ | AccessMask::FILE_GENERIC_WRITE,
        create_disposition: CreateDisposition::CREATE,
        ..open_request(name)
    }
}

/// A request to open a file or an empty directory that is deleted when it is closed.
pub fn delete_request(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::DELETE | AccessMask::READ_ATTRIBUTES,
        create_options: CreateOptions::DELETE_ON_CLOSE | CreateOptions::OPEN_REPARSE_POINT,
        ..open_request(name)
    }
}

/// A compound of a CREATE and the CLOSE of its open.
pub fn with_close(create: CreateRequest) -> [Request; 2] {
    let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
    [create.into(), close.into()]
}

async fn connect(
    server: &ServerAddress,
    leases: &Arc<Mutex<LeaseCache>>,
) -> anyhow::Result<ClientConnection> {
    let limit = CONNECT_TIMEOUT;
    let addresses_found =
        match timeout(limit, lookup_host((server.host.as_str(), server.port))).await {
            Ok(Ok(addresses)) => addresses.collect::<Vec<SocketAddr>>(),
            Ok(Err(error)) => {
                let host = &server.host;
                bail!("no address is known for \"{host}\" ({error}); check the name");
            }
            Err(_) => bail!("no name server answers for \"{}\"", server.host),
        };
    let mut last_error = None;
    for address in addresses_found {
        let watcher = Arc::new(LoggingObserver);
        match ClientConnection::open(address, limit, true, watcher, leases.clone()).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last_error = Some(error),
        }
    }
    Err(match last_error {
        Some(error) if error.kind() == ErrorKind::ConnectionRefused => anyhow!(
            "no server listens on port {} of {}; check both (SMB uses port 445)",
            server.port,
            server.host
        ),
        Some(error) if error.kind() == ErrorKind::TimedOut => anyhow!(
            "{server} does not answer within {limit:?}; check the address, and firewalls on the way"
        ),
        Some(error) => anyhow!("{server} cannot be reached: {error}"),
        None => anyhow!("no address is known for \"{}\"; check the name", server.host),
    })
}

/// Explains a failed logon to the user.
fn describe_logon_error(
    server: &ServerAddress,
    settings: &LogonSettings,
    error: LogonError,
) -> String {
    let LogonSettings { user, share, .. } = settings;
    match error {
        LogonError::NoResponse => {
            format!("{server} does not answer as an SMB 3 server does; check name and port")
        }
        LogonError::Guest => format!(
            "{server} does not know the user \"{user}\" and accepts anybody as a guest; name a user \
             of this server"
        ),
        LogonError::NoCipher => format!("{server} cannot encrypt; leave out --encrypt"),
        LogonError::Refused(LogonStep::Negotiate, status) => {
            format!("{server} does not offer SMB 3 ({status}); older dialects are not measured")
        }
        LogonError::Refused(
            LogonStep::SessionSetup,
            NtStatus::LOGON_FAILURE | NtStatus::WRONG_PASSWORD | NtStatus::NO_SUCH_USER,
        ) => format!("{server} refuses the user \"{user}\" or the password; check both"),
        LogonError::Refused(LogonStep::SessionSetup, status) => {
            format!("{server} does not let \"{user}\" log on: {status}")
        }
        LogonError::Refused(LogonStep::TreeConnect, NtStatus::BAD_NETWORK_NAME) => {
            format!(
                "{server} has no share \"{share}\"; `smbclient -L {} -p {} -U {user}` lists them",
                server.host, server.port
            )
        }
        LogonError::Refused(LogonStep::TreeConnect, status) => {
            format!("{server} does not let \"{user}\" connect to the share \"{share}\": {status}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_logons_are_explained_with_a_remedy() {
        let server = ServerAddress { host: "files".to_owned(), port: 445 };
        let settings = LogonSettings {
            user: "jane".to_owned(),
            password: String::new(),
            share: "plans".to_owned(),
            encrypt: false,
            cmac: false,
        };
        for (error, cause, remedy) in [
            (LogonError::NoResponse, "as an SMB 3 server", "check name and port"),
            (LogonError::Guest, "guest", "name a user"),
            (LogonError::NoCipher, "cannot encrypt", "leave out --encrypt"),
            (
                LogonError::Refused(LogonStep::SessionSetup, NtStatus::LOGON_FAILURE),
                "refuses the user \"jane\" or the password",
                "check both",
            ),
            (
                LogonError::Refused(LogonStep::TreeConnect, NtStatus::BAD_NETWORK_NAME),
                "no share \"plans\"",
                "smbclient -L files -p 445 -U jane",
            ),
        ] {
            let message = describe_logon_error(&server, &settings, error);
            assert!(message.starts_with("files "), "{message}");
            assert!(message.contains(cause) && message.contains(remedy), "{message}");
        }
    }
}
