//! The helper's system calls on the volume's file system. A server's mount table has the volume or nothing.

use std::path::Path;

use holdfast_device::{AttachError, DeviceError};
use holdfast_mounter::host::{AutomaticMount, FileSystems, Mount, MountTable, retry_briefly};

use super::{DEVICE_NUMBER, MOUNT_POINT, ModelHost, system_call, with_server};
use crate::kernel::content::Write;
use crate::kernel::mounts::{self, Reference};
use crate::world;

impl FileSystems for ModelHost {
    fn mount_table(&self) -> Result<MountTable, DeviceError> {
        let is_mounted = with_server(|server| {
            server.file_system.as_ref().is_some_and(|file_system| file_system.is_in_mount_table)
        });
        // XFS does not show a shutdown in the table.
        let mount = || Mount {
            device: DEVICE_NUMBER,
            mount_point: MOUNT_POINT.into(),
            fs_type: "xfs".to_owned(),
            source: String::new(),
            is_writable: true,
        };
        Ok(MountTable(Vec::from_iter(is_mounted.then(mount))))
    }

    fn automatic_mounts(&self) -> Result<Vec<AutomaticMount>, DeviceError> {
        Ok(Vec::new())
    }

    fn load_modules(&self) {}

    fn mount(
        &self,
        _: &Path,
        _: &Path,
        _fs_type: &str,
        _: Option<&str>,
    ) -> Result<(), AttachError> {
        system_call(mounts::mount)
            .map_err(|error| AttachError::FileSystem(DeviceError::from(error).0))
    }

    /// After an unmount, the path leads to the host's own file system, which works.
    fn is_alive(&self, _: &Mount) -> Result<bool, DeviceError> {
        Ok(system_call(async |host| match Reference::open(host) {
            Some(root) => root.stat().await.is_ok(),
            None => true,
        }))
    }

    fn sync(&self, _: &Path) -> Result<(), DeviceError> {
        Ok(system_call(async |host| match Reference::open(host) {
            Some(root) => root.write(Write::Journal).await,
            None => Ok(()),
        })?)
    }

    fn shut_down(&self, _: &Mount) -> Result<(), DeviceError> {
        system_call(async |host| world::with(|world| world.shut_file_system_down(host)));
        Ok(())
    }

    /// The file system of the model hangs for a reason that no thaw ends.
    fn thaw(&self, _: &Mount) -> Result<(), DeviceError> {
        Ok(())
    }

    fn unmount(&self, _: &Path) -> Result<(), DeviceError> {
        retry_briefly(self, || system_call(mounts::unmount))
    }

    fn unmount_lazily(&self, _: &Path) -> Result<(), DeviceError> {
        system_call(async |host| world::with(|world| world.remove_from_mount_table(host)));
        Ok(())
    }
}
