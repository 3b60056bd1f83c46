//! A volume on which this process alone restores, until the volume moves.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};

use holdfast_host::config::NodeConfig;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_terminal::block_on;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::name_rules::RESTORES_DIRECTORY;
use rustix::io::Errno;

use super::limits::{LimitScope, ShareLimits};
use super::locks::{RESTORE_LOCK, try_lock_storage};
use crate::local_node::read_status;
use crate::tree::content::Owner;
use crate::tree::walk::in_path;
use crate::volume_job::ServedVolume;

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

    pub(crate) fn try_lock(config: &NodeConfig, id: u64) -> anyhow::Result<Option<LockedVolume>> {
        let status = block_on(async { Ok(read_status(config).await?) })?;
        let volume = ServedVolume::find(config, &status, id)?;
        let Some(host_lock) =
            EvictableLock::try_acquire(&EvictableLock::path_for_restores(&volume.root))?
        else {
            return Ok(None);
        };
        let root = OwnedFd::from(File::open(&volume.root)?);
        let open = || try_lock_storage(root.as_fd(), RESTORE_LOCK);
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
