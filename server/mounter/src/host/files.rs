//! Small files of this machine.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use holdfast_system::files::write_atomically;

use super::{Context, Files, LocalHost};

impl Files for LocalHost {
    fn read_file(&self, path: &Path) -> Result<Option<String>, DeviceError> {
        match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(String::from_utf8_lossy(&bytes.cannot("read", path)?).into_owned())),
        }
    }

    fn replace_file(&self, path: &Path, text: &str) -> Result<(), DeviceError> {
        write_atomically(path, text.as_bytes(), 0o644).cannot("replace", path)
    }

    fn remove_file(&self, path: &Path) -> Result<(), DeviceError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.cannot("remove", path),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn is_directory(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
    }
}
