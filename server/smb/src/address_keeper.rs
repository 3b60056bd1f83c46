//! Makes this node's network interface agree with the floating addresses in the log.
//!
//! Invariants: an address is on the interface only while the log names this incarnation as its
//! holder and the node lease holds. The log records the release of an address, or that the node
//! leaves, only after the address was removed from the interface. This task never waits for the
//! log: without a leader the node lease ends, and the task has to notice that.

mod moved_clients;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_cluster::command::{ClientPath, ClusterCommand, Command};
use holdfast_cluster::shared_ticks;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::{AddressDestination, ClusterState};
use holdfast_cluster::task;
use holdfast_host::addresses::{ADDRESS_LIFETIME, FloatingAddressPort};
use holdfast_node::Node;
use holdfast_node::handover::AddressDemand;
use holdfast_node::planned_stop::StopScope;
use holdfast_node::request::submit::submit_until_decided;
use tokio::sync::watch;
use tokio::task::{JoinHandle, yield_now};
use tracing::{info, warn};

use crate::transport::{SmbListener, bind_in_advance};
use moved_clients::MovedClients;

/// Interval at which the task compares the interface with the log.
const SCAN_INTERVAL: Duration = Duration::from_millis(25);
/// Interval of these comparisons while an address moves. No node serves the address until the next
/// holder has scanned, and a client whose first packet is lost tries again only after a second.
const SCAN_INTERVAL_WHILE_MOVING: Duration = Duration::from_millis(2);
/// Interval at which the task checks whether the interface works.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node takes no addresses after its interface failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// When an address is announced, counted from its arrival. Some frames get lost. Also, the host of
/// a holder that was killed answers for the address until its kernel removes it.
const ANNOUNCE_AT: [Duration; 6] = millis([0, 250, 1_000, 2_000, 4_000, 8_000]);
/// When clients of earlier holders get a tickle ACK, counted from the arrival of the address.
/// Clients respond to such segments at most twice a second.
const TICKLE_AT: [Duration; 3] = millis([0, 600, 1_500]);
/// Number of tickle ACKs that are sent before other tasks get a chance to run.
const TICKLE_BATCH_SIZE: usize = 256;
/// An address is put on the interface only if the node lease was renewed at most this long ago. The
/// kernel then removes the address before the cluster assumes that it is gone.
const RENEWAL_AGE_MAX: Duration = Duration::from_millis(600);
/// How long the sessions of connections through an address may take to end before it is released.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

const fn millis<const N: usize>(times: [u64; N]) -> [Duration; N] {
    let mut all = [Duration::ZERO; N];
    let mut index = 0;
    while index < N {
        all[index] = Duration::from_millis(times[index]);
        index += 1;
    }
    all
}

/// Manages the floating addresses of one incarnation of a node.
pub struct AddressKeeper {
    node: Arc<Node>,
    port: Arc<dyn FloatingAddressPort>,
    /// Fixed addresses on which the node listens.
    listen_addresses: Vec<SocketAddr>,
    stop: Arc<OnceSignal>,
    /// The addresses that this keeper has added to the interface.
    held: BTreeMap<IpAddr, HeldAddress>,
    /// When the release of each moving address has started.
    leaving_since: BTreeMap<IpAddr, Duration>,
    /// Each task that has yet to send tickle ACKs to the clients of a released address holds a receiver.
    tickle_tasks: watch::Sender<()>,
    /// Commands being submitted: by the address that they concern, or `None` for those about this
    /// node.
    submissions: BTreeMap<Option<IpAddr>, JoinHandle<()>>,
    /// The end of the node lease at the last renewal of addresses.
    lease_deadline_at_renewal: Duration,
    link_checked_at: Option<Duration>,
    /// Until when the interface counts as failed.
    failed_until: Duration,
    /// Addresses that the interface refuses although it works, and until when they are not tried
    /// again.
    refused_until: BTreeMap<IpAddr, Duration>,
    /// Addresses that earlier incarnations have left on the interface. `None` until it is read.
    stale: Option<Vec<IpAddr>>,
}

/// An address on the interface.
struct HeldAddress {
    added_at: Duration,
    announcements_sent: usize,
    tickle_rounds_sent: usize,
    /// Stops the dedicated listener of this address, if it has one.
    stop_listener: Option<Arc<OnceSignal>>,
}

impl AddressKeeper {
    /// Creates a keeper that puts addresses on the interface behind `port`. `listen_addresses` are
    /// the fixed addresses on which the node listens.
    pub fn new(
        node: Arc<Node>,
        port: Arc<dyn FloatingAddressPort>,
        listen_addresses: &[SocketAddr],
        stop: Arc<OnceSignal>,
    ) -> AddressKeeper {
        node.addresses.set_port(Arc::clone(&port));
        AddressKeeper {
            node,
            port,
            listen_addresses: listen_addresses.to_vec(),
            stop,
            held: BTreeMap::new(),
            leaving_since: BTreeMap::new(),
            tickle_tasks: watch::Sender::new(()),
            submissions: BTreeMap::new(),
            lease_deadline_at_renewal: Duration::ZERO,
            link_checked_at: None,
            failed_until: Duration::ZERO,
            refused_until: BTreeMap::new(),
            stale: None,
        }
    }

    /// Closed whenever no client of a released address waits for its tickle ACK from this node.
    pub fn tickle_tasks(&self) -> watch::Sender<()> {
        self.tickle_tasks.clone()
    }

    /// Runs until the node stops and every address is released.
    pub async fn run(mut self) {
        while !(self.stop.is_raised() && self.is_done()) {
            self.reconcile().await;
            shared_ticks::sleep(self.scan_interval()).await;
        }
    }

    fn scan_interval(&self) -> Duration {
        let state = self.node.cluster.state();
        let is_moving = state.addresses().iter().any(|(_, record)| record.moving_to.is_some());
        if is_moving { SCAN_INTERVAL_WHILE_MOVING } else { SCAN_INTERVAL }
    }

    fn is_done(&self) -> bool {
        let state = self.node.cluster.state();
        let incarnation = self.node.cluster.incarnation();
        let has_moved_all = self.held.is_empty() && self.tickle_tasks.is_closed();
        has_moved_all
            && (state.has_ended(incarnation) || !state.addresses().is_eligible(incarnation))
    }

    /// Compares the interface with the replicated state once, and adds, renews or releases
    /// addresses.
    async fn reconcile(&mut self) {
        let now = self.node.clock.boot();
        let lease = Arc::clone(self.node.cluster.node_lease());
        self.submissions.retain(|_, task| !task.is_finished());
        if !lease.is_valid_at(now) {
            self.drop_all("the node lease has ended");
            self.publish_addresses();
            return;
        }
        let state = self.node.cluster.state();
        let incarnation = self.node.cluster.incarnation();
        self.remove_stale(&state);
        self.update_eligibility(&state, now);
        let own = state.addresses().iter().filter(|(_, record)| record.holder == Some(incarnation));
        let own: BTreeMap<IpAddr, bool> =
            own.map(|(address, record)| (address, record.moving_to.is_some())).collect();
        let lost_addresses: Vec<IpAddr> =
            self.held.keys().filter(|held| !own.contains_key(held)).copied().collect();
        for address in lost_addresses {
            self.drop_address(address, "the cluster has taken it from this node");
        }
        self.leaving_since.retain(|address, _| own.get(address) == Some(&true));
        let deadline = lease.deadline();
        let is_lease_fresh = now <= lease.last_renewal_sent_at() + RENEWAL_AGE_MAX;
        for (address, is_leaving) in own {
            if is_leaving {
                if self.may_release(address, now) {
                    self.release(&state, address, now);
                }
            } else if is_lease_fresh && !self.held.contains_key(&address) {
                self.acquire(address, now);
            }
        }
        if is_lease_fresh && deadline > self.lease_deadline_at_renewal {
            self.lease_deadline_at_renewal = deadline;
            self.renew(now);
        }
        self.publish_addresses();
        self.announce(now);
        self.tickle_former_clients(&state, now).await;
    }

    /// Publishes the held and the leaving addresses to the listeners of this node.
    fn publish_addresses(&self) {
        let leaving = self.leaving_since.keys().copied().collect();
        self.node.addresses.set_floating(self.held.keys().copied().collect(), leaving);
    }

    /// Removes addresses that an earlier incarnation left on the interface, except while this one
    /// has their moving volume. No other node can get them then, and a client whose SYN fell
    /// between the removal and the return would repeat it only after a second.
    fn remove_stale(&mut self, state: &ClusterState) {
        let mut stale = self.stale.take().unwrap_or_else(|| self.find_stale(state));
        stale.retain(|address| !self.held.contains_key(address));
        let incarnation = self.node.cluster.incarnation();
        let follows_own_volume = |address: &IpAddr| {
            let volume = state.addresses().get(*address).and_then(|it| state.followed_volume(it));
            volume.and_then(|id| state.moving_volume(id)?.phase_of(incarnation)).is_some()
        };
        for address in stale.extract_if(.., |address| !follows_own_volume(address)) {
            info!(
                %address,
                "removing a floating address that an earlier process left on the interface"
            );
            self.remove_from_interface(address);
        }
        self.stale = Some(stale);
    }

    /// The floating addresses on the interface. One that another node of this host holds is left
    /// out, because that node may use the same interface.
    fn find_stale(&self, state: &ClusterState) -> Vec<IpAddr> {
        let mut present = self.port.assigned_addresses().unwrap_or_else(|error| {
            warn!(%error, "cannot read the addresses of the interface");
            Vec::new()
        });
        let incarnation = self.node.cluster.incarnation();
        let host = |node| state.node(node).map(|record| &record.identity.boot_id);
        present.retain(|address| {
            state.addresses().get(*address).is_some_and(|record| {
                let neighbour = record.holder.filter(|holder| *holder != incarnation);
                neighbour.is_none_or(|holder| host(holder.node) != host(incarnation.node))
            })
        });
        present
    }

    /// Records in the log whether this node is eligible to hold addresses, if that has changed.
    fn update_eligibility(&mut self, state: &ClusterState, now: Duration) {
        if self.link_checked_at.is_none_or(|at| now >= at + LINK_CHECK_INTERVAL) {
            self.link_checked_at = Some(now);
            if let Err(error) = self.port.check_usable() {
                self.record_interface_failure(now, &error);
            }
        }
        let incarnation = self.node.cluster.incarnation();
        let service = &self.node.service;
        let is_draining = service.is_draining() && !self.node.handovers.is_receiving();
        let is_stopping = is_draining || self.stop.is_raised();
        let serves = service.is_listening() && !self.node.rejects_clients() && !is_stopping;
        let eligible = serves && now >= self.failed_until;
        if eligible != state.addresses().is_eligible(incarnation) {
            self.submit_in_background(
                None,
                Command::Cluster(ClusterCommand::SetAddressEligibility { incarnation, eligible }),
            );
        }
    }

    fn record_interface_failure(&mut self, now: Duration, error: &std::io::Error) {
        if now >= self.failed_until {
            warn!(%error, "this node cannot hold floating addresses for now");
        }
        self.failed_until = now + FAILURE_BACKOFF;
    }

    /// Puts an address on the interface, or renews it there. If this host does not support an
    /// address, only that one moves to another node.
    fn add_to_interface(&mut self, address: IpAddr, now: Duration) -> bool {
        self.refused_until.remove(&address);
        let Err(error) = self.port.add(address, ADDRESS_LIFETIME) else { return true };
        if self.port.check_usable().is_err() {
            self.record_interface_failure(now, &error);
            return false;
        }
        // The interface may have been created anew since.
        if self.port.add(address, ADDRESS_LIFETIME).is_ok() {
            return true;
        }
        warn!(%address, %error, "cannot add a floating address to the interface");
        self.refused_until.insert(address, now + FAILURE_BACKOFF);
        let state = self.node.cluster.state();
        let incarnation = self.node.cluster.incarnation();
        if let Some(other) = state.live_eligible_holders().find(|holder| *holder != incarnation) {
            self.submit_in_background(
                Some(address),
                Command::Cluster(ClusterCommand::MoveAddress { address, to: other.node }),
            );
        }
        false
    }

    /// Submits a command, unless another one about the same address is being submitted.
    fn submit_in_background(&mut self, address: Option<IpAddr>, command: Command) {
        if self.submissions.contains_key(&address) {
            return;
        }
        let node = Arc::clone(&self.node);
        let task = task::spawn(async move {
            // The outcome is read from the state. The task lasts while the command may still be applied.
            submit_until_decided(&node, command, "the state of a floating address").await;
        });
        self.submissions.insert(address, task);
    }

    fn acquire(&mut self, address: IpAddr, now: Duration) {
        // The release for a move that was cancelled since would count for the next move.
        let may_be_released = self.submissions.contains_key(&Some(address));
        if may_be_released
            || now < self.failed_until
            || self.refused_until.get(&address).is_some_and(|until| now < *until)
        {
            return;
        }
        // A node that has closed its gate is about to leave, or has left without its replica showing
        // that. The permit keeps it from counting as idle until the address is published.
        let Some(Ok(_permit)) = self.node.gate.enter_for_lookup().now_or_never() else { return };
        let listen_address = self.dedicated_listen_address(address);
        let bound = listen_address.and_then(bind_in_advance);
        if !self.add_to_interface(address, now) {
            return;
        }
        info!(%address, "added a floating address");
        let stop_listener = listen_address.map(|listen_address| {
            let stop = Arc::<OnceSignal>::default();
            let listener =
                SmbListener::for_floating_address(self.node.clone(), listen_address, stop.clone());
            task::spawn(listener.run_with(bound));
            stop
        });
        self.held.insert(
            address,
            HeldAddress {
                added_at: now,
                announcements_sent: 0,
                tickle_rounds_sent: 0,
                stop_listener,
            },
        );
        self.publish_addresses();
    }

    /// Where the node has to listen for clients of an address. `None` if it listens on all
    /// addresses anyway.
    fn dedicated_listen_address(&self, address: IpAddr) -> Option<SocketAddr> {
        let port = self.listen_addresses.first()?.port();
        let is_covered = self.wildcard_for(address).is_some();
        (!is_covered).then(|| SocketAddr::new(address, port))
    }

    /// The wildcard address whose listener accepts the clients of a floating address.
    fn wildcard_for(&self, address: IpAddr) -> Option<&SocketAddr> {
        self.listen_addresses.iter().find(|listen_address| {
            listen_address.ip().is_unspecified() && (listen_address.is_ipv6() || address.is_ipv4())
        })
    }

    /// The TCP port at which a floating address is served.
    fn floating_tcp_port(&self, address: IpAddr) -> Option<u16> {
        self.wildcard_for(address).or(self.listen_addresses.first()).map(SocketAddr::port)
    }

    /// True once the clients of an address are at rest, or if this node cannot serve them anyway.
    fn may_release(&self, address: IpAddr, now: Duration) -> bool {
        let is_served =
            self.held.contains_key(&address) && now >= self.failed_until && !self.stop.is_raised();
        !is_served
            || self.leaving_since.contains_key(&address)
            || match self.node.handovers.demand_for(address) {
                Some(demand) => demand == AddressDemand::RemoveWithoutRelease,
                None => self.node.are_clients_at_rest(StopScope::Address(address)),
            }
    }

    /// Releases an address: removes it from the interface, waits for the sessions of its
    /// connections to end, and records the release in the log. If no other node can take the
    /// address, its connections are closed first, so that the clients notice.
    fn release(&mut self, state: &ClusterState, address: IpAddr, now: Duration) {
        let incarnation = self.node.cluster.incarnation();
        let since = *self.leaving_since.entry(address).or_insert(now);
        let connections = self.node.connections_through(address);
        let is_held = self.held.contains_key(&address);
        let is_handed_over =
            self.node.handovers.demand_for(address) == Some(AddressDemand::RemoveWithoutRelease);
        if is_held && (is_handed_over || self.has_next_holder(state, address)) {
            self.drop_address(address, "it moves to another node");
            let moved = MovedClients {
                port: Arc::clone(&self.port),
                tcp_port: self.floating_tcp_port(address),
                paths: connections.iter().filter_map(|connection| connection.path).collect(),
            };
            task::spawn(moved.tickle_once_served(self.tickle_tasks.subscribe()));
        }
        for connection in &connections {
            connection.close("its floating address moves to another node");
        }
        if !connections.is_empty() && now < since + CLOSE_TIMEOUT {
            return;
        }
        if self.held.contains_key(&address) {
            self.drop_address(address, "it leaves this node");
        }
        // An address that is still on the interface must not get another holder, nor one that lacks its sockets.
        if !self.held.contains_key(&address) && !is_handed_over {
            self.submit_in_background(
                Some(address),
                Command::Cluster(ClusterCommand::ReleaseAddress { incarnation, address }),
            );
        }
    }

    /// True if another node takes the address as soon as this one has released it, or has mounted its volume.
    fn has_next_holder(&self, state: &ClusterState, address: IpAddr) -> bool {
        let Some(record) = state.addresses().get(address) else { return false };
        let followed = state.followed_volume(record).and_then(|volume| state.moving_volume(volume));
        let incarnation = self.node.cluster.incarnation();
        let mut others = state.live_eligible_holders().filter(|holder| *holder != incarnation);
        match (record.moving_to, followed) {
            (Some(AddressDestination::Nowhere) | None, _) => false,
            (_, Some(volume)) => state.standbys(volume).next().is_some(),
            (Some(AddressDestination::Node(node)), None) => {
                others.any(|holder| holder.node == node)
            }
            (Some(AddressDestination::Anywhere), None) => others.next().is_some(),
        }
    }

    fn drop_all(&mut self, why: &str) {
        for address in self.held.keys().copied().collect::<Vec<_>>() {
            self.drop_address(address, why);
        }
        self.leaving_since.clear();
    }

    fn drop_address(&mut self, address: IpAddr, why: &str) {
        if !self.remove_from_interface(address) {
            return;
        }
        info!(%address, why, "removed a floating address");
        if let Some(HeldAddress { stop_listener: Some(listener), .. }) = self.held.remove(&address)
        {
            listener.raise();
        }
    }

    fn remove_from_interface(&self, address: IpAddr) -> bool {
        let removed = self.port.remove(address);
        if let Err(error) = &removed {
            warn!(
                %address, %error,
                "cannot remove a floating address from the interface: trying again"
            );
        }
        removed.is_ok()
    }

    /// Renews the addresses whenever the node lease was renewed. So they outlast the lease by no
    /// more than the cluster assumes.
    fn renew(&mut self, now: Duration) {
        for address in self.held.keys().copied().collect::<Vec<_>>() {
            if !self.add_to_interface(address, now) && self.refused_until.contains_key(&address) {
                self.drop_address(address, "the interface refuses it");
            }
        }
    }

    fn announce(&mut self, now: Duration) {
        for (address, held) in &mut self.held {
            let due = ANNOUNCE_AT
                .get(held.announcements_sent)
                .is_some_and(|at| now >= held.added_at + *at);
            if due {
                held.announcements_sent += 1;
                if let Err(error) = self.port.announce(*address) {
                    warn!(%address, %error, "cannot announce a floating address");
                }
            }
        }
    }

    /// Makes clients of an earlier holder notice at once that their connection is lost. They then
    /// connect to this node.
    async fn tickle_former_clients(&mut self, state: &ClusterState, now: Duration) {
        let incarnation = self.node.cluster.incarnation();
        let mut due: Vec<ClientPath> = Vec::new();
        let mut finished = Vec::new();
        for (address, held) in &mut self.held {
            let Some(record) = state.addresses().get(*address) else { continue };
            // The connections of an address that is leaving are for its next holder.
            if record.stale_connections.is_empty() || record.moving_to.is_some() {
                continue;
            }
            match TICKLE_AT.get(held.tickle_rounds_sent) {
                Some(at) if now >= held.added_at + *at => {
                    held.tickle_rounds_sent += 1;
                    due.extend(record.stale_connections.iter());
                }
                Some(_) => {}
                None => finished.push(*address),
            }
        }
        for address in finished {
            self.submit_in_background(
                Some(address),
                Command::Cluster(ClusterCommand::ConnectionsReset { incarnation, address }),
            );
        }
        if !due.is_empty() {
            // These were handed over.
            let connections = self.node.connections();
            let served =
                BTreeSet::from_iter(connections.iter().filter_map(|connection| connection.path));
            due.retain(|path| !served.contains(path));
        }
        if !due.is_empty() {
            info!(
                clients = due.len(),
                "resetting the earlier connections of clients through a floating address"
            );
        }
        tickle(&*self.port, &due).await;
    }
}

/// Sends tickle ACKs, which make clients notice the loss of their connections.
async fn tickle(port: &dyn FloatingAddressPort, clients: &[ClientPath]) {
    let mut has_warned = false;
    for (index, path) in clients.iter().enumerate() {
        if let Err(error) = port.send_tickle_ack(*path)
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!(
                ?path, %error,
                "cannot reset an earlier connection: its client has to notice the loss by itself"
            );
        }
        if index % TICKLE_BATCH_SIZE == TICKLE_BATCH_SIZE - 1 {
            yield_now().await;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
