//! The storage that all nodes of a cluster use: one mount per node, all of the same folder.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::life::{Cut, Life};
use super::mount::Mount;
use super::switch::Switch;
use super::unsynced::{Lost, Unsynced};
use crate::random::Random;

/// The storage of a cluster. It is unmounted when it is dropped.
pub struct Storage {
    /// The folder that contains the files.
    folder: PathBuf,
    points: Points,
    /// Receives fence commands.
    switch: Option<Switch>,
    /// Unsynced changes, if they are tracked.
    unsynced: Option<Arc<Unsynced>>,
    present: Arc<Mutex<Present>>,
}

/// Mount points of the nodes.
enum Points {
    /// One mount point per node below this folder.
    Below(PathBuf),
    /// A single mount point.
    Single(PathBuf),
}

/// Present mounts, and present and earlier lives.
#[derive(Default)]
pub struct Present {
    mounts: BTreeMap<u64, Mount>,
    /// All lives since the round began, the oldest first.
    lives: Vec<Arc<Life>>,
}

impl Storage {
    /// The storage in `folder`, with a fence command. The mount points and the command's socket are below
    /// `root`.
    pub fn new(folder: &Path, root: &Path) -> Result<Storage, String> {
        let points = root.join("storage");
        fs::create_dir_all(&points).map_err(|error| format!("{}: {error}", points.display()))?;
        let present = Arc::<Mutex<Present>>::default();
        let switch = Some(Switch::listen(&Storage::socket(root), present.clone())?);
        let points = Points::Below(points);
        Ok(Storage { folder: folder.to_owned(), points, switch, unsynced: None, present })
    }

    /// The storage in `folder`, with its unsynced changes tracked. The mount points are below `root`.
    pub fn that_forgets(folder: &Path, root: &Path) -> Result<Storage, String> {
        Ok(Storage {
            folder: folder.to_owned(),
            points: Points::Below(root.join("storage")),
            switch: None,
            unsynced: Some(Arc::new(Unsynced::new(&root.join("removed"))?)),
            present: Arc::default(),
        })
    }

    /// Moves `folder` below `root`, to be mounted at its former path. Unsynced changes are tracked.
    pub fn over(folder: &Path, root: &Path) -> Result<Storage, String> {
        let name = folder.file_name().ok_or("a folder without a name")?;
        let beneath = root.join("beneath").join(name);
        let at = |error: std::io::Error| format!("{}: {error}", beneath.display());
        fs::create_dir_all(root.join("beneath")).map_err(at)?;
        fs::rename(folder, &beneath).map_err(at)?;
        let removed = root.join("beneath").join(format!("{}-removed", name.display()));
        Ok(Storage {
            folder: beneath,
            points: Points::Single(folder.to_owned()),
            switch: None,
            unsynced: Some(Arc::new(Unsynced::new(&removed)?)),
            present: Arc::default(),
        })
    }

    /// Socket for the fence command of the cluster whose folder is `root`.
    pub fn socket(root: &Path) -> PathBuf {
        root.join("switch")
    }

    /// Mount point of a node.
    pub fn point(&self, node: u64) -> PathBuf {
        match &self.points {
            Points::Below(points) => points.join(format!("node{node}")),
            Points::Single(point) => point.clone(),
        }
    }

    /// Mounts the storage for a new process of a node. It does not wait for operations of an earlier process.
    pub fn begin(&self, node: u64) -> Result<Arc<Life>, String> {
        let mut present = self.present.lock();
        present.mounts.remove(&node);
        let point = self.point(node);
        fs::create_dir_all(&point).map_err(|error| format!("{}: {error}", point.display()))?;
        let life = Arc::new(Life::new(node));
        let unsynced = self.unsynced.clone();
        present.mounts.insert(node, Mount::new(&self.folder, &point, life.clone(), unsynced)?);
        present.lives.push(life.clone());
        Ok(life)
    }

    /// The present life of a node.
    pub fn life(&self, node: u64) -> Result<Arc<Life>, String> {
        let present = self.present.lock();
        let mount = present.mounts.get(&node).ok_or("no such node")?;
        Ok(mount.life().clone())
    }

    /// Holds all changes of a node from now on.
    pub fn hold(&self, node: u64) {
        if let Some(mount) = self.present.lock().mounts.get(&node) {
            mount.hold();
        }
    }

    /// Number of a node's operations that are held.
    pub fn held(&self, node: u64) -> usize {
        self.present.lock().mounts.get(&node).map_or(0, Mount::held)
    }

    /// Lets a node's held operations continue. Returns their number.
    pub fn release(&self, node: u64) -> Result<usize, String> {
        self.present.lock().mounts.get(&node).map_or(Ok(0), Mount::release)
    }

    /// Begins a round. Discards operations that ended before `at`, and lives without a mount.
    pub fn forget_before(&self, at: Instant) {
        let mut present = self.present.lock();
        for life in &present.lives {
            life.forget_before(at);
        }
        let now: Vec<Arc<Life>> =
            present.mounts.values().map(|mount| mount.life().clone()).collect();
        present.lives.retain(|life| now.iter().any(|present| Arc::ptr_eq(life, present)));
    }

    /// Every life since the round began.
    pub fn lives(&self) -> Vec<Arc<Life>> {
        self.present.lock().lives.clone()
    }

    /// All operations since the round began as text, one per line, with their times since `begun`.
    pub fn record(&self, begun: Instant) -> String {
        self.lives().iter().map(|life| life.record(begun)).collect()
    }

    /// Simulates a power failure. No operation may be under way. Of a hundred unsynced changes, `survive`
    /// survive.
    pub fn lose(&self, random: &mut Random, survive: u64) -> Result<Lost, String> {
        let unsynced = self.unsynced.as_ref().ok_or("a storage that forgets nothing")?;
        let lost = unsynced.lose(random, survive);
        lost.map_err(|why| format!("{}: {why}", self.folder.display()))
    }

    /// Unmounts everything. The nodes must have ended.
    pub fn end(&self) {
        if let Some(switch) = &self.switch {
            switch.end();
        }
        self.present.lock().mounts.clear();
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.end();
    }
}

impl Present {
    /// Cuts off the life with this process id. A process that has ended without a life here had no operations
    /// under way: the first processes of the nodes use the folder without a layer.
    pub fn cut_off(&self, node: u64, pid: u32, incarnation: u64) -> Result<Cut, String> {
        let named = |life: &&Arc<Life>| life.node == node && life.pid() == Some(pid);
        let life = self.lives.iter().rev().find(named);
        match life {
            Some(life) => {
                let cut = life.cut_off(incarnation);
                let its = |mount: &&Mount| Arc::ptr_eq(mount.life(), life);
                self.mounts.values().find(its).into_iter().for_each(Mount::unlock);
                Ok(cut)
            }
            None if !Path::new(&format!("/proc/{pid}")).exists() => {
                Ok(Cut { at: Instant::now(), incarnation })
            }
            None => Err(format!("process {pid} is no life of node {node} here")),
        }
    }
}
