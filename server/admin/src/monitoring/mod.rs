//! The HTTP endpoint for monitoring systems and load balancers, enabled by the `[metrics]` section.

mod page;
mod takeovers;

use std::sync::Arc;

use holdfast_host::config::MetricsSettings;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};
use subtle::ConstantTimeEq;

use super::http::{self, respond, text_response};
use super::service::AdminService;
pub use page::LogMetrics;
pub use takeovers::measure_takeovers;

const CONNECTIONS_MAX: usize = 32;

/// Starts the endpoint if it is configured. The task runs until the process exits.
pub fn spawn(settings: Option<&MetricsSettings>, service: &Arc<AdminService>) {
    let Some(settings) = settings.cloned() else { return };
    let service = service.clone();
    tokio::spawn(http::listen(
        service.clone(),
        "metrics",
        settings.listen,
        CONNECTIONS_MAX,
        move |stream, _, mark| {
            let token = settings.token.clone();
            let service = service.clone();
            async move {
                http::serve_request(stream, mark, |request| {
                    handle_request(request, &token, &service)
                })
                .await
            }
        },
    ));
}

async fn handle_request(
    request: Request<Incoming>,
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
