//! The folder of one examination: created before it, and removed with all its files afterwards.

use std::sync::Arc;

use holdfast_proto::types::{FileAttributes, VolumeId};
use holdfast_vfs::{
    DirRef, FileKind, Issuer, Named, NewNode, OpenAccess, Vfs, VfsError, VfsResult,
};

use super::bench::folder_of;
use crate::Node;

/// Age at which the folder of an interrupted examination is removed: ten minutes, in FileTime's
/// units of 100 ns.
const STALE: u64 = 600 * 10_000_000;
/// Maximum number of old folders that are removed at once.
const STALE_MAX: usize = 16;
/// Number of directory entries that are read at once.
const BATCH: usize = 256;

/// The folder of an examination.
pub struct Trial {
    volume: Arc<dyn Vfs>,
    by: Issuer,
    trials: DirRef,
    folder: DirRef,
}

impl Trial {
    /// Creates the folder, and removes old ones of interrupted examinations.
    ///
    /// # Errors
    /// Why the folder cannot be created, in words for an operator.
    pub async fn begin(node: &Node, volume: VolumeId, run: u64) -> Result<Trial, String> {
        let storage = node.volume(volume).ok_or("this node has no such volume")?;
        let _permit =
            node.gate.enter_for_node(|_| true).await.map_err(|error| error.to_string())?;
        let made = make(Arc::clone(storage), node.issuer(), run).await;
        made.map_err(|error| format!("the folder for the examination cannot be made: {error}"))
    }

    /// Removes the folder.
    ///
    /// # Errors
    /// Why something is left on the volume, in words for an operator.
    pub async fn end(self, node: &Node) -> Result<(), String> {
        let _permit =
            node.gate.enter_for_node(|_| true).await.map_err(|error| error.to_string())?;
        remove(&*self.volume, self.by, &self.trials, &self.folder)
            .await
            .map_err(|error| format!("{} is left on the volume: {error}", self.folder.path))
    }
}

async fn make(volume: Arc<dyn Vfs>, by: Issuer, run: u64) -> VfsResult<Trial> {
    let trials = volume.trial_folder(by).await?;
    let name = folder_of(run);
    let new = NewNode::new(FileKind::Directory, FileAttributes::NONE);
    let key = volume.create_exclusive(by, &trials, &name, &new).await?;
    let folder = trials.child_dir(&name, key);
    let trial = Trial { volume, by, trials, folder };
    if let Err(error) = trial.remove_stale().await {
        tracing::warn!(%error, "cannot remove what an earlier examination left behind");
    }
    Ok(trial)
}

impl Trial {
    async fn remove_stale(&self) -> VfsResult<()> {
        let dir = self.volume.open(self.by, &self.trials.place(), OpenAccess::METADATA).await?;
        let entries = dir.list(None, BATCH).await?.entries;
        // Time by the storage's own clock.
        let own = entries.iter().find(|entry| entry.stat.key == self.folder.key);
        let now = own.map_or(0, |entry| entry.stat.times.write.0);
        let stale = |entry: &&holdfast_vfs::Entry| {
            entry.stat.kind == FileKind::Directory
                && entry.stat.times.write.0.saturating_add(STALE) < now
        };
        for entry in entries.iter().filter(stale).take(STALE_MAX) {
            let folder = self.trials.child_dir(&entry.name, entry.stat.key);
            remove(&*self.volume, self.by, &self.trials, &folder).await?;
        }
        Ok(())
    }
}

/// Removes a folder that contains only files.
async fn remove(volume: &dyn Vfs, by: Issuer, trials: &DirRef, folder: &DirRef) -> VfsResult<()> {
    let dir = volume.open(by, &folder.place(), OpenAccess::METADATA).await?;
    loop {
        let entries = dir.list(None, BATCH).await?.entries;
        let before = entries.len();
        for entry in entries {
            let what = Named { dir: folder, name: &entry.name, key: entry.stat.key };
            match volume.remove(by, what).await {
                // The file is gone already: the listing was out of date.
                Ok(_) | Err(VfsError::NotFound | VfsError::Replaced { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if before < BATCH {
            break;
        }
    }
    drop(dir);
    let (_, name) = folder.path.split_last().ok_or(VfsError::InvalidPath)?;
    volume.remove(by, Named { dir: trials, name, key: folder.key }).await?;
    Ok(())
}
