//! The folder of a dev cluster: its layout and its creation.
//!
//! `dev.toml` is written last: a folder that has it contains a complete cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use holdfast_cluster::ports::Random;
use holdfast_host::certificates::{AUTHORITY_DAYS, Authority, CertificateFolder, NODE_DAYS};
use holdfast_host::clock::HostClock;
use holdfast_host::cluster_identity::{DEFAULT_NAME, new_cluster_id};
use holdfast_host::config::{FenceSettings, NodeConfig, Timers, WitnessSettings};
use holdfast_host::folder::{Beginning, NodeFolder, write_whole};
use holdfast_host::random::HostRandom;
use holdfast_input::SizeLimit;
use holdfast_proto::rpc::epm;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::ports as free_ports;

type Error = Box<dyn std::error::Error + Send + Sync>;

const NODES_DEFAULT: u8 = 3;
/// File with the settings that a dev cluster keeps from one run to the next.
pub const REMEMBERED: &str = "dev.toml";
const VOLUME: VolumeId = VolumeId(1);

/// The ports for clients. They are the same on every node.
#[derive(Clone, Copy)]
pub struct ClientPorts {
    pub smb: u16,
    /// The port of the witness service, if the nodes have one.
    pub witness: Option<u16>,
    /// The nodes have endpoint mappers.
    pub endpoint_mapper: bool,
}

/// The share, user and password that the command line names.
pub struct Access {
    pub share: String,
    pub user: Option<String>,
    pub password: Option<String>,
}

/// Settings that a dev cluster keeps from one run to the next.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Remembered {
    nodes: u8,
    peer_port: u16,
    /// The nodes use TLS between each other.
    #[serde(default)]
    tls: bool,
    /// The user that was shown last.
    pub user: Option<String>,
    /// Generated passwords, by user. Passwords from the command line are not kept.
    #[serde(default)]
    pub passwords: BTreeMap<String, String>,
}

/// The cluster's folder. A scratch folder is removed when this is dropped.
struct Root {
    path: PathBuf,
    scratch: bool,
}

impl Root {
    fn make(dir: Option<&Path>) -> Result<Root, Error> {
        let (wanted, scratch) = match dir {
            Some(dir) => (dir.to_owned(), false),
            None => (scratch_path(), true),
        };
        make_folder(&wanted).map_err(at(&wanted))?;
        Ok(Root { path: wanted.canonicalize().map_err(at(&wanted))?, scratch })
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        if self.scratch
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            eprintln!("holdfast: {}: {error}", self.path.display());
        }
    }
}

/// A dev cluster's folder, locked by this process.
pub struct Layout {
    root: Root,
    ports: ClientPorts,
    fence: FenceSettings,
    /// True if the cluster existed before.
    pub reopened: bool,
    remembered: Mutex<Remembered>,
    _lock: File,
}

impl Layout {
    /// Opens the cluster in the folder, or creates one there. Without a folder, this uses a scratch
    /// folder.
    pub async fn open(
        dir: Option<&Path>,
        nodes: Option<u8>,
        ports: ClientPorts,
        tls: bool,
        fence: FenceSettings,
    ) -> Result<Layout, Error> {
        let made = Root::make(dir)?;
        let root = made.path.as_path();
        let lock = take_lock(root)?;
        let (remembered, reopened) = match read_remembered(&root.join(REMEMBERED))? {
            Some(remembered) => (remembered, true),
            None => {
                must_be_empty(root)?;
                let nodes = nodes.unwrap_or(NODES_DEFAULT);
                let peer_port = free_ports::free_for_peers(nodes, ports.smb)?;
                let passwords = BTreeMap::new();
                (Remembered { nodes, peer_port, tls, user: None, passwords }, false)
            }
        };
        if let Some(nodes) = nodes.filter(|nodes| *nodes != remembered.nodes) {
            return Err(format!(
                "{}: the cluster in this folder has {} nodes, not {nodes}; leave --nodes out, or \
                 take another --dir",
                root.display(),
                remembered.nodes
            )
            .into());
        }
        if tls && !remembered.tls {
            return Err(format!(
                "{}: the cluster in this folder was begun without --tls; leave it out, or take \
                 another --dir",
                root.display()
            )
            .into());
        }
        for port in [ports.smb].into_iter().chain(ports.witness) {
            free_ports::must_be_free(remembered.nodes, port)?;
        }
        free_ports::must_be_free(remembered.nodes, remembered.peer_port)?;
        let layout = Layout {
            root: made,
            ports,
            fence,
            reopened,
            remembered: Mutex::new(remembered),
            _lock: lock,
        };
        layout.write_settings().await?;
        Ok(layout)
    }

    /// Writes the nodes' settings. Done at each start, because the port may have changed.
    async fn write_settings(&self) -> Result<(), Error> {
        let cluster_id = new_cluster_id(&HostRandom);
        make_folder(&self.volume()).map_err(at(&self.volume()))?;
        if !self.reopened && self.remembered().tls {
            let authority = self.root().join("authority");
            let authority = Authority::begin(&authority, cluster_id, AUTHORITY_DAYS, &HostClock)?;
            for node in self.nodes() {
                let folder = CertificateFolder::at(self.certificates(node));
                authority.issue(node, &folder, NODE_DAYS, &HostClock)?;
            }
        }
        for node in self.nodes() {
            let config = self.config(node);
            if !self.reopened {
                self.folder(node)
                    .begin(&config, cluster_id, DEFAULT_NAME, Beginning::Founds)
                    .await?;
            }
            let file = self.settings(node);
            write_whole(&file, config.to_toml().as_bytes(), 0o644).map_err(at(&file))?;
        }
        self.remember(|_| {})
    }

    fn config(&self, node: NodeId) -> NodeConfig {
        let Remembered { peer_port, tls, .. } = self.remembered();
        NodeConfig {
            id: node,
            name: format!("node{}", node.0),
            folder: self.folder(node).path().to_owned(),
            smb_listen: vec![self.address(node)],
            address_interface: None,
            metrics: None,
            allow_faults: true,
            witness: self.ports.witness.map(|port| WitnessSettings {
                listen: SocketAddr::from((ip(node), port)),
                endpoint_mapper_port: self.ports.endpoint_mapper.then_some(epm::PORT),
            }),
            peer_listen: SocketAddr::from((ip(node), peer_port)),
            peers: self.nodes().map(|node| (node, (ip(node), peer_port).into())).collect(),
            arbiters: BTreeSet::new(),
            certificates: tls.then(|| self.certificates(node)),
            delegation: true,
            volumes: [(VOLUME, self.volume())].into(),
            snapshots: BTreeMap::new(),
            timers: Timers::default(),
            fence: self.fence.clone(),
        }
    }

    /// Every node of the cluster.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=u64::from(self.remembered.lock().nodes)).map(NodeId)
    }

    /// Path of the cluster's folder.
    pub fn root(&self) -> &Path {
        &self.root.path
    }

    /// Path of the share's files.
    pub fn volume(&self) -> PathBuf {
        self.root.path.join("volume")
    }

    /// A node's folder.
    pub fn folder(&self, node: NodeId) -> NodeFolder {
        NodeFolder::at(self.root.path.join(format!("node{}", node.0)))
    }

    /// Every node's folder.
    pub fn folders(&self) -> BTreeMap<NodeId, NodeFolder> {
        self.nodes().map(|node| (node, self.folder(node))).collect()
    }

    /// A node's settings file.
    pub fn settings(&self, node: NodeId) -> PathBuf {
        self.folder(node).path().join("node.toml")
    }

    /// A node's certificates, if there are any.
    fn certificates(&self, node: NodeId) -> PathBuf {
        self.root.path.join("certificates").join(format!("node{}", node.0))
    }

    /// Path of a node's log file.
    pub fn log(&self, node: NodeId) -> PathBuf {
        self.folder(node).path().join("log")
    }

    /// Address at which clients connect to a node.
    pub fn address(&self, node: NodeId) -> SocketAddr {
        SocketAddr::from((ip(node), self.ports.smb))
    }

    /// The settings that are kept from one run to the next.
    pub fn remembered(&self) -> Remembered {
        self.remembered.lock().clone()
    }

    /// Changes the settings that are kept, and writes them to their file.
    pub fn remember(&self, change: impl FnOnce(&mut Remembered)) -> Result<(), Error> {
        let mut remembered = self.remembered.lock();
        change(&mut remembered);
        let file = self.root.path.join(REMEMBERED);
        let text = toml::to_string(&*remembered)?;
        write_whole(&file, text.as_bytes(), 0o600).map_err(at(&file))
    }
}

/// Loopback address of a node: 127.0.0.1 for node 1, 127.0.0.2 for node 2.
pub fn ip(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, u8::try_from(node.0).unwrap_or(u8::MAX))
}

fn scratch_path() -> PathBuf {
    std::env::temp_dir().join(format!("holdfast-dev-{:08x}", HostRandom.next_u64() as u32))
}

fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn take_lock(root: &Path) -> Result<File, Error> {
    let path = root.join("dev.lock");
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(at(&path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            Err(format!("{}: another «holdfast dev» runs in this folder", root.display()).into())
        }
        Err(error) => Err(at(&path)(error.into())),
    }
}

fn must_be_empty(root: &Path) -> Result<(), Error> {
    for entry in fs::read_dir(root).map_err(at(root))? {
        if entry.map_err(at(root))?.file_name() != "dev.lock" {
            return Err(format!(
                "{}: the folder holds something, and no whole dev cluster; take an empty one",
                root.display()
            )
            .into());
        }
    }
    Ok(())
}

fn read_remembered(file: &Path) -> Result<Option<Remembered>, Error> {
    match holdfast_input::read_text_file(file, SizeLimit::CONFIGURATION).map_err(io::Error::from) {
        Ok(text) => match toml::from_str(&text) {
            Ok(remembered) => Ok(Some(remembered)),
            Err(error) => Err(format!("{}: {error}", file.display()).into()),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(file)(error)),
    }
}

/// Adds the file's path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| format!("{}: {error}", path.display()).into()
}
