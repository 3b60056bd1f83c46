//! Reports to systemd, or another service manager that follows `sd_notify(3)`: whether the node serves clients, that
//! it is alive, and that it ends.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_admin::AdminService;
use holdfast_admin::pb;
use holdfast_admin::pb::admin_server::Admin;
use holdfast_cluster::ports::Clock;
use holdfast_host::clock::HostClock;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;

use crate::health;

/// How often the status line of a node that serves is renewed.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the status line of a starting node is renewed.
const START_INTERVAL: Duration = Duration::from_secs(1);
/// How often a starting node is checked for whether it serves.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time that systemd grants after each message of a node that still starts or ends.
const EXTENSION: Duration = Duration::from_secs(30);
/// How long a node may take to end in order. After that, systemd's own timeout counts.
const STOP_MAX: Duration = Duration::from_secs(300);

/// The socket on which the service manager receives messages.
struct Manager {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl Manager {
    /// `name` is the value of `$NOTIFY_SOCKET`: a path, or an abstract name after an `@`.
    fn at(name: &OsStr) -> io::Result<Manager> {
        let address = match name.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            [b'/', ..] => SocketAddr::from_pathname(name)?,
            _ => return Err(io::Error::other("neither a path nor an abstract name")),
        };
        let socket = UnixDatagram::unbound()?;
        // A service manager that does not read must not stop the node.
        socket.set_nonblocking(true)?;
        Ok(Manager { socket, address })
    }

    /// False if the message was not sent.
    fn send(&self, message: &str) -> bool {
        let sent = self.socket.send_to_addr(message.as_bytes(), &self.address);
        if let Err(error) = &sent {
            tracing::debug!(%error, "the service manager does not receive messages");
        }
        sent.is_ok()
    }
}

/// Reports of a process to its service manager. Silent if there is none.
#[derive(Clone, Default)]
pub struct Reports {
    manager: Option<Arc<Manager>>,
    /// When the node was asked to end.
    stopping: Arc<OnceLock<Instant>>,
}

impl Reports {
    /// Finds the service manager by `$NOTIFY_SOCKET`.
    pub fn from_environment() -> Reports {
        let manager = env::var_os("NOTIFY_SOCKET").and_then(|name| match Manager::at(&name) {
            Ok(manager) => Some(Arc::new(manager)),
            Err(error) => {
                tracing::warn!(?name, %error, "NOTIFY_SOCKET cannot be used");
                None
            }
        });
        Reports { manager, ..Reports::default() }
    }

    /// Begins to report. That ends with the process. `cluster` is the runtime of Raft, once it runs.
    pub fn begin(&self, admin: &Arc<AdminService>, cluster: &Arc<OnceLock<Handle>>) {
        let Some(manager) = &self.manager else { return };
        if let Some(period) = watchdog() {
            tokio::spawn(keep_alive(manager.clone(), period / 2, cluster.clone()));
        }
        tokio::spawn(report_state(manager.clone(), admin.clone(), self.stopping.clone()));
    }

    /// Reports that the node begins to drain, and then ends.
    pub fn stop(&self) {
        let Some(manager) = &self.manager else { return };
        let _ = self.stopping.set(Instant::now());
        manager.send("STOPPING=1\nSTATUS=Hands its clients over to other nodes, then ends");
    }
}

/// Time after which the service manager kills this process if it hears nothing. None if it waits for ever.
fn watchdog() -> Option<Duration> {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    let is_meant = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|micros| is_meant && *micros > 0).map(Duration::from_micros)
}

/// Sends a sign of life in each interval in which the node's runtimes have worked.
async fn keep_alive(manager: Arc<Manager>, interval: Duration, cluster: Arc<OnceLock<Handle>>) {
    loop {
        // Fails only when the runtime ends, and the process with it.
        let _ = Handle::current().spawn(async {}).await;
        if let Some(cluster) = cluster.get() {
            let _ = cluster.spawn(async {}).await;
        }
        manager.send("WATCHDOG=1");
        sleep(interval).await;
    }
}

/// Reports when the node serves clients for the first time, and what it does in one sentence.
async fn report_state(
    manager: Arc<Manager>,
    admin: Arc<AdminService>,
    stopping: Arc<OnceLock<Instant>>,
) {
    let mut was_ready = false;
    let mut told = String::new();
    loop {
        let status = admin.status(Request::new(pb::StatusRequest {})).await;
        let status = status.map(|status| health::sentence(status.get_ref(), HostClock.wall()));
        let (is_up, sentence) = status.unwrap_or_else(|error| (false, error.message().to_owned()));
        if let Some(since) = stopping.get() {
            return extend_stop(&manager, *since).await;
        }
        let message = message(was_ready, is_up, (sentence != told).then_some(&sentence));
        if !message.is_empty() && manager.send(&message) {
            was_ready |= is_up;
            told = sentence;
        }
        let due = async {
            while stopping.get().is_none() && (was_ready || !admin.is_ready()) {
                sleep(READY_POLL_INTERVAL).await;
            }
        };
        let interval = if was_ready { STATUS_INTERVAL } else { START_INTERVAL };
        let _ = timeout(interval, due).await;
    }
}

/// What is reported of a node. `news` is the sentence about it, if that has changed.
fn message(was_ready: bool, is_up: bool, news: Option<&String>) -> String {
    let mut lines = Vec::new();
    match (was_ready, is_up) {
        (false, true) => lines.push("READY=1".to_owned()),
        // The node may wait for its storage or for other nodes as long as they take.
        (false, false) => lines.push(extension()),
        (true, _) => {}
    }
    lines.extend(news.map(|sentence| format!("STATUS={}", sentence.replace('\n', " "))));
    lines.join("\n")
}

/// Asks for more time while the node drains.
async fn extend_stop(manager: &Manager, since: Instant) {
    while since.elapsed() < STOP_MAX {
        manager.send(&extension());
        sleep(EXTENSION / 10).await;
    }
}

fn extension() -> String {
    format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use tempfile::TempDir;

    use super::*;

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 1024];
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    }

    #[test]
    fn messages_reach_path_and_abstract_sockets() {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        assert!(Manager::at(path.as_os_str()).unwrap().send("READY=1"));
        assert_eq!(received(&receiver), "READY=1");

        let name = format!("holdfast-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let receiver = UnixDatagram::bind_addr(&address).unwrap();
        assert!(Manager::at(OsStr::new(&format!("@{name}"))).unwrap().send("STOPPING=1"));
        assert_eq!(received(&receiver), "STOPPING=1");
        drop(receiver);
        assert!(!Manager::at(OsStr::new(&format!("@{name}"))).unwrap().send("WATCHDOG=1"));
        assert!(Manager::at(OsStr::new("vsock:2:1234")).is_err());
    }

    #[test]
    fn a_node_is_ready_once_it_serves() {
        let news = "node 1 waits\nfor volume 1".to_owned();
        assert_eq!(
            message(false, false, Some(&news)),
            "EXTEND_TIMEOUT_USEC=30000000\nSTATUS=node 1 waits for volume 1"
        );
        assert_eq!(message(false, true, None), "READY=1");
        assert_eq!(message(true, true, None), "");
        assert_eq!(message(true, false, Some(&news)), "STATUS=node 1 waits for volume 1");
    }

    #[tokio::test]
    async fn a_blocked_runtime_sends_no_sign_of_life() {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().join("notify");
        let receiver = UnixDatagram::bind(&path).unwrap();
        let manager = Arc::new(Manager::at(path.as_os_str()).unwrap());
        let other = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let cluster = Arc::new(OnceLock::from(other.handle().clone()));
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        other.spawn(async move { blocked.recv() });
        let living = tokio::spawn(keep_alive(manager, Duration::from_millis(5), cluster));
        sleep(Duration::from_millis(50)).await;
        receiver.set_nonblocking(true).unwrap();
        assert!(receiver.recv(&mut [0; 64]).is_err(), "the cluster's runtime is blocked");
        drop(release);
        while receiver.recv(&mut [0; 64]).is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        living.abort();
        other.shutdown_background();
    }
}
