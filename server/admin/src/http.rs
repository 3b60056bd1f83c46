//! The HTTP server of the metrics page and the console: one request for each connection, and limits on all of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::AdminService;
use crate::connection_slots::{ConnectionSlots, RequestMark};

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection, which disconnects a client that does not read its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay after `bind` or `accept` has failed.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum bytes of a request's header.
const REQUEST_BYTES_MAX: usize = 8_192;

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

pub type HttpResponse = Response<Full<Bytes>>;

/// Why the console or the metrics page cannot be used, by the key of the configuration file. The node reports these to all members.
#[derive(Default)]
pub struct HttpTroubles(Mutex<BTreeMap<String, String>>);

impl HttpTroubles {
    /// True for the texts that [`HttpTroubles::all`] returns.
    pub(crate) fn includes(trouble: &str) -> bool {
        ["console.", "metrics."].iter().any(|section| trouble.starts_with(section))
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().iter().map(|(key, trouble)| format!("{key}: {trouble}")).collect()
    }

    /// Does nothing before the node has joined, so a trouble must be reported for as long as it lasts.
    pub(crate) fn report(service: &AdminService, key: &str, trouble: Option<String>) {
        let Ok(joined) = service.joined() else { return };
        let mut troubles = joined.http_troubles.0.lock();
        match trouble {
            Some(trouble) => troubles.insert(key.to_owned(), trouble),
            None => troubles.remove(key),
        };
    }
}

/// Serves connections until the process exits. Errors are logged and never stop the node.
///
/// `section` is that of the configuration file.
pub async fn listen<F>(
    service: Arc<AdminService>,
    section: &'static str,
    address: SocketAddr,
    connections_max: usize,
    serve: impl Fn(TcpStream, SocketAddr, RequestMark) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut slots = ConnectionSlots::new(connections_max);
    let key = format!("{section}.listen");
    let listener = loop {
        match TcpListener::bind(address).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%address, %error, "{key} cannot be used");
                let trouble = format!(
                    "{address} cannot be used: {error}. Free the port, or correct the address"
                );
                HttpTroubles::report(&service, &key, Some(trouble));
            }
        }
        sleep(LISTEN_RETRY_DELAY).await;
    };
    HttpTroubles::report(&service, &key, None);
    tracing::info!(%address, "serving {section}");
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "{section}: cannot accept a connection");
                sleep(LISTEN_RETRY_DELAY).await;
                continue;
            }
        };
        let serve_in_time = |mark| {
            timeout(CONNECTION_TIMEOUT, serve(stream, peer, mark)).map(move |served| {
                if served.is_err() {
                    tracing::debug!("{section}: a connection did not end in time");
                }
            })
        };
        slots.spawn(serve_in_time).await;
    }
}

pub async fn serve_request<F: Future<Output = HttpResponse>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mark: RequestMark,
    handle: impl Fn(Request<Incoming>) -> F,
) {
    let handler = service_fn(|request| {
        mark.set();
        handle(request).map(Ok::<_, !>)
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), handler);
    if let Err(error) = served.await {
        tracing::debug!(%error, "an HTTP connection failed");
    }
}

pub fn text_response(status: StatusCode, body: &str) -> HttpResponse {
    respond(status, PLAIN_TEXT, body.to_owned())
}

pub fn respond(status: StatusCode, content_type: &'static str, body: String) -> HttpResponse {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
