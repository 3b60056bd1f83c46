//! The HTTP server of `holdfast dev` and `holdfast chaos`: a page that shows what the cluster does,
//! and in `dev` the control interface, which injects faults. Nodes have neither.

mod authorization;
mod buttons;
mod control_request;
mod controls;
mod node_states;
mod response;
mod sections;
mod snapshot;
mod stored_file;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::connection_slots::{ConnectionSlots, RequestMark};
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::failover::STYLE;
use crate::fault_injector::FaultInjector;
use authorization::AccessPolicy;
use control_request::ControlRequest;
pub use controls::FaultControls;
use response::{HttpError, HttpResponse, html_response, json_response};
pub use sections::FailoverBoard;
use snapshot::SnapshotCache;

const PAGE: &str = include_str!("page.html");
const CONNECTIONS_MAX: usize = 64;
/// For how long a client may keep a connection without having shown the token.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 8_192;
/// The pause after a connection could not be accepted.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Where the page is served.
pub struct PageEndpoint {
    listener: TcpListener,
    policy: AccessPolicy,
    /// The page's URL, which contains the secret token.
    pub url: String,
}

/// The page's HTTP server, which stops when this is dropped.
pub struct LivePage {
    /// The page's URL, which contains the secret token.
    pub address: String,
    _acceptor: JoinSet<()>,
}

/// What the page shows, and what its buttons do.
struct PageState {
    policy: AccessPolicy,
    snapshots: SnapshotCache,
    board: Arc<FailoverBoard>,
    /// None if faults come from a plan.
    controls: Option<Arc<FaultControls>>,
}

impl PageEndpoint {
    /// The token is random unless one is given.
    pub async fn bind(address: SocketAddr, token: Option<String>) -> io::Result<PageEndpoint> {
        let listener = TcpListener::bind(address).await?;
        let random = || format!("{:016x}{:016x}", HostRandom.next_u64(), HostRandom.next_u64());
        let token = token.unwrap_or_else(random);
        let url = format!("http://{}/{token}/", connectable(listener.local_addr()?));
        Ok(PageEndpoint {
            listener,
            policy: AccessPolicy { token, is_local: address.ip().is_loopback() },
            url,
        })
    }
}

/// The address by which programs on this machine reach a listener.
fn connectable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    address
}

impl LivePage {
    /// Without `controls`, there is no control interface, and the page has no buttons.
    pub fn start(
        endpoint: PageEndpoint,
        cluster: Arc<FaultInjector>,
        board: Arc<FailoverBoard>,
        controls: Option<Arc<FaultControls>>,
    ) -> LivePage {
        let PageEndpoint { listener, policy, url } = endpoint;
        let snapshots = SnapshotCache::new(cluster);
        let mut acceptor = JoinSet::new();
        acceptor
            .spawn(accept(listener, Arc::new(PageState { policy, snapshots, board, controls })));
        LivePage { address: url, _acceptor: acceptor }
    }
}

async fn accept(listener: TcpListener, state: Arc<PageState>) {
    // Dropped with this task, so that no connection outlives the page.
    let mut connections = ConnectionSlots::new(CONNECTIONS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let state = Arc::clone(&state);
        connections.spawn(|mark| serve_connection(stream, state, mark)).await;
    }
}

async fn serve_connection(stream: TcpStream, state: Arc<PageState>, mark: RequestMark) {
    let handler = service_fn(async |request| {
        mark.set();
        Ok::<_, !>(state.handle(request).await.unwrap_or_else(HttpError::into_response))
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false)
        // A fault is injected completely, even if its client does not wait for the response.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), handler);
    // The client has gone.
    let _ = served.await;
}

/// Parameters in a body would be ignored, and the test would meet another fault than it has asked for.
async fn refuse_content(body: Incoming) -> Result<(), HttpError> {
    let content = timeout(HEADER_TIMEOUT, Limited::new(body, REQUEST_BYTES_MAX).collect()).await;
    if content.is_ok_and(|content| content.is_ok_and(|content| content.to_bytes().is_empty())) {
        return Ok(());
    }
    Err(HttpError::bad_request(
        "a request has no body; put its parameters into the URL, as in faults/crash?node=2&on=write",
    ))
}

impl PageState {
    async fn handle(&self, request: Request<Incoming>) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, ());
        let route = self.policy.authorize(&request)?;
        refuse_content(body).await?;
        match (request.method(), route, &self.controls) {
            (&Method::GET, "", _) => Ok(self.page()),
            (&Method::GET, "now", _) => {
                let snapshot = self.snapshots.latest().await;
                Ok(html_response(sections::html(&snapshot, &self.board)))
            }
            (_, _, None) => {
                Err(HttpError::new(StatusCode::FORBIDDEN, "faults come from the plan here"))
            }
            (method, route, Some(controls)) => {
                let query = request.uri().query().unwrap_or_default();
                let request = ControlRequest::parse(method, route, query)?;
                Ok(json_response(&controls.handle(request).await?))
            }
        }
    }

    fn page(&self) -> HttpResponse {
        let nonce = format!("{:016x}", HostRandom.next_u64());
        let buttons = self.controls.as_ref().map(|controls| buttons::html(controls.layout.nodes()));
        let page = PAGE.replace("STYLE", STYLE).replace("NONCE", &nonce);
        let mut response = html_response(page.replace("CONTROLS", &buttons.unwrap_or_default()));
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
