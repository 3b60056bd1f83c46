//! Clients that have registered for a notification when their node is lost ([MS-SWN] 3.1.1). Each
//! registers with a node that it does not use. This table belongs to that node, and ends with it.

mod interfaces;
mod registration;
mod report_exchange;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::state::ClusterState;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::witness::Notification;
use holdfast_proto::types::{Guid, NodeId, Sid};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::info;

use crate::Node;
use crate::limits;
use crate::ports::Clock;
pub use interfaces::{NodeAvailability, WitnessInterface, WitnessReport};
pub use registration::WitnessClient;
use registration::WitnessRegistration;
pub use report_exchange::exchange_reports;
pub use report_exchange::handle_report;

/// The witness service of a node, without its connections.
#[derive(Debug, Default)]
pub struct WitnessRegistry {
    /// Listeners that are open. The service is on while there is one.
    listener_count: AtomicUsize,
    /// The process is ending.
    leaving: AtomicBool,
    last_group: AtomicU32,
    table: Mutex<WitnessTable>,
    /// Wakes the calls that wait for notifications.
    changed: Notify,
}

#[derive(Debug, Default)]
struct WitnessTable {
    reports: BTreeMap<NodeId, WitnessReport>,
    /// Number of connections in each association group.
    groups: BTreeMap<u32, usize>,
    registrations: BTreeMap<Guid, WitnessRegistration>,
}

impl WitnessRegistry {
    /// True while clients can register with this node.
    pub fn is_listening(&self) -> bool {
        self.listener_count.load(Ordering::Acquire) > 0
    }

    /// Counts a listener until the returned value is dropped.
    pub fn register_listener(&self) -> WitnessListenerGuard<'_> {
        self.listener_count.fetch_add(1, Ordering::AcqRel);
        WitnessListenerGuard(&self.listener_count)
    }

    /// Has this node report from now on that it stops serving clients.
    pub fn announce_leaving(&self) {
        self.leaving.store(true, Ordering::Release);
    }

    /// True if this node is drained, lacks its storage, or is about to end.
    pub fn is_leaving(&self, node: &Node) -> bool {
        node.rejects_clients() || self.leaving.load(Ordering::Acquire)
    }

    /// What this node reports about itself.
    pub fn own_report(&self, node: &Node) -> WitnessReport {
        let is_leaving = self.is_leaving(node);
        let is_standby = node.is_standby() && !self.leaving.load(Ordering::Acquire);
        let state = node.cluster.state();
        WitnessReport {
            incarnation: node.cluster.incarnation().number,
            accepts_registrations: self.is_listening() && (!is_leaving || is_standby),
            is_leaving,
            addresses: node
                .addresses
                .fixed_addresses(|address| state.addresses().get(address).is_some()),
        }
    }

    /// Stores what a node has reported about itself.
    pub fn record_report(&self, node: NodeId, report: WitnessReport) {
        self.table.lock().reports.insert(node, report);
    }

    /// Every address of the cluster.
    pub fn interfaces(&self, state: &ClusterState) -> Vec<WitnessInterface> {
        interfaces::of_cluster(state, &self.table.lock().reports)
    }

    /// Adds a connection to an association group, or to a new one if it is 0 or unknown. Returns
    /// the group.
    pub fn join_group(&self, group: u32) -> u32 {
        let mut table = self.table.lock();
        let group = match table.groups.contains_key(&group) {
            true => group,
            false => self.last_group.fetch_add(1, Ordering::Relaxed).wrapping_add(1).max(1),
        };
        *table.groups.entry(group).or_default() += 1;
        group
    }

    /// Removes a connection from its group. The last one ends the group's registrations.
    pub fn leave_group(&self, group: u32) {
        let mut table = self.table.lock();
        let Some(connections) = table.groups.get_mut(&group) else { return };
        *connections -= 1;
        if *connections == 0 {
            table.groups.remove(&group);
            table.registrations.retain(|_, registration| registration.registrant.group != group);
        }
    }

    /// Registers a client. Fails if there are too many registrations.
    pub fn register(
        &self,
        state: &ClusterState,
        key: Guid,
        registrant: WitnessClient,
        now: Duration,
    ) -> Result<(), NetStatus> {
        let interfaces = self.interfaces(state);
        let mut table = self.table.lock();
        let of_client = table
            .registrations
            .values()
            .filter(|registration| registration.registrant.client == registrant.client);
        if table.registrations.len() >= limits::WITNESS_REGISTRATIONS_MAX
            || of_client.count() >= limits::WITNESS_REGISTRATIONS_PER_CLIENT_MAX
        {
            return Err(NetStatus::NO_SYSTEM_RESOURCES);
        }
        if !interfaces.iter().any(|interface| interface.address == registrant.address) {
            info!(
                client = %registrant.client, address = %registrant.address,
                "a client gets no notifications: it has registered for an address that no node has"
            );
        }
        table.registrations.insert(key, WitnessRegistration::new(registrant, &interfaces, now));
        Ok(())
    }

    /// Ends a registration of a user. False if the user has no such registration.
    pub fn unregister(&self, key: Guid, user: &Sid) -> bool {
        let mut table = self.table.lock();
        let is_own = table
            .registrations
            .get(&key)
            .is_some_and(|registration| registration.registrant.user == *user);
        if is_own {
            table.registrations.remove(&key);
            self.changed.notify_waiters();
        }
        is_own
    }

    /// Waits for the next notification of a registration.
    pub async fn notification(
        &self,
        key: Guid,
        user: &Sid,
        clock: &dyn Clock,
    ) -> Result<Notification, NetStatus> {
        let call = WaitingCall::begin(self, key, user, clock)?;
        let next = async {
            loop {
                // Created before the table is read, so that a change in between wakes this call.
                let changed = self.changed.notified();
                match self.table.lock().registrations.get_mut(&key) {
                    None => return Err(NetStatus::NOT_FOUND),
                    Some(registration) => {
                        if let Some(notification) = registration.take_notification(clock.boot()) {
                            return Ok(notification);
                        }
                    }
                }
                changed.await;
            }
        };
        match call.keep_alive {
            None => next.await,
            Some(time) => tokio::time::timeout(time, next).await.unwrap_or(Err(NetStatus::TIMEOUT)),
        }
    }

    /// Compares the cluster with what was reported to clients, and ends registrations that are
    /// over. Wakes the calls of clients for which there is something new.
    pub fn update_registrations(&self, state: &ClusterState, now: Duration) {
        let mut table = self.table.lock();
        if table.registrations.is_empty() {
            return;
        }
        let interfaces = interfaces::of_cluster(state, &table.reports);
        let before = table.registrations.len();
        table.registrations.retain(|_, registration| !registration.is_expired(now));
        let mut changed = table.registrations.len() < before;
        let mut moved_to = BTreeMap::new();
        for registration in table.registrations.values_mut() {
            let destination = |from| destination(state, &interfaces, from, &mut moved_to);
            changed |= registration.compare(&interfaces, destination);
        }
        if changed {
            self.changed.notify_waiters();
        }
    }

    /// Sends a client of one node to another node. Returns the number of its registrations here.
    pub fn move_client(
        &self,
        state: &ClusterState,
        client: IpAddr,
        from: NodeId,
        to: NodeId,
    ) -> usize {
        let interfaces = self.interfaces(state);
        let addresses = interfaces::move_targets(&interfaces, to);
        let mut table = self.table.lock();
        let registration = table.registrations.values_mut();
        let own = registration.filter(|registration| {
            registration.registrant.client == client && registration.node == Some(from)
        });
        let moved =
            own.map(|registration| registration.move_to(addresses.clone())).filter(|moved| *moved);
        let moved = moved.count();
        self.changed.notify_waiters();
        moved
    }

    /// The clients that have registered, each with the node that it uses.
    pub fn registrants(&self) -> Vec<(WitnessClient, Option<NodeId>)> {
        let table = self.table.lock();
        table
            .registrations
            .values()
            .map(|registration| (registration.registrant.clone(), registration.node))
            .collect()
    }
}

/// Chooses the node for a client of a node that stops serving: the one with the fewest sessions.
/// `moved_to` counts the clients that were sent to each node.
fn destination(
    state: &ClusterState,
    interfaces: &[WitnessInterface],
    from: NodeId,
    moved_to: &mut BTreeMap<NodeId, usize>,
) -> Vec<IpAddr> {
    let serving = interfaces
        .iter()
        .filter(|interface| interface.availability == NodeAvailability::Serving)
        .filter_map(|interface| interface.node);
    let sessions = |node: NodeId| {
        let incarnation = state.node(node).map(|record| record.node_incarnation(node));
        incarnation.map_or(0, |incarnation| state.node_sessions(incarnation).count())
    };
    let load = |node: &NodeId| sessions(*node) + moved_to.get(node).copied().unwrap_or_default();
    let Some(node) = serving.filter(|node| *node != from).min_by_key(load) else {
        return Vec::new();
    };
    *moved_to.entry(node).or_default() += 1;
    interfaces::move_targets(interfaces, node)
}

/// A listener of the service that is open.
#[derive(Debug)]
pub struct WitnessListenerGuard<'a>(&'a AtomicUsize);

impl Drop for WitnessListenerGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A call that waits for notifications. Its registration is in use until this is dropped.
struct WaitingCall<'a> {
    registry: &'a WitnessRegistry,
    key: Guid,
    keep_alive: Option<Duration>,
    clock: &'a dyn Clock,
}

impl<'a> WaitingCall<'a> {
    fn begin(
        registry: &'a WitnessRegistry,
        key: Guid,
        user: &Sid,
        clock: &'a dyn Clock,
    ) -> Result<WaitingCall<'a>, NetStatus> {
        let mut table = registry.table.lock();
        let registration = table
            .registrations
            .get_mut(&key)
            .filter(|registration| registration.registrant.user == *user);
        let registration = registration.ok_or(NetStatus::NOT_FOUND)?;
        registration.waiting_calls += 1;
        Ok(WaitingCall { registry, key, keep_alive: registration.registrant.keep_alive, clock })
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        if let Some(registration) = self.registry.table.lock().registrations.get_mut(&self.key) {
            registration.waiting_calls -= 1;
            registration.last_used_at = self.clock.boot();
        }
    }
}

#[cfg(test)]
mod tests;
