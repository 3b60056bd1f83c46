//! Measures trees of one volume: first by quotas, then by visiting their files.
//!
//! The work runs on a thread that nobody waits for beyond a time limit, so that a list appears even if the storage hangs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_host::config::NodeConfig;
use holdfast_proto::types::VolumeId;
use holdfast_system::files::with_path;
use holdfast_terminal::CommandResult;
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::restore::{entry_names, open_directory, stat_entry};
use holdfast_vfs::local::{VolumeIdFile, subvolumes, usage};
use holdfast_vfs::name_rules::BTRFS_SNAPSHOT_DIRECTORY;
use parking_lot::Mutex;
use rustix::fs::FileType;
use rustix::io::Errno;
use tokio::time::timeout;

use crate::local_node::read_status;
use crate::tree::paths::path_on_host;
use crate::tree::walk::join;
use crate::volume_job::{served_epoch, spawn_job};

/// Quotas answer at once, unless the storage hangs.
const QUOTA_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLLS_PER_PROGRESS_LINE: u64 = 10;
const FAILURES_MAX: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Quota,
    Walk,
}

/// A result is `None` if the method cannot tell, or has failed. Paths are from the root of the volume.
pub struct Meter {
    config: NodeConfig,
    pub volume: u64,
    visited: AtomicU64,
    failures: Mutex<BTreeSet<String>>,
}

/// Fails unless this host serves the volume. Does not touch the storage.
pub async fn ensure_served(config: &NodeConfig, volume: u64) -> CommandResult {
    let is_served = match config.devices.contains_key(&VolumeId(volume)) {
        true => served_epoch(config, &read_status(config).await?, volume).is_some(),
        false => config.volumes.contains_key(&VolumeId(volume)),
    };
    if !is_served {
        bail!("this host does not serve volume {volume}: run this on a host that does");
    }
    Ok(())
}

impl Meter {
    pub fn new(config: &NodeConfig, volume: u64) -> Arc<Meter> {
        let config = config.clone();
        Arc::new(Meter { config, volume, visited: AtomicU64::new(0), failures: Mutex::default() })
    }

    /// Calls `pass` with each method. Without `walk_millis`, both may take any time. Returns true if both have ended.
    pub async fn run(
        self: &Arc<Meter>,
        walk_millis: Option<u32>,
        pass: impl Fn(&Meter, Method) + Clone + Send + 'static,
    ) -> anyhow::Result<bool> {
        for method in [Method::Quota, Method::Walk] {
            let limit = match (walk_millis, method) {
                (None, _) => Duration::MAX,
                (Some(_), Method::Quota) => QUOTA_TIME_MAX,
                (Some(0), Method::Walk) => return Ok(false),
                (Some(millis), Method::Walk) => Duration::from_millis(millis.into()),
            };
            let meter = Arc::clone(self);
            let pass = pass.clone();
            match timeout(limit, self.await_pass(spawn_job(move || pass(&meter, method))?)).await {
                Ok(ended) => ended?,
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Shows progress, and fails once a moving volume is to leave this host, because a walk would keep it from being unmounted.
    async fn await_pass<E: Into<anyhow::Error>>(
        &self,
        mut pass: impl Future<Output = Result<(), E>> + Unpin,
    ) -> CommandResult {
        let mut polls = 0_u64;
        loop {
            if let Ok(ended) = timeout(POLL_INTERVAL, &mut pass).await {
                return ended.map_err(Into::into);
            }
            polls += 1;
            if polls.is_multiple_of(POLLS_PER_PROGRESS_LINE) {
                eprintln!("{polls} s: {} files are counted", self.visited.load(Ordering::Relaxed));
            }
            let served = ensure_served(&self.config, self.volume).await;
            served.with_context(|| {
                format!("volume {} moves to another host: run the command again", self.volume)
            })?;
        }
    }

    /// Why sizes are unknown.
    pub fn failures(&self) -> Vec<String> {
        self.failures.lock().iter().take(FAILURES_MAX).cloned().collect()
    }

    /// The bytes in a directory, which are 0 if it does not exist.
    pub fn used(&self, method: Method, path: &str) -> Option<u64> {
        self.used_by(method, path, usage::used_by_quota)
    }

    /// Like [`Meter::used`], for the directory of a share of home directories.
    pub fn used_with_homes(&self, method: Method, path: &str) -> Option<u64> {
        self.used_by(method, path, usage::used_with_homes)
    }

    fn used_by(
        &self,
        method: Method,
        path: &str,
        by_quota: fn(&Path, &Path, Option<&str>) -> io::Result<Option<u64>>,
    ) -> Option<u64> {
        let pattern =
            self.config.snapshots.get(&VolumeId(self.volume)).map(|settings| &settings.pattern);
        let snapshots =
            pattern.map_or(BTRFS_SNAPSHOT_DIRECTORY, |pattern| pattern.hidden_directory());
        let snapshots = path.is_empty().then_some(snapshots);
        self.at(path, |root, directory| match method {
            _ if !directory.try_exists()? => Ok(Some(0)),
            Method::Quota => by_quota(root, directory, snapshots),
            Method::Walk => usage::used_by_walk(directory, snapshots, &self.visited).map(Some),
        })?
    }

    /// The bytes that the deletion of a snapshot frees.
    pub fn exclusive(&self, method: Method, path: &str) -> Option<u64> {
        self.at(path, |root, snapshot| match method {
            _ if !subvolumes::is_on_btrfs(root) => {
                self.fail(format!(
                    "only btrfs tells what a snapshot frees, and volume {} is none",
                    self.volume
                ));
                Ok(None)
            }
            Method::Quota => usage::exclusive_by_quota(snapshot),
            Method::Walk => usage::exclusive_by_walk(snapshot, &self.visited).map(Some),
        })?
    }

    /// The paths of the directories in a directory.
    pub fn subdirectories(&self, path: &str) -> Option<Vec<String>> {
        self.at(path, |root, _| {
            let directory = match open_directory(File::open(root)?, path) {
                Err(Errno::NOENT) => return Ok(Vec::new()),
                opened => opened?,
            };
            let mut paths = Vec::new();
            for name in entry_names(directory.as_fd())? {
                let stat = stat_entry(&directory, &name)?;
                let is_directory =
                    stat.is_some_and(|stat| FileType::from_raw_mode(stat.st_mode).is_dir());
                paths.extend(is_directory.then(|| join(path, &name)));
            }
            Ok(paths)
        })
    }

    /// Calls `read` with the volume's root and `path` on this host, and records its failure.
    pub fn at<T>(&self, path: &str, read: impl FnOnce(&Path, &Path) -> io::Result<T>) -> Option<T> {
        let result = self.root().and_then(|root| {
            let directory =
                path_on_host(&root, VolumePath::parse(path).map_err(io::Error::other)?.as_str());
            read(&root, &directory).map_err(|error| with_path(&directory, &error))
        });
        match result {
            Ok(value) => return Some(value),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.fail(format!("{error}. Run this as root"))
            }
            Err(error) => self.fail(error.to_string()),
        }
        None
    }

    fn root(&self) -> io::Result<PathBuf> {
        match self.config.volumes.get(&VolumeId(self.volume)) {
            Some(path)
                if VolumeIdFile::read(path).map_err(|error| with_path(path, &error))?.is_some() =>
            {
                path.canonicalize()
            }
            _ => Err(io::Error::other(format!(
                "volume {} is not mounted here. Run this on a host that serves it",
                self.volume
            ))),
        }
    }

    fn fail(&self, failure: String) {
        self.failures.lock().insert(failure);
    }
}
