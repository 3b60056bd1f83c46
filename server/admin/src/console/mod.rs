//! The web console, enabled by the `[console]` section: static files, and one JSON endpoint that needs a token.
//!
//! The page sends its token in a header and there are no cookies, so a browser never adds credentials to the request of
//! another site. The page shows every value as text, and its content security policy forbids anything else.

mod accounts;
mod activity;
mod api;
mod changes;
mod client_addresses;
mod failovers;
mod files;
mod logon_limit;
mod overview;
mod protection;
mod shares;
mod tables;
mod tls;
pub(crate) mod tokens;
mod volume_queries;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::state::ClusterState;
use holdfast_host::config::ConsoleSettings;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request, StatusCode};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use self::activity::ActivityHistory;
use self::api::{ApiRequest, Caller};
use self::changes::RecentAttempts;
use self::client_addresses::ClientAddresses;
use self::failovers::FailoverHistory;
pub use self::files::BASE_STYLE;
use self::logon_limit::LogonLimiter;
pub use self::tls::check_certificate;
use self::tokens::Role;
use crate::connection_slots::RequestMark;
use crate::http::{self, HttpResponse, respond, text_response};
use crate::pb::{self, admin_server::Admin};
use crate::{AdminService, health};

const CONNECTIONS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 64 << 10;
/// Outlasts an election, and leaves the connection time for the request itself.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
const WRONG_TOKEN: &str = "This token is wrong, or was removed.";

const SECURITY_HEADERS: [(&str, &str); 3] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
         form-action 'none'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

struct ConsoleServer {
    settings: ConsoleSettings,
    service: Arc<AdminService>,
    failovers: Mutex<FailoverHistory>,
    activity: Mutex<ActivityHistory>,
    client_addresses: Mutex<ClientAddresses>,
    logons: Mutex<LogonLimiter>,
    previews: RecentAttempts,
    attempts: RecentAttempts,
}

/// Starts the console if it is configured. Its tasks run until the process exits.
pub fn spawn(settings: Option<&ConsoleSettings>, service: &Arc<AdminService>) {
    let Some(settings) = settings else { return };
    if let Some(certificate) = &settings.tls {
        tokio::spawn(tls::observe(certificate.clone(), service.clone()));
    }
    let server = Arc::new(ConsoleServer {
        settings: settings.clone(),
        service: service.clone(),
        failovers: Mutex::default(),
        activity: Mutex::default(),
        client_addresses: Mutex::default(),
        logons: Mutex::default(),
        previews: RecentAttempts::default(),
        attempts: RecentAttempts::default(),
    });
    tokio::spawn(failovers::observe(server.clone()));
    tokio::spawn(activity::observe(server.clone()));
    tokio::spawn(client_addresses::observe(server.clone()));
    let serve = move |stream, peer: std::net::SocketAddr, mark| {
        server.clone().serve(stream, peer.ip().to_canonical(), mark)
    };
    tokio::spawn(http::listen(service.clone(), "console", settings.listen, CONNECTIONS_MAX, serve));
}

impl ConsoleServer {
    async fn serve(self: Arc<Self>, stream: TcpStream, client: IpAddr, mark: RequestMark) {
        let handle = |request| self.handle(request, client);
        let Some(certificate) = &self.settings.tls else {
            return http::serve_request(stream, mark, handle).await;
        };
        match tls::accept(certificate.clone(), stream).await {
            Ok(stream) => http::serve_request(stream, mark, handle).await,
            Err(error) => tracing::debug!(%client, %error, "console: no TLS connection"),
        }
    }

    async fn handle(&self, request: Request<Incoming>, client: IpAddr) -> HttpResponse {
        let path = request.uri().path();
        let mut response = match (request.method(), files::find(path)) {
            _ if !self.is_from_own_page(request.headers()) => {
                text_response(StatusCode::FORBIDDEN, "Open the console by its own address.")
            }
            (&Method::GET, Some((content_type, content))) => {
                respond(StatusCode::OK, content_type, content.to_owned())
            }
            (&Method::POST, None) if path == "/api" => {
                self.handle_api(request, client).await.unwrap_or_else(|refusal| refusal)
            }
            _ => text_response(StatusCode::NOT_FOUND, "The console is at /."),
        };
        for (name, value) in SECURITY_HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    /// Keeps other sites from sending requests through a browser. Without TLS, they could point their name at loopback.
    fn is_from_own_page(&self, headers: &HeaderMap) -> bool {
        let Some(host) =
            headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok())
        else {
            return false;
        };
        let address = host.host().trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback =
            host.host() == "localhost" || address.is_ok_and(|address| address.is_loopback());
        let has_tls = self.settings.tls.is_some();
        let own_origin = format!("{}://{host}", if has_tls { "https" } else { "http" });
        (has_tls || is_loopback) && headers.get(ORIGIN).is_none_or(|origin| *origin == own_origin)
    }

    /// Status 503 tells the page that the request has had no effect, and is worth repeating.
    async fn handle_api(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> Result<HttpResponse, HttpResponse> {
        let (head, body) = request.into_parts();
        let mut caller = self.authenticate(&head.headers, client).await?;
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|_| {
            text_response(StatusCode::PAYLOAD_TOO_LARGE, "The request is too large or incomplete.")
        })?;
        let request = parse_request(&body.to_bytes())?;
        ensure_role(&caller, &request)?;
        if request.needs_quorum() {
            self.catch_up().await?;
            // A replica that lags may still have had a token that was removed or replaced.
            caller = self.authenticate(&head.headers, client).await?;
            ensure_role(&caller, &request)?;
        }
        let reply = request.run(self, self.state()?, &caller).await.map_err(|status| {
            let is_transient = status.code() == Code::Unavailable;
            text_response(
                if is_transient { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT },
                status.message(),
            )
        })?;
        Ok(respond(StatusCode::OK, "application/json", reply.to_string()))
    }

    fn state(&self) -> Result<Arc<ClusterState>, HttpResponse> {
        let state = self.service.local_state().filter(|state| state.cluster().is_some());
        state.ok_or_else(|| {
            text_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node has not joined its cluster yet. Use another one.",
            )
        })
    }

    /// Fails with the cause that `holdfast status` would name.
    async fn catch_up(&self) -> Result<(), HttpResponse> {
        if let Ok(Ok(())) = timeout(QUORUM_TIMEOUT, self.service.catch_up()).await {
            return Ok(());
        }
        let cause = match status(&self.service).await {
            Ok(status) if !health::has_quorum(&status) => {
                health::assess(&status, HostClock.wall()).headline
            }
            _ => "The cluster is electing a leader, or is slow.".to_owned(),
        };
        Err(text_response(StatusCode::SERVICE_UNAVAILABLE, &cause))
    }

    async fn authenticate(
        &self,
        headers: &HeaderMap,
        client: IpAddr,
    ) -> Result<Caller, HttpResponse> {
        let secret = headers
            .get(AUTHORIZATION)
            .and_then(|header| header.as_bytes().strip_prefix(b"Bearer "));
        let find = |state: Arc<ClusterState>| {
            let token = tokens::find(&state, secret?)?;
            Some(Caller { token: token.name.clone(), role: Role::of(token), address: client })
        };
        // A valid token is never blocked: behind a proxy, all users have one address. Tokens have
        // 128 random bits, so the limit is not what prevents guessing.
        if let Some(caller) = find(self.state()?) {
            return Ok(caller);
        }
        if self.logons.lock().is_blocked(client, Instant::now()) {
            return Err(text_response(StatusCode::TOO_MANY_REQUESTS, WRONG_TOKEN));
        }
        // The token may be newer than this node's replica.
        self.catch_up().await?;
        find(self.state()?).ok_or_else(|| {
            self.logons.lock().record_failure(client, Instant::now());
            tracing::warn!(%client, "console: refused an unknown token");
            text_response(StatusCode::UNAUTHORIZED, WRONG_TOKEN)
        })
    }
}

/// The reasons for which a size or a password is refused reach the administrator, who has no use for their position.
fn parse_request(body: &[u8]) -> Result<ApiRequest, HttpResponse> {
    let request =
        serde_json::from_slice::<serde_json::Value>(body).and_then(serde_json::from_value);
    request.map_err(|error| text_response(StatusCode::BAD_REQUEST, &error.to_string()))
}

fn ensure_role(caller: &Caller, request: &ApiRequest) -> Result<(), HttpResponse> {
    let refusal = match request.required_role() {
        required if caller.role >= required => return Ok(()),
        Role::Administrator => {
            "This needs a token from `holdfast console add-token NAME --administer`."
        }
        _ => "This token is read-only.",
    };
    Err(text_response(StatusCode::FORBIDDEN, refusal))
}

async fn status(service: &AdminService) -> Result<pb::StatusReply, Status> {
    Ok(service.status(tonic::Request::new(pb::StatusRequest {})).await?.into_inner())
}
