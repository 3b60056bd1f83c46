//! Finds the user whose process is at the other end of a connection within this host.
//!
//! Nodes that use plain text over loopback run as one user. Other users of the host must neither act as a node nor read
//! what nodes send each other, which includes password hashes. The kernel's table of connections shows the user of each
//! end.
//!
//! Reading the table can take longer than a node waits for a connection. One thread therefore reads it for all checks
//! that wait, and a check whose caller has given up costs nothing.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::thread;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::ConnectError;

/// The state of a listening socket in the table.
const STATE_LISTEN: &str = "0A";
/// How often the table is read. It changes meanwhile, so that a row can be missed.
const READ_ATTEMPTS: u32 = 3;

/// Identifies a row of the table.
struct SocketKey {
    local: SocketAddr,
    /// None for a listening socket.
    remote: Option<SocketAddr>,
}

/// Refuses a connection unless the process that dialled belongs to this process's user.
///
/// # Errors
/// The process belongs to another user, or its user cannot be determined.
pub(super) async fn check_dialler(stream: &TcpStream) -> Result<(), ConnectError> {
    let ends = stream.peer_addr().and_then(|theirs| Ok((theirs, stream.local_addr()?)));
    let (local, ours) = ends.map_err(ConnectError::new)?;
    check(SocketKey { local, remote: Some(ours) }).await
}

/// Refuses a connection unless the process that listens belongs to this process's user.
///
/// # Errors
/// The process belongs to another user, or its user cannot be determined.
pub(super) async fn check_listener(stream: &TcpStream) -> Result<(), ConnectError> {
    let local = stream.peer_addr().map_err(ConnectError::new)?;
    check(SocketKey { local, remote: None }).await
}

async fn check(socket: SocketKey) -> Result<(), ConnectError> {
    static IPV4: TableReader = TableReader::new(|| std::fs::read_to_string("/proc/self/net/tcp"));
    static IPV6: TableReader = TableReader::new(|| std::fs::read_to_string("/proc/self/net/tcp6"));
    let reader = if socket.local.is_ipv4() { &IPV4 } else { &IPV6 };
    let owner = reader.find_owner(socket).await;
    let message = match owner {
        Ok(Some(user)) if user == rustix::process::geteuid().as_raw() => return Ok(()),
        Ok(Some(user)) => format!(
            "it is a process of another user ({user}): run all nodes of a host as one user, or \
             give them certificates"
        ),
        Ok(None) => "it has ended, or no process of this host owns the connection".to_owned(),
        Err(error) => format!("cannot find out whose process it is: {error}"),
    };
    Err(ConnectError::new(message))
}

/// Looks sockets up in one table, with at most one thread.
struct TableReader {
    read_table: fn() -> io::Result<String>,
    queue: Mutex<LookupQueue>,
}

struct LookupQueue {
    waiting: Vec<OwnerLookup>,
    has_thread: bool,
}

struct OwnerLookup {
    socket: SocketKey,
    /// How often the table was read for this lookup.
    reads: u32,
    result: oneshot::Sender<io::Result<Option<u32>>>,
}

impl TableReader {
    const fn new(read_table: fn() -> io::Result<String>) -> TableReader {
        let queue = Mutex::new(LookupQueue { waiting: Vec::new(), has_thread: false });
        TableReader { read_table, queue }
    }

    /// The user of a socket, by a read of the table that begins after this call.
    async fn find_owner(&'static self, socket: SocketKey) -> io::Result<Option<u32>> {
        let (result, receiver) = oneshot::channel();
        self.enqueue(OwnerLookup { socket, reads: 0, result })?;
        receiver.await.map_err(io::Error::other)?
    }

    fn enqueue(&'static self, lookup: OwnerLookup) -> io::Result<()> {
        let mut queue = self.queue.lock();
        if !queue.has_thread {
            // Not a thread of the runtime, because storage that hangs may hold all of those.
            thread::Builder::new().name("connection-owner".to_owned()).spawn(|| self.run())?;
            queue.has_thread = true;
        }
        queue.waiting.retain(|lookup| !lookup.result.is_closed());
        queue.waiting.push(lookup);
        Ok(())
    }

    /// Reads the table until no lookup waits.
    fn run(&self) {
        let mut lookups = Vec::new();
        loop {
            {
                let mut queue = self.queue.lock();
                lookups.append(&mut queue.waiting);
                lookups.retain(|lookup| !lookup.result.is_closed());
                if lookups.is_empty() {
                    queue.has_thread = false;
                    return;
                }
            }
            let table = (self.read_table)();
            lookups = lookups.into_iter().filter_map(|lookup| lookup.answer(&table)).collect();
        }
    }
}

impl OwnerLookup {
    /// Sends the result, or returns the lookup if it needs another read.
    fn answer(mut self, table: &io::Result<String>) -> Option<OwnerLookup> {
        self.reads += 1;
        let owner = match table {
            Ok(table) => Ok(owner_in(table, &self.socket)),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        if matches!(owner, Ok(None)) && self.reads < READ_ATTEMPTS {
            return Some(self);
        }
        // The caller may have given up.
        let _ = self.result.send(owner);
        None
    }
}

/// The user of the socket in that row. None if the process has closed the socket, whatever the row says.
fn owner_in(table: &str, socket: &SocketKey) -> Option<u32> {
    let local = format_proc_address(socket.local);
    let remote = socket.remote.map(format_proc_address);
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, at, to, state, _, _, _, user, _, inode, ..] = fields[..] else { return None };
        let is_match = at == local
            && match &remote {
                Some(remote) => to == remote.as_str(),
                None => state == STATE_LISTEN,
            };
        (is_match && inode != "0").then(|| user.parse().ok())?
    })
}

/// An address as the table has it: in words of the machine's byte order.
fn format_proc_address(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let word = |four: &[u8; 4]| format!("{:08X}", u32::from_ne_bytes(*four));
    let words: String = octets.as_chunks().0.iter().map(word).collect();
    format!("{words}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::FutureExt;
    use futures::future::join_all;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connections_within_one_user_are_accepted() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).await.unwrap();
            let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            assert_eq!(check_listener(&dialled).await, Ok(()));
            let (accepted, _) = listener.accept().await.unwrap();
            assert_eq!(check_dialler(&accepted).await, Ok(()));
            drop(dialled);
            assert!(check_dialler(&accepted).await.is_err(), "who has gone is nobody");
        }
    }

    #[tokio::test]
    async fn checks_share_a_slow_read_and_abandoned_ones_cost_nothing() {
        static READS: AtomicU32 = AtomicU32::new(0);
        static FIRST_READ: Barrier = Barrier::new(2);
        static READER: TableReader = TableReader::new(|| {
            if READS.fetch_add(1, Ordering::SeqCst) == 0 {
                FIRST_READ.wait();
                FIRST_READ.wait();
            }
            Ok(format!("0: {} 0:0 0A 0:0 0:0 0 1000 0 41", format_proc_address(listening())))
        });
        fn listening() -> SocketAddr {
            SocketAddr::from(([127, 0, 0, 1], 7000))
        }
        let look_up = || READER.find_owner(SocketKey { local: listening(), remote: None });

        let mut first = Box::pin(look_up());
        assert!((&mut first).now_or_never().is_none());
        FIRST_READ.wait();
        for _ in 0..500 {
            assert!(look_up().now_or_never().is_none(), "the caller gives up");
        }
        assert_eq!(READER.queue.lock().waiting.len(), 1);
        let mut later = join_all((0..20).map(|_| look_up()));
        assert!((&mut later).now_or_never().is_none());
        FIRST_READ.wait();

        assert_eq!(first.await.unwrap(), Some(1000));
        assert!(later.await.into_iter().all(|owner| owner.unwrap() == Some(1000)));
        assert_eq!(READS.load(Ordering::SeqCst), 2);
    }

    #[cfg(target_endian = "little")]
    #[test]
    fn the_owner_of_a_socket_is_found_in_the_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            0: 0100007F:3873 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 41 1\n\
            1: 0100007F:C001 0100007F:3873 01 00000000:00000000 00:00000000 00000000  1001        0 42 1\n\
            2: 0100007F:C002 0100007F:3873 06 00000000:00000000 00:00000000 00000000     0        0 0 1\n";
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let owner = |local, remote| owner_in(table, &SocketKey { local, remote });
        let node = at(0x3873);
        assert_eq!(owner(node, None), Some(1000));
        assert_eq!(owner(at(0xC001), Some(node)), Some(1001));
        assert_eq!(owner(at(0xC002), Some(node)), None);
        assert_eq!(owner(at(0xC001), None), None);
    }
}
