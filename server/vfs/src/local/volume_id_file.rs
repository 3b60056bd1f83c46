//! The volume id file, in the staging directory. It records which cluster serves the volume and how its files are
//! identified.
//!
//! The file is checked before anything is served. An unmounted mount point is an empty directory, which has none. A
//! cluster that was bootstrapped again over the same storage has another id.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use holdfast_proto::types::{Guid, VolumeId};
use holdfast_system::input::SizeLimit;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::file_system::profile_of;
use super::fs_object::FsObject;
use super::hidden_directories::open_staging;
use super::identity::{FileIdScheme, has_birth_time, has_stored_id};
use super::names::move_without_replacing;
use super::profile::FileSystemProfile;
use super::volume::{open_beneath, retry};
use super::{create, subvolume_staging};
use crate::FileKind;
use crate::name_rules::{STAGING_DIRECTORY, STREAMS_DIRECTORY};

/// Name of the volume id file in the staging directory.
pub(super) const ID_FILE_NAME: &str = "volume";
const ID_FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR).union(Mode::RGRP).union(Mode::ROTH);

/// Attribute of the root that records the choice of [`FileIdScheme::Inode`] for nodes that open the volume before it
/// has an id file.
pub(super) const INODE_IDS_ATTRIBUTE: &str = "user.holdfast.inode-ids";

const HEADER: &str =
    "# Holdfast knows this volume by this file. Move, copy and restore it with the volume.\n";

/// Content of a volume id file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeIdFile {
    /// The id of the cluster that serves the volume.
    pub cluster: Guid,
    /// The id of the volume in that cluster.
    pub volume: VolumeId,
    /// The random id that the replicated state records for the volume.
    pub random_id: Guid,
    /// An administrator has assigned the volume to the cluster. Its random id replaces the one in the replicated state.
    pub adopted: bool,
    pub(super) id_scheme: FileIdScheme,
}

/// The TOML form of a [`VolumeIdFile`].
#[derive(Serialize, Deserialize)]
struct IdFileToml {
    cluster: String,
    volume: u64,
    #[serde(rename = "mark")]
    random_id: String,
    #[serde(rename = "identity")]
    id_scheme: FileIdScheme,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    adopted: bool,
}

impl VolumeIdFile {
    /// Reads the id file of the volume at `root`; `None` if the directory has none.
    ///
    /// # Errors
    /// The directory is missing, or the file is unreadable or damaged.
    pub fn read(root: &Path) -> io::Result<Option<VolumeIdFile>> {
        VolumeIdFile::read_in(open_root(root)?.as_fd())
    }

    /// True if this process finds an id file in the directory, whatever it contains.
    pub fn exists(root: &Path) -> bool {
        root.join(STAGING_DIRECTORY).join(ID_FILE_NAME).is_file()
    }

    pub(super) fn read_in(root: BorrowedFd<'_>) -> io::Result<Option<VolumeIdFile>> {
        let path = format!("{STAGING_DIRECTORY}/{ID_FILE_NAME}");
        let file = match open_beneath(root, &path, OFlags::RDONLY, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            opened => opened?,
        };
        let text = holdfast_system::input::read_text(
            std::fs::File::from(file),
            SizeLimit::VOLUME_ID_FILE,
        )?;
        let damaged =
            |reason: String| io::Error::new(ErrorKind::InvalidData, format!("{path}: {reason}"));
        let read: IdFileToml = toml::from_str(&text).map_err(|error| damaged(error.to_string()))?;
        let id = |text: &str| text.parse().map_err(|_| damaged(format!("{text} is not an id")));
        Ok(Some(VolumeIdFile {
            cluster: id(&read.cluster)?,
            volume: VolumeId(read.volume),
            random_id: id(&read.random_id)?,
            adopted: read.adopted,
            id_scheme: read.id_scheme,
        }))
    }

    /// Creates the id file of the volume at `root`. Returns false if another node was faster, whose file then stays.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create(
        root: &Path,
        cluster: Guid,
        volume: VolumeId,
        random_id: Guid,
    ) -> io::Result<bool> {
        let root = open_root(root)?;
        let id_scheme = initial_id_scheme(root.as_fd())?;
        let staging = open_staging(root.as_fd())?;
        let id_file = VolumeIdFile { cluster, volume, random_id, adopted: false, id_scheme };
        let temporary_name = id_file.write_temporary(staging.as_fd())?;
        let staging = staging.as_fd();
        match move_without_replacing(
            staging,
            &temporary_name,
            staging,
            ID_FILE_NAME,
            FileKind::File,
        ) {
            Ok(()) => {}
            Err(Errno::EXIST) => {
                rustix::fs::unlinkat(staging, temporary_name, AtFlags::empty())?;
                return Ok(false);
            }
            Err(errno) => return Err(errno.into()),
        }
        rustix::fs::fsync(staging)?;
        Ok(true)
    }

    /// Assigns the volume at `root` to a cluster, whatever its id file contains. The `FileIdScheme` does not change.
    /// Orphans that clients of another cluster had open are removed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn adopt(root: &Path, cluster: Guid, volume: VolumeId, random_id: Guid) -> io::Result<()> {
        let root_fd = open_root(root)?;
        let previous = match VolumeIdFile::read_in(root_fd.as_fd()) {
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            read => read.ok().flatten(),
        };
        let id_scheme = match &previous {
            Some(previous) => previous.id_scheme,
            None => initial_id_scheme(root_fd.as_fd())?,
        };
        VolumeIdFile { cluster, volume, random_id, adopted: true, id_scheme }.replace(root)?;
        if previous.is_some_and(|previous| previous.cluster != cluster) {
            create::remove_orphans(open_staging(root_fd.as_fd())?.as_fd());
            if let Err(error) = subvolume_staging::remove_orphans_of_subvolumes(root) {
                tracing::warn!(%error, "cannot search subvolumes for files that have lost their names");
            }
        }
        Ok(())
    }

    /// Replaces the id file of the volume at `root` by this one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn replace(&self, root: &Path) -> io::Result<()> {
        let staging = open_staging(open_root(root)?.as_fd())?;
        let temporary_name = self.write_temporary(staging.as_fd())?;
        rustix::fs::renameat(&staging, temporary_name, &staging, ID_FILE_NAME)?;
        Ok(rustix::fs::fsync(&staging)?)
    }

    /// Removes the id file of a directory that is not a volume, and the staging directory if that is empty.
    ///
    /// # Errors
    /// The file or the directory cannot be removed.
    pub fn remove(root: &Path) -> io::Result<()> {
        let staging = root.join(STAGING_DIRECTORY);
        std::fs::remove_file(staging.join(ID_FILE_NAME))?;
        match std::fs::remove_dir(staging) {
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes the id file under a temporary name, and returns that name.
    fn write_temporary(&self, staging: BorrowedFd<'_>) -> io::Result<String> {
        let text = toml::to_string(&IdFileToml {
            cluster: self.cluster.to_string(),
            volume: self.volume.0,
            random_id: self.random_id.to_string(),
            id_scheme: self.id_scheme,
            adopted: self.adopted,
        });
        let text = format!("{HEADER}{}", text.map_err(io::Error::other)?);
        let name =
            create::new_temporary_name().map_err(|error| io::Error::other(error.to_string()))?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let file = open_beneath(staging, &name, flags, ID_FILE_MODE)?;
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let written = retry(|| rustix::io::write(&file, rest))?;
            rest = &rest[written..];
        }
        rustix::fs::fsync(&file)?;
        Ok(name)
    }
}

fn open_root(root: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(CWD, root, flags, Mode::empty())?)
}

fn initial_id_scheme(root: BorrowedFd<'_>) -> Result<FileIdScheme, Errno> {
    FileIdScheme::choose_initial(root, profile_of(root, &FsObject::Open(root).statx()?)?)
}

impl FileIdScheme {
    /// Chooses the scheme for a volume without an id file. If an earlier release has served the volume, its choice
    /// stays, whatever the storage reports by now. An existing staging directory is the evidence of that, so it must be
    /// created after this call.
    pub(super) fn choose_initial(
        root: BorrowedFd<'_>,
        profile: FileSystemProfile,
    ) -> Result<FileIdScheme, Errno> {
        let staging = FsObject::Child(root, STAGING_DIRECTORY);
        let root = &FsObject::Open(root);
        let statx = root.statx()?;
        if profile.is_cephfs() {
            if matches!(staging.statx(), Err(Errno::NOENT)) && !has_stored_id(root, statx.stx_ino)?
            {
                root.set_attribute(INODE_IDS_ATTRIBUTE, b"1", XattrFlags::empty())?;
            }
            if root.attribute(INODE_IDS_ATTRIBUTE)?.is_some() {
                return Ok(FileIdScheme::Inode);
            }
        }
        if !has_birth_time(&statx) {
            return Ok(FileIdScheme::StoredAttribute);
        }
        // Only a release that identified files by attributes has left one at the root. After an update of the kernel,
        // it may have used birth times. The newest directory of external streams shows that.
        if !has_stored_id(root, statx.stx_ino)? || newest_stream_uses_birth_time(root) {
            return Ok(FileIdScheme::BirthTime);
        }
        Ok(FileIdScheme::StoredAttribute)
    }
}

/// True if the newest directory of large streams is named after a file with a birth time. Other ids
/// are random: one in eleven would pass for a time.
fn newest_stream_uses_birth_time(root: &FsObject<'_>) -> bool {
    const YEAR_2000: u64 = 946_684_800_000_000_000;
    let path = Path::new(OsStr::from_bytes(&root.proc_path())).join(STREAMS_DIRECTORY);
    let Ok(directories) = std::fs::read_dir(path) else { return false };
    let youngest = directories.flatten().filter_map(|directory| {
        let id = u128::from_str_radix(directory.file_name().to_str()?, 16).ok()?;
        let modified = directory.metadata().ok()?.modified().ok()?;
        let modified_nanos = modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos();
        Some((modified, (YEAR_2000..=modified_nanos as u64).contains(&(id as u64))))
    });
    youngest.max().is_some_and(|(_, is_time)| is_time)
}

#[cfg(test)]
mod tests {
    use super::super::identity::ID_ATTRIBUTE;
    use super::super::tests::ScratchDirectory;
    use super::super::{LocalVolume, VolumeOpenError};
    use super::*;

    const OWN: Guid = Guid([1; 16]);

    #[test]
    fn the_first_mark_stays_until_the_volume_is_given_to_another_cluster() {
        let scratch = ScratchDirectory::new();
        let root = scratch.path();
        let id = VolumeId(7);
        assert_eq!(VolumeIdFile::read(root).unwrap(), None);
        assert!(std::fs::read_dir(root).unwrap().next().is_none(), "looking writes nothing");
        assert!(VolumeIdFile::create(root, OWN, id, Guid([2; 16])).unwrap());
        assert!(!VolumeIdFile::create(root, OWN, id, Guid([3; 16])).unwrap());
        let first = VolumeIdFile::read(root).unwrap().unwrap();
        assert_eq!((first.cluster, first.volume, first.random_id), (OWN, id, Guid([2; 16])));
        assert!(!first.adopted);
        let orphan = root.join(STAGING_DIRECTORY).join("nameless-7");
        std::fs::write(&orphan, "deleted while it was open").unwrap();
        VolumeIdFile::adopt(root, OWN, id, Guid([2; 16])).unwrap();
        assert!(orphan.exists(), "clients of this cluster may have it open");
        VolumeIdFile::adopt(root, Guid([4; 16]), VolumeId(1), Guid([5; 16])).unwrap();
        let other = VolumeIdFile::read(root).unwrap().unwrap();
        assert!(other.adopted && other.cluster == Guid([4; 16]));
        assert_eq!(other.id_scheme, first.id_scheme);
        let remaining = std::fs::read_dir(root.join(STAGING_DIRECTORY)).unwrap().count();
        assert_eq!(remaining, 1, "nothing but the id file");
        assert!(VolumeIdFile::read(&root.join("nowhere")).is_err());
        std::fs::write(root.join(STAGING_DIRECTORY).join(ID_FILE_NAME), "cluster = 1").unwrap();
        assert_eq!(VolumeIdFile::read(root).unwrap_err().kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn the_way_to_identify_files_never_changes_on_a_volume() {
        let identity = |scratch: &ScratchDirectory| {
            LocalVolume::open(scratch.path(), VolumeId(7)).unwrap().state.id_scheme
        };
        let scratch = ScratchDirectory::new();
        assert_eq!(identity(&scratch), FileIdScheme::BirthTime);
        // An earlier release identified files by attributes here, before the kernel reported birth times.
        let root = open_root(scratch.path()).unwrap();
        let target = FsObject::Open(root.as_fd());
        FileIdScheme::StoredAttribute.file_id(&target, &target.statx().unwrap()).unwrap();
        assert_eq!(identity(&scratch), FileIdScheme::StoredAttribute);
        // Later, it used birth times and stored a large stream.
        let owner = format!("{:032x}", 5_u128 << 64 | 1_700_000_000_000_000_000);
        std::fs::create_dir_all(scratch.path().join(STREAMS_DIRECTORY).join(owner)).unwrap();
        assert_eq!(identity(&scratch), FileIdScheme::BirthTime);
        // Once there is an id file, only that counts.
        VolumeIdFile::create(scratch.path(), OWN, VolumeId(7), OWN).unwrap();
        std::fs::remove_dir_all(scratch.path().join(STREAMS_DIRECTORY)).unwrap();
        assert_eq!(identity(&scratch), FileIdScheme::BirthTime);
        target.remove_attribute(ID_ATTRIBUTE).unwrap();
        let mut id_file = VolumeIdFile::read(scratch.path()).unwrap().unwrap();
        id_file.id_scheme = FileIdScheme::StoredAttribute;
        id_file.replace(scratch.path()).unwrap();
        assert_eq!(identity(&scratch), FileIdScheme::StoredAttribute);
        target.set_attribute(ID_ATTRIBUTE, b"other", XattrFlags::empty()).unwrap();
    }

    #[test]
    fn only_new_volumes_on_cephfs_are_identified_by_inode() {
        let scratches = [ScratchDirectory::new(), ScratchDirectory::new()];
        let [new, served] = scratches.each_ref().map(|scratch| open_root(scratch.path()).unwrap());
        let choice = |root: &OwnedFd| {
            FileIdScheme::choose_initial(root.as_fd(), FileSystemProfile::CephKernel).unwrap()
        };
        open_staging(served.as_fd()).unwrap();
        assert_eq!(choice(&served), FileIdScheme::BirthTime);
        assert_eq!(choice(&new), FileIdScheme::Inode);
        open_staging(new.as_fd()).unwrap();
        assert_eq!(choice(&new), FileIdScheme::Inode, "the second node chooses alike");
    }

    #[test]
    fn storage_that_no_longer_reports_birth_times_is_refused() {
        let refused = FileIdScheme::BirthTime.check_supported(false).unwrap_err();
        assert!(matches!(refused, VolumeOpenError::NoBirthTime), "{refused}");
        assert!(FileIdScheme::StoredAttribute.check_supported(false).is_ok());
        assert!(FileIdScheme::BirthTime.check_supported(true).is_ok());
    }
}
