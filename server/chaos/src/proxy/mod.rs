//! The proxy between the command and the cluster. It has one address, as a cluster with a floating
//! address has, and sends each new connection to a node that serves.

mod connection;
mod connection_crypto;
mod credits;
mod frames;
mod observer;

use std::convert::Infallible;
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

use super::timeline::{RoundTimeline, TimelineEvent};
use crate::fault_injector::FaultInjector;
use crate::scheduled_fault::{FaultTrigger, ScheduledFault};
use crate::trigger_point::{MessageCounts, MessageKind, TriggerPoint};
use connection::ProxyConnection;
use observer::ClientObserver;

/// Timeout for a node to accept a connection. A frozen one never does.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a client waits at most until a node serves.
const FIND_NODE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// What all connections share.
struct ProxyState {
    cluster: Arc<FaultInjector>,
    timeline: Arc<RoundTimeline>,
    nt_hash: NtHash,
    round: Mutex<RoundState>,
    observer: Mutex<ClientObserver>,
    /// Number of connections so far.
    connection_count: AtomicU64,
    /// Held for writing by a fault that must block new connections.
    admission_lock: RwLock<()>,
}

/// The state of the current round.
struct RoundState {
    /// The node to which new connections go.
    preferred_node: NodeId,
    message_counts: MessageCounts,
    /// Faults that have not been triggered yet.
    pending_faults: Vec<ScheduledFault>,
    disk_full_until: Option<Instant>,
}

/// The proxy, which stops when this is dropped.
pub struct FaultProxy {
    pub address: SocketAddr,
    shared: Arc<ProxyState>,
    _acceptor: JoinSet<Infallible>,
}

impl FaultProxy {
    /// Listens at an address. `password` is that of the cluster's user.
    pub async fn start(
        address: SocketAddr,
        cluster: Arc<FaultInjector>,
        timeline: Arc<RoundTimeline>,
        password: &str,
    ) -> io::Result<FaultProxy> {
        let listener = TcpListener::bind(address).await?;
        let shared = Arc::new(ProxyState {
            cluster,
            timeline,
            nt_hash: NtHash::of_password(password),
            round: Mutex::new(RoundState::new(Vec::new())),
            observer: Mutex::default(),
            connection_count: AtomicU64::new(0),
            admission_lock: RwLock::new(()),
        });
        let address = listener.local_addr()?;
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, Arc::clone(&shared)));
        Ok(FaultProxy { address, shared, _acceptor: acceptor })
    }

    /// Also serves the clients of another listener, until the future is dropped.
    pub async fn serve(&self, listener: TcpListener) -> Infallible {
        accept(listener, Arc::clone(&self.shared)).await
    }

    /// Begins a round with these faults. Connections of earlier rounds are no longer served.
    pub fn begin_round(&self, faults: Vec<ScheduledFault>) {
        *self.shared.round.lock() = RoundState::new(faults);
        self.shared.observer.lock().restart();
    }

    /// Ends the round. Returns its message counts, and the faults that were not triggered.
    pub fn end_round(&self) -> (MessageCounts, Vec<ScheduledFault>) {
        let mut round = self.shared.round.lock();
        (std::mem::take(&mut round.message_counts), std::mem::take(&mut round.pending_faults))
    }

    /// What the server saw in the round, as far as it explains a failure.
    pub fn take_observations(&self) -> Vec<String> {
        self.shared.observer.lock().finish()
    }

    /// Adds a fault to the current round.
    pub fn add_fault(&self, scheduled: ScheduledFault) {
        self.shared.round.lock().pending_faults.push(scheduled);
    }

    /// The node to which new connections go.
    pub fn preferred_node(&self) -> NodeId {
        self.shared.round.lock().preferred_node
    }

    /// Sends new connections to another node than this one.
    pub fn redirect_from(&self, node: NodeId) {
        self.shared.redirect_from(node);
    }
}

impl RoundState {
    fn new(pending_faults: Vec<ScheduledFault>) -> RoundState {
        let message_counts = MessageCounts::new();
        RoundState {
            preferred_node: NodeId(1),
            message_counts,
            pending_faults,
            disk_full_until: None,
        }
    }
}

async fn accept(listener: TcpListener, shared: Arc<ProxyState>) -> Infallible {
    // Dropped with this task, so that no connection outlives the proxy.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    connections.spawn(serve(client, Arc::clone(&shared)));
                }
                // For example EMFILE, which passes when connections close.
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }
}

async fn serve(client: TcpStream, shared: Arc<ProxyState>) {
    let Some((node, server)) = shared.connect().await else { return };
    shared.timeline.record(TimelineEvent::Connected { node });
    ProxyConnection::new(Arc::clone(&shared), node).run(client, server).await;
    shared.timeline.record(TimelineEvent::Disconnected);
}

impl ProxyState {
    /// Connects to the node that serves clients now, or else to the next one.
    async fn connect(&self) -> Option<(NodeId, TcpStream)> {
        let _admitted = self.admission_lock.read().await;
        let deadline = Instant::now() + FIND_NODE_TIMEOUT;
        while Instant::now() < deadline {
            let preferred_node = self.round.lock().preferred_node;
            for (node, address) in self.cluster.addresses_from(preferred_node) {
                if let Ok(Ok(server)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await
                {
                    self.round.lock().preferred_node = node;
                    return Some((node, server));
                }
            }
            sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Counts a message. Returns its trigger point, and the faults that it triggers.
    fn count_message(&self, message: MessageKind) -> (TriggerPoint, Vec<ScheduledFault>) {
        let elapsed = self.timeline.elapsed();
        let mut round = self.round.lock();
        let number = round.message_counts.entry(message).or_default();
        *number += 1;
        let point = TriggerPoint { message, number: *number };
        let is_triggered = |scheduled: &mut ScheduledFault| match scheduled.trigger {
            FaultTrigger::OnMessage(trigger_point) => trigger_point == point,
            FaultTrigger::After(time) => elapsed >= time && scheduled.fault.can_trigger_on(message),
        };
        (point, round.pending_faults.extract_if(.., is_triggered).collect())
    }

    /// Sends new connections to another node than this one.
    fn redirect_from(&self, node: NodeId) {
        let mut round = self.round.lock();
        if round.preferred_node == node
            && let Some((next, _)) = self.cluster.addresses_from(node).nth(1)
        {
            round.preferred_node = next;
        }
    }
}
