//! Small JSON files that are replaced atomically.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

use holdfast_device::DeviceError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Context;

/// Returns `None` if the file does not exist.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DeviceError> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.cannot("read", path)?).cannot("parse", path),
    }
}

/// The caller excludes other writers.
pub fn write(path: &Path, value: &impl Serialize) -> Result<(), DeviceError> {
    let bytes = serde_json::to_vec(value).cannot("encode", path)?;
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary).cannot("create", &temporary)?;
    file.write_all(&bytes).and_then(|()| file.sync_all()).cannot("write", &temporary)?;
    fs::rename(&temporary, path).cannot("replace", path)
}

/// Succeeds if the file does not exist.
pub fn remove(path: &Path) -> Result<(), DeviceError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.cannot("remove", path),
    }
}
