//! Identifies who takes an administrative action: the peer of the admin socket, by its kernel
//! credentials.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::net::unix::UCred;
use tokio::sync::Semaphore;
use tokio::task::futures::TaskLocalFuture;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::server::UdsConnectInfo;

/// Timeout for resolving user names. The name service may depend on a domain controller that is
/// down.
const NAME_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds the lookups that run at a time. One that has timed out keeps its thread until the name service replies.
static NAME_LOOKUPS: Semaphore = Semaphore::const_new(4);
/// The login user id of a process that no login has started.
const NO_LOGIN_UID: u32 = u32::MAX;

tokio::task_local! {
    /// The credentials of the client whose request is being handled.
    static PEER_CREDENTIALS: Option<UCred>;
    /// Set instead for a request of the console.
    static CONSOLE_ACTOR: AuditActor;
}

/// A process that administers the cluster. Unknown fields are omitted from the log.
#[derive(Clone, Debug, Default)]
pub struct AuditActor {
    pub(super) uid: Option<u32>,
    pub(super) pid: Option<i32>,
    /// The name of the process's user, or else the user id.
    pub(super) user: String,
    /// The user who logged in, whom `sudo` and `su` do not change.
    pub(super) login_user: String,
    /// The address of the browser, for the console.
    pub(super) client: String,
}

impl AuditActor {
    /// This process, for commands that work without a running node.
    pub fn current_process() -> AuditActor {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        AuditActor::from_ids(rustix::process::geteuid().as_raw(), Some(pid)).resolve_names()
    }

    /// Attributes the actions of `request` to a token of the console.
    pub(crate) fn in_console<F: Future>(
        token: &str,
        client: std::net::IpAddr,
        request: F,
    ) -> TaskLocalFuture<AuditActor, F> {
        let actor = AuditActor {
            user: format!("console:{token}"),
            client: client.to_string(),
            ..AuditActor::default()
        };
        CONSOLE_ACTOR.scope(actor, request)
    }

    pub(crate) fn is_console(&self) -> bool {
        !self.client.is_empty()
    }

    /// The client whose request is being handled.
    pub(crate) async fn for_current_request() -> AuditActor {
        let Some(peer) = peer_credentials() else {
            return CONSOLE_ACTOR.try_with(AuditActor::clone).unwrap_or_default();
        };
        let unnamed = AuditActor::from_ids(peer.uid(), AuditActor::current_request_pid());
        let copy = unnamed.clone();
        let lookup = async {
            let permit = NAME_LOOKUPS.acquire().await;
            let resolve = move || {
                let _permit = permit;
                copy.resolve_names()
            };
            tokio::task::spawn_blocking(resolve).await
        };
        match tokio::time::timeout(NAME_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(named)) => named,
            Ok(Err(_)) | Err(_) => unnamed,
        }
    }

    /// The process id of the client whose request is being handled. The kernel reports 0 for a
    /// process that is outside the node's PID namespace.
    pub(crate) fn current_request_pid() -> Option<i32> {
        peer_credentials()?.pid().filter(|pid| *pid != 0)
    }

    fn from_ids(uid: u32, pid: Option<i32>) -> AuditActor {
        let login_user = pid.and_then(login_uid).map(|uid| uid.to_string()).unwrap_or_default();
        AuditActor { uid: Some(uid), pid, user: uid.to_string(), login_user, client: String::new() }
    }

    /// Replaces user ids by names where the host knows them. This may block.
    fn resolve_names(self) -> AuditActor {
        let name_of = |id: String| {
            let user = id.parse().ok().and_then(uzers::get_user_by_uid);
            user.map_or(id, |user| user.name().to_string_lossy().into_owned())
        };
        AuditActor { user: name_of(self.user), login_user: name_of(self.login_user), ..self }
    }
}

fn peer_credentials() -> Option<UCred> {
    PEER_CREDENTIALS.try_with(|peer| *peer).ok().flatten()
}

/// None if the kernel records no logins, or hides the process from this one.
fn login_uid(pid: i32) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/loginuid")).ok()?;
    text.trim().parse().ok().filter(|uid| *uid != NO_LOGIN_UID)
}

/// Wraps a gRPC service, so that each of its handlers can call [`AuditActor::for_current_request`].
#[derive(Clone)]
pub(crate) struct PeerCredentialsService<S>(pub S);

impl<S: NamedService> NamedService for PeerCredentialsService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<B>>, B> Service<http::Request<B>> for PeerCredentialsService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TaskLocalFuture<Option<UCred>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let peer = request.extensions().get::<UdsConnectInfo>().and_then(|info| info.peer_cred);
        PEER_CREDENTIALS.scope(peer, self.0.call(request))
    }
}
