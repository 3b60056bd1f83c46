//! The directory of one examination: created before it, and removed with all its files afterwards.

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_proto::types::{FileAttributes, VolumeId};
use holdfast_vfs::{
    CreateParams, DirRef, EntryRef, FileKind, IoIssuer, OpenAccess, Vfs, VfsError, VfsResult,
};

use super::ExaminationError;
use super::side_state::test_directory_name;

/// Age at which the directory of an interrupted examination is removed: ten minutes, in FileTime's
/// units of 100 ns.
const STALE_AGE: u64 = 600 * 10_000_000;
/// Maximum number of old directories that are removed at once.
const STALE_REMOVALS_MAX: usize = 16;
/// Number of directory entries that are read at once.
const LIST_BATCH: usize = 256;

/// The directory of an examination.
pub struct TestDirectory {
    volume: Arc<dyn Vfs>,
    issuer: IoIssuer,
    test_root: DirRef,
    directory: DirRef,
}

impl TestDirectory {
    /// Creates the directory, and removes old ones of interrupted examinations.
    ///
    /// # Errors
    /// Why the directory cannot be created, in words for an operator.
    pub async fn create(
        node: &Node,
        volume: VolumeId,
        run: u64,
    ) -> Result<TestDirectory, ExaminationError> {
        let storage = node.volume(volume).ok_or(ExaminationError::UnknownVolume)?;
        let permit = node.gate.enter_for_node(|_| true).await?;
        let created = create_directory(storage.for_examination(&permit), node.issuer(), run).await;
        created.map_err(ExaminationError::CreateDirectory)
    }

    /// Removes the directory.
    ///
    /// # Errors
    /// Why something is left on the volume, in words for an operator.
    pub async fn clean_up(self, node: &Node) -> Result<(), ExaminationError> {
        let _permit = node.gate.enter_for_node(|_| true).await?;
        remove(&*self.volume, self.issuer, &self.test_root, &self.directory)
            .await
            .map_err(|error| ExaminationError::CleanUp { path: self.directory.path.clone(), error })
    }
}

async fn create_directory(
    volume: Arc<dyn Vfs>,
    issuer: IoIssuer,
    run: u64,
) -> VfsResult<TestDirectory> {
    let test_root = volume.doctor_directory(issuer).await?;
    let name = test_directory_name(run);
    let new = CreateParams::new(FileKind::Directory, FileAttributes::NONE);
    let key = volume.create_exclusive(issuer, &test_root, &name, &new).await?;
    let directory = test_root.child_dir(&name, key);
    let test_directory = TestDirectory { volume, issuer, test_root, directory };
    if let Err(error) = test_directory.remove_stale().await {
        tracing::warn!(%error, "cannot remove what an earlier examination left behind");
    }
    Ok(test_directory)
}

impl TestDirectory {
    async fn remove_stale(&self) -> VfsResult<()> {
        let dir =
            self.volume.open(self.issuer, &self.test_root.file_ref(), OpenAccess::METADATA).await?;
        let entries = dir.list(None, LIST_BATCH).await?.entries;
        // Time by the storage's own clock.
        let own = entries.iter().find(|entry| entry.stat.key == self.directory.key);
        let now = own.map_or(0, |entry| entry.stat.times.write.0);
        let stale = |entry: &&holdfast_vfs::DirEntry| {
            entry.stat.kind == FileKind::Directory
                && entry.stat.times.write.0.saturating_add(STALE_AGE) < now
        };
        for entry in entries.iter().filter(stale).take(STALE_REMOVALS_MAX) {
            let directory = self.test_root.child_dir(&entry.name, entry.stat.key);
            remove(&*self.volume, self.issuer, &self.test_root, &directory).await?;
        }
        Ok(())
    }
}

/// Removes a directory that contains only files.
async fn remove(
    volume: &dyn Vfs,
    issuer: IoIssuer,
    test_root: &DirRef,
    directory: &DirRef,
) -> VfsResult<()> {
    let dir = volume.open(issuer, &directory.file_ref(), OpenAccess::METADATA).await?;
    loop {
        let entries = dir.list(None, LIST_BATCH).await?.entries;
        let before = entries.len();
        for entry in entries {
            let target = EntryRef { dir: directory, name: &entry.name, key: entry.stat.key };
            match volume.remove(issuer, target).await {
                // The file is gone already: the listing was out of date.
                Ok(_) | Err(VfsError::NotFound | VfsError::Replaced { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if before < LIST_BATCH {
            break;
        }
    }
    drop(dir);
    let (_, name) = directory.path.split_last().ok_or(VfsError::InvalidPath)?;
    volume.remove(issuer, EntryRef { dir: test_root, name, key: directory.key }).await?;
    Ok(())
}
