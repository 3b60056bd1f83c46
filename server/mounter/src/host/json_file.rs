//! Small JSON files that are replaced atomically.

use std::path::Path;

use holdfast_device::DeviceError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Context, Host};

/// Returns `None` if the file does not exist.
pub fn read<T: DeserializeOwned>(host: &dyn Host, path: &Path) -> Result<Option<T>, DeviceError> {
    let Some(text) = host.read_file(path)? else { return Ok(None) };
    serde_json::from_str(&text).cannot("parse", path)
}

/// The caller excludes other writers.
pub fn write(host: &dyn Host, path: &Path, value: &impl Serialize) -> Result<(), DeviceError> {
    host.replace_file(path, &serde_json::to_string(value).cannot("encode", path)?)
}
