//! Messages to systemd, or another service manager (`sd_notify(3)`).

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io};

/// True if a service manager has started this process, and waits for its notifications.
pub fn is_service() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// Reports the end of a service's start, if a service manager waits for that.
pub fn notify_ready() {
    if let Some(socket) = NotifySocket::from_environment() {
        socket.send("READY=1");
    }
}

/// The service manager's watchdog timeout for this process. None if it is disabled.
pub fn watchdog_timeout() -> Option<Duration> {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    let is_for_this_process =
        number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC")
        .filter(|micros| is_for_this_process && *micros > 0)
        .map(Duration::from_micros)
}

/// The socket on which the service manager receives messages.
pub struct NotifySocket {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl NotifySocket {
    /// Finds the service manager by `$NOTIFY_SOCKET`.
    pub fn from_environment() -> Option<NotifySocket> {
        let name = env::var_os("NOTIFY_SOCKET")?;
        NotifySocket::open(&name)
            .inspect_err(|error| tracing::warn!(?name, %error, "NOTIFY_SOCKET cannot be used"))
            .ok()
    }

    /// `name` is the value of `$NOTIFY_SOCKET`: a path, or an abstract name after an `@`.
    pub fn open(name: &OsStr) -> io::Result<NotifySocket> {
        let address = match name.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            [b'/', ..] => SocketAddr::from_pathname(name)?,
            _ => return Err(io::Error::other("neither a path nor an abstract name")),
        };
        let socket = UnixDatagram::unbound()?;
        // A service manager that does not read must not stop the node.
        socket.set_nonblocking(true)?;
        Ok(NotifySocket { socket, address })
    }

    /// False if the message was not sent.
    pub fn send(&self, message: &str) -> bool {
        let sent = self.socket.send_to_addr(message.as_bytes(), &self.address);
        if let Err(error) = &sent {
            tracing::debug!(%error, "the service manager does not receive messages");
        }
        sent.is_ok()
    }
}

#[cfg(test)]
mod tests {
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
        assert!(NotifySocket::open(path.as_os_str()).unwrap().send("READY=1"));
        assert_eq!(received(&receiver), "READY=1");

        let name = format!("holdfast-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let receiver = UnixDatagram::bind_addr(&address).unwrap();
        assert!(NotifySocket::open(OsStr::new(&format!("@{name}"))).unwrap().send("STOPPING=1"));
        assert_eq!(received(&receiver), "STOPPING=1");
        drop(receiver);
        assert!(!NotifySocket::open(OsStr::new(&format!("@{name}"))).unwrap().send("WATCHDOG=1"));
        assert!(NotifySocket::open(OsStr::new("vsock:2:1234")).is_err());
    }
}
