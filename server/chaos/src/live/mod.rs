//! The live page of `holdfast dev` and `holdfast chaos`: what the cluster does, and in `dev` a button for each fault.
//!
//! The page is served by `dev` or `chaos`, on loopback alone. Nodes have no such page.

mod gate;
mod hand;
mod look;
mod sections;

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Random as _;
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

use super::cluster::Cluster;
use super::story::STYLE;
use gate::Wish;
pub use hand::Hand;
use look::Looks;
pub use sections::Board;

const PAGE: &str = include_str!("page.html");
/// Connections at a time. Others wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 16;
/// How long a connection may last, with its answer.
const CONNECTION_WAIT: Duration = Duration::from_secs(15);
const REQUEST_MAX: usize = 8_192;
/// The pause after a connection could not be accepted.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The page. It ends when this is dropped.
pub struct LivePage {
    /// The whole address, which contains a secret.
    pub address: String,
    _acceptor: JoinSet<()>,
}

/// What the page shows, and what its buttons do.
struct Subject {
    token: String,
    looks: Looks,
    board: Arc<Board>,
    /// None if the page has no buttons.
    hand: Option<Hand>,
}

impl LivePage {
    /// Listens on a free port of 127.0.0.1. Without a hand, the page has no buttons.
    pub async fn start(
        cluster: Arc<Cluster>,
        board: Arc<Board>,
        hand: Option<Hand>,
    ) -> io::Result<LivePage> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let token = format!("{:016x}{:016x}", HostRandom.next_u64(), HostRandom.next_u64());
        let address = format!("http://{}/{token}/", listener.local_addr()?);
        let looks = Looks::new(cluster);
        let subject = Arc::new(Subject { token, looks, board, hand });
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, subject));
        Ok(LivePage { address, _acceptor: acceptor })
    }
}

async fn accept(listener: TcpListener, subject: Arc<Subject>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // Dropped with this task, so that no connection outlives the page.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let subject = Arc::clone(&subject);
        connections.spawn(async move {
            // A browser that does not read its answer asks again.
            let _ = timeout(CONNECTION_WAIT, answer_one(stream, &subject)).await;
            drop(place);
        });
    }
}

async fn answer_one(stream: TcpStream, subject: &Subject) {
    let answer = service_fn(async |request| Ok::<_, Infallible>(subject.answer(&request).await));
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .max_buf_size(REQUEST_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), answer);
    // The browser has gone.
    let _ = served.await;
}

impl Subject {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        match gate::wish(request, &self.token) {
            Ok(Wish::Page) => self.page(),
            Ok(Wish::Now) => {
                let look = self.looks.latest().await;
                respond(StatusCode::OK, HTML, sections::html(&look, &self.board))
            }
            Ok(Wish::Strike(fault, target)) => match &self.hand {
                Some(hand) => respond(StatusCode::OK, TEXT, hand.strike(fault, target).await),
                None => no_buttons(),
            },
            Ok(Wish::Heal) => match &self.hand {
                Some(hand) => respond(StatusCode::OK, TEXT, hand.heal()),
                None => no_buttons(),
            },
            Err((status, why)) => respond(status, TEXT, why.to_owned()),
        }
    }

    fn page(&self) -> Response<Full<Bytes>> {
        let nonce = format!("{:016x}", HostRandom.next_u64());
        let controls = self.hand.as_ref().map(Hand::controls).unwrap_or_default();
        let page = PAGE.replace("STYLE", STYLE).replace("NONCE", &nonce);
        let mut response = respond(StatusCode::OK, HTML, page.replace("CONTROLS", &controls));
        // Nothing from elsewhere, no script but the page's own, and no place in other pages.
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

fn no_buttons() -> Response<Full<Bytes>> {
    respond(StatusCode::FORBIDDEN, TEXT, "faults come from the plan here\n".to_owned())
}

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

fn respond(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers: [(HeaderName, &'static str); 4] = [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
