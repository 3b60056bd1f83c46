//! The responses of the live page and the control interface.

use std::fmt::Display;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{
    CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use serde_json::{Value, json};

pub type HttpResponse = Response<Full<Bytes>>;

/// Why a request was not carried out.
#[derive(Debug)]
pub struct HttpError {
    pub status: StatusCode,
    pub message: String,
}

impl HttpError {
    pub fn new(status: StatusCode, message: impl Display) -> HttpError {
        HttpError { status, message: message.to_string() }
    }

    pub fn bad_request(message: impl Display) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, message)
    }

    /// The cluster is not in the state that the request needs.
    pub fn conflict(message: impl Display) -> HttpError {
        HttpError::new(StatusCode::CONFLICT, message)
    }

    pub fn into_response(self) -> HttpResponse {
        let mut response = json_response(&json!({ "error": self.message }));
        *response.status_mut() = self.status;
        response
    }
}

pub fn json_response(body: &Value) -> HttpResponse {
    respond("application/json; charset=utf-8", format!("{body}\n"))
}

pub fn html_response(body: String) -> HttpResponse {
    respond("text/html; charset=utf-8", body)
}

fn respond(content_type: &'static str, body: String) -> HttpResponse {
    let mut response = Response::new(Full::new(Bytes::from(body)));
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
