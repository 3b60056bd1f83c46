//! Authorizes requests to the live page. Every request needs the secret token in its path; a POST
//! must also come from the page's own origin.

use holdfast_proto::types::NodeId;
use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request, StatusCode};
use subtle::ConstantTimeEq;

use crate::fault::Fault;
use crate::scheduled_fault::FaultTarget;

/// An authorized request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PageRequest {
    /// The page.
    Page,
    /// The parts of the page that change.
    Sections,
    /// Injects a fault. The target applies to node faults.
    InjectFault(Fault, FaultTarget),
    /// Undoes all faults.
    Heal,
}

/// Why a request is refused.
pub type HttpRejection = (StatusCode, &'static str);

/// Authorizes and parses a request. `token` must be the first segment of the path.
///
/// The check of `Host` prevents DNS rebinding, and that of `Origin` cross-site requests. Scripts
/// cannot set either header.
pub fn authorize<B>(request: &Request<B>, token: &str) -> Result<PageRequest, HttpRejection> {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let host = header(HOST).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    if !["127.0.0.1", "localhost"].contains(&name) {
        return Err((StatusCode::FORBIDDEN, "this page is for browsers on this machine\n"));
    }
    let unknown = Err((StatusCode::NOT_FOUND, "open the whole address that was printed\n"));
    let path = request.uri().path().trim_start_matches('/');
    let Some((sent_token, route)) = path.split_once('/') else { return unknown };
    if !bool::from(sent_token.as_bytes().ct_eq(token.as_bytes())) {
        return unknown;
    }
    match (request.method(), route) {
        (&Method::GET, "") => return Ok(PageRequest::Page),
        (&Method::GET, "now") => return Ok(PageRequest::Sections),
        (&Method::POST, _) => {}
        (&Method::GET, _) => return unknown,
        _ => return Err((StatusCode::METHOD_NOT_ALLOWED, "only GET and POST are supported\n")),
    }
    if header(ORIGIN).and_then(|origin| origin.strip_prefix("http://")) != Some(host) {
        return Err((StatusCode::FORBIDDEN, "only the page itself may change anything\n"));
    }
    let requested = match route.strip_prefix("faults/") {
        Some(name) => Fault::from_name(name).ok().zip(parse_target(request.uri().query())),
        None if route == "heal" => return Ok(PageRequest::Heal),
        None => None,
    };
    match requested {
        Some((fault, target)) => Ok(PageRequest::InjectFault(fault, target)),
        None => Err((StatusCode::BAD_REQUEST, "there is no such fault or node\n")),
    }
}

/// Reads `node=serving`, `node=leader` or `node=2`.
fn parse_target(query: Option<&str>) -> Option<FaultTarget> {
    match query.map_or("serving", |query| query.strip_prefix("node=").unwrap_or_default()) {
        "serving" => Some(FaultTarget::Serving),
        "leader" => Some(FaultTarget::Leader),
        node => node.parse().ok().map(|node| FaultTarget::Node(NodeId(node))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";
    const HOST_NAME: &str = "127.0.0.1:4000";

    fn post(
        method: &str,
        path: &str,
        host: &str,
        origin: Option<&str>,
    ) -> Result<PageRequest, u16> {
        let mut request = Request::builder().method(method).uri(path).header(HOST, host);
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        authorize(&request.body(()).unwrap(), TOKEN).map_err(|(status, _)| status.as_u16())
    }

    #[test]
    fn the_page_can_be_read_by_those_who_know_its_address() {
        let read = |path: &str, host| post("GET", path, host, None);
        assert_eq!(read("/0123456789abcdef/", HOST_NAME), Ok(PageRequest::Page));
        assert_eq!(read("/0123456789abcdef/now", "localhost:4000"), Ok(PageRequest::Sections));
        for path in ["/", "/now", "//now", "/0123456789abcde/now", "/0123456789abcdef"] {
            assert_eq!(read(path, HOST_NAME), Err(404), "{path}");
        }
        for host in ["evil.example:4000", "127.0.0.1.evil.example", ""] {
            assert_eq!(read("/0123456789abcdef/now", host), Err(403), "{host}");
        }
    }

    #[test]
    fn only_the_page_itself_changes_anything() {
        let path = "/0123456789abcdef/faults/crash?node=2";
        let injection = PageRequest::InjectFault(Fault::Crash, FaultTarget::Node(NodeId(2)));
        assert_eq!(post("POST", path, HOST_NAME, Some("http://127.0.0.1:4000")), Ok(injection));
        for origin in [
            None,
            Some("null"),
            Some("https://evil.example"),
            Some("http://127.0.0.1:8080"),
            Some("http://localhost:4000"),
        ] {
            assert_eq!(post("POST", path, HOST_NAME, origin), Err(403), "{origin:?}");
        }
        for method in ["GET", "HEAD", "PUT", "OPTIONS"] {
            assert!(post(method, path, HOST_NAME, Some("http://127.0.0.1:4000")).is_err());
        }
        let post = |path| post("POST", path, HOST_NAME, Some("http://127.0.0.1:4000"));
        assert_eq!(post("/0123456789abcdef/heal"), Ok(PageRequest::Heal));
        assert_eq!(post("/0123456789abcdef/faults/crash?node=x"), Err(400));
        assert_eq!(post("/0123456789abcdef/faults/earthquake"), Err(400));
        assert_eq!(post("/x/heal"), Err(404));
    }
}
