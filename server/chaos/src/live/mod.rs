//! The live page of `holdfast dev` and `holdfast chaos`: what the cluster does, and in `dev` a
//! button for each fault.
//!
//! The page is served by `dev` or `chaos`, on loopback alone. Nodes have no such page.

mod authorization;
mod controls;
mod sections;
mod snapshot;

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use authorization::PageRequest;
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::failover::STYLE;
use crate::fault_injector::FaultInjector;
pub use controls::FaultControls;
pub use sections::FailoverBoard;
use snapshot::SnapshotCache;

const PAGE: &str = include_str!("page.html");
/// Maximum concurrent connections. Further ones wait in the listen backlog.
const CONNECTIONS_MAX: usize = 16;
/// Maximum lifetime of a connection, including the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
const REQUEST_BYTES_MAX: usize = 8_192;
/// The pause after a connection could not be accepted.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The page's HTTP server, which stops when this is dropped.
pub struct LivePage {
    /// The page's URL, which contains the secret token.
    pub address: String,
    _acceptor: JoinSet<()>,
}

/// What the page shows, and what its buttons do.
struct PageState {
    token: String,
    snapshots: SnapshotCache,
    board: Arc<FailoverBoard>,
    /// None if the page has no buttons.
    controls: Option<FaultControls>,
}

impl LivePage {
    /// Listens on a free port of 127.0.0.1. Without `controls`, the page has no buttons.
    pub async fn start(
        cluster: Arc<FaultInjector>,
        board: Arc<FailoverBoard>,
        controls: Option<FaultControls>,
    ) -> io::Result<LivePage> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let token = format!("{:016x}{:016x}", HostRandom.next_u64(), HostRandom.next_u64());
        let address = format!("http://{}/{token}/", listener.local_addr()?);
        let snapshots = SnapshotCache::new(cluster);
        let state = Arc::new(PageState { token, snapshots, board, controls });
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, state));
        Ok(LivePage { address, _acceptor: acceptor })
    }
}

async fn accept(listener: TcpListener, state: Arc<PageState>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // Dropped with this task, so that no connection outlives the page.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&slots).acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let state = Arc::clone(&state);
        connections.spawn(async move {
            // The page polls, so a request that times out is repeated.
            let _ = timeout(CONNECTION_TIMEOUT, serve_connection(stream, &state)).await;
            drop(permit);
        });
    }
}

async fn serve_connection(stream: TcpStream, state: &PageState) {
    let handler = service_fn(async |request| Ok::<_, Infallible>(state.handle(&request).await));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), handler);
    // The browser has gone.
    let _ = served.await;
}

impl PageState {
    async fn handle(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        match authorization::authorize(request, &self.token) {
            Ok(PageRequest::Page) => self.page(),
            Ok(PageRequest::Sections) => {
                let snapshot = self.snapshots.latest().await;
                respond(StatusCode::OK, HTML, sections::html(&snapshot, &self.board))
            }
            Ok(PageRequest::InjectFault(fault, target)) => match &self.controls {
                Some(controls) => {
                    respond(StatusCode::OK, TEXT, controls.inject(fault, target).await)
                }
                None => controls_disabled(),
            },
            Ok(PageRequest::Heal) => match &self.controls {
                Some(controls) => respond(StatusCode::OK, TEXT, controls.heal()),
                None => controls_disabled(),
            },
            Err((status, reason)) => respond(status, TEXT, reason.to_owned()),
        }
    }

    fn page(&self) -> Response<Full<Bytes>> {
        let nonce = format!("{:016x}", HostRandom.next_u64());
        let controls_html = self.controls.as_ref().map(FaultControls::html).unwrap_or_default();
        let page = PAGE.replace("STYLE", STYLE).replace("NONCE", &nonce);
        let mut response = respond(StatusCode::OK, HTML, page.replace("CONTROLS", &controls_html));
        // No external resources, no script but the page's own, and no embedding in other pages.
        let policy = format!(
            "default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'nonce-{nonce}'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        if let Ok(policy) = HeaderValue::from_str(&policy) {
            response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
        }
        response
    }
}

fn controls_disabled() -> Response<Full<Bytes>> {
    respond(StatusCode::FORBIDDEN, TEXT, "faults come from the plan here\n".to_owned())
}

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

fn respond(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers: [(HeaderName, &'static str); 4] = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
