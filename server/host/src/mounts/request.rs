//! A node's request to the mount helper: an empty file in the data directory.
//!
//! The helper runs as root and trusts nothing but the file's existence. It renames the file when it begins, and removes
//! it when the volume is mounted. A node uses a mount only after [`RemountRequest::withdraw`] has succeeded, so that no
//! request, not even one of an earlier process, takes the mount away from it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_proto::types::VolumeId;
use tokio::time::sleep;

use super::MountError;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The request for a new mount of one volume. Its state is in the file system, not in this value.
pub struct RemountRequest {
    requested_path: PathBuf,
    in_progress_path: PathBuf,
}

impl RemountRequest {
    pub fn new(data_directory: &Path, volume: VolumeId) -> RemountRequest {
        let requested_path = data_directory.join(format!("remount-{}", volume.0));
        RemountRequest { in_progress_path: requested_path.with_extension("begun"), requested_path }
    }

    /// Requests a new mount, unless a request is pending.
    pub fn submit(&self) -> Result<(), MountError> {
        if self.is_pending() {
            return Ok(());
        }
        File::create(&self.requested_path)
            .map(drop)
            .map_err(|error| MountError::io(&self.requested_path, error))
    }

    /// Returns when the helper has made a new mount.
    pub async fn submit_and_wait(&self) -> Result<(), MountError> {
        self.submit()?;
        while self.is_pending() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// True until the helper has finished. A request only ever moves from the first file to the second.
    pub fn is_pending(&self) -> bool {
        exists(&self.requested_path) || self.is_in_progress()
    }

    pub fn is_in_progress(&self) -> bool {
        exists(&self.in_progress_path)
    }

    /// Withdraws the request, if there is one. False if the helper has claimed it already.
    pub fn withdraw(&self) -> Result<bool, MountError> {
        ignore_absent(fs::remove_file(&self.requested_path))
            .map_err(|error| MountError::io(&self.requested_path, error))?;
        Ok(!self.is_in_progress())
    }

    /// For the helper: true if there is a request, which the node can no longer withdraw.
    pub fn claim(&self) -> Result<bool, MountError> {
        ignore_absent(fs::rename(&self.requested_path, &self.in_progress_path))
            .map_err(|error| MountError::io(&self.requested_path, error))?;
        Ok(self.is_in_progress())
    }

    /// For the helper: reports that the volume is mounted.
    pub fn finish(&self) -> Result<(), MountError> {
        fs::remove_file(&self.in_progress_path)
            .map_err(|error| MountError::io(&self.in_progress_path, error))
    }
}

fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

fn ignore_absent(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn a_request_can_be_withdrawn_only_until_the_helper_begins() {
        let directory = TempDir::new().unwrap();
        let request = RemountRequest::new(directory.path(), VolumeId(1));
        request.submit().unwrap();
        assert!(!RemountRequest::new(directory.path(), VolumeId(2)).claim().unwrap());
        assert!(request.withdraw().unwrap());
        assert!(!request.claim().unwrap());

        request.submit().unwrap();
        assert!(request.claim().unwrap());
        assert!(!request.withdraw().unwrap());
        assert!(request.claim().unwrap(), "a helper that starts again goes on");
        request.submit().unwrap();
        request.finish().unwrap();
        assert!(!request.is_pending(), "one new mount answers both requests");
    }
}
