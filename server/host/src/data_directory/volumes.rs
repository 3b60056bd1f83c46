//! Checks that a directory is the expected volume, by its volume id file and by records in the node's data directory.
//!
//! If storage is not mounted, there is an empty directory of the host, which could pass as a
//! volume. Every file would seem to be gone, and new ones would be written to the wrong place.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_proto::types::{Guid, VolumeId};
use holdfast_system::files::write_atomically;
use holdfast_vfs::local::VolumeIdFile;

/// How certain it is that a directory is the expected volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VolumeRecognition {
    /// This node has served the directory before, or the cluster has accepted its volume id file.
    Known,
    /// Nothing is wrong with the directory. Only the cluster can decide whether it is the volume.
    New,
}

/// Why a directory is not accepted as a volume, or why the records about it cannot be used. The text of a refusal
/// continues a sentence that begins with the directory's path.
#[derive(Debug, thiserror::Error)]
pub enum VolumeRecordError {
    #[error("cannot be read: {0}. Is it mounted?")]
    UnreadableIdFile(io::Error),
    #[error(
        "is closed to the node's user (id {user}): permission denied. Run `chown {user} {path}` and \
         `chown -R {user} {path}/.holdfast*`"
    )]
    PermissionDenied { path: PathBuf, user: u32 },
    #[error(
        "is not this cluster's volume: is it mounted? It has no volume id file. If it was restored without its \
         directory .holdfast, `holdfast cluster adopt-volume {}` creates a new one",
        .0.0
    )]
    MissingIdFile(VolumeId),
    #[error(
        "is not this cluster's volume: it belongs to cluster {cluster_id}. If no node of that cluster will ever \
         start again, `holdfast cluster adopt-volume {}` takes it over",
        volume.0
    )]
    OtherCluster { cluster_id: Guid, volume: VolumeId },
    #[error(
        "is not this cluster's volume {}: it is volume {}. Are the mounts mixed up?",
        expected.0,
        found.0
    )]
    OtherVolume { expected: VolumeId, found: VolumeId },
    #[error(
        "is not this cluster's volume: is it mounted? The other nodes have seen another volume id file. If this \
         is the right one, run `holdfast cluster adopt-volume {}`. Never do that if `holdfast cluster recover` \
         has made a cluster without this node: replace its data directory",
        .0.0
    )]
    RefusedIdFile(VolumeId),
    #[error(
        "is not the directory that was served from there before: is it mounted? If it was replaced on \
         purpose, remove {}",
        root_record.display()
    )]
    ReplacedRoot { root_record: PathBuf },
    #[error(transparent)]
    UnreadableRoot(io::Error),
    /// A record in the data directory cannot be read or written.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

impl VolumeRecordError {
    fn io(path: &Path, error: io::Error) -> VolumeRecordError {
        VolumeRecordError::Io { path: path.to_owned(), error }
    }
}

/// The records about one volume in a node's data directory.
#[derive(Clone, Debug)]
pub struct VolumeRecords {
    cluster_id: Guid,
    volume: VolumeId,
    path: PathBuf,
    /// Path of the record with the inode and the path of the volume's root. Used while the volume has no id file.
    root_record: PathBuf,
    /// Path of the record of the cluster's latest decision: whether a volume id file is this volume's.
    id_record: PathBuf,
}

impl VolumeRecords {
    /// The records in the data directory `directory` about the volume that is expected at `path`.
    pub fn of(directory: &Path, cluster_id: Guid, volume: VolumeId, path: &Path) -> VolumeRecords {
        VolumeRecords {
            cluster_id,
            volume,
            path: path.to_owned(),
            root_record: directory.join(format!("volume-{}", volume.0)),
            id_record: directory.join(format!("volume-{}-mark", volume.0)),
        }
    }

    /// Checks the directory, and changes nothing there.
    ///
    /// # Errors
    /// The reason why this is not the expected volume, as a message for the administrator.
    pub fn recognise(&self) -> Result<VolumeRecognition, VolumeRecordError> {
        let recorded = read_record(&self.id_record)?;
        let root = self.describe_root();
        let found = VolumeIdFile::read(&self.path);
        let found = found.map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => VolumeRecordError::PermissionDenied {
                path: self.path.clone(),
                user: rustix::process::geteuid().as_raw(),
            },
            _ => VolumeRecordError::UnreadableIdFile(error),
        })?;
        let Some(found) = found else {
            if !recorded.is_empty() {
                return Err(VolumeRecordError::MissingIdFile(self.volume));
            }
            return self.recognise_root(&root?);
        };
        if found.cluster != self.cluster_id {
            return Err(VolumeRecordError::OtherCluster {
                cluster_id: found.cluster,
                volume: self.volume,
            });
        }
        if found.volume != self.volume {
            return Err(VolumeRecordError::OtherVolume {
                expected: self.volume,
                found: found.volume,
            });
        }
        if recorded == refused_record(Some(found.random_id)) {
            return Err(VolumeRecordError::RefusedIdFile(self.volume));
        }
        Ok(if recorded == accepted_record(found.random_id) {
            VolumeRecognition::Known
        } else {
            VolumeRecognition::New
        })
    }

    /// Compares the root of a volume without an id file with the one that was served before.
    fn recognise_root(&self, root: &str) -> Result<VolumeRecognition, VolumeRecordError> {
        let recorded = read_record(&self.root_record)?;
        let path = |record: &str| record.split_once(' ').map(|(_, path)| path.to_owned());
        if recorded == root {
            return Ok(VolumeRecognition::Known);
        }
        if path(&recorded).is_some_and(|before| Some(before) == path(root)) {
            return Err(VolumeRecordError::ReplacedRoot { root_record: self.root_record.clone() });
        }
        Ok(VolumeRecognition::New)
    }

    fn describe_root(&self) -> Result<String, VolumeRecordError> {
        let root = std::fs::metadata(&self.path).map_err(VolumeRecordError::UnreadableRoot)?;
        Ok(format!("{} {}\n", root.ino(), self.path.display()))
    }

    /// Records which directory is served, as long as the volume has no id file.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub fn record_root(&self) -> Result<(), VolumeRecordError> {
        if !read_record(&self.id_record)?.is_empty() {
            return Ok(());
        }
        self.write(&self.root_record, &self.describe_root()?)
    }

    /// True if the cluster has accepted the id file with this random id for the volume.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub fn has_accepted(&self, random_id: Guid) -> Result<bool, VolumeRecordError> {
        Ok(read_record(&self.id_record)? == accepted_record(random_id))
    }

    /// Records that the cluster has accepted the id file with this random id for the volume.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub fn accept(&self, random_id: Guid) -> Result<(), VolumeRecordError> {
        self.write(&self.id_record, &accepted_record(random_id))?;
        self.remove_root_record()
    }

    /// Records that the directory, with this random id or without an id file, is not the cluster's volume.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub fn refuse(&self, random_id: Option<Guid>) -> Result<(), VolumeRecordError> {
        self.write(&self.id_record, &refused_record(random_id))?;
        self.remove_root_record()
    }

    fn remove_root_record(&self) -> Result<(), VolumeRecordError> {
        match std::fs::remove_file(&self.root_record) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(VolumeRecordError::io(&self.root_record, error))
            }
            _ => Ok(()),
        }
    }

    fn write(&self, record: &Path, text: &str) -> Result<(), VolumeRecordError> {
        if read_record(record)? == text {
            return Ok(());
        }
        write_atomically(record, text.as_bytes(), 0o600)
            .map_err(|error| VolumeRecordError::io(record, error))
    }
}

/// True if the records in `directory` show that the volume has an id file, but the directory at `path` has none.
pub fn is_id_file_missing(directory: &Path, volume: VolumeId, path: &Path) -> bool {
    let records = VolumeRecords::of(directory, Guid::ZERO, volume, path);
    let has_record = read_record(&records.id_record).is_ok_and(|record| !record.is_empty());
    has_record && !matches!(VolumeIdFile::read(path), Ok(Some(_)))
}

fn accepted_record(random_id: Guid) -> String {
    format!("is {random_id}\n")
}

fn refused_record(random_id: Option<Guid>) -> String {
    format!(
        "is not {}\n",
        random_id.map_or("unmarked".to_owned(), |random_id| random_id.to_string())
    )
}

/// The content of a record. Empty if there is none.
fn read_record(record: &Path) -> Result<String, VolumeRecordError> {
    match std::fs::read_to_string(record) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(|error| VolumeRecordError::io(record, error)),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const OWN: Guid = Guid([1; 16]);
    const ID: VolumeId = VolumeId(1);

    fn records(scratch: &TempDir, volume: &str) -> (VolumeRecords, PathBuf) {
        let path = scratch.path().join(volume);
        std::fs::create_dir_all(&path).unwrap();
        (VolumeRecords::of(scratch.path(), OWN, ID, &path), path)
    }

    #[test]
    fn another_directory_under_the_same_path_is_refused_before_there_are_marks() {
        let scratch = TempDir::new().unwrap();
        let (records, path) = records(&scratch, "a b");
        assert_eq!(records.recognise().unwrap(), VolumeRecognition::New);
        records.record_root().unwrap();
        assert_eq!(records.recognise().unwrap(), VolumeRecognition::Known);
        std::fs::rename(&path, scratch.path().join("moved")).unwrap();
        assert!(records.recognise().unwrap_err().to_string().contains("Is it mounted?"));
        std::fs::create_dir(&path).unwrap();
        assert!(records.recognise().unwrap_err().to_string().contains("volume-1"));
        let moved = VolumeRecords { path: scratch.path().join("moved"), ..records };
        assert_eq!(moved.recognise().unwrap(), VolumeRecognition::New);
    }

    #[test]
    fn an_empty_mount_point_is_not_taken_for_the_volume() {
        let scratch = TempDir::new().unwrap();
        let (records, path) = records(&scratch, "mounted");
        let random_id = Guid([2; 16]);
        VolumeIdFile::create(&path, OWN, ID, random_id).unwrap();
        assert_eq!(
            records.recognise().unwrap(),
            VolumeRecognition::New,
            "the cluster may know better"
        );
        records.accept(random_id).unwrap();
        assert_eq!(records.recognise().unwrap(), VolumeRecognition::Known);
        let away = scratch.path().join("away");
        std::fs::rename(&path, &away).unwrap();
        std::fs::create_dir(&path).unwrap();
        assert!(
            records
                .recognise()
                .unwrap_err()
                .to_string()
                .contains("not this cluster's volume: is it mounted?")
        );
        assert!(std::fs::read_dir(&path).unwrap().next().is_none(), "nothing is written there");
        assert!(
            is_id_file_missing(scratch.path(), ID, &path)
                && !is_id_file_missing(scratch.path(), ID, &away)
        );
        std::fs::remove_dir(&path).unwrap();
        std::fs::rename(&away, &path).unwrap();
        assert_eq!(records.recognise().unwrap(), VolumeRecognition::Known);
        // An id file that the cluster has refused stays refused until there is another one.
        records.refuse(Some(random_id)).unwrap();
        assert!(records.recognise().unwrap_err().to_string().contains("another volume id file"));
        VolumeIdFile::adopt(&path, OWN, ID, Guid([3; 16])).unwrap();
        assert_eq!(records.recognise().unwrap(), VolumeRecognition::New);
    }

    #[test]
    fn volumes_of_other_clusters_or_ids_are_refused() {
        let scratch = TempDir::new().unwrap();
        let (records, path) = records(&scratch, "volume");
        VolumeIdFile::adopt(&path, Guid([9; 16]), ID, OWN).unwrap();
        assert!(records.recognise().unwrap_err().to_string().contains("adopt-volume 1"));
        VolumeIdFile::adopt(&path, OWN, VolumeId(2), OWN).unwrap();
        assert!(records.recognise().unwrap_err().to_string().contains("it is volume 2"));
    }
}
