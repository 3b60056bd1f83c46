//! The proxy between the command and the cluster. It has one address, as a cluster with a floating
//! address has, and sends each new connection to a node that serves.

mod connection;
mod connection_crypto;
mod credits;
mod frames;
mod observer;
mod passwords;
mod service;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Notify, RwLock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::timeline::{RoundTimeline, TimelineEvent};
use crate::fault::Fault;
use crate::fault_injector::FaultInjector;
use crate::local_cluster::layout::PROXY_IP;
use crate::scheduled_fault::{FaultTrigger, ScheduledFault};
use crate::trigger_point::{MessageCounts, MessageKind, TriggerPoint};
use connection::ProxyConnection;
use observer::ClientObserver;
use passwords::KnownPasswords;

/// Timeout for a node to accept a connection. A frozen one never does.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a client waits at most until a node serves.
const FIND_NODE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// What all connections share.
struct ProxyState {
    cluster: Arc<FaultInjector>,
    timeline: Arc<RoundTimeline>,
    passwords: KnownPasswords,
    round: Mutex<RoundState>,
    observer: Mutex<ClientObserver>,
    /// Number of connections so far.
    connection_count: AtomicU64,
    /// Held for writing by a fault that must block new connections.
    admission_lock: RwLock<()>,
    /// Ends the faults that connections are under.
    healed: Notify,
    /// Resets all connections.
    reset: Notify,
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
    _acceptor: JoinSet<!>,
}

impl FaultProxy {
    /// Serves the clients of a listener. `password` is that of the cluster's user.
    pub fn start(
        listener: TcpListener,
        cluster: Arc<FaultInjector>,
        timeline: Arc<RoundTimeline>,
        password: &str,
    ) -> io::Result<FaultProxy> {
        let shared = Arc::new(ProxyState {
            cluster,
            timeline,
            passwords: KnownPasswords::new(password),
            round: Mutex::new(RoundState::new(Vec::new())),
            observer: Mutex::default(),
            connection_count: AtomicU64::new(0),
            admission_lock: RwLock::new(()),
            healed: Notify::new(),
            reset: Notify::new(),
        });
        let address = listener.local_addr()?;
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, Arc::clone(&shared)));
        Ok(FaultProxy { address, shared, _acceptor: acceptor })
    }

    /// Also serves the clients of another listener, until the future is dropped.
    pub async fn serve(&self, listener: TcpListener) -> ! {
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

    /// True if a fault has taken a connection from the command while that still needed one.
    pub fn was_interrupted(&self) -> bool {
        self.shared.observer.lock().was_interrupted()
    }

    /// What the server saw in the round, as far as it explains a failure.
    pub fn take_observations(&self) -> Vec<String> {
        self.shared.observer.lock().finish()
    }

    /// Adds a fault to the current round. Its trigger point counts the messages from now on.
    pub fn add_fault(&self, mut scheduled: ScheduledFault) {
        let mut round = self.shared.round.lock();
        if let FaultTrigger::OnMessage(point) = &mut scheduled.trigger {
            let count = round.message_counts.get(&point.message).copied().unwrap_or_default();
            point.number = point.number.wrapping_add(count);
        }
        round.pending_faults.push(scheduled);
    }

    /// The faults that wait for their message.
    pub fn pending_faults(&self) -> Vec<Fault> {
        self.shared.round.lock().pending_faults.iter().map(|scheduled| scheduled.fault).collect()
    }

    /// Ends the faults of connections and responses, and cancels those that have not begun.
    pub fn heal(&self) {
        let mut round = self.shared.round.lock();
        round.pending_faults.clear();
        round.disk_full_until = None;
        self.shared.healed.notify_waiters();
    }

    pub fn reset_connections(&self) {
        self.shared.reset.notify_waiters();
    }

    /// Resets all connections, and closes all opens before a client can reclaim one.
    pub async fn lose_handles(&self) {
        let _blocked = self.shared.admission_lock.write().await;
        self.reset_connections();
        self.shared.cluster.close_files().await;
    }

    /// The node to which a new connection would go.
    pub async fn serving_node(&self) -> NodeId {
        match self.shared.try_connect().await {
            Some((node, _)) => node,
            None => self.shared.round.lock().preferred_node,
        }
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

async fn accept(listener: TcpListener, shared: Arc<ProxyState>) -> ! {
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
    let id = shared.connection_count.fetch_add(1, Ordering::Relaxed);
    shared.timeline.waits.lock().on_connect(id, Instant::now());
    let mut is_lost = true;
    if let Some((node, server)) = shared.connect(id).await {
        shared.timeline.record(TimelineEvent::Connected { node });
        is_lost = ProxyConnection::new(Arc::clone(&shared), node, id).run(client, server).await;
        shared.timeline.record(TimelineEvent::Disconnected);
    }
    shared.timeline.waits.lock().on_disconnect(id, is_lost, Instant::now());
}

/// The nodes of a local cluster recognize the proxy by its address, and offer its clients no multichannel.
async fn connect_to_node(address: SocketAddr) -> io::Result<TcpStream> {
    if !(address.is_ipv4() && address.ip().is_loopback()) {
        return TcpStream::connect(address).await;
    }
    let socket = TcpSocket::new_v4()?;
    socket.bind((PROXY_IP, 0).into())?;
    socket.connect(address).await
}

impl ProxyState {
    /// Connects to the node that serves clients now, or else to the next one.
    async fn connect(&self, connection: u64) -> Option<(NodeId, TcpStream)> {
        let note_wait = || self.timeline.waits.lock().on_no_node(connection, Instant::now());
        if self.admission_lock.try_read().is_err() {
            note_wait();
        }
        let _admitted = self.admission_lock.read().await;
        let deadline = Instant::now() + FIND_NODE_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(connected) = self.try_connect().await {
                return Some(connected);
            }
            note_wait();
            sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Tries each node once.
    async fn try_connect(&self) -> Option<(NodeId, TcpStream)> {
        let preferred_node = self.round.lock().preferred_node;
        for (node, address) in self.cluster.addresses_from(preferred_node) {
            if let Ok(Ok(server)) = timeout(CONNECT_TIMEOUT, connect_to_node(address)).await {
                self.round.lock().preferred_node = node;
                return Some((node, server));
            }
        }
        None
    }

    /// Waits until a fault ends: at its time, or when it is healed.
    async fn wait_for_fault_end(&self, until: Instant) {
        tokio::select! {
            () = sleep_until(until) => {}
            () = self.healed.notified() => {}
        }
    }

    /// Counts a message. Returns its trigger point, and the faults that it triggers.
    fn count_message(&self, message: MessageKind) -> (TriggerPoint, Vec<ScheduledFault>) {
        let elapsed = self.timeline.elapsed();
        let mut round = self.round.lock();
        let number = round.message_counts.entry(message).or_default();
        *number = number.wrapping_add(1);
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
