//! Files of the system: /proc, sysfs and installed programs.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use holdfast_device::DeviceError;

use super::Context;

/// Returns `None` if the file does not exist.
pub fn read(path: &Path) -> Result<Option<String>, DeviceError> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(String::from_utf8_lossy(&bytes.cannot("read", path)?).into_owned())),
    }
}

pub fn exists(path: &Path) -> bool {
    path.exists()
}
