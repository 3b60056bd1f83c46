//! The mount table of a server, which has the volume or nothing.

use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;

use super::block_device::DEVICE_NUMBER;
use super::{MOUNT_POINT, with_server};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    pub device: u64,
    pub mount_point: PathBuf,
    pub fs_type: String,
    pub source: String,
    pub is_writable: bool,
}

pub struct MountTable(pub Vec<Mount>);

impl MountTable {
    pub fn read() -> Result<MountTable, DeviceError> {
        let is_mounted = with_server(|server| {
            server.file_system.as_ref().is_some_and(|it| it.is_in_mount_table)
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

    pub fn top_at(&self, _: &Path) -> Option<&Mount> {
        self.0.last()
    }
}

pub struct AutomaticMount {
    pub source: String,
    pub mount_point: PathBuf,
}

pub fn automatic_mounts() -> Result<Vec<AutomaticMount>, DeviceError> {
    Ok(Vec::new())
}
