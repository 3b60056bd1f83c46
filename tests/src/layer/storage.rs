//! The storage that all nodes of a cluster use: one mount per node, all of the same directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fence_socket::FenceSocket;
use super::mount::LayerMount;
use super::process_io::{CutOffRecord, ProcessIo};
use super::unsynced::{LostChanges, UnsyncedChanges};
use crate::random::SeededRandom;

/// The storage of a cluster. It is unmounted when it is dropped.
pub struct LayeredStorage {
    /// The directory that contains the files.
    directory: PathBuf,
    points: MountPoints,
    /// Receives fence commands.
    fence_socket: Option<FenceSocket>,
    /// Unsynced changes, if they are tracked.
    unsynced: Option<Arc<UnsyncedChanges>>,
    state: Arc<Mutex<MountState>>,
}

/// Mount points of the nodes.
enum MountPoints {
    /// One mount point per node below this directory.
    Below(PathBuf),
    /// A single mount point.
    Single(PathBuf),
}

/// The current mounts, and the records of current and earlier processes.
#[derive(Default)]
pub struct MountState {
    mounts: BTreeMap<u64, LayerMount>,
    /// All processes since the round began, the oldest first.
    process_ios: Vec<Arc<ProcessIo>>,
}

impl LayeredStorage {
    /// The storage in `directory`, with a fence command. The mount points and the command's socket are below
    /// `root`.
    pub fn with_fence_socket(directory: &Path, root: &Path) -> anyhow::Result<LayeredStorage> {
        let points = root.join("storage");
        fs::create_dir_all(&points).map_err(|error| anyhow!("{}: {error}", points.display()))?;
        let state = Arc::<Mutex<MountState>>::default();
        let fence_socket = Some(FenceSocket::listen(&LayeredStorage::socket(root), state.clone())?);
        let points = MountPoints::Below(points);
        Ok(LayeredStorage {
            directory: directory.to_owned(),
            points,
            fence_socket,
            unsynced: None,
            state,
        })
    }

    /// The storage in `directory`, with its unsynced changes tracked. The mount points are below `root`.
    pub fn crashable(directory: &Path, root: &Path) -> anyhow::Result<LayeredStorage> {
        Ok(LayeredStorage {
            directory: directory.to_owned(),
            points: MountPoints::Below(root.join("storage")),
            fence_socket: None,
            unsynced: Some(Arc::new(UnsyncedChanges::new(&root.join("removed"))?)),
            state: Arc::default(),
        })
    }

    /// Moves `directory` below `root`, to be mounted at its former path. Unsynced changes are tracked.
    pub fn crashable_in_place(directory: &Path, root: &Path) -> anyhow::Result<LayeredStorage> {
        let name = directory.file_name().context("a directory without a name")?;
        let backing = root.join("beneath").join(name);
        let at = |error: std::io::Error| anyhow!("{}: {error}", backing.display());
        fs::create_dir_all(root.join("beneath")).map_err(at)?;
        fs::rename(directory, &backing).map_err(at)?;
        let removed = root.join("beneath").join(format!("{}-removed", name.display()));
        Ok(LayeredStorage {
            directory: backing,
            points: MountPoints::Single(directory.to_owned()),
            fence_socket: None,
            unsynced: Some(Arc::new(UnsyncedChanges::new(&removed)?)),
            state: Arc::default(),
        })
    }

    /// Socket for the fence command of the cluster whose directory is `root`.
    pub fn socket(root: &Path) -> PathBuf {
        root.join("switch")
    }

    /// Mount point of a node.
    pub fn mount_point(&self, node: u64) -> PathBuf {
        match &self.points {
            MountPoints::Below(points) => points.join(format!("node{node}")),
            MountPoints::Single(point) => point.clone(),
        }
    }

    /// Mounts the storage for a new process of a node. It does not wait for operations of an earlier process.
    pub fn mount_for_new_process(&self, node: u64) -> anyhow::Result<Arc<ProcessIo>> {
        let mut state = self.state.lock();
        state.mounts.remove(&node);
        let point = self.mount_point(node);
        fs::create_dir_all(&point).map_err(|error| anyhow!("{}: {error}", point.display()))?;
        let process_io = Arc::new(ProcessIo::new(node));
        let unsynced = self.unsynced.clone();
        state
            .mounts
            .insert(node, LayerMount::new(&self.directory, &point, process_io.clone(), unsynced)?);
        state.process_ios.push(process_io.clone());
        Ok(process_io)
    }

    /// The current process of a node.
    pub fn process_io(&self, node: u64) -> anyhow::Result<Arc<ProcessIo>> {
        let state = self.state.lock();
        let mount = state.mounts.get(&node).context("no such node")?;
        Ok(mount.process_io().clone())
    }

    /// Holds all changes of a node from now on.
    pub fn hold(&self, node: u64) {
        if let Some(mount) = self.state.lock().mounts.get(&node) {
            mount.hold();
        }
    }

    /// Number of a node's operations that are held.
    pub fn held(&self, node: u64) -> usize {
        self.state.lock().mounts.get(&node).map_or(0, LayerMount::held)
    }

    /// Lets a node's held operations continue. Returns their number.
    pub fn release(&self, node: u64) -> anyhow::Result<usize> {
        self.state.lock().mounts.get(&node).map_or(Ok(0), LayerMount::release)
    }

    /// Begins a round. Discards operations that ended before `at`, and processes without a mount.
    pub fn forget_before(&self, at: Instant) {
        let mut state = self.state.lock();
        for process_io in &state.process_ios {
            process_io.forget_before(at);
        }
        let mounted_ios: Vec<Arc<ProcessIo>> =
            state.mounts.values().map(|mount| mount.process_io().clone()).collect();
        state.process_ios.retain(|process_io| {
            mounted_ios.iter().any(|mounted| Arc::ptr_eq(process_io, mounted))
        });
    }

    /// Every process since the round began.
    pub fn process_ios(&self) -> Vec<Arc<ProcessIo>> {
        self.state.lock().process_ios.clone()
    }

    /// All operations since the round began as text, one per line, with their times since `started_at`.
    pub fn operations_text(&self, started_at: Instant) -> String {
        self.process_ios().iter().map(|process_io| process_io.operations_text(started_at)).collect()
    }

    /// Simulates a power failure. No operation may be in flight. `survival_percent` percent of the unsynced changes
    /// survive.
    pub fn lose_unsynced(
        &self,
        random: &mut SeededRandom,
        survival_percent: u64,
    ) -> anyhow::Result<LostChanges> {
        let unsynced = self.unsynced.as_ref().context("this storage tracks no unsynced changes")?;
        let lost = unsynced.lose(random, survival_percent);
        lost.map_err(|reason| anyhow!("{}: {reason}", self.directory.display()))
    }

    /// Unmounts everything. The nodes must have ended.
    pub fn unmount(&self) {
        if let Some(fence_socket) = &self.fence_socket {
            fence_socket.close();
        }
        self.state.lock().mounts.clear();
    }
}

impl Drop for LayeredStorage {
    fn drop(&mut self) {
        self.unmount();
    }
}

impl MountState {
    /// Cuts off the process with this id. An unknown process that has exited has no operations in flight: the first
    /// processes of the nodes use the directory without a layer.
    pub fn cut_off(&self, node: u64, pid: u32, incarnation: u64) -> anyhow::Result<CutOffRecord> {
        let matches =
            |process_io: &&Arc<ProcessIo>| process_io.node == node && process_io.pid() == Some(pid);
        let process_io = self.process_ios.iter().rev().find(matches);
        match process_io {
            Some(process_io) => {
                let cut = process_io.cut_off(incarnation);
                let is_its_mount =
                    |mount: &&LayerMount| Arc::ptr_eq(mount.process_io(), process_io);
                self.mounts.values().find(is_its_mount).into_iter().for_each(LayerMount::unlock);
                Ok(cut)
            }
            None if !Path::new(&format!("/proc/{pid}")).exists() => {
                Ok(CutOffRecord { at: Instant::now(), incarnation })
            }
            None => Err(anyhow!("process {pid} is not a process of node {node} here")),
        }
    }
}
