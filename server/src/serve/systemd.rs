//! Notifies systemd, or another service manager, of readiness, liveness and shutdown
//! (`sd_notify(3)`).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_admin::AdminService;
use holdfast_admin::health::{Health, HealthState, assess, has_quorum};
use holdfast_admin::pb;
use holdfast_admin::pb::admin_server::Admin;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::service_manager::{NotifySocket, watchdog_timeout};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;

/// How often the status line of a node that serves is renewed.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the status line of a starting node is renewed.
const STARTUP_STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// How often a starting node is checked for whether it serves.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout extension that each message of a starting or stopping node requests.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);
/// How long a stopping node keeps extending its timeout. After that, systemd's own timeout applies.
const STOP_DURATION_MAX: Duration = Duration::from_secs(300);

/// Sends notifications to the service manager, if there is one.
#[derive(Clone, Default)]
pub struct SystemdNotifier {
    socket: Option<Arc<NotifySocket>>,
    /// When the shutdown was requested.
    stop_requested_at: Arc<OnceLock<Instant>>,
}

impl SystemdNotifier {
    pub fn from_environment() -> SystemdNotifier {
        let socket = NotifySocket::from_environment().map(Arc::new);
        SystemdNotifier { socket, ..SystemdNotifier::default() }
    }

    /// Starts the notification tasks, which run until the process exits. `cluster` is Raft's
    /// runtime, once it runs.
    pub fn start(&self, admin: &Arc<AdminService>, cluster: &Arc<OnceLock<Handle>>) {
        let Some(socket) = &self.socket else { return };
        if let Some(period) = watchdog_timeout() {
            tokio::spawn(keep_alive(socket.clone(), period / 2, cluster.clone()));
        }
        tokio::spawn(report_state(socket.clone(), admin.clone(), self.stop_requested_at.clone()));
    }

    /// Reports that the node starts to drain and will then exit.
    pub fn notify_stopping(&self) {
        let Some(socket) = &self.socket else { return };
        let _ = self.stop_requested_at.set(Instant::now());
        socket.send("STOPPING=1\nSTATUS=Hands its clients over to other nodes, then ends");
    }
}

/// Sends a keep-alive in each interval in which both runtimes have run a task.
async fn keep_alive(socket: Arc<NotifySocket>, interval: Duration, cluster: Arc<OnceLock<Handle>>) {
    loop {
        // Fails only when the runtime ends, and the process with it.
        let _ = Handle::current().spawn(async {}).await;
        if let Some(cluster) = cluster.get() {
            let _ = cluster.spawn(async {}).await;
        }
        socket.send("WATCHDOG=1");
        sleep(interval).await;
    }
}

/// Reports readiness when the node first serves clients, and a status line whenever it changes.
async fn report_state(
    socket: Arc<NotifySocket>,
    admin: Arc<AdminService>,
    stopping: Arc<OnceLock<Instant>>,
) {
    let mut was_ready = false;
    let mut last_summary = String::new();
    loop {
        let status = admin.status(Request::new(pb::StatusRequest {})).await;
        let status = status.map(|status| summarize(status.get_ref(), HostClock.wall()));
        let (is_up, summary) = status.unwrap_or_else(|error| (false, error.message().to_owned()));
        if let Some(since) = stopping.get() {
            return extend_stop_timeout(&socket, *since).await;
        }
        let message =
            notify_message(was_ready, is_up, (summary != last_summary).then_some(&summary));
        if !message.is_empty() && socket.send(&message) {
            was_ready |= is_up;
            last_summary = summary;
        }
        let due = async {
            while stopping.get().is_none() && (was_ready || !admin.is_ready()) {
                sleep(READY_POLL_INTERVAL).await;
            }
        };
        let interval = if was_ready { STATUS_INTERVAL } else { STARTUP_STATUS_INTERVAL };
        let _ = timeout(interval, due).await;
    }
}

/// Builds a notification. `changed_summary` is the status line, if it has changed.
fn notify_message(was_ready: bool, is_up: bool, changed_summary: Option<&String>) -> String {
    let mut lines = Vec::new();
    match (was_ready, is_up) {
        (false, true) => lines.push("READY=1".to_owned()),
        // The node may wait for its storage or for other nodes as long as they take.
        (false, false) => lines.push(extend_timeout_message()),
        (true, _) => {}
    }
    lines.extend(changed_summary.map(|summary| format!("STATUS={}", summary.replace('\n', " "))));
    lines.join("\n")
}

/// Asks for more time while the node drains.
async fn extend_stop_timeout(socket: &NotifySocket, since: Instant) {
    while since.elapsed() < STOP_DURATION_MAX {
        socket.send(&extend_timeout_message());
        sleep(TIMEOUT_EXTENSION / 10).await;
    }
}

fn extend_timeout_message() -> String {
    format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros())
}

/// Whether the node is up, and a one-line summary. `now` is the time since the Unix epoch.
fn summarize(status: &pb::StatusReply, now: Duration) -> (bool, String) {
    let node = status.node;
    let activity = match status {
        pb::StatusReply { arbiter: true, .. } => "Votes",
        pb::StatusReply { standby: true, .. } => "Stands by",
        _ => "Serves clients",
    };
    let Health { state, findings, .. } = assess(status, now);
    match state {
        // The start of an arbiter is complete when it votes, even if the servers have a problem.
        HealthState::Down => (status.arbiter && has_quorum(status), findings.join("; ")),
        HealthState::NeedsAttention => (
            true,
            format!("{activity} as node {node}, but needs attention: {}", findings.join("; ")),
        ),
        HealthState::Good => (true, format!("{activity} as node {node}")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use tempfile::TempDir;

    use super::*;

    #[test]
    fn an_arbiter_is_up_during_an_outage_of_the_servers() {
        let nodes = vec![pb::Node { id: 3, role: "arbiter".to_owned(), ..Default::default() }];
        let status =
            pb::StatusReply { node: 3, leader: 3, arbiter: true, nodes, ..Default::default() };
        assert_eq!(summarize(&status, Duration::ZERO), (true, "no node serves clients".to_owned()));
    }

    #[test]
    fn a_node_is_ready_once_it_serves() {
        let changed_summary = "node 1 waits\nfor volume 1".to_owned();
        assert_eq!(
            notify_message(false, false, Some(&changed_summary)),
            "EXTEND_TIMEOUT_USEC=30000000\nSTATUS=node 1 waits for volume 1"
        );
        assert_eq!(notify_message(false, true, None), "READY=1");
        assert_eq!(notify_message(true, true, None), "");
        assert_eq!(
            notify_message(true, false, Some(&changed_summary)),
            "STATUS=node 1 waits for volume 1"
        );
    }

    #[tokio::test]
    async fn a_blocked_runtime_sends_no_sign_of_life() {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        let socket = Arc::new(NotifySocket::open(path.as_os_str()).unwrap());
        let other = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let cluster = Arc::new(OnceLock::from(other.handle().clone()));
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        other.spawn(async move { blocked.recv() });
        let task = tokio::spawn(keep_alive(socket, Duration::from_millis(5), cluster));
        sleep(Duration::from_millis(50)).await;
        receiver.set_nonblocking(true).unwrap();
        assert!(receiver.recv(&mut [0; 64]).is_err(), "the cluster's runtime is blocked");
        drop(release);
        while receiver.recv(&mut [0; 64]).is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        task.abort();
        other.shutdown_background();
    }
}
