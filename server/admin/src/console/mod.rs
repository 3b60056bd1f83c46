//! The web console, enabled by the `[console]` section: static files, and one JSON endpoint that needs a token.
//!
//! The page sends its token in a header and there are no cookies, so a browser never adds credentials to the request of
//! another site. The page shows every value as text, and its content security policy forbids anything else.

mod activity;
mod api;
mod client_addresses;
mod failovers;
mod logon_limit;
mod overview;
mod shares;
mod tables;
mod tls;
pub(crate) mod tokens;

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_cluster::command::ConsoleToken;
use holdfast_host::config::ConsoleSettings;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request, StatusCode};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::Instant;

use self::activity::ActivityHistory;
use self::api::ApiRequest;
use self::client_addresses::ClientAddresses;
use self::failovers::FailoverHistory;
use self::logon_limit::LogonLimiter;
pub use self::tls::check_certificate;
use crate::connection_slots::RequestMark;
use crate::http::{self, HttpResponse, respond, text_response};
use crate::{AdminService, AuditActor};

/// The style that the console shares with the pages of `holdfast dev` and `holdfast chaos`.
pub const BASE_STYLE: &str = include_str!("base.css");

const CONNECTIONS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 4_096;
const WRONG_TOKEN: &str = "This token is wrong, or was removed.";

/// Path, content type and content.
const FILES: [(&str, &str, &str); 4] = [
    ("/", "text/html; charset=utf-8", include_str!("page.html")),
    ("/base.css", "text/css", BASE_STYLE),
    ("/page.css", "text/css", include_str!("page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("page.js")),
];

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
        let mut response = match (request.method(), FILES.iter().find(|(known, ..)| *known == path))
        {
            _ if !self.is_from_own_page(request.headers()) => {
                text_response(StatusCode::FORBIDDEN, "Open the console by its own address.")
            }
            (&Method::GET, Some((_, content_type, content))) => {
                respond(StatusCode::OK, content_type, (*content).to_owned())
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

    async fn handle_api(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> Result<HttpResponse, HttpResponse> {
        let (head, body) = request.into_parts();
        let token = self.authenticate(&head.headers, client)?;
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|_| {
            text_response(StatusCode::PAYLOAD_TOO_LARGE, "The request is too large or incomplete.")
        })?;
        let request: ApiRequest = serde_json::from_slice(&body.to_bytes())
            .map_err(|error| text_response(StatusCode::BAD_REQUEST, &error.to_string()))?;
        let refuse = |status: tonic::Status| text_response(StatusCode::CONFLICT, status.message());
        if request.is_action() {
            // A replica that lags may still have a token that was removed.
            self.service.catch_up().await.map_err(refuse)?;
            if self.authenticate(&head.headers, client)?.read_only {
                return Err(text_response(StatusCode::FORBIDDEN, "This token is read-only."));
            }
        }
        let reply = AuditActor::in_console(&token.name, client, request.run(self, &token))
            .await
            .map_err(refuse)?;
        Ok(respond(StatusCode::OK, "application/json", reply.to_string()))
    }

    fn authenticate(
        &self,
        headers: &HeaderMap,
        client: IpAddr,
    ) -> Result<ConsoleToken, HttpResponse> {
        let state = self.service.local_state().filter(|state| state.cluster().is_some());
        let state = state.ok_or_else(|| {
            text_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node has not joined its cluster yet. Use another one.",
            )
        })?;
        let secret = headers
            .get(AUTHORIZATION)
            .and_then(|header| header.as_bytes().strip_prefix(b"Bearer "));
        // A valid token is never blocked: behind a proxy, all users have one address. Tokens have
        // 128 random bits, so the limit is not what prevents guessing.
        if let Some(token) = secret.and_then(|secret| tokens::find(&state, secret)) {
            return Ok(token.clone());
        }
        let mut logons = self.logons.lock();
        if !logons.is_blocked(client, Instant::now()) {
            logons.record_failure(client, Instant::now());
            tracing::warn!(%client, "console: refused an unknown token");
            return Err(text_response(StatusCode::UNAUTHORIZED, WRONG_TOKEN));
        }
        Err(text_response(StatusCode::TOO_MANY_REQUESTS, WRONG_TOKEN))
    }
}
