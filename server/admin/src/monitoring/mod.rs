//! The HTTP endpoint for monitoring systems and load balancers, enabled by the `[metrics]` section.
//!
//! A stalled client occupies one of a few connection slots for some seconds, and delays nothing
//! else.

mod page;
mod takeovers;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use holdfast_host::config::MetricsSettings;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use subtle::ConstantTimeEq;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::service::AdminService;
pub use page::LogLatencies;
pub use takeovers::measure_takeovers;

/// Maximum concurrent connections. Further ones wait in the listen backlog.
const CONNECTIONS_MAX: usize = 8;
/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection, which disconnects a client that does not read its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay after `bind` or `accept` has failed.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum bytes of a request's header.
const REQUEST_BYTES_MAX: usize = 8_192;

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// Starts the endpoint if it is configured. The task runs until the process exits.
pub fn spawn(settings: Option<&MetricsSettings>, service: &Arc<AdminService>) {
    if let Some(settings) = settings {
        tokio::spawn(serve(settings.clone(), service.clone()));
    }
}

/// Serves requests until the process exits. Errors are logged and never stop the node.
async fn serve(settings: MetricsSettings, service: Arc<AdminService>) {
    let settings = Arc::new(settings);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let listener = listen(&settings).await;
    loop {
        let Ok(permit) = slots.clone().acquire_owned().await else { return };
        let (stream, _) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "metrics: cannot accept a connection");
                sleep(LISTEN_RETRY_DELAY).await;
                continue;
            }
        };
        let settings = settings.clone();
        let service = service.clone();
        tokio::spawn(async move {
            if timeout(CONNECTION_TIMEOUT, serve_connection(stream, &settings, &service))
                .await
                .is_err()
            {
                tracing::debug!("metrics: a client did not read its answer in time");
            }
            drop(permit);
        });
    }
}

async fn listen(settings: &MetricsSettings) -> TcpListener {
    loop {
        match TcpListener::bind(settings.listen).await {
            Ok(listener) => {
                tracing::info!(address = %settings.listen, "serving metrics");
                return listener;
            }
            Err(error) => {
                tracing::warn!(address = %settings.listen, %error, "metrics.listen cannot be used");
                sleep(LISTEN_RETRY_DELAY).await;
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, settings: &MetricsSettings, service: &AdminService) {
    let handler = service_fn(async |request| {
        Ok::<_, Infallible>(handle_request(&request, &settings.token, service).await)
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), handler);
    if let Err(error) = served.await {
        tracing::debug!(%error, "metrics: a connection failed");
    }
}

async fn handle_request(
    request: &Request<Incoming>,
    token: &str,
    service: &AdminService,
) -> Response<Full<Bytes>> {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return text_response(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported\n");
    }
    let is_authorized = has_valid_token(request.headers().get(AUTHORIZATION), token);
    match request.uri().path() {
        "/health/live" => text_response(StatusCode::OK, "live\n"),
        "/health/ready" if service.is_ready() => text_response(StatusCode::OK, "ready\n"),
        "/health/ready" => text_response(StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
        "/metrics" if is_authorized => match page::render(service).await {
            Ok(page) => respond(StatusCode::OK, page::CONTENT_TYPE, page),
            Err(error) => {
                text_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{}\n", error.message()))
            }
        },
        "/metrics" => {
            let mut refused =
                text_response(StatusCode::UNAUTHORIZED, "the token is missing or wrong\n");
            refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            refused
        }
        _ => text_response(StatusCode::NOT_FOUND, "try /metrics, /health/live or /health/ready\n"),
    }
}

/// True if a request carries `Authorization: Bearer TOKEN`.
fn has_valid_token(header: Option<&HeaderValue>, token: &str) -> bool {
    let sent = header.and_then(|header| header.as_bytes().strip_prefix(b"Bearer "));
    sent.is_some_and(|sent| sent.ct_eq(token.as_bytes()).into())
}

fn text_response(status: StatusCode, body: &str) -> Response<Full<Bytes>> {
    respond(status, PLAIN_TEXT, body.to_owned())
}

fn respond(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_opens_the_metrics() {
        let token = "0123456789abcdef";
        let is_valid =
            |text: &'static str| has_valid_token(Some(&HeaderValue::from_static(text)), token);
        assert!(is_valid("Bearer 0123456789abcdef"));
        for wrong in
            ["Bearer 0123456789abcde", "Bearer ", "Basic 0123456789abcdef", "0123456789abcdef"]
        {
            assert!(!is_valid(wrong), "{wrong}");
        }
        assert!(!has_valid_token(None, token));
    }
}
