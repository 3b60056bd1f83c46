//! The actor of an administrative act: the process at the other end of the admin socket, as the kernel reports it.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::net::unix::UCred;
use tokio::task::futures::TaskLocalFuture;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::server::UdsConnectInfo;

/// How long an act waits for the names of users. The name service may depend on a domain controller that is down.
const NAME_WAIT: Duration = Duration::from_secs(2);
/// The login user id of a process that no login has started.
const NO_LOGIN: u32 = u32::MAX;

tokio::task_local! {
    /// The credentials of the client whose request is being handled.
    static PEER: Option<UCred>;
}

/// A process that administers the cluster. What is unknown is left out of the log.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    pub(super) uid: Option<u32>,
    pub(super) pid: Option<i32>,
    /// The name of the process's user, or else the user id.
    pub(super) user: String,
    /// The user who logged in, whom `sudo` and `su` do not change.
    pub(super) login_user: String,
}

impl Actor {
    /// This process, for commands that work without a running node.
    pub fn of_this_process() -> Actor {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        Actor::with_ids(rustix::process::geteuid().as_raw(), Some(pid)).with_names()
    }

    /// The client whose request is being handled.
    pub(crate) async fn of_request() -> Actor {
        let Some(peer) = peer() else { return Actor::default() };
        let unnamed = Actor::with_ids(peer.uid(), Actor::pid_of_request());
        let copy = unnamed.clone();
        let lookup = tokio::task::spawn_blocking(move || copy.with_names());
        match tokio::time::timeout(NAME_WAIT, lookup).await {
            Ok(Ok(named)) => named,
            Ok(Err(_)) | Err(_) => unnamed,
        }
    }

    /// The process id of the client whose request is being handled. The kernel reports 0 for a process that is outside
    /// the node's PID namespace.
    pub(crate) fn pid_of_request() -> Option<i32> {
        peer()?.pid().filter(|pid| *pid != 0)
    }

    fn with_ids(uid: u32, pid: Option<i32>) -> Actor {
        let login_user = pid.and_then(login_uid).map(|uid| uid.to_string()).unwrap_or_default();
        Actor { uid: Some(uid), pid, user: uid.to_string(), login_user }
    }

    /// Replaces user ids by names where the host knows them. This may block.
    fn with_names(self) -> Actor {
        let name_of = |id: String| {
            let user = id.parse().ok().and_then(uzers::get_user_by_uid);
            user.map_or(id, |user| user.name().to_string_lossy().into_owned())
        };
        Actor { user: name_of(self.user), login_user: name_of(self.login_user), ..self }
    }
}

fn peer() -> Option<UCred> {
    PEER.try_with(|peer| *peer).ok().flatten()
}

/// None if the kernel records no logins, or hides the process from this one.
fn login_uid(pid: i32) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/loginuid")).ok()?;
    text.trim().parse().ok().filter(|uid| *uid != NO_LOGIN)
}

/// Wraps a gRPC service, so that each of its handlers can call [`Actor::of_request`].
#[derive(Clone)]
pub(crate) struct WithActor<S>(pub S);

impl<S: NamedService> NamedService for WithActor<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<B>>, B> Service<http::Request<B>> for WithActor<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TaskLocalFuture<Option<UCred>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let peer = request.extensions().get::<UdsConnectInfo>().and_then(|info| info.peer_cred);
        PEER.scope(peer, self.0.call(request))
    }
}
