//! The nodes keep floating addresses on simulated interfaces, while an administrator adds, moves and removes them and cables
//! are pulled. Clients reach only the addresses of `movable_connections`, because a simulated host has only one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::command::{ClientPath, ClusterCommand, Command};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::state::ClusterState;
use holdfast_host::addresses::{AddressProbe, FloatingAddressPort};
use holdfast_proto::types::NodeId;
use tokio::time::{sleep, timeout};

use super::SimWorld;
use super::address::floating_ip;
use crate::event::{SimEvent, SimTime};
use crate::random_stream::RandomStream;

const ADDRESS_COUNT: u8 = 5;
/// How long after the end of its lifetime Linux may remove an address.
const REMOVAL_DELAY: Duration = Duration::from_millis(1_250);
const UNPLUGGED_FOR: Duration = Duration::from_secs(1);
/// The longest pause between two acts of the administrator.
const PAUSE_MILLIS_MAX: u64 = 800;
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for each step after the faults. A node takes no addresses for 10 s after its cable was pulled.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interfaces of all hosts.
#[derive(Default)]
pub(super) struct InterfaceTable {
    addresses: BTreeMap<(IpAddr, u64), InterfaceEntry>,
    unplugged_until: BTreeMap<u64, SimTime>,
}

/// An address on the interface of one host.
struct InterfaceEntry {
    /// The process that has added it, by the boot count of its machine.
    boot: u64,
    expires_at: SimTime,
}

impl SimWorld {
    /// The nodes that serve an address, or would if they were not frozen. The host of a process that has ended may still have
    /// the address, but only resets connections. A node that has lost its lease answers nothing.
    pub fn nodes_with_address(&self, address: IpAddr) -> Vec<NodeId> {
        let now = self.recorder.now();
        let interfaces = self.interfaces.lock();
        let entries = interfaces.addresses.range((address, 0)..=(address, u64::MAX));
        let served = entries.filter(|((_, node), entry)| {
            let machine = self.machine(*node);
            let lease = machine.last_incarnation().and_then(|it| machine.lease_status(it));
            lease.is_some_and(|it| it.permits_responses())
                && now < entry.expires_at
                && machine.is_up()
                && machine.boot_count() == entry.boot
        });
        served.map(|((_, node), _)| NodeId(*node)).collect()
    }

    /// Waits until a node serves an address, as a client's kernel does by repeating its SYN.
    pub async fn wait_for_holder(&self, address: IpAddr) -> NodeId {
        loop {
            if let Some(holder) = self.nodes_with_address(address).first() {
                return *holder;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The interface of one host, as its process uses it.
#[derive(Debug)]
pub(super) struct SimInterface {
    pub world: Weak<SimWorld>,
    pub node: u64,
}

impl SimInterface {
    fn world(&self) -> io::Result<Arc<SimWorld>> {
        self.world.upgrade().ok_or_else(|| io::Error::other("the world is gone"))
    }
}

impl FloatingAddressPort for SimInterface {
    fn check_usable(&self) -> io::Result<()> {
        let world = self.world()?;
        let unplugged_until = world.interfaces.lock().unplugged_until.get(&self.node).copied();
        match unplugged_until.is_some_and(|until| world.recorder.now() < until) {
            true => Err(io::ErrorKind::NetworkDown.into()),
            false => Ok(()),
        }
    }

    fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>> {
        let world = self.world()?;
        let now = world.recorder.now();
        let interfaces = world.interfaces.lock();
        let entries = interfaces.addresses.iter();
        let own = entries.filter(|((_, node), entry)| *node == self.node && now < entry.expires_at);
        Ok(own.map(|((address, _), _)| *address).collect())
    }

    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open_probe(&self, _address: IpAddr) -> io::Result<Box<dyn AddressProbe>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn add(&self, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        let world = self.world()?;
        let before = world.nodes_with_address(address);
        let entry = InterfaceEntry {
            boot: world.machine(self.node).boot_count(),
            expires_at: world.recorder.now() + lifetime + REMOVAL_DELAY,
        };
        world.interfaces.lock().addresses.insert((address, self.node), entry);
        let nodes = world.nodes_with_address(address);
        if nodes != before {
            world.recorder.record(SimEvent::AddressAdded { address, nodes });
        }
        Ok(())
    }

    fn remove(&self, address: IpAddr) -> io::Result<()> {
        self.world()?.interfaces.lock().addresses.remove(&(address, self.node));
        Ok(())
    }

    fn announce(&self, _address: IpAddr) -> io::Result<()> {
        self.check_usable()
    }

    fn send_tickle_ack(&self, _path: ClientPath) -> io::Result<()> {
        self.check_usable()
    }
}

fn address(number: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, 10 + number).into()
}

/// Submits a command through a node. The state shows later whether it has taken effect.
async fn submit(world: &SimWorld, node: u64, command: Command) {
    if let Some(raft_node) = world.machine(node).raft_node() {
        let _ = timeout(SUBMIT_TIMEOUT, raft_node.submit(command)).await;
    }
}

/// Starts the administrator, who acts until the faults end.
pub fn spawn_administrator(world: &Arc<SimWorld>) {
    let task_world = world.clone();
    world.spawn_outside_nodes(async move {
        let world = task_world;
        let mut random = RandomStream::FloatingAddresses.generator(world.plan.seed);
        for number in 0..ADDRESS_COUNT {
            submit(
                &world,
                1,
                Command::Cluster(ClusterCommand::AddAddress {
                    address: address(number),
                    volume: None,
                }),
            )
            .await;
        }
        while world.recorder.now() < world.plan.fault_phase {
            let node = 1 + random.below(world.plan.nodes);
            let address = address(random.below(ADDRESS_COUNT.into()) as u8);
            let to = NodeId(1 + random.below(world.plan.nodes));
            match random.below(16) {
                0..4 => {
                    submit(
                        &world,
                        node,
                        Command::Cluster(ClusterCommand::AddAddress { address, volume: None }),
                    )
                    .await
                }
                4..7 => {
                    submit(
                        &world,
                        node,
                        Command::Cluster(ClusterCommand::RemoveAddress { address }),
                    )
                    .await
                }
                7..13 => {
                    submit(
                        &world,
                        node,
                        Command::Cluster(ClusterCommand::MoveAddress { address, to }),
                    )
                    .await
                }
                13..15 => {
                    submit(&world, node, Command::Cluster(ClusterCommand::SpreadAddresses)).await
                }
                _ => {
                    world.recorder.record_fault(format!("the cable of node {node} is pulled"));
                    let until = world.recorder.now() + UNPLUGGED_FOR;
                    world.interfaces.lock().unplugged_until.insert(node, until);
                }
            }
            sleep(Duration::from_millis(random.below(PAUSE_MILLIS_MAX))).await;
        }
    });
}

/// Starts an administrator who moves the addresses that clients use, until the faults end.
pub fn spawn_mover(world: &Arc<SimWorld>) {
    let task_world = world.clone();
    world.spawn_outside_nodes(async move {
        let world = task_world;
        let mut random = RandomStream::FloatingAddresses.generator(world.plan.seed);
        let mut any_node = || 1 + random.below(world.plan.nodes);
        while world.recorder.now() < world.plan.fault_phase {
            let address = floating_ip(any_node());
            let command = ClusterCommand::MoveAddress { address, to: NodeId(any_node()) };
            submit(&world, any_node(), Command::Cluster(command)).await;
            sleep(POLL_INTERVAL).await;
        }
    });
}

/// Checks that each act of the administrator shows on the interfaces. To be called after the world has healed.
pub async fn finish(world: &SimWorld) {
    if let Err(description) = check_administration(world).await {
        world.recorder.record(SimEvent::NotRecovered { description });
    }
}

async fn check_administration(world: &SimWorld) -> Result<(), String> {
    let holders = |number| world.nodes_with_address(address(number));
    let all_holders = || (0..ADDRESS_COUNT).flat_map(holders);
    for number in 0..ADDRESS_COUNT {
        let add =
            Command::Cluster(ClusterCommand::AddAddress { address: address(number), volume: None });
        repeat_until(world, add, |state| {
            let record = state.addresses().get(address(number));
            record.is_some_and(|record| record.moving_to.is_none()) && holders(number).len() == 1
        })
        .await?;
    }
    let running = || world.machines.iter().filter(|machine| machine.running().is_some());
    let load = |node| all_holders().filter(|holder| *holder == NodeId(node)).count();
    repeat_until(world, Command::Cluster(ClusterCommand::SpreadAddresses), |_| {
        let loads: BTreeSet<usize> = running().map(|machine| load(machine.number)).collect();
        let is_even = loads.first().zip(loads.last()).is_some_and(|(min, max)| max - min <= 1);
        is_even && all_holders().count() == usize::from(ADDRESS_COUNT)
    })
    .await?;
    for to in running().map(|machine| NodeId(machine.number)).collect::<Vec<_>>() {
        let command = Command::Cluster(ClusterCommand::MoveAddress { address: address(0), to });
        repeat_until(world, command, |_| holders(0) == [to]).await?;
    }
    let remove = Command::Cluster(ClusterCommand::RemoveAddress { address: address(0) });
    repeat_until(world, remove, |state| {
        state.addresses().get(address(0)).is_none() && holders(0).is_empty()
    })
    .await
}

/// Submits a command through the leader until it has had its effect. The error describes the lack of that.
async fn repeat_until(
    world: &SimWorld,
    command: Command,
    has_effect: impl Fn(&ClusterState) -> bool,
) -> Result<(), String> {
    let repeat = async {
        loop {
            if let Some(leader) = world.leader().await {
                let state = world.machine(leader).raft_node().map(|raft_node| raft_node.state());
                if state.as_deref().is_some_and(&has_effect) {
                    return;
                }
                if let Some(state) = state
                    && matches!(
                        command,
                        Command::Cluster(
                            ClusterCommand::SpreadAddresses | ClusterCommand::MoveAddress { .. }
                        )
                    )
                {
                    add_missing_addresses(world, leader, &state).await;
                }
                submit(world, leader, command.clone()).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let repeated = timeout(SETTLE_TIMEOUT, repeat).await;
    repeated.map_err(|_| format!("{command:?} does not show on the interfaces"))
}

/// A removal whose submit has timed out during the faults can take effect after its address was added again.
async fn add_missing_addresses(world: &SimWorld, leader: u64, state: &ClusterState) {
    for address in (0..ADDRESS_COUNT).map(address) {
        if state.addresses().get(address).is_none() {
            submit(
                world,
                leader,
                Command::Cluster(ClusterCommand::AddAddress { address, volume: None }),
            )
            .await;
        }
    }
}
