//! Makes every name of a volume stable, when it is not known which directories have changed.

use holdfast_mounts::MountTable;
use rustix::fs::{Mode, OFlags, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::errno::os_error;
use super::node_staging::open_directory;
use super::sync_calls;
use super::volume::VolumeState;
use crate::VfsResult;

impl VolumeState {
    /// A change that is synced commits all earlier ones in the same journal. That also reaches the journal of a file server, where
    /// `syncfs` covers only this host's own changes. `syncfs` writes all dirty data too, so it is left out where the journal is
    /// known to suffice.
    pub(super) fn sync_all_names(&self) -> VfsResult<()> {
        let hidden = open_directory(self.staging(), ".").map_err(os_error("open"))?;
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let touched =
            rustix::fs::futimens(&hidden, &Timestamps { last_access: now, last_modification: now });
        sync_calls::fsync(&hidden)?;
        if touched.is_err() || self.journaled_device.is_none() {
            sync_calls::syncfs(&hidden)?;
        }
        for mount_point in self.query_mount_table(MountTable::mount_points_beneath)? {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(self.root(), &mount_point, flags, Mode::empty()) {
                Ok(mounted) => sync_calls::syncfs(&mounted)?,
                // No node has changed a name in what is hidden by another mount, is a single file, or is closed to the server.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {}
                Err(errno) => return Err(os_error("open")(errno)),
            }
        }
        Ok(())
    }
}
