//! Long work of a command on a mounted volume, such as a backup: where the volume is, and the end of the work when it moves.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context, bail};
use holdfast_admin::moving_volumes::state;
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_proto::types::VolumeId;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_system::files::with_path;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::{VolumeIdFile, share_directory};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Room for a recursive walk of the deepest tree that a path can name.
const STACK_BYTES: usize = 32 << 20;

/// The epoch of this node's grant if it serves a moving volume, and 0 for a volume that does not move.
pub fn served_epoch(config: &NodeConfig, status: &pb::StatusReply, volume: u64) -> Option<u64> {
    if !config.devices.contains_key(&VolumeId(volume)) {
        return config.volumes.contains_key(&VolumeId(volume)).then_some(0);
    }
    let found = status.moving_volumes.iter().find(|it| it.volume == volume)?;
    (found.state == state::SERVED && found.owner == status.node).then_some(found.epoch)
}

/// A volume that this host has mounted, and its node serves.
pub struct ServedVolume {
    pub id: u64,
    /// Without symbolic links.
    pub root: PathBuf,
    pub epoch: u64,
}

impl ServedVolume {
    /// Also fails unless this process runs as root.
    pub fn find(config: &NodeConfig, status: &pb::StatusReply, id: u64) -> anyhow::Result<Self> {
        if !rustix::process::geteuid().is_root() {
            bail!("this works with the whole of volume {id}: run it as root");
        }
        let path = config.volumes.get(&VolumeId(id));
        let path = path.with_context(|| format!("this host has no volume {id}"))?;
        let epoch = served_epoch(config, status, id).with_context(|| {
            format!(
                "this host does not serve volume {id}: run this on {}",
                status.describe_server(id)
            )
        })?;
        let id_file = VolumeIdFile::read(path).map_err(|error| with_path(path, &error))?;
        if id_file.is_none_or(|file| file.cluster.0[..] != status.cluster_id[..]) {
            bail!("volume {id} is not mounted at {}: see `holdfast status`", path.display());
        }
        Ok(ServedVolume { id, root: path.canonicalize()?, epoch })
    }

    /// The directory at a path of the log: beneath the root, by no symbolic link, and none of the server's own.
    pub fn open_directory(&self, path: &str) -> Result<OwnedFd, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        share_directory::open(rustix::fs::open(&self.root, flags, Mode::empty())?, path)
    }

    /// Until the result is dropped, no other job starts, and the mount helper ends this process before it unmounts the volume.
    pub fn lock(&self) -> anyhow::Result<EvictableLock> {
        let lock = EvictableLock::try_acquire(&EvictableLock::path_for_volume(&self.root))?;
        lock.with_context(|| format!("a backup or restoration of volume {} is running", self.id))
    }

    /// Like [`ServedVolume::lock`], but ends a job that is running.
    pub fn take_lock_over(&self) -> anyhow::Result<EvictableLock> {
        Ok(EvictableLock::take_over(&EvictableLock::path_for_volume(&self.root))?)
    }
}

/// Runs `work` until it ends or SIGTERM arrives. The process must exit then, which kills the subprocesses of `work`.
pub fn run_until_terminated(
    work: impl FnOnce() -> CommandResult + Send + 'static,
) -> CommandResult {
    block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let result = spawn_job(work)?;
        tokio::select! {
            biased;
            result = result => result?,
            _ = terminate.recv() => bail!(
                "interrupted, such as by a move of the volume. Run the command again, on the host that serves the volume"
            ),
        }
    })
}

/// Runs `work` on a thread that can walk the deepest trees. The process does not wait for that thread when it exits.
pub fn spawn_job<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<oneshot::Receiver<T>> {
    // A walk holds descriptors for each level of a tree, and clients can nest 2,000 levels.
    let descriptors = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: descriptors.maximum, ..descriptors })?;
    let (sender, result) = oneshot::channel();
    let job = thread::Builder::new().name("job".to_owned()).stack_size(STACK_BYTES);
    job.spawn(move || sender.send(work()))?;
    Ok(result)
}

/// The directory of a share on this host. `volume` is the path of the share's volume.
pub fn directory_of(volume: &Path, share: &pb::Share) -> PathBuf {
    match share.path.trim_matches('/') {
        "" => volume.to_owned(),
        path => volume.join(path),
    }
}
