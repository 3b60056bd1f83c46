//! Finds out whether the block device has a file system.

use std::path::Path;

use holdfast_device::DeviceError;

use super::system_call;
use crate::kernel;

#[derive(Clone, Default)]
pub struct Superblock {
    pub fs_type: &'static str,
    pub uuid: String,
    pub label: String,
}

impl Superblock {
    pub fn read(_: &Path) -> Result<Option<Superblock>, DeviceError> {
        let content = system_call(kernel::read_blocks)?;
        Ok(content
            .has_file_system()
            .then(|| Superblock { fs_type: "xfs", ..Superblock::default() }))
    }

    pub fn missing(_: &Path) -> String {
        "The device has no file system.".to_owned()
    }
}
