//! A running cluster in a scratch directory, with queries and faults for tests.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::boot::SimulatedBoot;
use super::dev::{DevProcess, START_TIMEOUT};
use super::leftovers::{DIRECTORY_PREFIX, HISTORY_EXTENSION};
use super::power::CrashableStorages;
use super::process::ProcessHandle;
use super::status::ClusterStatus;
use super::supervisor::{NodeCommand, NodeSupervisor};
use crate::client::TestAccount;
use crate::layer::LayeredStorage;
use crate::network::TestNetwork;
use crate::random::SeededRandom;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Ports for clients. The nodes' own ports are 10,000 higher. Both are below the range that Linux uses for
/// outgoing connections.
const PORTS: std::ops::Range<u64> = 10_100..22_000;

/// Settings of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub program: PathBuf,
    pub nodes: u64,
    /// The account to create. Clients log on with its password.
    pub account: TestAccount,
}

/// Surroundings of a cluster's nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClusterKind {
    /// `holdfast dev` without anything else.
    Plain,
    /// `holdfast dev --moving-volume`. Only the owner of the volume accepts clients.
    MovingVolume,
    /// A recording layer under the share, and a fence command that cuts nodes off there.
    RecordingStorage,
    /// A network of its own, whose paths can be cut.
    OwnNetwork,
    /// Layers under the share and under each node's data directory, which track what a power cut would lose.
    CrashableStorage,
    /// A network as for `OwnNetwork`, and one floating address per node.
    FloatingAddresses,
}

/// A running cluster. When dropped, it is killed, and its directory is removed unless it is kept.
pub struct TestCluster {
    pub(super) settings: ClusterSettings,
    root: PathBuf,
    pub(super) port: u16,
    pub(super) supervision: Mutex<Supervision>,
    crashable_storages: Option<CrashableStorages>,
    recording_storage: Option<Arc<LayeredStorage>>,
    network: Option<TestNetwork>,
    /// True if clients use floating addresses.
    pub(super) floating: bool,
    keeps_directory: bool,
}

/// What keeps the nodes running.
pub(super) enum Supervision {
    None,
    Dev(DevProcess),
    Runner(NodeSupervisor),
}

impl TestCluster {
    /// Starts a cluster and waits until every node serves.
    pub async fn start(
        settings: ClusterSettings,
        kind: ClusterKind,
    ) -> anyhow::Result<TestCluster> {
        let (root, number) =
            scratch_directory().map_err(|error| anyhow!("no scratch directory: {error}"))?;
        let port = free_port(settings.nodes, number)?;
        let mut cluster = TestCluster {
            settings,
            root,
            port,
            supervision: Mutex::new(Supervision::None),
            crashable_storages: None,
            recording_storage: None,
            network: None,
            floating: kind == ClusterKind::FloatingAddresses,
            keeps_directory: false,
        };
        match cluster.start_as(kind).await {
            Ok(()) => Ok(cluster),
            Err(reason) => {
                // The output of the nodes may show the reason.
                cluster.keeps_directory = true;
                let error_file = cluster.root.join(format!("start.{HISTORY_EXTENSION}"));
                fs::write(&error_file, reason.to_string())
                    .map_err(|error| anyhow!("{}: {error}", error_file.display()))?;
                Err(anyhow!("{reason}; what there is of it is kept in {}", cluster.root.display()))
            }
        }
    }

    async fn start_as(&mut self, kind: ClusterKind) -> anyhow::Result<()> {
        let mut argv = self.dev_argv();
        let account = &self.settings.account;
        argv.extend(["--user", &account.user, "--password", &account.password].map(str::to_owned));
        if kind == ClusterKind::RecordingStorage {
            argv.push("--fence-command".to_owned());
            argv.extend(self.fence_command()?);
        }
        if kind == ClusterKind::MovingVolume {
            argv.push("--moving-volume".to_owned());
        }
        if matches!(kind, ClusterKind::OwnNetwork | ClusterKind::FloatingAddresses) {
            // Without TLS, nodes accept only processes of their own network namespace.
            argv.push("--tls".to_owned());
        }
        let mut dev = DevProcess::start(&argv, &self.root)?;
        dev.wait_until_ready().await?;
        if matches!(kind, ClusterKind::Plain | ClusterKind::MovingVolume) {
            *self.supervision.lock() = Supervision::Dev(dev);
            return Ok(());
        }
        // `holdfast dev` has created the cluster. From here on the runner starts each node itself.
        dev.stop().await?;
        match kind {
            ClusterKind::Plain | ClusterKind::MovingVolume => {}
            ClusterKind::RecordingStorage => {
                self.recording_storage =
                    Some(Arc::new(LayeredStorage::with_fence_socket(&self.volume(), &self.root)?));
            }
            ClusterKind::OwnNetwork | ClusterKind::FloatingAddresses => {
                self.network = Some(TestNetwork::new(self.settings.nodes)?);
            }
            ClusterKind::CrashableStorage => {
                let directories: Vec<PathBuf> =
                    self.nodes().map(|node| self.data_directory(node)).collect();
                let directories = directories.iter().map(PathBuf::as_path);
                let storages = CrashableStorages::new(&self.root, &self.volume(), directories)?;
                self.crashable_storages = Some(storages);
            }
        }
        let commands: Vec<NodeCommand> =
            self.nodes().map(|node| self.configure_node(node)).collect::<Result<_, _>>()?;
        *self.supervision.lock() = Supervision::Runner(NodeSupervisor::start(commands)?);
        self.wait_until_all_listen(START_TIMEOUT).await?;
        if self.floating { self.add_floating_addresses(START_TIMEOUT).await } else { Ok(()) }
    }

    fn dev_argv(&self) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        let mut argv = vec![path(&self.settings.program), "dev".to_owned(), "--dir".to_owned()];
        argv.push(path(&self.root.join("cluster")));
        argv.extend(["--nodes".to_owned(), self.settings.nodes.to_string()]);
        argv.extend(["--smb-port".to_owned(), self.port.to_string()]);
        argv.extend(["--share".to_owned(), self.settings.account.share.clone()]);
        argv.extend(["--ready-file".to_owned(), path(&self.root.join("ready"))]);
        argv
    }

    /// Command line of the fence command, which is this program.
    fn fence_command(&self) -> anyhow::Result<Vec<String>> {
        let own = std::env::current_exe()?;
        let argv = [own, "cut-off".into(), LayeredStorage::socket(&self.root)];
        Ok(argv.iter().map(|word| word.display().to_string()).collect())
    }

    /// Changes the configuration file of a node, so that it uses its layers and its network. Returns how to
    /// start it.
    fn configure_node(&self, node: u64) -> anyhow::Result<NodeCommand> {
        let directory = self.data_directory(node);
        let config = directory.join("node.toml");
        let mut storages: Vec<Arc<LayeredStorage>> =
            self.recording_storage.iter().cloned().collect();
        if let Some(crashable) = &self.crashable_storages {
            storages.extend(crashable.of_node(node)?.map(Arc::clone));
            // Mounts the data directory, so that the configuration file can be changed. The node's process gets
            // another mount.
            crashable.of_node(node)?[1].mount_for_new_process(node)?;
        }
        let with_path = |error: io::Error| anyhow!("{}: {error}", config.display());
        let mut text = fs::read_to_string(&config).map_err(with_path)?;
        let mut replace = |old: String, new: String| match text.matches(&old).count() {
            1 => {
                text = text.replace(&old, &new);
                Ok(())
            }
            count => Err(anyhow!("{}: {old} occurs {count} times", config.display())),
        };
        let mut argv = Vec::new();
        if let Some(storage) = self
            .recording_storage
            .as_ref()
            .or(self.crashable_storages.as_ref().map(CrashableStorages::share))
        {
            let quoted = |path: &Path| format!("\"{}\"", path.display());
            replace(quoted(&self.volume()), quoted(&storage.mount_point(node)))?;
        }
        if let Some(network) = &self.network {
            let quoted = |address: SocketAddr| format!("\"{address}\"");
            let inside = quoted(network.address(node, self.port));
            replace(quoted(loopback(node, self.port)), inside)?;
            argv = network.nsenter_prefix(node);
        }
        if self.floating {
            text.push_str(&format!("\n[addresses]\ninterface = \"{}\"\n", TestNetwork::INTERFACE));
        }
        fs::write(&config, text).map_err(with_path)?;
        // A power cut must not lose the file.
        File::open(&config).and_then(|file| file.sync_all()).map_err(with_path)?;
        argv.push(self.settings.program.display().to_string());
        argv.extend(["serve".to_owned(), "--config".to_owned(), config.display().to_string()]);
        // The log is outside the layers, so that no power cut loses it.
        Ok(NodeCommand { node, argv, log: self.root.join(format!("node{node}.log")), storages })
    }

    /// The recording layer under the share, if there is one.
    pub fn recording_storage(&self) -> anyhow::Result<&LayeredStorage> {
        self.recording_storage.as_deref().context("a cluster without a recording layer")
    }

    /// The storages that track unsynced changes, if there are any.
    pub(super) fn crashable_storages(&self) -> anyhow::Result<&CrashableStorages> {
        self.crashable_storages.as_ref().context("a cluster whose power cannot fail")
    }

    /// The nodes' own network, if there is one.
    pub fn network(&self) -> anyhow::Result<&TestNetwork> {
        self.network.as_ref().context("a cluster without a network of its own")
    }

    /// Kills all processes at once, as if the power failed, and waits until they have ended.
    pub async fn power_off(&self, limit: Duration) -> anyhow::Result<()> {
        let supervision = std::mem::replace(&mut *self.supervision.lock(), Supervision::None);
        let Supervision::Dev(dev) = supervision else {
            bail!("not a cluster of `holdfast dev`");
        };
        let mut processes = vec![dev.process()?];
        for node in self.nodes() {
            processes.push(self.process(node)?);
        }
        for process in &processes {
            process.send_signal(Signal::KILL)?;
        }
        for process in &processes {
            process.wait_for_exit(limit).await?;
        }
        Ok(())
    }

    /// Starts every node again in a simulated boot. Does not wait until they serve.
    pub fn power_on(&self, boot: &SimulatedBoot) -> anyhow::Result<()> {
        let argv: Vec<String> = boot.command_prefix().into_iter().chain(self.dev_argv()).collect();
        *self.supervision.lock() = Supervision::Dev(DevProcess::start(&argv, &self.root)?);
        Ok(())
    }

    /// Numbers of all nodes.
    pub fn nodes(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.settings.nodes
    }

    /// Address at which clients reach a node.
    pub fn address(&self, node: u64) -> SocketAddr {
        match &self.network {
            Some(network) => network.address(node, self.port),
            None => loopback(node, self.port),
        }
    }

    /// Directory with everything that belongs to this cluster.
    pub fn directory(&self) -> &Path {
        &self.root
    }

    /// Directory with the files of the share.
    pub fn volume(&self) -> PathBuf {
        self.root.join("cluster/volume")
    }

    /// Keeps the directory when the cluster is dropped.
    pub fn keep_directory(&mut self) {
        self.keeps_directory = true;
    }

    pub(super) fn data_directory(&self, node: u64) -> PathBuf {
        self.root.join("cluster").join(format!("node{node}"))
    }

    /// The current process of a node.
    pub fn process(&self, node: u64) -> anyhow::Result<ProcessHandle> {
        if let Supervision::Runner(supervisor) = &*self.supervision.lock() {
            return supervisor.process(node);
        }
        let file = self.data_directory(node).join("pid");
        let pid =
            fs::read_to_string(&file).map_err(|error| anyhow!("{}: {error}", file.display()))?;
        let pid = pid.trim().parse().map_err(|_| anyhow!("{}: no number", file.display()))?;
        ProcessHandle::open(pid).map_err(|error| anyhow!("node {node}, process {pid}: {error}"))
    }

    /// The cluster's status as one node reports it. None if the node does not answer.
    pub async fn status(&self, node: u64) -> Option<ClusterStatus> {
        ClusterStatus::parse(&self.run_admin_command(node, &["status", "--json"]).await.ok()?)
    }

    /// Waits until a node reports a leader, and returns the leader.
    pub async fn wait_for_leader(&self, limit: Duration) -> anyhow::Result<u64> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            for node in self.nodes() {
                if let Some(leader) = self.status(node).await.and_then(|status| status.leader) {
                    return Ok(leader);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(anyhow!("no node knows a leader"))
    }

    /// True if a node accepts connections of clients.
    pub async fn is_listening(&self, node: u64) -> bool {
        let connecting = TcpStream::connect(self.address(node));
        matches!(timeout(Duration::from_millis(300), connecting).await, Ok(Ok(_)))
    }

    /// Waits until `required` nodes accept connections of clients.
    pub async fn wait_until_listening(
        &self,
        required: usize,
        limit: Duration,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let mut listening = 0;
            for node in self.nodes() {
                listening += usize::from(self.is_listening(node).await);
            }
            if listening >= required {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("only {listening} of {required} nodes serve");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all nodes accept connections of clients.
    pub async fn wait_until_all_listen(&self, limit: Duration) -> anyhow::Result<()> {
        self.wait_until_listening(self.settings.nodes as usize, limit).await
    }

    /// Ends the cluster in order.
    pub async fn stop(self) -> anyhow::Result<()> {
        let supervision = std::mem::replace(&mut *self.supervision.lock(), Supervision::None);
        match supervision {
            Supervision::None => Ok(()),
            Supervision::Dev(dev) => dev.stop().await,
            Supervision::Runner(supervisor) => supervisor.stop(),
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // Nodes end first, because they use the storages and the network.
        *self.supervision.get_mut() = Supervision::None;
        if let Some(storage) = self.recording_storage.take() {
            storage.unmount();
        }
        if let Some(storages) = self.crashable_storages.take() {
            storages.unmount();
        }
        self.network = None;
        if !self.keeps_directory
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            eprintln!("{}: {error}", self.root.display());
        }
    }
}

/// Address of a node on this host: 127.0.0.1 for node 1, 127.0.0.2 for node 2.
pub(super) fn loopback(node: u64, port: u16) -> SocketAddr {
    let last = u8::try_from(node).unwrap_or(u8::MAX);
    SocketAddr::from((Ipv4Addr::new(127, 0, 0, last), port))
}

/// Creates an empty directory. Returns its path and number.
pub(super) fn scratch_directory() -> io::Result<(PathBuf, u64)> {
    let mut number = u64::from(std::process::id()) << 16;
    // Configuration files contain the canonical path.
    let directory = std::env::temp_dir().canonicalize()?;
    loop {
        let path = directory.join(format!("{DIRECTORY_PREFIX}{number:x}"));
        match fs::create_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
            Ok(()) => return Ok((path, number)),
        }
    }
}

/// A port that is free on the addresses of all nodes.
pub(super) fn free_port(nodes: u64, seed: u64) -> anyhow::Result<u16> {
    let mut random = SeededRandom::from_parts(&[seed]);
    for _ in 0..200 {
        let port = (PORTS.start + random.below(PORTS.end - PORTS.start)) as u16;
        if (1..=nodes).all(|node| TcpListener::bind(loopback(node, port)).is_ok()) {
            return Ok(port);
        }
    }
    Err(anyhow!("no port is free on every node's address"))
}
