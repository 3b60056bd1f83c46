//! The directory on a volume with the snapshots of its backup, and with what a restoration has fetched.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use holdfast_system::files::with_path;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::BACKUP_DIRECTORY;

use super::manifest::PartName;

pub struct WorkDirectory {
    path: PathBuf,
}

impl WorkDirectory {
    /// Creates the directory if it is missing. It belongs to the node's user, who must be able to list the subvolumes in it.
    /// On btrfs it is a subvolume, because a size limit of the volume's root would also refuse the snapshots in a directory.
    pub fn open(volume: &Path) -> io::Result<WorkDirectory> {
        let path = volume.join(BACKUP_DIRECTORY);
        let create = || {
            if !path.try_exists()? {
                match subvolumes::is_subvolume(volume) {
                    true => subvolumes::create(&path)?,
                    false => fs::create_dir(&path)?,
                }
                fs::set_permissions(&path, Permissions::from_mode(0o700))?;
            }
            if path.canonicalize()? != path {
                return Err(io::Error::other("a symbolic link leads elsewhere"));
            }
            let owner = path.join("..").metadata()?;
            // A full volume can refuse even that change.
            match path.metadata()?.uid() == owner.uid() {
                true => Ok(()),
                false => lchown(&path, Some(owner.uid()), Some(owner.gid())),
            }
        };
        create().map_err(|error| with_path(&path, &error))?;
        Ok(WorkDirectory { path })
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn snapshots(&self) -> io::Result<Vec<PartName>> {
        PartName::all_in(&self.path)
    }

    pub fn delete_snapshots(&self, is_obsolete: impl Fn(&PartName) -> bool) -> io::Result<()> {
        let mut obsolete = self.snapshots()?.into_iter().filter(is_obsolete);
        obsolete.try_for_each(|name| subvolumes::delete(&self.join(name.as_str())))
    }
}
