//! A client of the measured share: its logon, and the requests that measurements consist of.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cli::share_address::Server;
use holdfast_client::connection::{Connection, Leases, Watcher};
use holdfast_client::{Exchange, LoggedOn, Logon, LogonError, LogonStep, Offer, Patience};
use holdfast_cluster::ports::{Clock, Random as _};
use holdfast_host::clock::HostClock;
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
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Time limit for a connection, and for the first response.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for every later response.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const PATIENCE: Patience = Patience { answer: ANSWER_LIMIT, pending: ANSWER_LIMIT, cancel: false };
/// Time limit for a response that is of no use any more.
const GOODBYE: Duration = Duration::from_secs(2);

const DIALECTS: &[Dialect] = &[Dialect::SMB_3_0, Dialect::SMB_3_0_2, Dialect::SMB_3_1_1];
const CIPHERS: &[Cipher] =
    &[Cipher::Aes128Gcm, Cipher::Aes128Ccm, Cipher::Aes256Gcm, Cipher::Aes256Ccm];
/// Others may do everything with a file that a client has open.
const SHARED: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

/// The account of the clients, their share, and how they protect messages.
pub struct Account {
    /// `NAME` or `DOMAIN\NAME`.
    pub user: String,
    pub password: String,
    pub share: String,
    pub encrypt: bool,
    /// Sign with AES-CMAC, even if the server knows AES-GMAC.
    pub cmac: bool,
}

/// A request without success.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0} did not answer within {ANSWER_LIMIT:?}")]
    NoAnswer(Server),
    #[error("{0} closed the connection")]
    Closed(Server),
    #[error("{0} refuses {1}: {2}")]
    Refused(Server, Opcode, NtStatus),
    #[error("{0} gives a wrong answer to {1}")]
    Wrong(Server, Opcode),
}

impl RequestError {
    /// The status with which the server has refused the request.
    pub fn status(&self) -> Option<NtStatus> {
        match self {
            RequestError::Refused(.., status) => Some(*status),
            RequestError::NoAnswer(_) | RequestError::Closed(_) | RequestError::Wrong(..) => None,
        }
    }
}

/// Wrong messages end the connection, which the requests report.
struct NoWatcher;

impl Watcher for NoWatcher {
    fn bad_answer(&self, what: String) {
        tracing::debug!("wrong answer: {what}");
    }

    fn heard_late(&self, _bytes: usize) {}
}

/// Random numbers for the logon.
struct Keys;

impl holdfast_client::Random for Keys {
    fn fill(&mut self, bytes: &mut [u8]) {
        HostRandom.fill(bytes);
    }

    fn next_u64(&mut self) -> u64 {
        HostRandom.next_u64()
    }
}

/// Returns a GUID that nobody else has.
pub fn new_guid() -> Guid {
    let mut guid = [0; 16];
    HostRandom.fill(&mut guid);
    Guid(guid)
}

/// A session with a tree connect to the share. Its connection ends with it.
pub struct Client {
    pub server: Server,
    pub guid: ClientGuid,
    pub logon: LoggedOn,
    /// Leases whose breaks are acknowledged.
    pub leases: Arc<Mutex<Leases>>,
    connection: Connection,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.connection.close();
    }
}

impl Client {
    /// Logs on. `previous` is the session that the client has lost, or 0.
    ///
    /// # Errors
    /// A sentence for the user, with a remedy.
    pub async fn log_on(
        server: &Server,
        account: &Account,
        guid: ClientGuid,
        previous: SessionId,
    ) -> Result<Client, String> {
        let leases = Arc::<Mutex<Leases>>::default();
        let connection = connect(server, &leases).await?;
        let (domain, user) = account.user.split_once('\\').unwrap_or(("", &account.user));
        let now = HostClock.wall();
        let logon = Logon {
            user,
            password: &account.password,
            share: &account.share,
            offer: Offer {
                server: &server.host,
                domain,
                dialects: DIALECTS,
                ciphers: CIPHERS,
                encrypt: account.encrypt,
                is_to_cluster: false,
            },
            workstation: "HOLDFAST-BENCH",
            client_guid: guid,
            previous,
            binds: SessionId(0),
            gmac: !account.cmac,
            time: FileTime::from_unix(now.as_secs() as i64, now.subsec_nanos()),
            connect: CONNECT_LIMIT,
            limit: ANSWER_LIMIT,
        };
        match logon.run(&connection, &mut Keys, &mut SessionId(0)).await {
            Ok(logon) => Ok(Client { server: server.clone(), guid, logon, leases, connection }),
            Err(error) => {
                connection.close();
                Err(explained(server, account, error))
            }
        }
    }

    fn envelope(&self) -> Envelope {
        Envelope { session: self.logon.session, tree: self.logon.tree, ..Envelope::default() }
    }

    /// Sends a request, and returns its successful response.
    pub async fn ask(&self, request: impl Into<Request>) -> Result<Response, RequestError> {
        let request = request.into();
        let answer = self.connection.ask(&request, self.envelope(), PATIENCE).await;
        let (status, response) = answer.map_err(|_| self.unanswered())?;
        self.successful(request.opcode(), status, response)
    }

    /// Sends related requests in one message. The first one that fails decides.
    pub async fn ask_compound(&self, requests: &[Request]) -> Result<Vec<Response>, RequestError> {
        let answers = self.connection.ask_compound(requests, self.envelope(), PATIENCE).await;
        let answers = answers.map_err(|_| self.unanswered())?;
        let answers = requests.iter().zip(answers);
        answers
            .map(|(request, (status, response))| {
                self.successful(request.opcode(), status, response)
            })
            .collect()
    }

    fn successful(
        &self,
        command: Opcode,
        status: NtStatus,
        response: Response,
    ) -> Result<Response, RequestError> {
        match status {
            NtStatus::SUCCESS => Ok(response),
            status => Err(RequestError::Refused(self.server.clone(), command, status)),
        }
    }

    fn unanswered(&self) -> RequestError {
        match self.connection.is_closed() {
            true => RequestError::Closed(self.server.clone()),
            false => RequestError::NoAnswer(self.server.clone()),
        }
    }

    /// The error for a response that does not fit its request.
    pub fn wrong(&self, command: Opcode) -> RequestError {
        RequestError::Wrong(self.server.clone(), command)
    }

    /// Opens or creates a file.
    pub async fn create(&self, request: CreateRequest) -> Result<CreateResponse, RequestError> {
        match self.ask(request).await? {
            Response::Create(created) => Ok(created),
            _ => Err(self.wrong(Opcode::CREATE)),
        }
    }

    /// Opens a file with a lease for all caching, as clients of Windows and Linux do. Afterwards, call
    /// [`Client::close_leased`].
    pub async fn open_leased(
        &self,
        mut request: CreateRequest,
        key: LeaseKey,
    ) -> Result<CreateResponse, RequestError> {
        self.leases.lock().expect(key);
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(lease(key));
        let created = self.create(request).await;
        if created.is_err() {
            self.leases.lock().forget(key);
        }
        created
    }

    pub async fn close_leased(&self, file_id: FileId, key: LeaseKey) -> Result<(), RequestError> {
        let closed = self.close(file_id).await;
        self.leases.lock().forget(key);
        closed
    }

    pub async fn close(&self, file_id: FileId) -> Result<(), RequestError> {
        self.ask(CloseRequest { file_id, ..CloseRequest::default() }).await.map(|_| ())
    }

    /// Ends the session, so that the server closes everything that is still open.
    pub async fn log_off(&self) {
        let patience = Patience { answer: GOODBYE, pending: GOODBYE, cancel: false };
        let _ = self.connection.ask(&LogoffRequest.into(), self.envelope(), patience).await;
        self.connection.close();
    }

    /// Closes the connection, as a failure of the network would. The session remains for a while.
    pub fn disconnect(&self) {
        self.connection.close();
    }
}

/// A lease for all caching.
pub fn lease(key: LeaseKey) -> LeaseContext {
    LeaseContext {
        lease_key: key,
        lease_state: LeaseState::RWH,
        v2: Some(LeaseV2::default()),
        ..LeaseContext::default()
    }
}

/// A request to open an existing file for reading.
pub fn opening(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ,
        share_access: SHARED,
        create_options: CreateOptions::NON_DIRECTORY_FILE,
        name,
        ..CreateRequest::default()
    }
}

/// A request to create a file, which must not exist yet.
pub fn creating(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ | AccessMask::FILE_GENERIC_WRITE,
        create_disposition: CreateDisposition::CREATE,
        ..opening(name)
    }
}

/// A request to open a file or an empty folder that is deleted when it is closed.
pub fn deleting(name: String) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::DELETE | AccessMask::READ_ATTRIBUTES,
        create_options: CreateOptions::DELETE_ON_CLOSE | CreateOptions::OPEN_REPARSE_POINT,
        ..opening(name)
    }
}

/// Requests that close in one message what the first of them opens.
pub fn and_close(create: CreateRequest) -> [Request; 2] {
    let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
    [create.into(), close.into()]
}

async fn connect(server: &Server, leases: &Arc<Mutex<Leases>>) -> Result<Connection, String> {
    let limit = CONNECT_LIMIT;
    let found = match timeout(limit, lookup_host((server.host.as_str(), server.port))).await {
        Ok(Ok(addresses)) => addresses.collect::<Vec<SocketAddr>>(),
        Ok(Err(error)) => {
            let host = &server.host;
            return Err(format!("no address is known for \"{host}\" ({error}); check the name"));
        }
        Err(_) => return Err(format!("no name server answers for \"{}\"", server.host)),
    };
    let mut last = None;
    for address in found {
        let watcher = Arc::new(NoWatcher);
        match Connection::open(address, limit, true, watcher, leases.clone()).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last = Some(error),
        }
    }
    Err(match last {
        Some(error) if error.kind() == ErrorKind::ConnectionRefused => format!(
            "no server listens on port {} of {}; check both (SMB uses port 445)",
            server.port, server.host
        ),
        Some(error) if error.kind() == ErrorKind::TimedOut => format!(
            "{server} does not answer within {limit:?}; check the address, and firewalls on the way"
        ),
        Some(error) => format!("{server} cannot be reached: {error}"),
        None => format!("no address is known for \"{}\"; check the name", server.host),
    })
}

/// Explains a failed logon to the user.
fn explained(server: &Server, account: &Account, error: LogonError) -> String {
    let Account { user, share, .. } = account;
    match error {
        LogonError::NoAnswer => {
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
        let server = Server { host: "files".to_owned(), port: 445 };
        let account = Account {
            user: "jane".to_owned(),
            password: String::new(),
            share: "plans".to_owned(),
            encrypt: false,
            cmac: false,
        };
        for (error, cause, remedy) in [
            (LogonError::NoAnswer, "as an SMB 3 server", "check name and port"),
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
            let told = explained(&server, &account, error);
            assert!(told.starts_with("files "), "{told}");
            assert!(told.contains(cause) && told.contains(remedy), "{told}");
        }
    }
}
