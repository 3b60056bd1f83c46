//! A network for tests: one namespace per node, all on one switch. The runner's host with the clients is one
//! more member. The path from any member to another can be cut, in one direction or both. Packets on it are
//! then lost without notice.
//!
//! Nodes reach each other at their loopback addresses, 127.0.0.N, which lead from one namespace to another
//! here. Clients reach them at 198.18.X.N, a range reserved for such tests (RFC 2544).
//!
//! All members have permanent neighbour entries. A path is cut by a wrong hardware address in such an entry.
//! This needs only `ip` and takes effect at once, also on existing connections.

mod command;
mod leftovers;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context;
use command::{ip, ip_all, ip_batch, run};
pub use leftovers::remove_leftovers;

/// Prefix of the namespaces' names, before the id of the process that created them.
const NAMESPACE_PREFIX: &str = "holdfast-";

/// One end of a network path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NetworkEndpoint {
    /// The runner's host with its clients.
    Clients,
    Node(u64),
}

/// Whether packets pass from one member to another.
#[derive(Clone, Copy)]
enum PathState {
    Open,
    Cut,
}

/// A network for tests. It is removed when it is dropped.
pub struct TestNetwork {
    nodes: u64,
    /// Third number of the clients' addresses.
    range: u8,
    /// The runner's interface to the switch.
    host_interface: String,
}

impl TestNetwork {
    /// A node's interface to the switch.
    pub const INTERFACE: &str = "wire";

    /// Creates the network. Needs root.
    pub fn new(nodes: u64) -> anyhow::Result<TestNetwork> {
        remove_leftovers()?;
        let host_interface = format!("hf{}", std::process::id());
        let network = TestNetwork { nodes, range: free_range()?, host_interface };
        network.create()?;
        Ok(network)
    }

    fn create(&self) -> anyhow::Result<()> {
        let switch = self.switch_namespace();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        ip(&[
            "link",
            "add",
            &self.host_interface,
            "type",
            "veth",
            "peer",
            "name",
            "clients",
            "netns",
            &switch,
        ])?;
        let clients_hardware = self.hardware(NetworkEndpoint::Clients);
        let address = format!("{}/24", self.client_address(NetworkEndpoint::Clients));
        let mut commands = vec![
            format!("link set {} address {clients_hardware}", self.host_interface),
            format!("addr add {address} dev {}", self.host_interface),
            format!("link set {} up", self.host_interface),
        ];
        self.plug("clients")?;
        for node in 1..=self.nodes {
            self.create_node(node)?;
            commands.push(self.neighbour_command(
                NetworkEndpoint::Clients,
                NetworkEndpoint::Node(node),
                PathState::Open,
            ));
        }
        ip_batch(None, &commands)
    }

    fn create_node(&self, node: u64) -> anyhow::Result<()> {
        let namespace = self.namespace(node);
        let port = format!("node{node}");
        ip(&["netns", "add", &namespace])?;
        let switch = self.switch_namespace();
        ip(&[
            "-n", &namespace, "link", "add", "wire", "type", "veth", "peer", "name", &port,
            "netns", &switch,
        ])?;
        self.plug(&port)?;
        // By default, the kernel refuses loopback addresses from other hosts.
        let local = "for all in /proc/sys/net/ipv4/conf/*/route_localnet; do echo 1 >$all; done";
        run(
            "nsenter",
            &[&format!("--net={}", namespace_path(&namespace)), "/bin/sh", "-c", local],
        )?;
        let own = NetworkEndpoint::Node(node);
        let mut commands = vec![
            "link set lo up".to_owned(),
            // By default, `lo` has all of 127.0.0.0/8.
            "addr flush dev lo".to_owned(),
            format!("addr add {}/32 dev lo", loopback(node)),
            format!("link set wire address {}", self.hardware(own)),
            format!("addr add {}/24 dev wire", self.client_address(own)),
            "link set wire up".to_owned(),
            self.neighbour_command(own, NetworkEndpoint::Clients, PathState::Open),
        ];
        for other in (1..=self.nodes).filter(|other| *other != node) {
            commands.push(format!(
                "route add {}/32 dev wire src {}",
                loopback(other),
                loopback(node)
            ));
            commands.push(self.neighbour_command(
                own,
                NetworkEndpoint::Node(other),
                PathState::Open,
            ));
        }
        ip_batch(Some(&namespace), &commands)
    }

    fn plug(&self, port: &str) -> anyhow::Result<()> {
        ip(&["-n", &self.switch_namespace(), "link", "set", port, "master", "switch", "up"])
    }

    /// Cuts paths at about the same time, each from its first member to its second.
    pub fn cut(&self, paths: &[(NetworkEndpoint, NetworkEndpoint)]) -> anyhow::Result<()> {
        self.set_paths(paths, PathState::Cut)
    }

    /// Disconnects a node from the switch: no packet reaches it or leaves it.
    pub fn unplug(&self, node: u64) -> anyhow::Result<()> {
        ip(&["-n", &self.switch_namespace(), "link", "set", &format!("node{node}"), "down"])
    }

    /// Connects a node to the switch again.
    pub fn plug_in(&self, node: u64) -> anyhow::Result<()> {
        ip(&["-n", &self.switch_namespace(), "link", "set", &format!("node{node}"), "up"])
    }

    /// Restores all paths.
    pub fn heal(&self) -> anyhow::Result<()> {
        let members: Vec<NetworkEndpoint> = self.members().collect();
        let paths = members.iter().flat_map(|from| members.iter().map(move |to| (*from, *to)));
        let paths: Vec<(NetworkEndpoint, NetworkEndpoint)> =
            paths.filter(|(from, to)| from != to).collect();
        self.set_paths(&paths, PathState::Open)
    }

    fn set_paths(
        &self,
        paths: &[(NetworkEndpoint, NetworkEndpoint)],
        state: PathState,
    ) -> anyhow::Result<()> {
        let commands_of = |member: NetworkEndpoint| -> Vec<String> {
            let own = paths.iter().filter(|(from, _)| *from == member);
            own.map(|(from, to)| self.neighbour_command(*from, *to, state)).collect()
        };
        let batches = self.members().map(|member| {
            let namespace = match member {
                NetworkEndpoint::Clients => None,
                NetworkEndpoint::Node(node) => Some(self.namespace(node)),
            };
            (namespace, commands_of(member))
        });
        ip_all(batches.filter(|(_, commands)| !commands.is_empty()).collect())
    }

    fn members(&self) -> impl Iterator<Item = NetworkEndpoint> {
        [NetworkEndpoint::Clients].into_iter().chain((1..=self.nodes).map(NetworkEndpoint::Node))
    }

    /// The command that opens or cuts the path from `from` to `to`, to be run in the namespace of `from`.
    fn neighbour_command(
        &self,
        from: NetworkEndpoint,
        to: NetworkEndpoint,
        state: PathState,
    ) -> String {
        /// A hardware address that no member has.
        const NOWHERE: &str = "02:48:46:ff:ff:ff";
        let (address, device): (IpAddr, &str) = match (from, to) {
            (NetworkEndpoint::Node(_), NetworkEndpoint::Node(node)) => {
                (loopback(node).into(), "wire")
            }
            (NetworkEndpoint::Node(_), NetworkEndpoint::Clients) => {
                (self.client_address(to), "wire")
            }
            (NetworkEndpoint::Clients, _) => {
                (self.client_address(to), self.host_interface.as_str())
            }
        };
        let hardware = match state {
            PathState::Open => self.hardware(to),
            PathState::Cut => NOWHERE.to_owned(),
        };
        format!("neigh replace {address} lladdr {hardware} dev {device} nud permanent")
    }

    /// Address at which clients reach a node.
    pub fn address(&self, node: u64, port: u16) -> SocketAddr {
        SocketAddr::new(self.client_address(NetworkEndpoint::Node(node)), port)
    }

    /// A floating address: one in the clients' network that no member has of its own.
    pub fn floating_address(&self, number: u64) -> IpAddr {
        Ipv4Addr::new(198, 18, self.range, 100 + number as u8).into()
    }

    fn client_address(&self, member: NetworkEndpoint) -> IpAddr {
        let last = match member {
            NetworkEndpoint::Clients => 254,
            NetworkEndpoint::Node(node) => node as u8,
        };
        Ipv4Addr::new(198, 18, self.range, last).into()
    }

    fn hardware(&self, member: NetworkEndpoint) -> String {
        let last = match member {
            NetworkEndpoint::Clients => 254,
            NetworkEndpoint::Node(node) => node,
        };
        format!("02:48:46:00:{:02x}:{last:02x}", self.range)
    }

    fn switch_namespace(&self) -> String {
        format!("{NAMESPACE_PREFIX}{}-switch", std::process::id())
    }

    /// The files that show a node's namespace and the host's interface, while they exist.
    pub fn kernel_objects(&self, node: u64) -> [PathBuf; 2] {
        let interface = Path::new("/sys/class/net").join(&self.host_interface);
        [namespace_path(&self.namespace(node)).into(), interface]
    }

    fn namespace(&self, node: u64) -> String {
        format!("{NAMESPACE_PREFIX}{}-node{node}", std::process::id())
    }

    /// Command prefix that runs a program in a node's namespace.
    pub fn nsenter_prefix(&self, node: u64) -> Vec<String> {
        vec![
            "nsenter".to_owned(),
            format!("--net={}", namespace_path(&self.namespace(node))),
            "--".to_owned(),
        ]
    }
}

impl Drop for TestNetwork {
    fn drop(&mut self) {
        // The kernel may remove a namespace later. The runner's own interface must be gone at once.
        if Path::new("/sys/class/net").join(&self.host_interface).exists()
            && let Err(reason) = ip(&["link", "delete", &self.host_interface])
        {
            eprintln!("{reason}");
        }
        let namespaces =
            (1..=self.nodes).map(|node| self.namespace(node)).chain([self.switch_namespace()]);
        for namespace in
            namespaces.filter(|namespace| Path::new(&namespace_path(namespace)).exists())
        {
            if let Err(reason) = ip(&["netns", "delete", &namespace]) {
                eprintln!("{reason}");
            }
        }
    }
}

fn loopback(node: u64) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, node as u8)
}

/// The file that keeps a namespace open.
fn namespace_path(namespace: &str) -> String {
    format!("/run/netns/{namespace}")
}

/// Third number of an address range that this host does not use.
fn free_range() -> anyhow::Result<u8> {
    let used = command::output_of("ip", &["-o", "-4", "addr", "show"])?;
    let routed = command::output_of("ip", &["-4", "route", "show"])?;
    let is_free = |range: &u8| {
        let start = format!("198.18.{range}.");
        !used.contains(&start) && !routed.contains(&start)
    };
    (1..=250).find(is_free).context("no range in 198.18.0.0/16 is free")
}
