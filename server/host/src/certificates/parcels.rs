//! The parcels that a node stores for new nodes: a directory with one file for each.
//!
//! The file of a parcel is removed, and the removal made durable, before its content is sent. If
//! the same parcel is requested twice at once, only the request that removed the file gets it.
//!
//! The directory has at most one parcel for each node. The file `node-N` has the header and the id of the last one for node N.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::{ParcelId, ParcelStore};
use holdfast_proto::types::NodeId;
use holdfast_system::files::{with_path, write_atomically};

use super::{CertificateError, ensure_private_directory, io_error_at};

/// Length of the head of a file. It has the time until which the parcel may be sent, in seconds
/// since 1970, big endian.
const HEADER_SIZE: usize = 8;

/// A node's directory of parcels.
pub struct ParcelDirectory {
    path: PathBuf,
    clock: Arc<dyn Clock>,
}

impl ParcelDirectory {
    /// The directory at `path`, whether it exists or not.
    pub fn at(path: PathBuf, clock: Arc<dyn Clock>) -> ParcelDirectory {
        ParcelDirectory { path, clock }
    }

    /// Stores a parcel for a limited time, in place of an earlier one for the same node. Parcels that have expired are removed.
    pub fn put(
        &self,
        recipient: NodeId,
        id: &ParcelId,
        sealed: &[u8],
        lifetime: Duration,
    ) -> Result<(), CertificateError> {
        ensure_private_directory(&self.path)?;
        let _lock = self.lock().map_err(io_error_at(&self.path))?;
        self.remove_parcel_for(recipient).map_err(io_error_at(&self.path))?;
        self.remove_expired().map_err(io_error_at(&self.path))?;
        let expires_at = (self.clock.wall() + lifetime).as_secs().to_be_bytes();
        // In this order, a crash leaves no parcel that cannot be revoked.
        for (path, body) in [(self.index_of(recipient), &id[..]), (self.path_of(id), sealed)] {
            let content = [&expires_at[..], body].concat();
            write_atomically(&path, &content, 0o600).map_err(io_error_at(&path))?;
        }
        Ok(())
    }

    /// Removes the parcel for a node. False if there is none.
    pub fn revoke(&self, recipient: NodeId) -> io::Result<bool> {
        let revoked = none_if_missing(self.lock()).and_then(|lock| match lock {
            Some(_lock) => self.remove_parcel_for(recipient),
            None => Ok(false),
        });
        revoked.map_err(|error| with_path(&self.path, &error))
    }

    /// Keeps other processes from storing and revoking parcels, until the result is dropped.
    fn lock(&self) -> io::Result<File> {
        let directory = File::open(&self.path)?;
        directory.lock()?;
        Ok(directory)
    }

    fn remove_parcel_for(&self, recipient: NodeId) -> io::Result<bool> {
        let index = none_if_missing(fs::read(self.index_of(recipient)))?.unwrap_or_default();
        let Some(id) = index.get(HEADER_SIZE..).and_then(|id| ParcelId::try_from(id).ok()) else {
            return Ok(false);
        };
        let was_stored = none_if_missing(fs::remove_file(self.path_of(&id)))?.is_some();
        if was_stored {
            sync_directory(&self.path)?;
        }
        Ok(was_stored)
    }

    fn index_of(&self, recipient: NodeId) -> PathBuf {
        self.path.join(format!("node-{}", recipient.0))
    }

    fn path_of(&self, id: &ParcelId) -> PathBuf {
        self.path.join(id.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    }

    fn is_expired(&self, expires_at: &[u8]) -> bool {
        let expires_at = expires_at.try_into().map_or(0, u64::from_be_bytes);
        self.clock.wall().as_secs() >= expires_at
    }

    fn remove_expired(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            let content = fs::read(&path)?;
            if self.is_expired(content.get(..HEADER_SIZE).unwrap_or_default()) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }
}

impl ParcelStore for ParcelDirectory {
    fn take(&self, id: &ParcelId) -> io::Result<Option<Vec<u8>>> {
        let path = self.path_of(id);
        let with_file_name = |error: io::Error| with_path(&path, &error);
        let Some(content) = none_if_missing(fs::read(&path)).map_err(with_file_name)? else {
            return Ok(None);
        };
        if none_if_missing(fs::remove_file(&path)).map_err(with_file_name)?.is_none() {
            return Ok(None);
        }
        sync_directory(&self.path).map_err(with_file_name)?;
        match content.split_at_checked(HEADER_SIZE) {
            Some((expires_at, sealed)) if !self.is_expired(expires_at) => Ok(Some(sealed.to_vec())),
            _ => Ok(None),
        }
    }
}

fn none_if_missing<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tempfile::TempDir;

    use super::*;

    struct ManualClock(Mutex<Duration>);

    impl Clock for ManualClock {
        fn boot(&self) -> Duration {
            self.wall()
        }

        fn wall(&self) -> Duration {
            *self.0.lock()
        }
    }

    #[test]
    fn a_parcel_is_handed_out_once_before_it_expires() {
        let scratch = TempDir::new().unwrap();
        let clock = Arc::new(ManualClock(Mutex::new(Duration::from_secs(1_000_000))));
        let path = scratch.path().join("parcels");
        let parcels = ParcelDirectory::at(path.clone(), clock.clone());
        let first = [1; 16];
        let second = [2; 16];
        let third = [3; 16];
        assert_eq!(parcels.take(&first).unwrap(), None);
        parcels.put(NodeId(1), &first, b"one", Duration::from_secs(60)).unwrap();
        parcels.put(NodeId(2), &second, b"two", Duration::from_secs(60)).unwrap();
        // Parcels outlive the process that has stored them.
        let again = ParcelDirectory::at(path.clone(), clock.clone());
        assert_eq!(again.take(&first).unwrap().as_deref(), Some(&b"one"[..]));
        assert_eq!(again.take(&first).unwrap(), None);
        assert_eq!(parcels.take(&first).unwrap(), None);

        *clock.0.lock() += Duration::from_secs(60);
        assert_eq!(parcels.take(&second).unwrap(), None);
        parcels.put(NodeId(2), &second, b"two", Duration::from_secs(60)).unwrap();
        *clock.0.lock() += Duration::from_secs(60);
        parcels.put(NodeId(3), &third, b"three", Duration::from_secs(60)).unwrap();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 2, "only the third and its index");
    }

    #[test]
    fn only_the_last_parcel_for_a_node_is_handed_out_until_it_is_revoked() {
        let scratch = TempDir::new().unwrap();
        let clock = Arc::new(ManualClock(Mutex::new(Duration::from_secs(1_000_000))));
        let parcels = ParcelDirectory::at(scratch.path().join("parcels"), clock);
        assert!(!parcels.revoke(NodeId(2)).unwrap());
        for (node, id) in [(2, 1), (3, 2), (2, 3), (4, 4)] {
            parcels.put(NodeId(node), &[id; 16], b"key", Duration::from_secs(60)).unwrap();
        }
        assert!(parcels.revoke(NodeId(4)).unwrap());
        let is_handed_out = |id| parcels.take(&[id; 16]).unwrap().is_some();
        assert_eq!([1, 2, 3, 4].map(is_handed_out), [false, true, true, false]);
    }
}
