//! The mark of a volume: a file in its staging folder. It records which cluster serves the volume
//! and how its files are identified.
//!
//! The mark is checked before anything is served. An unmounted mount point is an empty directory,
//! which has no mark. A cluster that was founded again over the same storage has another id.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use holdfast_input::SizeLimit;
use holdfast_proto::types::{Guid, VolumeId};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::create;
use super::file_system::profile_of;
use super::hidden_folders::open_staging;
use super::identity::{Identity, has_birth_time, has_kept_id};
use super::names::move_without_replacing;
use super::profile::Profile;
use super::target::Target;
use super::volume::{beneath, retry};
use crate::name_rules::{STAGING_FOLDER, STREAMS_FOLDER};

/// Name of the mark's file in the staging folder.
const MARK_FILE: &str = "volume";
const MARK_MODE: Mode = Mode::RUSR.union(Mode::WUSR).union(Mode::RGRP).union(Mode::ROTH);

/// Attribute of the root that records the choice of [`Identity::Inode`] for nodes that open the volume before it has a mark.
const INODE_IDS_ATTRIBUTE: &str = "user.holdfast.inode-ids";

const HEADER: &str =
    "# Holdfast knows this volume by this file. Move, copy and restore it with the volume.\n";

/// Content of the mark of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeMark {
    /// The id of the cluster that serves the volume.
    pub cluster: Guid,
    /// The id of the volume in that cluster.
    pub volume: VolumeId,
    /// The random id that the cluster's log keeps for the volume.
    pub mark: Guid,
    /// An administrator gave the volume to the cluster. The log takes this mark in place of an earlier one.
    pub adopted: bool,
    pub(super) identity: Identity,
}

/// The mark in the format of its file.
#[derive(Serialize, Deserialize)]
struct Text {
    cluster: String,
    volume: u64,
    mark: String,
    identity: Identity,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    adopted: bool,
}

impl VolumeMark {
    /// Reads the mark of the volume at `root`; `None` if the directory has none.
    ///
    /// # Errors
    /// There is no directory, the storage does not let the file be read, or the file is damaged.
    pub fn read(root: &Path) -> io::Result<Option<VolumeMark>> {
        VolumeMark::read_in(open_root(root)?.as_fd())
    }

    pub(super) fn read_in(root: BorrowedFd<'_>) -> io::Result<Option<VolumeMark>> {
        let path = format!("{STAGING_FOLDER}/{MARK_FILE}");
        let file = match beneath(root, &path, OFlags::RDONLY, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            opened => opened?,
        };
        let text = holdfast_input::read_text(std::fs::File::from(file), SizeLimit::VOLUME_MARK)?;
        let damaged =
            |why: String| io::Error::new(ErrorKind::InvalidData, format!("{path}: {why}"));
        let read: Text = toml::from_str(&text).map_err(|error| damaged(error.to_string()))?;
        let id = |text: &str| text.parse().map_err(|_| damaged(format!("{text} is not an id")));
        Ok(Some(VolumeMark {
            cluster: id(&read.cluster)?,
            volume: VolumeId(read.volume),
            mark: id(&read.mark)?,
            adopted: read.adopted,
            identity: read.identity,
        }))
    }

    /// Marks the volume at `root`. Returns false if another node was faster, whose mark then stays.
    ///
    /// # Errors
    /// The storage does not let the file be written.
    pub fn begin(root: &Path, cluster: Guid, volume: VolumeId, mark: Guid) -> io::Result<bool> {
        let root = open_root(root)?;
        let identity = first_identity(root.as_fd())?;
        let staging = open_staging(root.as_fd())?;
        let made = VolumeMark { cluster, volume, mark, adopted: false, identity };
        let aside = made.write_aside(staging.as_fd())?;
        let staging = staging.as_fd();
        match move_without_replacing(staging, &aside, staging, MARK_FILE, false) {
            Ok(()) => {}
            Err(Errno::EXIST) => {
                rustix::fs::unlinkat(staging, aside, AtFlags::empty())?;
                return Ok(false);
            }
            Err(errno) => return Err(errno.into()),
        }
        rustix::fs::fsync(staging)?;
        Ok(true)
    }

    /// Gives the volume at `root` to a cluster, whatever its mark contains. The way in which files are identified
    /// does not change. Files without a name that clients of another cluster had open are removed.
    ///
    /// # Errors
    /// The storage does not let the file be written.
    pub fn adopt(root: &Path, cluster: Guid, volume: VolumeId, mark: Guid) -> io::Result<()> {
        let root_fd = open_root(root)?;
        let before = match VolumeMark::read_in(root_fd.as_fd()) {
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            read => read.ok().flatten(),
        };
        let identity = match &before {
            Some(before) => before.identity,
            None => first_identity(root_fd.as_fd())?,
        };
        VolumeMark { cluster, volume, mark, adopted: true, identity }.replace(root)?;
        if before.is_some_and(|before| before.cluster != cluster) {
            create::remove_nameless(open_staging(root_fd.as_fd())?.as_fd());
        }
        Ok(())
    }

    /// Replaces the mark of the volume at `root` by this one.
    ///
    /// # Errors
    /// The storage does not let the file be written.
    pub fn replace(&self, root: &Path) -> io::Result<()> {
        let staging = open_staging(open_root(root)?.as_fd())?;
        let aside = self.write_aside(staging.as_fd())?;
        rustix::fs::renameat(&staging, aside, &staging, MARK_FILE)?;
        Ok(rustix::fs::fsync(&staging)?)
    }

    /// Removes the mark of a directory that is no volume, and the staging folder if that is empty.
    ///
    /// # Errors
    /// The storage does not let them be removed.
    pub fn remove(root: &Path) -> io::Result<()> {
        let staging = root.join(STAGING_FOLDER);
        std::fs::remove_file(staging.join(MARK_FILE))?;
        match std::fs::remove_dir(staging) {
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(error),
            _ => Ok(()),
        }
    }

    /// Writes the mark to a file with a temporary name, and returns that name.
    fn write_aside(&self, staging: BorrowedFd<'_>) -> io::Result<String> {
        let text = toml::to_string(&Text {
            cluster: self.cluster.to_string(),
            volume: self.volume.0,
            mark: self.mark.to_string(),
            identity: self.identity,
            adopted: self.adopted,
        });
        let text = format!("{HEADER}{}", text.map_err(io::Error::other)?);
        let name = create::name_aside().map_err(|error| io::Error::other(error.to_string()))?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let file = beneath(staging, &name, flags, MARK_MODE)?;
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

fn first_identity(root: BorrowedFd<'_>) -> Result<Identity, Errno> {
    Identity::first_choice(root, profile_of(root, &Target::Open(root).statx()?)?)
}

impl Identity {
    /// How the files of a volume without a mark are identified. A released program that has served
    /// the volume made a choice, which stays, whatever the storage reports by now. The staging folder
    /// shows that one has, and must therefore be created after this call.
    pub(super) fn first_choice(root: BorrowedFd<'_>, profile: Profile) -> Result<Identity, Errno> {
        let staging = Target::Child(root, STAGING_FOLDER);
        let root = &Target::Open(root);
        let statx = root.statx()?;
        if profile.is_cephfs() {
            if matches!(staging.statx(), Err(Errno::NOENT)) && !has_kept_id(root, statx.stx_ino)? {
                root.set_attribute(INODE_IDS_ATTRIBUTE, b"1", XattrFlags::empty())?;
            }
            if root.attribute(INODE_IDS_ATTRIBUTE)?.is_some() {
                return Ok(Identity::Inode);
            }
        }
        if !has_birth_time(&statx) {
            return Ok(Identity::Kept);
        }
        // Only a program that identified files by attributes has left one at the root. After an update
        // of the kernel, it may have used birth times. The newest folder of large streams shows that.
        if !has_kept_id(root, statx.stx_ino)? || last_stream_went_by_birth_time(root) {
            return Ok(Identity::BirthTime);
        }
        Ok(Identity::Kept)
    }
}

/// True if the newest folder of large streams is named after a file with a birth time. Other ids
/// are random: one in eleven would pass for a time.
fn last_stream_went_by_birth_time(root: &Target<'_>) -> bool {
    const YEAR_2000: u64 = 946_684_800_000_000_000;
    let path = Path::new(OsStr::from_bytes(&root.own_path())).join(STREAMS_FOLDER);
    let Ok(folders) = std::fs::read_dir(path) else { return false };
    let youngest = folders.flatten().filter_map(|folder| {
        let id = u128::from_str_radix(folder.file_name().to_str()?, 16).ok()?;
        let made = folder.metadata().ok()?.modified().ok()?;
        let since = made.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos();
        Some((made, (YEAR_2000..=since as u64).contains(&(id as u64))))
    });
    youngest.max().is_some_and(|(_, is_time)| is_time)
}

#[cfg(test)]
mod tests {
    use super::super::identity::ID_ATTRIBUTE;
    use super::super::tests::Scratch;
    use super::super::{LocalVolume, VolumeRefusal};
    use super::*;

    const OWN: Guid = Guid([1; 16]);

    #[test]
    fn the_first_mark_stays_until_the_volume_is_given_to_another_cluster() {
        let scratch = Scratch::new();
        let root = scratch.path();
        let id = VolumeId(7);
        assert_eq!(VolumeMark::read(root).unwrap(), None);
        assert!(std::fs::read_dir(root).unwrap().next().is_none(), "looking writes nothing");
        assert!(VolumeMark::begin(root, OWN, id, Guid([2; 16])).unwrap());
        assert!(!VolumeMark::begin(root, OWN, id, Guid([3; 16])).unwrap());
        let first = VolumeMark::read(root).unwrap().unwrap();
        assert_eq!((first.cluster, first.volume, first.mark), (OWN, id, Guid([2; 16])));
        assert!(!first.adopted);
        let nameless = root.join(STAGING_FOLDER).join("nameless-7");
        std::fs::write(&nameless, "deleted while it was open").unwrap();
        VolumeMark::adopt(root, OWN, id, Guid([2; 16])).unwrap();
        assert!(nameless.exists(), "clients of this cluster may have it open");
        VolumeMark::adopt(root, Guid([4; 16]), VolumeId(1), Guid([5; 16])).unwrap();
        let other = VolumeMark::read(root).unwrap().unwrap();
        assert!(other.adopted && other.cluster == Guid([4; 16]));
        assert_eq!(other.identity, first.identity);
        let left = std::fs::read_dir(root.join(STAGING_FOLDER)).unwrap().count();
        assert_eq!(left, 1, "nothing but the mark");
        assert!(VolumeMark::read(&root.join("nowhere")).is_err());
        std::fs::write(root.join(STAGING_FOLDER).join(MARK_FILE), "cluster = 1").unwrap();
        assert_eq!(VolumeMark::read(root).unwrap_err().kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn the_way_to_identify_files_never_changes_on_a_volume() {
        let identity =
            |scratch: &Scratch| LocalVolume::open(scratch.path(), VolumeId(7)).unwrap().0.identity;
        let scratch = Scratch::new();
        assert_eq!(identity(&scratch), Identity::BirthTime);
        // A released program identified files by attributes here, before the kernel reported birth times.
        let root = open_root(scratch.path()).unwrap();
        let target = Target::Open(root.as_fd());
        Identity::Kept.file_id(&target, &target.statx().unwrap()).unwrap();
        assert_eq!(identity(&scratch), Identity::Kept);
        // Later, the program used birth times and stored a large stream.
        let made = format!("{:032x}", 5_u128 << 64 | 1_700_000_000_000_000_000);
        std::fs::create_dir_all(scratch.path().join(STREAMS_FOLDER).join(made)).unwrap();
        assert_eq!(identity(&scratch), Identity::BirthTime);
        // After the first mark, only the mark counts.
        VolumeMark::begin(scratch.path(), OWN, VolumeId(7), OWN).unwrap();
        std::fs::remove_dir_all(scratch.path().join(STREAMS_FOLDER)).unwrap();
        assert_eq!(identity(&scratch), Identity::BirthTime);
        target.remove_attribute(ID_ATTRIBUTE).unwrap();
        let mut mark = VolumeMark::read(scratch.path()).unwrap().unwrap();
        mark.identity = Identity::Kept;
        mark.replace(scratch.path()).unwrap();
        assert_eq!(identity(&scratch), Identity::Kept);
        target.set_attribute(ID_ATTRIBUTE, b"other", XattrFlags::empty()).unwrap();
    }

    #[test]
    fn only_new_volumes_on_cephfs_are_identified_by_inode() {
        let scratches = [Scratch::new(), Scratch::new()];
        let [new, served] = scratches.each_ref().map(|scratch| open_root(scratch.path()).unwrap());
        let choice =
            |root: &OwnedFd| Identity::first_choice(root.as_fd(), Profile::CephKernel).unwrap();
        open_staging(served.as_fd()).unwrap();
        assert_eq!(choice(&served), Identity::BirthTime);
        assert_eq!(choice(&new), Identity::Inode);
        open_staging(new.as_fd()).unwrap();
        assert_eq!(choice(&new), Identity::Inode, "the second node chooses alike");
    }

    #[test]
    fn storage_that_no_longer_reports_birth_times_is_refused() {
        let refused = Identity::BirthTime.must_be_kept_to(false).unwrap_err();
        assert!(matches!(refused, VolumeRefusal::NoBirthTime), "{refused}");
        assert!(Identity::Kept.must_be_kept_to(false).is_ok());
        assert!(Identity::BirthTime.must_be_kept_to(true).is_ok());
    }
}
