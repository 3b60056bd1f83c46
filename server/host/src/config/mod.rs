//! The configuration file of a node.
//!
//! The file contains what belongs to one node: its id, its data directory, its addresses, its peers, the
//! paths of the volumes on its host, how other nodes are fenced, and the timers. Shares, users and
//! limits belong to the cluster, and are in the replicated state.
//!
//! Invariants of a [`NodeConfig`] that [`NodeConfig::parse`] has returned:
//! - the node is one of its own peers, and listens for other nodes at the address in that entry;
//! - ids and addresses are used once;
//! - the timers pass [`NodeTimers::conflicts`].
//!
//! All problems of a file are reported at once, each with its line, the setting and a remedy.

mod console;
mod device;
pub mod external_command;
mod fence;
mod forwarding;
mod maintenance;
mod metrics;
mod problem;
mod quic;
mod reader;
mod snapshots;
mod suggestion;
#[cfg(test)]
mod tests;
mod timers;
mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub use console::{ConsoleCertificate, ConsoleSettings};
pub use fence::{
    AgentParameters, CephFsFenceSettings, FenceAgent, FenceMethod, FencePolicy, FenceSettings,
    VolumeFence, WatchdogSettings,
};
pub use forwarding::Forwarding;
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_cluster::state::limits;
use holdfast_device::{DeviceKind, DeviceSettings};
use holdfast_proto::types::{NodeId, VolumeId};
use holdfast_system::input::{InputError, SizeLimit};
pub use maintenance::{MaintenanceSettings, parse_mail_address};
pub use metrics::MetricsSettings;
use problem::invalid_setting;
pub use problem::{ConfigError, ConfigProblem, InvalidSetting};
pub use quic::QuicSettings;
use reader::{ConfigDocument, ConfigSection};
pub use snapshots::SnapshotSettings;
pub use suggestion::closest_match;
pub use timers::{NodeTimers, StorageTimers};
pub use witness::WitnessSettings;

/// Address at which a node serves clients if its file does not contain one.
const DEFAULT_SMB_LISTEN: &str = "0.0.0.0:445";
/// The most nodes of a cluster. All of them vote.
pub const NODES_MAX: usize = 9;

/// Configuration of one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    /// The node's number in the cluster.
    pub id: NodeId,
    /// The display name of the node.
    pub name: String,
    /// Data directory: identity, log, snapshots, locks, the admin socket.
    pub data_directory: PathBuf,
    /// Addresses at which clients connect.
    pub smb_listen: Vec<SocketAddr>,
    /// NAT and proxies in front of those addresses.
    pub forwarding: Forwarding,
    /// Connections move to another node at a planned stop, instead of being closed.
    pub handover: bool,
    /// SMB over QUIC. `None`: it is not offered.
    pub quic: Option<QuicSettings>,
    /// Address at which other nodes connect.
    pub peer_listen: PeerAddress,
    /// Every node of the cluster at its bootstrap, including this one.
    pub peers: BTreeMap<NodeId, PeerAddress>,
    /// Peers that vote and store the log, but serve no clients.
    pub arbiters: BTreeSet<NodeId>,
    /// Directory of this node's certificate and of the CAs that it trusts. `None`: the nodes communicate in plain text,
    /// which is allowed only over loopback.
    pub certificates: Option<PathBuf>,
    /// The node may take delegations of directories that no other node uses.
    pub delegation: bool,
    /// Paths of the volumes of the shared storage on this host.
    pub volumes: BTreeMap<VolumeId, PathBuf>,
    /// The settings of those volumes that name their snapshots.
    pub snapshots: BTreeMap<VolumeId, SnapshotSettings>,
    /// The devices of those volumes that one host mounts at a time.
    pub devices: BTreeMap<VolumeId, DeviceSettings>,
    /// How fast the node detects failures.
    pub timers: NodeTimers,
    /// How other nodes are fenced.
    pub fence: FenceSettings,
    /// The network interface that carries the cluster's floating addresses. `None`: this node takes none.
    pub address_interface: Option<String>,
    /// The metrics endpoint. `None`: there is none.
    pub metrics: Option<MetricsSettings>,
    /// The web console. `None`: there is none.
    pub console: Option<ConsoleSettings>,
    /// The witness service. `None`: there is none.
    pub witness: Option<WitnessSettings>,
    /// Notifications and scrubs, which the maintenance service carries out.
    pub maintenance: MaintenanceSettings,
    /// Administrators may inject faults into this node, to test other programs.
    pub allow_faults: bool,
}

impl NodeConfig {
    /// Reads and checks a configuration file. Relative paths in it start at the directory of the file.
    pub fn load(file: &Path) -> Result<NodeConfig, ConfigError> {
        let unreadable = |error| ConfigError::Unreadable { file: file.to_owned(), error };
        let text = match holdfast_system::input::read_text_file(file, SizeLimit::CONFIGURATION) {
            Ok(text) => text,
            Err(InputError::Encoding { line, problem }) => {
                let problem =
                    ConfigProblem { line, setting: String::new(), message: problem.to_string() };
                return Err(ConfigError::Invalid {
                    file: file.to_owned(),
                    problems: vec![problem],
                });
            }
            Err(error) => return Err(unreadable(error.into())),
        };
        // Some of the paths are sent to other processes, which have other working directories.
        let base = std::path::absolute(file).map_err(unreadable)?;
        Self::parse_at(file, &text, base.parent().unwrap_or(Path::new("/")))
    }

    /// Checks the text of a configuration file. `file` is its path, at which it need not exist.
    pub fn parse(file: &Path, text: &str) -> Result<NodeConfig, ConfigError> {
        Self::parse_at(file, text, file.parent().unwrap_or(Path::new("")))
    }

    /// Checks the text of a configuration file. Problems are reported for `file`. Relative paths start at `base`.
    fn parse_at(file: &Path, text: &str, base: &Path) -> Result<NodeConfig, ConfigError> {
        let document = ConfigDocument::parse(text).map_err(|problem| ConfigError::Invalid {
            file: file.to_owned(),
            problems: vec![problem],
        })?;
        let config = read_config(&document.root(), base);
        match (config, document.into_problems()) {
            (Some(config), problems) if problems.is_empty() => Ok(config),
            (_, problems) => Err(ConfigError::Invalid { file: file.to_owned(), problems }),
        }
    }

    /// True if this node votes and stores the log, but serves no clients.
    pub fn is_arbiter(&self) -> bool {
        self.arbiters.contains(&self.id)
    }

    /// The text of the configuration file, as [`NodeConfig::parse`] reads it.
    pub fn to_toml(&self) -> String {
        let mut text = format!(
            "[node]\nid = {}\nname = {}\nfolder = {}\n",
            self.id.0,
            quoted(&self.name),
            quoted(&self.data_directory.to_string_lossy()),
        );
        if !self.is_arbiter() {
            text += "\n[smb]\n";
            text += &list_to_toml("listen", &self.smb_listen);
            text += &list_to_toml("public_addresses", &self.forwarding.public_addresses);
            text += &list_to_toml("proxies", &self.forwarding.proxies);
            if !self.handover {
                text += "handover = false\n";
            }
        }
        text += &format!("\n[cluster]\nlisten = \"{}\"\n", self.peer_listen);
        if let Some(directory) = &self.certificates {
            text += &format!("certificates = {}\n", quoted(&directory.to_string_lossy()));
        }
        if !self.delegation {
            text += "delegation = false\n";
        }
        for (id, address) in &self.peers {
            text += &format!("\n[[cluster.peer]]\nid = {}\naddress = \"{address}\"\n", id.0);
            if self.arbiters.contains(id) {
                text += "role = \"arbiter\"\n";
            }
        }
        for (id, path) in &self.volumes {
            text += &format!(
                "\n[[volume]]\nid = {}\npath = {}\n",
                id.0,
                quoted(&path.to_string_lossy())
            );
            text += &self.snapshots.get(id).map(SnapshotSettings::to_toml).unwrap_or_default();
            text += &self.devices.get(id).map(device::to_toml).unwrap_or_default();
            text += &self.fence.volume_to_toml(*id);
        }
        let mut rest = self.timers.to_toml() + &self.fence.to_toml();
        if let Some(interface) = &self.address_interface {
            rest += &format!("\n[addresses]\ninterface = {}\n", quoted(interface));
        }
        rest += &self.console.as_ref().map(ConsoleSettings::to_toml).unwrap_or_default();
        rest += &self.metrics.as_ref().map(MetricsSettings::to_toml).unwrap_or_default();
        rest += &self.witness.map(WitnessSettings::to_toml).unwrap_or_default();
        rest += &self.quic.as_ref().map(QuicSettings::to_toml).unwrap_or_default();
        rest += &self.maintenance.to_toml();
        if self.allow_faults {
            rest += "\n[testing]\nallow_faults = true\n";
        }
        text + "\n" + &rest
    }
}

/// A TOML basic string.
pub fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// The line of a setting with a list of addresses. An empty list has none.
fn list_to_toml(key: &str, addresses: &[impl ToString]) -> String {
    if addresses.is_empty() {
        return String::new();
    }
    let entries: Vec<String> = addresses.iter().map(|it| quoted(&it.to_string())).collect();
    format!("{key} = [{}]\n", entries.join(", "))
}

/// Reads `[smb]`: the addresses at which the node listens, and what is in front of them.
fn read_smb(smb: &ConfigSection<'_>, is_arbiter: bool) -> (Option<Vec<SocketAddr>>, Forwarding) {
    let listen = smb.optional("listen", |value| value.addresses()).or_else(|| {
        smb.is_absent("listen").then(|| DEFAULT_SMB_LISTEN.parse().ok().into_iter().collect())
    });
    let addresses = |key| smb.optional(key, |value| value.ip_addresses()).unwrap_or_default();
    let forwarding = Forwarding {
        public_addresses: addresses("public_addresses"),
        proxies: addresses("proxies"),
    };
    for key in ["listen", "public_addresses", "proxies", "handover"] {
        if is_arbiter && !smb.is_absent(key) {
            smb.reject(key, "this node is an arbiter and takes no clients: leave the setting out");
        }
    }
    smb.reject_unknown_keys();
    (listen, forwarding)
}

/// Reads the whole file. Problems are recorded in the document.
fn read_config(root: &ConfigSection<'_>, base: &Path) -> Option<NodeConfig> {
    let node = root.section("node");
    let id = node.required("id", |value| value.number(1..=u64::from(u16::MAX))).map(NodeId);
    let name = node.optional("name", |value| value.text());
    let data_directory = node.required("folder", |value| value.path(base));
    node.reject_unknown_keys();

    let cluster = root.section("cluster");
    let peer_listen = cluster.required("listen", |value| value.node_address());
    let is_plain_text = cluster.is_absent("certificates");
    let certificates = cluster.optional("certificates", |value| value.path(base));
    let delegation = cluster.optional("delegation", |value| value.flag()).unwrap_or(true);
    let (peers, arbiters) = read_peers(&cluster, is_plain_text);
    cluster.reject_unknown_keys();
    let is_arbiter = id.is_some_and(|id| arbiters.contains(&id));

    let smb = root.section("smb");
    let handover = smb.optional("handover", |value| value.flag()).unwrap_or(true);
    let (smb_listen, forwarding) = read_smb(&smb, is_arbiter);

    let mut fence = FenceSettings::read(&root.section("fence"));
    let VolumeSections { paths: volumes, snapshots, devices } =
        read_volumes(root, base, is_arbiter, &mut fence);
    let timers = NodeTimers::read(&root.section("timers"));
    let addresses = root.section("addresses");
    let has_interface = !addresses.is_absent("interface");
    let address_interface = addresses.optional("interface", |value| interface_name(value.text()?));
    addresses.reject_unknown_keys();
    let console = ConsoleSettings::read(&root.section("console"), base);
    let metrics = MetricsSettings::read(&root.section("metrics"));
    let witness = WitnessSettings::read(&root.section("witness"));
    let quic = QuicSettings::read(root, base, is_arbiter);
    let maintenance = MaintenanceSettings::read(&root.section("maintenance"));
    let testing = root.section("testing");
    let allow_faults = testing.optional("allow_faults", |value| value.flag()).unwrap_or(false);
    testing.reject_unknown_keys();
    root.reject_unknown_keys();

    let id = id?;
    if (!is_plain_text && certificates.is_none()) || (has_interface && address_interface.is_none())
    {
        return None;
    }
    let config = NodeConfig {
        id,
        name: name.unwrap_or_else(|| format!("node{}", id.0)),
        data_directory: data_directory?,
        smb_listen: if is_arbiter { Vec::new() } else { smb_listen? },
        forwarding,
        handover,
        quic: quic?.into_option(),
        peer_listen: peer_listen?,
        peers: peers?,
        arbiters,
        certificates,
        delegation,
        volumes,
        snapshots,
        devices,
        timers: timers?,
        fence: fence?,
        address_interface,
        metrics: metrics?.into_option(),
        console: console?.into_option(),
        witness: witness?.into_option(),
        maintenance,
        allow_faults,
    };
    check_membership(&config, &cluster);
    check_paths_disjoint(&config, root);
    check_emulated_devices(&config, root);
    Some(config)
}

/// Checks that no volume contains another one, or files of the node itself. Clients must reach a
/// file by one path only, and the files of the node by none.
fn check_paths_disjoint(config: &NodeConfig, root: &ConfigSection<'_>) {
    // Paths are ordered by their components, so that everything within a directory follows it directly.
    let mut paths: Vec<(&Path, Option<VolumeId>, String)> = Vec::new();
    for (id, path) in &config.volumes {
        paths.push((path, Some(*id), format!("volume {}", id.0)));
    }
    paths.push((&config.data_directory, None, "node.folder".to_owned()));
    if let Some(path) = &config.certificates {
        paths.push((path, None, "cluster.certificates".to_owned()));
    }
    if let Some(quic) = &config.quic {
        paths.push((&quic.key, None, "quic.key".to_owned()));
        paths.push((&quic.reset_key, None, "quic.reset_key".to_owned()));
    }
    paths.sort_by_key(|(path, ..)| *path);
    let mut outer: Option<(&Path, VolumeId)> = None;
    for (inner, volume, description) in paths {
        match outer {
            Some((path, id)) if inner.starts_with(path) => root.reject(
                "volume",
                &format!(
                    "{description} ({}) lies in volume {} ({}), where clients could reach it: give it a \
                     place of its own",
                    inner.display(),
                    id.0,
                    path.display()
                ),
            ),
            _ => outer = volume.map(|id| (inner, id)),
        }
    }
}

/// Checks a name by the kernel's rules for interfaces.
fn interface_name(name: String) -> Result<String, InvalidSetting> {
    let is_valid = name.len() < 16 && !name.chars().any(|c| c.is_whitespace() || "/:".contains(c));
    match is_valid {
        true => Ok(name),
        false => {
            Err(invalid_setting!("\"{name}\" names no interface; `ip link` lists them: \"eth0\""))
        }
    }
}

/// Reads the peers, and the arbiters among them. `is_plain_text` is true if there are no certificates.
fn read_peers(
    cluster: &ConfigSection<'_>,
    is_plain_text: bool,
) -> (Option<BTreeMap<NodeId, PeerAddress>>, BTreeSet<NodeId>) {
    let mut peers = BTreeMap::new();
    let mut arbiters = BTreeSet::new();
    let entries = cluster.sections("peer");
    if entries.is_empty() {
        cluster.reject(
            "peer",
            "name every node of the cluster, this one included: \
             [[cluster.peer]] with id = 1 and address = \"127.0.0.1:14451\"",
        );
        return (None, arbiters);
    }
    let mut addresses = BTreeSet::new();
    for entry in &entries {
        let id = entry.required("id", |value| value.number(1..=u64::from(u16::MAX))).map(NodeId);
        let address = entry.required("address", |value| value.node_address());
        match entry.optional("role", |value| value.text()).as_deref() {
            Some("arbiter") => arbiters.extend(id),
            Some("storage") | None => {}
            Some(_) => entry.reject(
                "role",
                "write \"storage\" for a node that serves clients, as nodes do if this is left out, \
                 or \"arbiter\" for one that only votes",
            ),
        }
        if let (Some(id), Some(address)) = (id, address) {
            if is_plain_text && !address.is_loopback() {
                entry.reject(
                    "address",
                    "without certificates nodes talk in plain text, and only over loopback: add \
                     certificates = \"/etc/holdfast/certificates\" to [cluster] (see `holdfast \
                     cluster certificates --help`), or write a loopback address such as \
                     127.0.0.1:14451",
                );
            }
            if !addresses.insert(address.clone()) {
                entry.reject(
                    "address",
                    &format!("{address} is used by two nodes; each has its own"),
                );
            }
            if peers.insert(id, address).is_some() {
                entry.reject("id", &format!("node {} is listed twice; each has its own id", id.0));
            }
        }
        entry.reject_unknown_keys();
    }
    if entries.len() > NODES_MAX {
        cluster
            .reject("peer", &format!("{} nodes; a cluster has at most {NODES_MAX}", entries.len()));
    }
    (Some(peers), arbiters)
}

/// An emulated device keeps no other host from writing.
fn check_emulated_devices(config: &NodeConfig, root: &ConfigSection<'_>) {
    let is_emulated = config.devices.values().any(|device| device.kind == DeviceKind::Emulated);
    if is_emulated && !config.peers.values().all(PeerAddress::is_loopback) {
        root.reject(
            "volume",
            "an emulated device works only on one host, with loopback addresses for all nodes",
        );
    }
}

/// What the sections `[[volume]]` contain besides their fences.
#[derive(Default)]
struct VolumeSections {
    paths: BTreeMap<VolumeId, PathBuf>,
    snapshots: BTreeMap<VolumeId, SnapshotSettings>,
    devices: BTreeMap<VolumeId, DeviceSettings>,
}

fn read_volumes(
    root: &ConfigSection<'_>,
    base: &Path,
    is_arbiter: bool,
    fence: &mut Option<FenceSettings>,
) -> VolumeSections {
    let mut volumes = VolumeSections::default();
    let entries = root.sections("volume");
    if is_arbiter && !entries.is_empty() {
        root.reject(
            "volume",
            "this node is an arbiter and holds no storage: leave the volumes out",
        );
    }
    if entries.is_empty() && !is_arbiter {
        root.reject(
            "volume",
            "say where the shared storage lies on this host: [[volume]] with id = 1 and \
             path = \"/srv/holdfast\"",
        );
    }
    if let Some(entry) = entries.get(limits::VOLUME_GUIDS) {
        let limit = limits::VOLUME_GUIDS;
        entry.reject(
            "id",
            &format!(
                "a cluster has at most {limit} volumes; shares can use directories of one volume"
            ),
        );
    }
    for entry in &entries {
        let id = entry.required("id", |value| value.number(1..=u64::from(u32::MAX))).map(VolumeId);
        let path = entry.required("path", |value| value.path(base));
        if let (Some(id), Some(path)) = (id, path)
            && volumes.paths.insert(id, path).is_some()
        {
            entry.reject("id", &format!("volume {} is listed twice; each has its own id", id.0));
        }
        volumes.snapshots.extend(id.zip(SnapshotSettings::read(entry)));
        let fence_section = entry.section("fence");
        let device_section = entry.section("device");
        if !entry.is_absent("device") {
            if !entry.is_absent("fence") {
                entry.reject(
                    "fence",
                    "a volume with [volume.device] has its own fence: leave this section out",
                );
            }
            volumes.devices.extend(id.zip(device::read(&device_section)));
        } else if !entry.is_absent("fence") {
            // The section is checked even if it cannot be stored, so that all problems are reported at once.
            let mut discarded = FenceSettings::default();
            fence
                .as_mut()
                .unwrap_or(&mut discarded)
                .read_volume(id.unwrap_or_default(), &fence_section);
        }
        entry.reject_unknown_keys();
    }
    let real_devices =
        volumes.devices.iter().filter(|(_, device)| device.kind != DeviceKind::Emulated);
    if let Some(fence) = fence {
        let by_device =
            VolumeFence { method: FenceMethod::Device, policy: FencePolicy::KillLocalProcess };
        fence.per_volume.extend(real_devices.map(|(id, _)| (*id, by_device.clone())));
    }
    volumes
}

/// Checks that the node is one of the peers, with the address at which it listens.
fn check_membership(config: &NodeConfig, cluster: &ConfigSection<'_>) {
    match config.peers.get(&config.id) {
        None => cluster.reject(
            "peer",
            &format!(
                "this node is number {0}, and no [[cluster.peer]] has id = {0}; every node is \
                 listed on every node, itself too",
                config.id.0
            ),
        ),
        Some(address) if *address != config.peer_listen => cluster.reject(
            "listen",
            &format!(
                "this node listens on {}, but its own [[cluster.peer]] says {address}, where the \
                 others will look for it; make them equal",
                config.peer_listen
            ),
        ),
        Some(_) => {}
    }
}
