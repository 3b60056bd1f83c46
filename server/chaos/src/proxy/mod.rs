//! The proxy between the command and the cluster. It has one address, as a cluster with a floating address has, and
//! sends each new connection to a node that serves.

mod connection;
mod conversation;
mod credits;
mod frames;
mod observer;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use super::moment::{Message, Messages, Moment};
use super::strike::{Begin, Strike};
use super::timeline::{Event, Timeline};
use connection::Connection;
use observer::Observer;

/// Time limit for a node to accept a connection. A frozen one never does.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
/// For how long a client waits at most until a node serves.
const HOME_LIMIT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What all connections share.
struct Shared {
    cluster: Arc<Cluster>,
    timeline: Arc<Timeline>,
    hash: NtHash,
    round: Mutex<Round>,
    observer: Mutex<Observer>,
    /// Number of connections so far.
    connections: AtomicU64,
    /// Held while a fault changes what clients find when they return.
    entrance: RwLock<()>,
}

/// The state of the current round.
struct Round {
    /// The node to which new connections go.
    home: NodeId,
    messages: Messages,
    /// Faults that have not begun.
    strikes: Vec<Strike>,
    disk_full_until: Option<Instant>,
}

/// The proxy. It ends when this is dropped.
pub struct Proxy {
    pub address: SocketAddr,
    shared: Arc<Shared>,
    _acceptor: JoinSet<()>,
}

impl Proxy {
    /// Listens at an address. `password` is that of the cluster's user.
    pub async fn start(
        address: SocketAddr,
        cluster: Arc<Cluster>,
        timeline: Arc<Timeline>,
        password: &str,
    ) -> io::Result<Proxy> {
        let listener = TcpListener::bind(address).await?;
        let shared = Arc::new(Shared {
            cluster,
            timeline,
            hash: NtHash::of_password(password),
            round: Mutex::new(Round::new(Vec::new())),
            observer: Mutex::default(),
            connections: AtomicU64::new(0),
            entrance: RwLock::new(()),
        });
        let address = listener.local_addr()?;
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, Arc::clone(&shared)));
        Ok(Proxy { address, shared, _acceptor: acceptor })
    }

    /// Begins a round with these faults. Connections of earlier rounds are no longer served.
    pub fn begin_round(&self, strikes: Vec<Strike>) {
        *self.shared.round.lock() = Round::new(strikes);
        self.shared.observer.lock().restart();
    }

    /// Ends the round. Returns its messages, and the faults that did not begin.
    pub fn end_round(&self) -> (Messages, Vec<Strike>) {
        let mut round = self.shared.round.lock();
        (std::mem::take(&mut round.messages), std::mem::take(&mut round.strikes))
    }

    /// What the server saw in the round, as far as it explains a failure.
    pub fn server_saw(&self) -> Vec<String> {
        self.shared.observer.lock().finish()
    }

    /// Adds a fault to the current round.
    pub fn add_strike(&self, strike: Strike) {
        self.shared.round.lock().strikes.push(strike);
    }

    /// The node to which new connections go.
    pub fn serving(&self) -> NodeId {
        self.shared.round.lock().home
    }

    /// Sends new connections to another node than this one.
    pub fn leave(&self, node: NodeId) {
        self.shared.leave(node);
    }
}

impl Round {
    fn new(strikes: Vec<Strike>) -> Round {
        let messages = Messages::new();
        Round { home: NodeId(1), messages, strikes, disk_full_until: None }
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    // Dropped with this task, so that no connection outlives the proxy.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    connections.spawn(serve(client, Arc::clone(&shared)));
                }
                // Too many open files, for example. Connections that end give some back.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

async fn serve(client: TcpStream, shared: Arc<Shared>) {
    let Some((node, server)) = shared.connect().await else { return };
    shared.timeline.note(Event::Connected { node });
    Connection::new(Arc::clone(&shared), node).run(client, server).await;
    shared.timeline.note(Event::Disconnected);
}

impl Shared {
    /// Connects to the node that serves clients now, or else to the next one.
    async fn connect(&self) -> Option<(NodeId, TcpStream)> {
        let _open = self.entrance.read().await;
        let deadline = Instant::now() + HOME_LIMIT;
        while Instant::now() < deadline {
            let home = self.round.lock().home;
            for (node, address) in self.cluster.addresses_from(home) {
                if let Ok(Ok(server)) = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
                    self.round.lock().home = node;
                    return Some((node, server));
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        None
    }

    /// Counts a message. Returns its number, and the faults that begin with it.
    fn count(&self, message: Message) -> (Moment, Vec<Strike>) {
        let elapsed = self.timeline.elapsed();
        let mut round = self.round.lock();
        let number = round.messages.entry(message).or_default();
        *number += 1;
        let moment = Moment { message, number: *number };
        let begins = |strike: &mut Strike| match strike.begin {
            Begin::With(wanted) => wanted == moment,
            Begin::After(time) => elapsed >= time && strike.fault.begins_with(message),
        };
        (moment, round.strikes.extract_if(.., begins).collect())
    }

    /// Sends new connections to another node than this one.
    fn leave(&self, node: NodeId) {
        let mut round = self.round.lock();
        if round.home == node
            && let Some((next, _)) = self.cluster.addresses_from(node).nth(1)
        {
            round.home = next;
        }
    }
}
