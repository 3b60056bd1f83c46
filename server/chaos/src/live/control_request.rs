//! Parses the requests of the control interface. `docs/dev.md` describes them.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_system::duration::parse_duration;
use hyper::{Method, StatusCode};

use super::response::HttpError;
use crate::fault::Fault;
use crate::trigger_point::TriggerPoint;

const WAIT_DEFAULT: Duration = Duration::from_secs(60);
/// The longest fault, and the longest wait.
const DURATION_MAX: Duration = Duration::from_secs(3600);

#[derive(PartialEq, Eq, Debug)]
pub enum ControlRequest {
    Cluster,
    Status,
    Faults,
    Events,
    File { path: String },
    Wait { time_limit: Duration },
    Inject(FaultRequest),
    Heal,
}

#[derive(PartialEq, Eq, Debug)]
pub struct FaultRequest {
    pub fault: Fault,
    /// As it was written. None for the node that serves clients.
    pub node: Option<String>,
    /// Counted from now. None for the earliest moment.
    pub point: Option<TriggerPoint>,
    pub duration: Option<Duration>,
}

impl ControlRequest {
    /// `route` is the path below the token.
    pub fn parse(method: &Method, route: &str, query: &str) -> Result<ControlRequest, HttpError> {
        let mut parameters = QueryParameters::parse(query)?;
        let request = match (method.as_str(), route, route.strip_prefix("faults/")) {
            ("GET", "cluster", _) => ControlRequest::Cluster,
            ("GET", "status", _) => ControlRequest::Status,
            ("GET", "faults", _) => ControlRequest::Faults,
            ("GET", "events", _) => ControlRequest::Events,
            ("GET", "file", _) => {
                let missing = || HttpError::bad_request("name a file of the share: file?path=NAME");
                ControlRequest::File { path: parameters.take("path").ok_or_else(missing)? }
            }
            ("GET", "wait", _) => ControlRequest::Wait {
                time_limit: parameters.take_duration("timeout")?.unwrap_or(WAIT_DEFAULT),
            },
            ("POST", "heal", _) => ControlRequest::Heal,
            ("POST", _, Some(name)) => ControlRequest::Inject(parse_fault(name, &mut parameters)?),
            _ => {
                return Err(HttpError::new(
                    StatusCode::NOT_FOUND,
                    "there is no such request; there are POST faults/NAME, POST heal, and GET wait, status, \
                     events, file, faults and cluster",
                ));
            }
        };
        parameters.refuse_unused()?;
        Ok(request)
    }
}

fn parse_fault(name: &str, parameters: &mut QueryParameters) -> Result<FaultRequest, HttpError> {
    let fault = Fault::from_name(name).map_err(|_| {
        let names = Fault::ALL.map(Fault::name).join(", ");
        HttpError::bad_request(format!("there is no fault {name:?}; there are {names}"))
    })?;
    let point = parameters.take("on").map(|text| text.parse::<TriggerPoint>());
    let point = point.transpose().map_err(HttpError::bad_request)?;
    if let Some(point) = point.filter(|point| !fault.can_begin_with(point.message)) {
        return Err(HttpError::bad_request(format!("{fault} cannot begin with {}", point.message)));
    }
    let duration = match fault.default_duration() {
        Some(_) => parameters.take_duration("lasts")?,
        None => None,
    };
    let node = if fault.has_target() { parameters.take("node") } else { None };
    Ok(FaultRequest { fault, node, point, duration })
}

/// The parameters that a request has, and those that it could have.
struct QueryParameters {
    unused: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

impl QueryParameters {
    fn parse(query: &str) -> Result<QueryParameters, HttpError> {
        let mut unused = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            if unused.insert(name.clone(), value).is_some() {
                return Err(HttpError::bad_request(format!(
                    "the parameter {name:?} is given twice"
                )));
            }
        }
        Ok(QueryParameters { unused, known: Vec::new() })
    }

    fn take(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        self.unused.remove(name)
    }

    fn take_duration(&mut self, name: &'static str) -> Result<Option<Duration>, HttpError> {
        let Some(text) = self.take(name) else { return Ok(None) };
        match parse_duration(&text).filter(|duration| *duration <= DURATION_MAX) {
            None => Err(HttpError::bad_request(format!(
                "{name}: write a time of at most 1h, such as 1.5s or 200ms"
            ))),
            duration => Ok(duration),
        }
    }

    /// A misspelt parameter must not make a test pass with another fault than it has asked for.
    fn refuse_unused(self) -> Result<(), HttpError> {
        let Some(name) = self.unused.keys().next() else { return Ok(()) };
        let known = if self.known.is_empty() { "none".to_owned() } else { self.known.join(", ") };
        Err(HttpError::bad_request(format!(
            "this request has no parameter {name:?}; it has {known}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(route: &str, query: &str) -> Result<ControlRequest, String> {
        ControlRequest::parse(&Method::POST, route, query).map_err(|error| error.message)
    }

    #[test]
    fn a_fault_has_a_node_a_moment_and_a_duration() {
        let request = FaultRequest {
            fault: Fault::Freeze,
            node: Some("leader".to_owned()),
            point: Some("write:2".parse().unwrap()),
            duration: Some(Duration::from_millis(1500)),
        };
        let parsed = post("faults/freeze", "node=leader&on=write%3A2&lasts=1.5s");
        assert_eq!(parsed, Ok(ControlRequest::Inject(request)));
    }

    #[test]
    fn a_wrong_request_is_answered_by_the_valid_ones() {
        for (route, query, answer) in [
            ("faults/crahs", "", "crash, freeze, restart"),
            ("faults/crash", "lasts=1s", "no parameter \"lasts\"; it has on, node"),
            ("faults/reset", "node=1", "it has on"),
            ("faults/crash", "on=wirte", "did you mean \"write\""),
            ("faults/break-late", "on=write", "cannot begin with write"),
            ("faults/disk-full", "lasts=9999999999h", "at most 1h"),
            ("faults/crash", "node=1&node=2", "given twice"),
            ("heal", "all", "it has none"),
            ("status", "", "POST heal"),
        ] {
            let message = post(route, query).unwrap_err();
            assert!(message.contains(answer), "{route}?{query}: {message}");
        }
    }

    #[test]
    fn only_a_post_changes_anything() {
        for method in [Method::GET, Method::HEAD, Method::PUT, Method::OPTIONS] {
            for route in ["heal", "faults/crash"] {
                assert!(ControlRequest::parse(&method, route, "").is_err());
            }
        }
    }
}
