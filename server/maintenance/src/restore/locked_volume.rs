//! A volume on which this process alone restores, until the volume moves.

use std::fs::File;
use std::os::fd::OwnedFd;

use holdfast_host::config::NodeConfig;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_terminal::block_on;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::restore::open_directory;
use holdfast_vfs::name_rules::{RESTORES_DIRECTORY, STAGING_DIRECTORY};
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::limits::{LimitScope, ShareLimits};
use crate::local_node::read_status;
use crate::tree::content::Owner;
use crate::tree::walk::in_path;
use crate::volume_job::ServedVolume;

/// In the directory of restores. Excludes the commands of other hosts, on storage that they share.
const LOCK_FILE: &str = "lock";

pub struct LockedVolume {
    pub config: NodeConfig,
    pub volume: ServedVolume,
    pub root: OwnedFd,
    pub(super) limits: ShareLimits,
    /// The node's user.
    pub(super) owner: Owner,
    _storage_lock: OwnedFd,
    /// Makes the mount helper end this process before it unmounts the volume.
    _host_lock: EvictableLock,
}

impl LockedVolume {
    /// Waits for the end of another restore. A backup goes on.
    pub fn wait_for(config: &NodeConfig, id: u64) -> anyhow::Result<LockedVolume> {
        let mut progress = ProgressPoller::start(u64::MAX);
        loop {
            if let Some(locked) = LockedVolume::try_lock(config, id)? {
                return Ok(locked);
            }
            progress.block("waiting for another restore on this volume");
        }
    }

    pub(super) fn try_lock(config: &NodeConfig, id: u64) -> anyhow::Result<Option<LockedVolume>> {
        let status = block_on(async { Ok(read_status(config).await?) })?;
        let volume = ServedVolume::find(config, &status, id)?;
        let Some(host_lock) =
            EvictableLock::try_acquire(&EvictableLock::path_for_restores(&volume.root))?
        else {
            return Ok(None);
        };
        let root = OwnedFd::from(File::open(&volume.root)?);
        let open = || {
            let owner = Owner::of(open_directory(&root, STAGING_DIRECTORY)?)?;
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let restores = owner.ensure_directory(&root, RESTORES_DIRECTORY)?;
            let lock = rustix::fs::openat(restores, LOCK_FILE, flags, Mode::RUSR | Mode::WUSR)?;
            owner.take(&lock)?;
            rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive)
                .map(|()| (owner, lock))
        };
        let limits = ShareLimits { config: config.clone(), volume: id, root: volume.root.clone() };
        let opened = match open() {
            Err(Errno::DQUOT) => limits.without(LimitScope::VolumeRoot, || Ok(open()))?,
            opened => opened,
        };
        let (owner, storage_lock) = match opened {
            Err(Errno::AGAIN) => return Ok(None),
            opened => opened.map_err(|errno| in_path(RESTORES_DIRECTORY, errno))?,
        };
        let config = config.clone();
        Ok(Some(LockedVolume {
            config,
            volume,
            root,
            limits,
            owner,
            _storage_lock: storage_lock,
            _host_lock: host_lock,
        }))
    }
}
