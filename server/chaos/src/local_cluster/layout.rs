//! The directory of a dev cluster: its layout and its creation.
//!
//! `dev.toml` is written last: a directory that has it contains a complete cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_cluster::ports::RandomSource;
use holdfast_device::{DeviceKind, DeviceSettings};
use holdfast_host::certificates::{
    CA_VALIDITY_DAYS, CertificateAuthority, CertificateDirectory, NODE_VALIDITY_DAYS,
};
use holdfast_host::cluster_identity::{DEFAULT_NAME, new_cluster_id};
use holdfast_host::config::{
    ConsoleSettings, FenceSettings, Forwarding, MaintenanceSettings, NodeConfig, NodeTimers,
    WitnessSettings,
};
use holdfast_host::data_directory::{DataDirectory, InitMode};
use holdfast_host::random::HostRandom;
use holdfast_proto::rpc::epm;
use holdfast_proto::types::{NodeId, VolumeId};
use holdfast_system::duration::parse_duration_or_seconds;
use holdfast_system::files::write_atomically;
use holdfast_system::input::SizeLimit;
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::ports::ReservedPort;

const NODES_DEFAULT: u8 = 3;
/// File with the settings that a dev cluster keeps from one run to the next.
pub const DEV_STATE_FILE: &str = "dev.toml";
/// The proxy's address on loopback, from which it also connects to the nodes. They have lower ones.
pub const PROXY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 100);
const VOLUME: VolumeId = VolumeId(1);
/// The limit of `timers.drain_grace_ms`.
const DRAIN_GRACE_MAX: Duration = Duration::from_secs(240);

/// The ports for clients. They are the same on every node.
#[derive(Clone, Copy)]
pub struct ClientPorts {
    /// 0 for any free port.
    pub smb: u16,
    /// The port of the witness service, if the nodes have one.
    pub witness: Option<u16>,
    /// The nodes have endpoint mappers.
    pub endpoint_mapper: bool,
    /// The nodes serve the console, at any free port.
    pub console: bool,
}

/// The parts of the nodes' configuration that may differ from one run to the next.
pub struct NodeSettings {
    pub fence: FenceSettings,
    /// None for the default.
    pub drain_grace: Option<Duration>,
}

pub fn parse_drain_grace(text: &str) -> anyhow::Result<Duration> {
    let grace = parse_duration_or_seconds(text).filter(|grace| *grace <= DRAIN_GRACE_MAX);
    grace
        .with_context(|| format!("write a time from 0 to {DRAIN_GRACE_MAX:?}, such as 500ms or 5s"))
}

/// What a new cluster is like. An existing one keeps what it has.
#[derive(Clone, Copy)]
pub struct ClusterShape {
    pub nodes: Option<u8>,
    pub tls: bool,
    pub moving_volume: bool,
}

/// The share, user and password that the command line names.
pub struct RequestedLogin {
    pub share: String,
    pub user: Option<String>,
    pub password: Option<String>,
}

/// Settings that a dev cluster keeps from one run to the next.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DevState {
    nodes: u8,
    peer_port: u16,
    /// The nodes use TLS between each other.
    #[serde(default)]
    tls: bool,
    /// One node serves the volume at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moving_volume: bool,
    /// The user that was shown last.
    pub user: Option<String>,
    /// Generated passwords, by user. Passwords from the command line are not kept.
    #[serde(default)]
    pub passwords: BTreeMap<String, String>,
}

impl DevState {
    /// Refuses options that an existing cluster was not created with.
    fn ensure_shape(&self, shape: ClusterShape, root: &Path) -> anyhow::Result<()> {
        let ClusterShape { nodes, tls, moving_volume } = shape;
        if let Some(nodes) = nodes.filter(|nodes| *nodes != self.nodes) {
            bail!(
                "{}: the cluster in this directory has {} nodes, not {nodes}; leave --nodes out, or \
                 take another --dir",
                root.display(),
                self.nodes
            );
        }
        let new_options = [
            ("--tls", tls && !self.tls),
            ("--moving-volume", moving_volume && !self.moving_volume),
        ];
        if let Some((option, _)) = new_options.iter().find(|(_, is_new)| *is_new) {
            bail!(
                "{}: the cluster in this directory was created without {option}; leave it out, or take \
                 another --dir",
                root.display()
            );
        }
        Ok(())
    }
}

/// The cluster's directory. A scratch directory is removed when this is dropped.
struct ClusterRoot {
    path: PathBuf,
    is_temporary: bool,
}

impl ClusterRoot {
    fn create(dir: Option<&Path>) -> anyhow::Result<ClusterRoot> {
        let (requested, is_temporary) = match dir {
            Some(dir) => (dir.to_owned(), false),
            None => (scratch_path(), true),
        };
        create_private_directory(&requested).map_err(with_path(&requested))?;
        Ok(ClusterRoot {
            path: requested.canonicalize().map_err(with_path(&requested))?,
            is_temporary,
        })
    }
}

impl Drop for ClusterRoot {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            eprintln!("holdfast: {}: {error}", self.path.display());
        }
    }
}

/// A dev cluster's directory, locked by this process.
pub struct ClusterLayout {
    root: ClusterRoot,
    ports: ClientPorts,
    console_port: Option<u16>,
    settings: NodeSettings,
    /// True if the cluster existed before.
    pub reopened: bool,
    state: Mutex<DevState>,
    _lock: File,
    _reserved_ports: Vec<ReservedPort>,
}

impl ClusterLayout {
    /// Opens the cluster in the directory, or creates one there. Without a directory, this uses a
    /// scratch directory.
    pub async fn open(
        dir: Option<&Path>,
        shape: ClusterShape,
        ports: ClientPorts,
        settings: NodeSettings,
    ) -> anyhow::Result<ClusterLayout> {
        let ClusterShape { nodes, tls, moving_volume } = shape;
        let cluster_root = ClusterRoot::create(dir)?;
        let root = cluster_root.path.as_path();
        let lock = take_lock(root)?;
        let stored = read_state(&root.join(DEV_STATE_FILE))?;
        let reopened = stored.is_some();
        if !reopened {
            ensure_empty(root)?;
        }
        let node_count =
            stored.as_ref().map_or(nodes.unwrap_or(NODES_DEFAULT), |state| state.nodes);
        let smb = ReservedPort::take(node_count, ports.smb)?;
        let witness = ports.witness.map(|port| ReservedPort::take(node_count, port)).transpose()?;
        let peer = match &stored {
            Some(state) => ReservedPort::take(node_count, state.peer_port)?,
            None => ReservedPort::for_peers(node_count, smb.number)?,
        };
        let console = ports.console.then(|| ReservedPort::take(node_count, 0)).transpose()?;
        let state = stored.unwrap_or(DevState {
            nodes: node_count,
            peer_port: peer.number,
            tls,
            moving_volume,
            user: None,
            passwords: BTreeMap::new(),
        });
        state.ensure_shape(shape, root)?;
        let layout = ClusterLayout {
            root: cluster_root,
            ports: ClientPorts { smb: smb.number, ..ports },
            console_port: console.as_ref().map(|port| port.number),
            settings,
            reopened,
            state: Mutex::new(state),
            _lock: lock,
            _reserved_ports: [smb, peer].into_iter().chain(witness).chain(console).collect(),
        };
        layout.write_configs().await?;
        Ok(layout)
    }

    /// Writes the nodes' configuration files. Done at each start, because the port may have
    /// changed.
    async fn write_configs(&self) -> anyhow::Result<()> {
        let cluster_id = new_cluster_id(&HostRandom);
        create_private_directory(&self.volume()).map_err(with_path(&self.volume()))?;
        if !self.reopened && self.state().tls {
            let authority = self.root().join("authority");
            let authority =
                CertificateAuthority::create(&authority, cluster_id, CA_VALIDITY_DAYS, &HostClock)?;
            for node in self.nodes() {
                let directory = CertificateDirectory::at(self.certificates(node));
                authority.issue(node, &directory, NODE_VALIDITY_DAYS, &HostClock)?;
            }
        }
        for node in self.nodes() {
            let config = self.config(node);
            if !self.reopened {
                self.data_directory(node)
                    .initialize(&config, cluster_id, DEFAULT_NAME, InitMode::Bootstrap)
                    .await?;
            }
            let file = self.config_path(node);
            write_atomically(&file, config.to_toml().as_bytes(), 0o644)
                .map_err(with_path(&file))?;
        }
        self.update_state(|_| {})
    }

    fn config(&self, node: NodeId) -> NodeConfig {
        let DevState { peer_port, tls, moving_volume, .. } = self.state();
        let device = DeviceSettings { kind: DeviceKind::Emulated, mount_options: None };
        let peer_address = |node| PeerAddress::Ip((node_ip(node), peer_port).into());
        let mut timers = NodeTimers::default();
        timers.storage.drain_grace =
            self.settings.drain_grace.unwrap_or(timers.storage.drain_grace);
        NodeConfig {
            id: node,
            name: format!("node{}", node.0),
            data_directory: self.data_directory(node).path().to_owned(),
            smb_listen: vec![self.address(node)],
            forwarding: Forwarding { proxies: vec![PROXY_IP.into()], ..Forwarding::default() },
            handover: self.settings.drain_grace.is_none(),
            quic: None,
            address_interface: None,
            metrics: None,
            console: self.console_address(node).map(|listen| ConsoleSettings { listen, tls: None }),
            maintenance: MaintenanceSettings::default(),
            allow_faults: true,
            witness: self.ports.witness.map(|port| WitnessSettings {
                listen: SocketAddr::from((node_ip(node), port)),
                endpoint_mapper_port: self.ports.endpoint_mapper.then_some(epm::PORT),
            }),
            peer_listen: peer_address(node),
            peers: self.nodes().map(|node| (node, peer_address(node))).collect(),
            arbiters: BTreeSet::new(),
            certificates: tls.then(|| self.certificates(node)),
            delegation: true,
            volumes: [(VOLUME, self.volume())].into(),
            devices: moving_volume.then_some((VOLUME, device)).into_iter().collect(),
            snapshots: BTreeMap::new(),
            timers,
            fence: self.settings.fence.clone(),
        }
    }

    /// Every node of the cluster.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=u64::from(self.state.lock().nodes)).map(NodeId)
    }

    /// Path of the cluster's directory.
    pub fn root(&self) -> &Path {
        &self.root.path
    }

    /// Path of the share's files.
    pub fn volume(&self) -> PathBuf {
        self.root.path.join("volume")
    }

    /// A node's data directory.
    pub fn data_directory(&self, node: NodeId) -> DataDirectory {
        DataDirectory::at(self.root.path.join(format!("node{}", node.0)))
    }

    /// Every node's data directory.
    pub fn data_directories(&self) -> BTreeMap<NodeId, DataDirectory> {
        self.nodes().map(|node| (node, self.data_directory(node))).collect()
    }

    /// A node's configuration file.
    pub fn config_path(&self, node: NodeId) -> PathBuf {
        self.data_directory(node).path().join("node.toml")
    }

    /// A node's certificates, if there are any.
    fn certificates(&self, node: NodeId) -> PathBuf {
        self.root.path.join("certificates").join(format!("node{}", node.0))
    }

    /// Path of a node's log file.
    pub fn log_path(&self, node: NodeId) -> PathBuf {
        self.data_directory(node).path().join("log")
    }

    /// Address at which clients connect to a node.
    pub fn address(&self, node: NodeId) -> SocketAddr {
        SocketAddr::from((node_ip(node), self.ports.smb))
    }

    /// Address of a node's console, if the nodes have one.
    pub fn console_address(&self, node: NodeId) -> Option<SocketAddr> {
        self.console_port.map(|port| SocketAddr::from((node_ip(node), port)))
    }

    /// The settings that are kept from one run to the next.
    pub fn state(&self) -> DevState {
        self.state.lock().clone()
    }

    /// Changes the settings that are kept, and writes them to their file.
    pub fn update_state(&self, change: impl FnOnce(&mut DevState)) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        change(&mut state);
        let file = self.root.path.join(DEV_STATE_FILE);
        let text = toml::to_string(&*state)?;
        write_atomically(&file, text.as_bytes(), 0o600).map_err(with_path(&file))
    }
}

/// Loopback address of a node: 127.0.0.1 for node 1, 127.0.0.2 for node 2.
pub fn node_ip(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, u8::try_from(node.0).unwrap_or(u8::MAX))
}

fn scratch_path() -> PathBuf {
    std::env::temp_dir().join(format!("holdfast-dev-{:08x}", HostRandom.next_u64() as u32))
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn take_lock(root: &Path) -> anyhow::Result<File> {
    let path = root.join("dev.lock");
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(with_path(&path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            Err(anyhow!("{}: another `holdfast dev` runs in this directory", root.display()))
        }
        Err(error) => Err(with_path(&path)(error.into())),
    }
}

fn ensure_empty(root: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(root).map_err(with_path(root))? {
        if entry.map_err(with_path(root))?.file_name() != "dev.lock" {
            bail!(
                "{}: the directory holds something, and no whole dev cluster; take an empty one",
                root.display()
            );
        }
    }
    Ok(())
}

fn read_state(file: &Path) -> anyhow::Result<Option<DevState>> {
    match holdfast_system::input::read_text_file(file, SizeLimit::CONFIGURATION)
        .map_err(io::Error::from)
    {
        Ok(text) => match toml::from_str(&text) {
            Ok(state) => Ok(Some(state)),
            Err(error) => Err(anyhow!("{}: {error}", file.display())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(with_path(file)(error)),
    }
}

/// Adds the file's path to an error.
fn with_path(path: &Path) -> impl Fn(io::Error) -> anyhow::Error {
    move |error| anyhow!("{}: {error}", path.display())
}
