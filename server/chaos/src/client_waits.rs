//! Measures how long the clients of the proxy wait for service, also across lost connections.
//!
//! A wait begins with a request, and ends with the next response that serves the client. If the connection is lost before,
//! the wait passes to the first new connection that is served, and then counts from the last response on the old one.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A client that is silent for longer after a response has not been waiting.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// A client that does not try again within this time after a refusal or a lost connection has given up.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// What a response means for its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResponseKind {
    /// The request is decided, with success or with an ordinary error.
    Service { is_write: bool },
    /// The client has an open back. The request that it had to interrupt may still follow.
    Reclaim,
    /// A step towards a session and a tree connect.
    Logon,
    /// The client has to try again.
    Refusal,
}

/// A wait that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientPause {
    pub since: Instant,
    /// The wait has begun on another connection.
    pub has_reconnected: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientActivity {
    /// A request has no response yet.
    Asking,
    /// A request until this time continues the wait.
    Refused { until: Instant },
    /// A request until this time continues the client's work.
    Quiet { until: Instant },
}

struct ConnectionWait {
    connected_at: Instant,
    activity: ClientActivity,
    waiting_since: Option<Instant>,
    /// The last service, unless the client has been idle since.
    served_at: Option<Instant>,
    /// The client may have come here from a lost connection, and has not been served yet.
    is_attempt: bool,
    has_reconnected: bool,
}

/// The wait of a client that has no connection.
struct InterruptedWait {
    since: Instant,
    /// A connection that is made later belongs to other work.
    until: Instant,
}

#[derive(Default)]
pub struct ClientWaits {
    connections: BTreeMap<u64, ConnectionWait>,
    interrupted: Vec<InterruptedWait>,
}

impl ClientWaits {
    pub fn on_connect(&mut self, connection: u64, now: Instant) {
        let wait = ConnectionWait {
            connected_at: now,
            activity: ClientActivity::Quiet { until: now + IDLE_AFTER },
            waiting_since: Some(now),
            served_at: None,
            is_attempt: true,
            has_reconnected: false,
        };
        self.connections.insert(connection, wait);
    }

    /// No node accepts the connection yet, which keeps all clients without a connection waiting.
    pub fn on_no_node(&mut self, connection: u64, now: Instant) {
        self.on_request(connection, now);
        self.prolong(now, now + RETRY_WINDOW);
    }

    pub fn on_request(&mut self, connection: u64, now: Instant) {
        let Some(wait) = self.connections.get_mut(&connection) else { return };
        if let ClientActivity::Refused { until } | ClientActivity::Quiet { until } = wait.activity
            && now > until
        {
            wait.waiting_since = None;
            wait.served_at = None;
            wait.is_attempt &= now <= until + RETRY_WINDOW;
            wait.has_reconnected = false;
        }
        wait.activity = ClientActivity::Asking;
        wait.waiting_since.get_or_insert(now);
    }

    /// `is_last` says that no other request of the connection waits for its response.
    pub fn on_response(
        &mut self,
        connection: u64,
        kind: ResponseKind,
        is_last: bool,
        now: Instant,
    ) -> Option<ClientPause> {
        let wait = self.connections.get_mut(&connection)?;
        wait.activity = match kind {
            _ if !is_last => ClientActivity::Asking,
            ResponseKind::Refusal => ClientActivity::Refused { until: now + RETRY_WINDOW },
            _ => ClientActivity::Quiet { until: now + IDLE_AFTER },
        };
        if matches!(kind, ResponseKind::Logon | ResponseKind::Refusal) {
            return None;
        }
        if std::mem::take(&mut wait.is_attempt) {
            let is_continued = |earlier: &InterruptedWait| {
                (earlier.since..=earlier.until).contains(&wait.connected_at)
            };
            if let Some(index) = self.interrupted.iter().position(is_continued) {
                wait.waiting_since = Some(self.interrupted.remove(index).since);
                wait.has_reconnected = true;
            }
        }
        let pause =
            ClientPause { since: wait.waiting_since?, has_reconnected: wait.has_reconnected };
        if kind != ResponseKind::Reclaim {
            wait.waiting_since = (!is_last).then_some(now);
            wait.served_at = Some(now);
            wait.has_reconnected = false;
        }
        Some(pause)
    }

    /// `is_lost` is false if the client has closed the connection itself.
    pub fn on_disconnect(&mut self, connection: u64, is_lost: bool, now: Instant) {
        let Some(wait) = self.connections.remove(&connection) else { return };
        let until = match wait.activity {
            ClientActivity::Asking => now + RETRY_WINDOW,
            ClientActivity::Refused { until } => until,
            ClientActivity::Quiet { until } if is_lost && now <= until => now + RETRY_WINDOW,
            ClientActivity::Quiet { .. } => return,
        };
        if wait.is_attempt && self.prolong(wait.connected_at, until) {
            return;
        }
        let attempts = self.connections.values().filter(|other| other.is_attempt);
        let earliest_attempt = attempts.map(|other| other.connected_at).min().unwrap_or(now);
        self.interrupted.retain(|earlier| earlier.until >= earliest_attempt);
        if let Some(since) = wait.served_at.or(wait.waiting_since) {
            self.interrupted.push(InterruptedWait { since, until });
        }
    }

    /// Prolongs the interrupted waits that a connection of this time could continue. False if there is none.
    fn prolong(&mut self, connected_at: Instant, until: Instant) -> bool {
        let mut is_found = false;
        for wait in self.interrupted.iter_mut().filter(|wait| wait.until >= connected_at) {
            wait.until = wait.until.max(until);
            is_found = true;
        }
        is_found
    }

    /// No later connection continues the work of an earlier one.
    pub fn forget_interrupted(&mut self) {
        self.interrupted.clear();
    }

    /// The beginning of the longest wait that has not ended.
    pub fn waiting_since(&self, now: Instant) -> Option<Instant> {
        let is_waiting = |wait: &&ConnectionWait| match wait.activity {
            ClientActivity::Asking => true,
            ClientActivity::Refused { until } => now <= until,
            ClientActivity::Quiet { .. } => false,
        };
        let connected = self.connections.values().filter(is_waiting);
        let interrupted = self.interrupted.iter().filter(|wait| now <= wait.until);
        connected
            .filter_map(|wait| wait.waiting_since)
            .chain(interrupted.map(|wait| wait.since))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays steps such as `1.5 ask 1`, with a time and a connection. Returns the longest pause in milliseconds.
    fn longest_pause(steps: &str) -> u128 {
        let start = Instant::now();
        let mut waits = ClientWaits::default();
        let mut longest = Duration::ZERO;
        for step in steps.split(", ") {
            let [time, action, connection] = step.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{step}")
            };
            let now = start + Duration::from_millis((time.parse::<f64>().unwrap() * 1e3) as u64);
            let connection = connection.parse().unwrap();
            let mut exchange = |kind| {
                waits.on_request(connection, now);
                let pause = waits.on_response(connection, kind, true, now);
                longest = longest.max(pause.map_or(Duration::ZERO, |pause| now - pause.since));
            };
            match action {
                "served" => exchange(ResponseKind::Service { is_write: true }),
                "reclaimed" => exchange(ResponseKind::Reclaim),
                "refused" => exchange(ResponseKind::Refusal),
                "connect" => waits.on_connect(connection, now),
                "ask" => waits.on_request(connection, now),
                "lost" | "close" => waits.on_disconnect(connection, action == "lost", now),
                _ => panic!("{step}"),
            }
        }
        longest.as_millis()
    }

    #[test]
    fn a_pause_is_the_time_for_which_one_client_has_waited() {
        for (steps, expected) in [
            ("30 served 1, 30.5 served 1", 0),
            ("1 ask 1, 3 served 1", 2000),
            ("1 refused 1, 3 refused 1, 4 served 1", 3000),
            ("1 refused 1, 30 served 1", 0),
            // Another client is served meanwhile.
            ("0 connect 2, 1 ask 1, 1.5 served 2, 3 served 1", 2000),
            // A busy client waits from its last response on, and an idle one from its return.
            ("0.25 lost 1, 0.5 connect 2, 1 served 2", 1000),
            ("0.25 lost 1, 2 connect 2, 4 served 2", 4000),
            ("10 lost 1, 11 connect 2, 11.5 served 2", 500),
            ("0.25 lost 1, 30 connect 2, 30.5 served 2", 500),
            ("0.25 close 1, 0.5 connect 2, 1 served 2", 500),
            ("0.25 ask 1, 0.5 lost 1, 30 connect 2, 30.5 served 2", 500),
            // Neither a failed attempt nor a reclaim ends the wait.
            (
                "0.25 ask 1, 2 close 1, 6 connect 2, 6 refused 2, 6 close 2, 9 connect 3, 9 served 3",
                9000,
            ),
            ("0.25 lost 1, 0.5 connect 2, 1 reclaimed 2, 1 ask 2, 4 served 2", 4000),
            // A probe of the port is no client.
            ("0.25 ask 1, 1 lost 1, 5 connect 2, 5 close 2, 9 connect 3, 9 served 3", 0),
        ] {
            assert_eq!(
                longest_pause(&format!("0 connect 1, 0 served 1, {steps}")),
                expected,
                "{steps}"
            );
        }
    }
}
