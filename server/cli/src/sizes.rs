//! Finds the sizes that the lists of shares and snapshots show, on the volumes that this host has mounted.
//!
//! The work runs on a thread that the command does not wait for beyond a time limit, so that a list appears even if storage hangs.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use holdfast_host::config::NodeConfig;
use holdfast_maintenance::volume_job::{served_epoch, spawn_job};
use holdfast_proto::types::VolumeId;
use holdfast_system::files::with_path;
use holdfast_system::input::printable;
use holdfast_system::size::format_bytes;
use holdfast_terminal::listing::ListFormat;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::{VolumeIdFile, subvolumes, usage};
use holdfast_vfs::name_rules::BTRFS_SNAPSHOT_DIRECTORY;
use parking_lot::Mutex;
use tokio::time::timeout;

/// Quotas answer at once, unless the storage hangs.
const QUOTA_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a table waits for walks that nobody has asked for.
const BRIEF_WALK_TIME: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct SizeOptions {
    /// Count the sizes that no quota knows, by visiting every file. That can take long, and needs root or the node's user on a
    /// host that serves the volume
    #[arg(long)]
    pub measure: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Quota,
    Walk,
}

/// Fills in the sizes that the rows still lack, and may add rows. Holds the lock only between two measurements.
pub type Pass<Row> = fn(&Meter, Method, &Mutex<Vec<Row>>);

impl SizeOptions {
    /// Returns the rows with the sizes that could be found. Standard error says why the others could not.
    pub async fn fill_in<Row: Clone + Send + 'static>(
        &self,
        node: &NodeSelector,
        format: &ListFormat,
        rows: Vec<Row>,
        pass: Pass<Row>,
    ) -> anyhow::Result<Vec<Row>> {
        let config = match node.config() {
            Ok(config) => config,
            Err(error) if self.measure => return Err(error),
            // A list needs only the node's data directory.
            Err(_) => return Ok(rows),
        };
        let meter =
            Arc::new(Meter { config, visited: AtomicU64::new(0), failures: Mutex::default() });
        let rows = Arc::new(Mutex::new(rows));
        let start = |method| {
            let meter = Arc::clone(&meter);
            let rows = Arc::clone(&rows);
            spawn_job(move || pass(&meter, method, &rows))
        };
        let is_table = io::stdout().is_terminal() && !format.is_json();
        let is_complete = if self.measure {
            meter.await_pass(node, start(Method::Quota)?).await?;
            meter.await_pass(node, start(Method::Walk)?).await?;
            true
        } else {
            timeout(QUOTA_TIME_MAX, start(Method::Quota)?).await.is_ok()
                && is_table
                && timeout(BRIEF_WALK_TIME, start(Method::Walk)?).await.is_ok()
        };
        if self.measure || is_table {
            for failure in meter.failures.lock().iter() {
                eprintln!("A size is unknown: {}", printable(failure));
            }
        }
        if is_table && !is_complete {
            eprintln!("Sizes shown as ? take longer to count: add --measure.");
        }
        Ok(rows.lock().clone())
    }
}

/// A size for a table.
pub fn format_size(bytes: Option<u64>) -> String {
    bytes.map_or("?".to_owned(), format_bytes)
}

/// Measures trees by their paths on a volume. A result is `None` if the method cannot tell, or has failed.
pub struct Meter {
    config: NodeConfig,
    visited: AtomicU64,
    failures: Mutex<BTreeSet<String>>,
}

impl Meter {
    pub fn volumes(&self) -> impl Iterator<Item = u64> {
        self.config.volumes.keys().map(|volume| volume.0)
    }

    /// The bytes in a directory, which are 0 if it does not exist.
    pub fn used(&self, method: Method, volume: u64, path: &Path) -> Option<u64> {
        let pattern =
            self.config.snapshots.get(&VolumeId(volume)).map(|settings| &settings.pattern);
        let snapshots =
            pattern.map_or(BTRFS_SNAPSHOT_DIRECTORY, |pattern| pattern.hidden_directory());
        let snapshots = path.as_os_str().is_empty().then_some(snapshots);
        self.at(volume, path, |root, directory| match method {
            _ if !directory.try_exists()? => Ok(Some(0)),
            Method::Quota => usage::used_by_quota(root, directory, snapshots),
            Method::Walk => usage::used_by_walk(directory, snapshots, &self.visited).map(Some),
        })?
    }

    /// The bytes that the deletion of a snapshot frees.
    pub fn exclusive(&self, method: Method, volume: u64, path: &Path) -> Option<u64> {
        self.at(volume, path, |root, snapshot| match method {
            _ if !subvolumes::is_on_btrfs(root) => {
                self.fail(format!(
                    "only btrfs tells what a snapshot frees, and volume {volume} is none"
                ));
                Ok(None)
            }
            Method::Quota => usage::exclusive_by_quota(snapshot),
            Method::Walk => usage::exclusive_by_walk(snapshot, &self.visited).map(Some),
        })?
    }

    /// The paths on the volume of the directories in a directory.
    pub fn subdirectories(&self, volume: u64, path: &Path) -> Option<Vec<PathBuf>> {
        self.at(volume, path, |_, directory| {
            let mut paths = Vec::new();
            if directory.try_exists()? {
                for entry in directory.read_dir()? {
                    let entry = entry?;
                    paths.extend(entry.file_type()?.is_dir().then(|| path.join(entry.file_name())));
                }
            }
            Ok(paths)
        })
    }

    /// Calls `read` with the volume's root and `path` on this host, and records its failure.
    fn at<T>(
        &self,
        volume: u64,
        path: &Path,
        read: impl FnOnce(&Path, &Path) -> io::Result<T>,
    ) -> Option<T> {
        let result = self.root_of(volume).and_then(|root| {
            let directory = root.join(path);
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

    fn root_of(&self, volume: u64) -> io::Result<PathBuf> {
        match self.config.volumes.get(&VolumeId(volume)) {
            Some(path)
                if VolumeIdFile::read(path).map_err(|error| with_path(path, &error))?.is_some() =>
            {
                path.canonicalize()
            }
            _ => Err(io::Error::other(format!(
                "volume {volume} is not mounted here. Run this on a host that serves it"
            ))),
        }
    }

    fn fail(&self, failure: String) {
        self.failures.lock().insert(failure);
    }

    /// Shows progress, and fails once a moving volume is to leave this host, because a walk would keep it from being unmounted.
    async fn await_pass<E: Into<anyhow::Error>>(
        &self,
        node: &NodeSelector,
        mut pass: impl Future<Output = Result<(), E>> + Unpin,
    ) -> anyhow::Result<()> {
        let mut progress = ProgressPoller::without_limit();
        let served = self.served_moving_volumes(node).await?;
        loop {
            if let Ok(ended) = timeout(POLL_INTERVAL, &mut pass).await {
                return ended.map_err(Into::into);
            }
            progress.report(&format!("{} files are counted", self.visited.load(Ordering::Relaxed)));
            if let Some(volume) = served.difference(&self.served_moving_volumes(node).await?).next()
            {
                anyhow::bail!("volume {volume} moves to another host: run the command again there");
            }
        }
    }

    async fn served_moving_volumes(&self, node: &NodeSelector) -> anyhow::Result<BTreeSet<u64>> {
        if self.config.devices.is_empty() {
            return Ok(BTreeSet::new());
        }
        let status = node.connect().await?.status().await?;
        let moving = self.config.devices.keys().map(|volume| volume.0);
        Ok(moving.filter(|volume| served_epoch(&self.config, &status, *volume).is_some()).collect())
    }
}
