//! Authorizes requests to the live page and the control interface. Every request needs the secret
//! token in its path, and none may come from a foreign web page.

use hyper::header::{HOST, ORIGIN};
use hyper::{Request, StatusCode};
use subtle::ConstantTimeEq;

use super::response::HttpError;

/// Decides which requests may use the live page and the control interface.
pub struct AccessPolicy {
    pub token: String,
    /// True if the page listens only on loopback. Otherwise any name may lead to it.
    pub is_local: bool,
}

impl AccessPolicy {
    /// Returns the path of the request below the token.
    ///
    /// The check of `Host` prevents DNS rebinding, and that of `Origin` cross-site requests. Scripts
    /// in a browser can set neither header, and other programs send no `Origin`.
    pub fn authorize<'r, B>(&self, request: &'r Request<B>) -> Result<&'r str, HttpError> {
        let header =
            |name| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header(HOST).unwrap_or_default();
        if self.is_local && !is_loopback(host) {
            return Err(HttpError::new(
                StatusCode::FORBIDDEN,
                "this page is for this machine only",
            ));
        }
        let path = request.uri().path().trim_start_matches('/');
        let is_token = |sent: &str| bool::from(sent.as_bytes().ct_eq(self.token.as_bytes()));
        let Some((_, route)) = path.split_once('/').filter(|(sent, _)| is_token(sent)) else {
            return Err(HttpError::new(
                StatusCode::NOT_FOUND,
                "use the whole address that was printed, with its token",
            ));
        };
        if header(ORIGIN).is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
            return Err(HttpError::new(
                StatusCode::FORBIDDEN,
                "other web pages may not use this one",
            ));
        }
        Ok(route)
    }
}

fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    name == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST_NAME: &str = "127.0.0.1:4000";
    const PATH: &str = "/0123456789abcdef/heal";

    fn route(is_local: bool, path: &str, host: &str, origin: Option<&str>) -> Result<String, u16> {
        let mut request = Request::post(path).header(HOST, host);
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        let policy = AccessPolicy { token: "0123456789abcdef".to_owned(), is_local };
        let request = request.body(()).unwrap();
        policy.authorize(&request).map(str::to_owned).map_err(|error| error.status.as_u16())
    }

    #[test]
    fn every_request_needs_the_token() {
        for is_local in [true, false] {
            assert_eq!(route(is_local, PATH, HOST_NAME, None).unwrap(), "heal");
            for path in ["/", "/heal", "//heal", "/0123456789abcde/heal", "/0123456789abcdef"] {
                assert_eq!(route(is_local, path, HOST_NAME, None), Err(404), "{path}");
            }
        }
    }

    #[test]
    fn a_page_on_loopback_answers_to_no_other_name() {
        for host in ["localhost:4000", "[::1]:4000"] {
            assert!(route(true, PATH, host, None).is_ok(), "{host}");
        }
        for host in ["evil.example:4000", "127.0.0.1.evil.example", ""] {
            assert_eq!(route(true, PATH, host, None), Err(403), "{host}");
        }
        assert!(route(false, PATH, "lab.example:4000", None).is_ok());
    }

    #[test]
    fn no_other_web_page_changes_anything() {
        for is_local in [true, false] {
            assert!(route(is_local, PATH, HOST_NAME, Some("http://127.0.0.1:4000")).is_ok());
            for origin in [
                "",
                "null",
                "https://evil.example",
                "http://127.0.0.1:8080",
                "http://localhost:4000",
            ] {
                assert_eq!(route(is_local, PATH, HOST_NAME, Some(origin)), Err(403), "{origin}");
            }
        }
    }
}
