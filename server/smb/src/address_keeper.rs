//! Makes this node's network interface agree with the floating addresses in the log.
//!
//! Invariants: an address is on the interface only while the log names this life as its holder and
//! the node lease holds. The log records that an address was given up only after it was taken off
//! the interface. This task never waits for the log: without a leader the node lease ends, and the
//! task has to notice that.

mod moved_clients;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClientPath, Command};
use holdfast_cluster::shared_ticks;
use holdfast_cluster::signal::Signal;
use holdfast_cluster::state::{Destination, State};
use holdfast_host::addresses::{AddressPort, LIFETIME};
use holdfast_node::Node;
use tokio::task::{JoinHandle, yield_now};
use tracing::{info, warn};

use crate::transport::{Listener, bind_before};

/// Interval at which the task compares the interface with the log.
const SCAN_INTERVAL: Duration = Duration::from_millis(25);
/// Interval of these comparisons while an address moves. Nobody answers clients there until the next holder has looked,
/// and a client whose first packet is lost tries again only after a second.
const MOVE_INTERVAL: Duration = Duration::from_millis(2);
/// Interval at which the task checks whether the interface works.
const LINK_LOOK: Duration = Duration::from_millis(250);
/// How long a node takes no addresses after its interface failed.
const RECOVERY: Duration = Duration::from_secs(10);
/// When an address is announced, counted from its arrival. Some frames get lost. Also, the host of
/// a holder that was killed answers for the address until its kernel removes it.
const ANNOUNCE_AT: [Duration; 6] = millis([0, 250, 1_000, 2_000, 4_000, 8_000]);
/// When clients of earlier holders are made to notice their lost connection, counted from the
/// address's arrival. Clients answer such segments at most twice a second.
const TELL_AT: [Duration; 3] = millis([0, 600, 1_500]);
/// Number of segments that are sent before other tasks get a chance to run.
const TELL_AT_ONCE: usize = 256;
/// An address is put on the interface only if the node lease was renewed at most this long ago. The
/// kernel then removes the address before the log counts on that.
const FRESH: Duration = Duration::from_millis(600);
/// How long the sessions of connections through an address may take to end before it goes.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

const fn millis<const N: usize>(times: [u64; N]) -> [Duration; N] {
    let mut all = [Duration::ZERO; N];
    let mut at = 0;
    while at < N {
        all[at] = Duration::from_millis(times[at]);
        at += 1;
    }
    all
}

/// Manages the floating addresses of one life of a node.
pub struct AddressKeeper {
    node: Arc<Node>,
    port: Arc<dyn AddressPort>,
    /// Fixed addresses on which the node listens.
    listens: Vec<SocketAddr>,
    stop: Arc<Signal>,
    held: BTreeMap<IpAddr, Held>,
    leaving: BTreeMap<IpAddr, Duration>,
    /// Tell the clients of addresses that have moved.
    telling: Vec<JoinHandle<()>>,
    /// Commands being submitted: by the address that they concern, or `None` for those about this
    /// node.
    saying: BTreeMap<Option<IpAddr>, JoinHandle<()>>,
    /// The end of the node lease at the last renewal of addresses.
    renewed: Duration,
    looked: Option<Duration>,
    /// Until when the interface counts as failed.
    failed_until: Duration,
    /// Addresses that the interface refuses although it works, and until when they are not tried
    /// again.
    refused: BTreeMap<IpAddr, Duration>,
    cleaned: bool,
}

/// An address on the interface.
struct Held {
    since: Duration,
    announced: usize,
    told: usize,
    /// Stops the listener for this address alone, if it needs one.
    listener: Option<Arc<Signal>>,
}

impl AddressKeeper {
    /// Creates a keeper that puts addresses on the interface behind `port`. `listens` are the fixed
    /// addresses on which the node listens.
    pub fn new(
        node: Arc<Node>,
        port: Arc<dyn AddressPort>,
        listens: &[SocketAddr],
        stop: Arc<Signal>,
    ) -> AddressKeeper {
        node.addresses.set_port(Arc::clone(&port));
        AddressKeeper {
            node,
            port,
            listens: listens.to_vec(),
            stop,
            held: BTreeMap::new(),
            leaving: BTreeMap::new(),
            telling: Vec::new(),
            saying: BTreeMap::new(),
            renewed: Duration::ZERO,
            looked: None,
            failed_until: Duration::ZERO,
            refused: BTreeMap::new(),
            cleaned: false,
        }
    }

    /// Runs as long as the node lives. When the node stops, this runs until every address is given
    /// up.
    pub async fn run(mut self) {
        while !(self.stop.is_raised() && self.is_done()) {
            self.look().await;
            shared_ticks::sleep(self.pause()).await;
        }
    }

    fn pause(&self) -> Duration {
        let state = self.node.cluster.state();
        let is_moving = state.addresses().iter().any(|(_, record)| record.leaving.is_some());
        if is_moving { MOVE_INTERVAL } else { SCAN_INTERVAL }
    }

    fn is_done(&self) -> bool {
        let state = self.node.cluster.state();
        let life = self.node.cluster.life();
        let has_moved_all = self.held.is_empty() && self.telling.is_empty();
        has_moved_all && (state.has_ended(life) || !state.addresses().is_carrier(life))
    }

    async fn look(&mut self) {
        let now = self.node.clock.boot();
        let lease = Arc::clone(self.node.cluster.node_lease());
        self.saying.retain(|_, said| !said.is_finished());
        self.telling.retain(|told| !told.is_finished());
        if !lease.holds(now) {
            self.drop_all("the node lease has ended");
            self.note();
            return;
        }
        let state = self.node.cluster.state();
        let life = self.node.cluster.life();
        if !std::mem::replace(&mut self.cleaned, true) {
            self.remove_stale(&state);
        }
        self.offer(&state, now);
        let own = state.addresses().iter().filter(|(_, record)| record.holder == Some(life));
        let own: BTreeMap<IpAddr, bool> =
            own.map(|(address, record)| (address, record.leaving.is_some())).collect();
        let others: Vec<IpAddr> =
            self.held.keys().filter(|held| !own.contains_key(held)).copied().collect();
        for address in others {
            self.drop_address(address, "the cluster has taken it from this node");
        }
        self.leaving.retain(|address, _| own.get(address) == Some(&true));
        let deadline = lease.deadline();
        let fresh = now <= lease.renewed() + FRESH;
        for (address, leaves) in own {
            if leaves {
                self.give_up(&state, address, now);
            } else if fresh && !self.held.contains_key(&address) {
                self.take(address, now);
            }
        }
        if fresh && deadline > self.renewed {
            self.renewed = deadline;
            self.renew(now);
        }
        self.note();
        self.announce(now);
        self.tell_clients(&state, now).await;
    }

    fn note(&self) {
        let leaving = self.leaving.keys().copied().collect();
        self.node.addresses.note(self.held.keys().copied().collect(), leaving);
    }

    /// Removes addresses that an earlier life left on the interface. An address that another node
    /// of this host holds stays, because that node may use the same interface.
    fn remove_stale(&self, state: &State) {
        let present = match self.port.present() {
            Ok(present) => present,
            Err(error) => return warn!(%error, "cannot read the addresses of the interface"),
        };
        let life = self.node.cluster.life();
        let host = |node| state.node(node).map(|record| &record.identity.boot_id);
        for address in present {
            let Some(record) = state.addresses().get(address) else { continue };
            let neighbour = record.holder.filter(|holder| *holder != life);
            if neighbour.is_some_and(|holder| host(holder.node) == host(life.node)) {
                continue;
            }
            info!(
                %address,
                "removing a floating address that an earlier process left on the interface"
            );
            self.take_off(address);
        }
    }

    /// Records in the log whether this node takes addresses, if that has changed.
    fn offer(&mut self, state: &State, now: Duration) {
        if self.looked.is_none_or(|at| now >= at + LINK_LOOK) {
            self.looked = Some(now);
            if let Err(error) = self.port.usable() {
                self.fail(now, &error);
            }
        }
        let life = self.node.cluster.life();
        let service = &self.node.service;
        let serves =
            service.is_listening() && !self.node.turns_clients_away() && !self.stop.is_raised();
        let carries = serves && now >= self.failed_until;
        if carries != state.addresses().is_carrier(life) {
            self.say(None, Command::CarryAddresses { life, carries });
        }
    }

    fn fail(&mut self, now: Duration, error: &std::io::Error) {
        if now >= self.failed_until {
            warn!(%error, "this node cannot hold floating addresses for now");
        }
        self.failed_until = now + RECOVERY;
    }

    /// Puts an address on the interface, or renews it there. If this host does not support an
    /// address, only that one moves to another node.
    fn put(&mut self, address: IpAddr, now: Duration) -> bool {
        self.refused.remove(&address);
        let Err(error) = self.port.put(address, LIFETIME) else { return true };
        if self.port.usable().is_err() {
            self.fail(now, &error);
            return false;
        }
        // The interface may have been created anew since.
        if self.port.put(address, LIFETIME).is_ok() {
            return true;
        }
        warn!(%address, %error, "cannot add a floating address to the interface");
        self.refused.insert(address, now + RECOVERY);
        let state = self.node.cluster.state();
        let life = self.node.cluster.life();
        if let Some(other) = state.fit_carriers().find(|carrier| *carrier != life) {
            self.say(Some(address), Command::MoveAddress { address, to: other.node });
        }
        false
    }

    /// Submits a command, unless another one about the same address is being submitted.
    fn say(&mut self, about: Option<IpAddr>, command: Command) {
        if self.saying.contains_key(&about) {
            return;
        }
        let node = Arc::clone(&self.node);
        let said = tokio::spawn(async move {
            // The outcome is read from the state.
            if let Err(error) = node.cluster.submit(command).await {
                info!(%error, "cannot record the state of a floating address in the cluster");
            }
        });
        self.saying.insert(about, said);
    }

    fn take(&mut self, address: IpAddr, now: Duration) {
        if now < self.failed_until || self.refused.get(&address).is_some_and(|until| now < *until) {
            return;
        }
        let own = self.own_listener(address);
        let bound = own.and_then(bind_before);
        if !self.put(address, now) {
            return;
        }
        info!(%address, "added a floating address");
        let listener = own.map(|own| {
            let stop = Arc::<Signal>::default();
            let listener = Listener::of_floating(self.node.clone(), own, stop.clone());
            tokio::spawn(listener.run_with(bound));
            stop
        });
        self.held.insert(address, Held { since: now, announced: 0, told: 0, listener });
    }

    /// Where the node has to listen for clients of an address. `None` if it listens on all addresses anyway.
    fn own_listener(&self, address: IpAddr) -> Option<SocketAddr> {
        let covers = |listens: &SocketAddr| {
            listens.ip().is_unspecified() && (listens.is_ipv6() || address.is_ipv4())
        };
        let port = self.listens.first()?.port();
        let is_covered = self.listens.iter().any(covers);
        (!is_covered).then(|| SocketAddr::new(address, port))
    }

    /// Gives an address up: takes it off the interface, waits for the sessions of its connections to end, and records that
    /// in the log. If no other node can take the address, its clients are told first that their connections are closed.
    fn give_up(&mut self, state: &State, address: IpAddr, now: Duration) {
        let life = self.node.cluster.life();
        let since = *self.leaving.entry(address).or_insert(now);
        let through = self.node.connections_through(address);
        let is_held = self.held.contains_key(&address);
        if is_held && self.goes_elsewhere(state, address) {
            self.drop_address(address, "it moves to another node");
            let clients: Vec<_> = through.iter().filter_map(|connection| connection.path).collect();
            self.telling.push(tokio::spawn(moved_clients::tell(Arc::clone(&self.port), clients)));
        }
        for connection in &through {
            connection.close("its floating address moves to another node");
        }
        if !through.is_empty() && now < since + CLOSE_WAIT {
            return;
        }
        if self.held.contains_key(&address) {
            self.drop_address(address, "it leaves this node");
        }
        // An address that is still on the interface must not get another holder.
        if !self.held.contains_key(&address) {
            self.say(Some(address), Command::ReleaseAddress { life, address });
        }
    }

    /// True if another node takes the address as soon as this one has given it up.
    fn goes_elsewhere(&self, state: &State, address: IpAddr) -> bool {
        let life = self.node.cluster.life();
        let mut others = state.fit_carriers().filter(|carrier| *carrier != life);
        match state.addresses().get(address).and_then(|record| record.leaving) {
            Some(Destination::Node(node)) => others.any(|carrier| carrier.node == node),
            Some(Destination::Anywhere) => others.next().is_some(),
            Some(Destination::Nowhere) | None => false,
        }
    }

    fn drop_all(&mut self, why: &str) {
        for address in self.held.keys().copied().collect::<Vec<_>>() {
            self.drop_address(address, why);
        }
        self.leaving.clear();
    }

    fn drop_address(&mut self, address: IpAddr, why: &str) {
        if !self.take_off(address) {
            return;
        }
        info!(%address, why, "removed a floating address");
        if let Some(Held { listener: Some(listener), .. }) = self.held.remove(&address) {
            listener.raise();
        }
    }

    fn take_off(&self, address: IpAddr) -> bool {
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
    /// more than the log counts on.
    fn renew(&mut self, now: Duration) {
        for address in self.held.keys().copied().collect::<Vec<_>>() {
            if !self.put(address, now) && self.refused.contains_key(&address) {
                self.drop_address(address, "the interface refuses it");
            }
        }
    }

    fn announce(&mut self, now: Duration) {
        for (address, held) in &mut self.held {
            let due = ANNOUNCE_AT.get(held.announced).is_some_and(|at| now >= held.since + *at);
            if due {
                held.announced += 1;
                if let Err(error) = self.port.announce(*address) {
                    warn!(%address, %error, "cannot announce a floating address");
                }
            }
        }
    }

    /// Makes clients of an earlier holder notice at once that their connection is lost. They then
    /// connect to this node.
    async fn tell_clients(&mut self, state: &State, now: Duration) {
        let life = self.node.cluster.life();
        let mut due: Vec<ClientPath> = Vec::new();
        let mut over = Vec::new();
        for (address, held) in &mut self.held {
            let Some(record) = state.addresses().get(*address) else { continue };
            if record.left.is_empty() {
                continue;
            }
            match TELL_AT.get(held.told) {
                Some(at) if now >= held.since + *at => {
                    held.told += 1;
                    info!(
                        %address, clients = record.left.len(),
                        "resetting the earlier connections of clients through a floating address"
                    );
                    due.extend(record.left.iter());
                }
                Some(_) => {}
                None => over.push(*address),
            }
        }
        for address in over {
            self.say(Some(address), Command::ClientsTold { life, address });
        }
        tickle(&*self.port, &due).await;
    }
}

/// Sends segments that make clients notice the loss of their connections.
async fn tickle(port: &dyn AddressPort, clients: &[ClientPath]) {
    let mut complained = false;
    for (at, path) in clients.iter().enumerate() {
        if let Err(error) = port.tickle(*path)
            && !std::mem::replace(&mut complained, true)
        {
            warn!(
                ?path, %error,
                "cannot reset an earlier connection: its client has to notice the loss by itself"
            );
        }
        if at % TELL_AT_ONCE == TELL_AT_ONCE - 1 {
            yield_now().await;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
