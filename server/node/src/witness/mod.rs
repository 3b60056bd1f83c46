//! Clients that want to be told when their node is lost ([MS-SWN] 3.1.1). Each registers with a node
//! that it does not use. This table belongs to that node, and ends with it.

mod interfaces;
mod registration;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::state::State;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::witness::Notification;
use holdfast_proto::types::{Guid, NodeId, Sid};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::info;

use crate::Node;
use crate::limits;
use crate::ports::Clock;
pub use interfaces::{Interface, NodeReport, Reach};
pub use registration::Registrant;
use registration::Registration;

/// The witness service of a node, without its connections.
#[derive(Debug, Default)]
pub struct Witness {
    /// Listeners that are open. The service is on while there is one.
    listening: AtomicUsize,
    /// The process is ending.
    leaving: AtomicBool,
    last_group: AtomicU32,
    table: Mutex<Table>,
    /// Wakes the calls that wait for notifications.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    reports: BTreeMap<NodeId, NodeReport>,
    /// Number of connections in each association group.
    groups: BTreeMap<u32, usize>,
    registrations: BTreeMap<Guid, Registration>,
}

impl Witness {
    /// True while clients can register with this node.
    pub fn is_on(&self) -> bool {
        self.listening.load(Ordering::Acquire) > 0
    }

    /// Counts a listener until the returned value is dropped.
    pub fn listens(&self) -> Listening<'_> {
        self.listening.fetch_add(1, Ordering::AcqRel);
        Listening(&self.listening)
    }

    /// Has this node report from now on that it stops serving clients.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Release);
    }

    /// True if this node is drained, lacks its storage, or is about to end.
    pub fn leaves(&self, node: &Node) -> bool {
        node.turns_clients_away() || self.leaving.load(Ordering::Acquire)
    }

    /// What this node reports about itself.
    pub fn own_report(&self, node: &Node) -> NodeReport {
        let leaves = self.leaves(node);
        let state = node.cluster.state();
        NodeReport {
            incarnation: node.cluster.life().incarnation,
            witnesses: self.is_on() && !leaves,
            leaves,
            addresses: node.addresses.fixed(|address| state.addresses().get(address).is_some()),
        }
    }

    /// Stores what a node has reported about itself.
    pub fn hear(&self, node: NodeId, report: NodeReport) {
        self.table.lock().reports.insert(node, report);
    }

    /// Every address of the cluster.
    pub fn interfaces(&self, state: &State) -> Vec<Interface> {
        interfaces::of_cluster(state, &self.table.lock().reports)
    }

    /// Adds a connection to an association group, or to a new one if it is 0 or unknown. Returns the group.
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
            table.registrations.retain(|_, known| known.by.group != group);
        }
    }

    /// Registers a client. Fails if there are too many registrations.
    pub fn register(
        &self,
        state: &State,
        key: Guid,
        by: Registrant,
        now: Duration,
    ) -> Result<(), NetStatus> {
        let interfaces = self.interfaces(state);
        let mut table = self.table.lock();
        let of_client = table.registrations.values().filter(|known| known.by.client == by.client);
        if table.registrations.len() >= limits::WITNESS_REGISTRATIONS_MAX
            || of_client.count() >= limits::WITNESS_REGISTRATIONS_PER_CLIENT_MAX
        {
            return Err(NetStatus::NO_SYSTEM_RESOURCES);
        }
        if !interfaces.iter().any(|at| at.address == by.address) {
            info!(
                client = %by.client, address = %by.address,
                "a client gets no notifications: it has registered for an address that no node has"
            );
        }
        table.registrations.insert(key, Registration::new(by, &interfaces, now));
        Ok(())
    }

    /// Ends a registration of a user. False if the user has no such registration.
    pub fn unregister(&self, key: Guid, user: &Sid) -> bool {
        let mut table = self.table.lock();
        let is_own = table.registrations.get(&key).is_some_and(|known| known.by.user == *user);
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
        let waiting = async {
            loop {
                // Created before the table is read, so that a change in between wakes this call.
                let changed = self.changed.notified();
                match self.table.lock().registrations.get_mut(&key) {
                    None => return Err(NetStatus::NOT_FOUND),
                    Some(known) => {
                        if let Some(notification) = known.take(clock.boot()) {
                            return Ok(notification);
                        }
                    }
                }
                changed.await;
            }
        };
        match call.keep_alive {
            None => waiting.await,
            Some(time) => {
                tokio::time::timeout(time, waiting).await.unwrap_or(Err(NetStatus::TIMEOUT))
            }
        }
    }

    /// Compares the cluster with what clients know, and ends registrations that are over. Wakes the
    /// calls of clients for which there is something new.
    pub fn follow(&self, state: &State, now: Duration) {
        let mut table = self.table.lock();
        if table.registrations.is_empty() {
            return;
        }
        let interfaces = interfaces::of_cluster(state, &table.reports);
        let before = table.registrations.len();
        table.registrations.retain(|_, known| !known.is_over(now));
        let mut changed = table.registrations.len() < before;
        let mut sent = BTreeMap::new();
        for known in table.registrations.values_mut() {
            let destination = |from| destination(state, &interfaces, from, &mut sent);
            changed |= known.compare(&interfaces, destination);
        }
        if changed {
            self.changed.notify_waiters();
        }
    }

    /// Sends a client of one node to another node. Returns the number of its registrations here.
    pub fn move_client(&self, state: &State, client: IpAddr, from: NodeId, to: NodeId) -> usize {
        let interfaces = self.interfaces(state);
        let addresses = interfaces::to_use(&interfaces, to);
        let mut table = self.table.lock();
        let known = table.registrations.values_mut();
        let own = known.filter(|known| known.by.client == client && known.node == Some(from));
        let moved = own.map(|known| known.move_to(addresses.clone())).filter(|moved| *moved);
        let moved = moved.count();
        self.changed.notify_waiters();
        moved
    }

    /// The clients that have registered, each with the node that it uses.
    pub fn registrants(&self) -> Vec<(Registrant, Option<NodeId>)> {
        let table = self.table.lock();
        table.registrations.values().map(|known| (known.by.clone(), known.node)).collect()
    }
}

/// Chooses the node for a client of a node that stops serving: the one with the fewest sessions.
/// `sent` counts the clients that were sent to each node.
fn destination(
    state: &State,
    interfaces: &[Interface],
    from: NodeId,
    sent: &mut BTreeMap<NodeId, usize>,
) -> Vec<IpAddr> {
    let serving = interfaces.iter().filter(|at| at.reach == Reach::Serves).filter_map(|at| at.node);
    let sessions = |node: NodeId| {
        let life = state.node(node).map(|record| record.life(node));
        life.map_or(0, |life| state.node_sessions(life).count())
    };
    let load = |node: &NodeId| sessions(*node) + sent.get(node).copied().unwrap_or_default();
    let Some(node) = serving.filter(|node| *node != from).min_by_key(load) else {
        return Vec::new();
    };
    *sent.entry(node).or_default() += 1;
    interfaces::to_use(interfaces, node)
}

/// A listener of the service that is open.
#[derive(Debug)]
pub struct Listening<'a>(&'a AtomicUsize);

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A call that waits for notifications. Its registration is in use until this is dropped.
struct WaitingCall<'a> {
    witness: &'a Witness,
    key: Guid,
    keep_alive: Option<Duration>,
    clock: &'a dyn Clock,
}

impl<'a> WaitingCall<'a> {
    fn begin(
        witness: &'a Witness,
        key: Guid,
        user: &Sid,
        clock: &'a dyn Clock,
    ) -> Result<WaitingCall<'a>, NetStatus> {
        let mut table = witness.table.lock();
        let known = table.registrations.get_mut(&key).filter(|known| known.by.user == *user);
        let known = known.ok_or(NetStatus::NOT_FOUND)?;
        known.calls += 1;
        Ok(WaitingCall { witness, key, keep_alive: known.by.keep_alive, clock })
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        if let Some(known) = self.witness.table.lock().registrations.get_mut(&self.key) {
            known.calls -= 1;
            known.used = self.clock.boot();
        }
    }
}

#[cfg(test)]
mod tests;
