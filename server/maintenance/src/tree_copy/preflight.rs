//! Finds what would make [`replace_content`](super::replace_content) fail halfway, by reading both trees before anything is removed.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use holdfast_system::input::printable;
use holdfast_system::program::locate;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::fs::{
    Access, AtFlags, Dir, FileType, IFlags, Mode, OFlags, Statx, StatxAttributes, StatxFlags,
};
use rustix::io::Errno;

use super::metadata::client_attributes;

/// PATH_MAX of Linux, without the final NUL.
const PATH_BYTES_MAX: usize = 4095;
/// An estimate of what the inode, name and attributes of one entry take on the storage.
const METADATA_BYTES_PER_ENTRY: u64 = 512;
const LISTED_OBSTACLES_MAX: usize = 10;
/// A message shows only the beginning of a longer path.
const SHOWN_PATH_CHARS_MAX: usize = 300;

/// The size limit of a share that has all or some of the destination's files.
pub struct ShareLimit {
    pub share: String,
    pub directory: PathBuf,
    pub bytes: u64,
}

/// Why one entry cannot be removed from the destination, or copied from the source.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "has a path of more than {PATH_BYTES_MAX} bytes. Give one of its directories a shorter name, or remove it with `rm -r`"
    )]
    PresentPathTooLong,
    #[error(
        "is read-only. Make it writable, a subvolume with `btrfs property set PATH ro false`, or move it out of the share"
    )]
    ReadOnly,
    #[error("is immutable or append-only. Clear that with `chattr -ia`")]
    Immutable,
    #[error("is a mount point that the copy would write to. Unmount it meanwhile")]
    Mounted,
    #[error(
        "is a file in the snapshot, but is or contains a subvolume or mount point now. Rename it"
    )]
    DirectoryStays,
    #[error("cannot be read: {0}. Repair it, or move it out of the share")]
    PresentUnreadable(io::Error),
    #[error("would get a path of more than {PATH_BYTES_MAX} bytes. {CHOOSE_ANOTHER}")]
    CopyPathTooLong,
    #[error("is a device file, which is not restored. {CHOOSE_ANOTHER}")]
    Device,
    #[error("is a hard link to a file that would be in another subvolume. {CHOOSE_ANOTHER}")]
    LinkAcrossSubvolumes,
    #[error("cannot be read: {0}. {CHOOSE_ANOTHER}")]
    SourceUnreadable(io::Error),
}

const CHOOSE_ANOTHER: &str =
    "Choose a snapshot without it, or copy the other files back with `cp --archive`";

/// A directory of the destination that is not removed.
#[derive(Clone, Copy, PartialEq)]
enum KeptDirectory {
    /// The destination itself, or a subvolume in it. It gets new content.
    Refilled {
        /// New files in it inherit `chattr +C`.
        is_nocow: bool,
    },
    /// Its content stays.
    MountPoint { is_writable: bool },
}

/// Begins with the arguments of `replace_content`. `volume` is the root of the destination's volume. Changes nothing.
///
/// # Errors
/// Names the obstacles, each with its remedy.
pub fn check(
    source: &Path,
    destination: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    volume: &Path,
    limits: &[ShareLimit],
) -> CommandResult {
    locate("cp", "coreutils")?;
    locate("setpriv", "util-linux")?;
    let mut preflight = Preflight {
        source,
        destination,
        is_excluded,
        limits: limits.iter().map(|limit| (limit, 0)).collect(),
        is_on_btrfs: subvolumes::is_on_btrfs(destination),
        kept: BTreeMap::new(),
        linked_files: BTreeMap::new(),
        needed_bytes: 0,
        obstacles: Vec::new(),
        obstacle_count: 0,
    };
    preflight.walk(destination, Preflight::check_removal)?;
    preflight.walk(source, Preflight::check_copy)?;
    preflight.check_space(volume)?;
    let Preflight { mut obstacles, obstacle_count, .. } = preflight;
    if obstacle_count > obstacles.len() {
        obstacles.push(format!("and {} more", obstacle_count - obstacles.len()));
    }
    if !obstacles.is_empty() {
        bail!("no file was changed, because the restore would fail:\n  {}", obstacles.join("\n  "));
    }
    Ok(())
}

/// Paths in this type are relative to the two trees.
struct Preflight<'a> {
    source: &'a Path,
    destination: &'a Path,
    is_excluded: &'a dyn Fn(&OsStr) -> bool,
    /// Each with the bytes of the copy that count for it.
    limits: Vec<(&'a ShareLimit, u64)>,
    is_on_btrfs: bool,
    kept: BTreeMap<PathBuf, KeptDirectory>,
    /// The source's files with several names, by device and inode, with the kept directory that gets the first name.
    linked_files: BTreeMap<(u32, u32, u64), PathBuf>,
    /// The free space that the copy takes. Removing the present files frees none, because a snapshot keeps them.
    needed_bytes: u64,
    obstacles: Vec<String>,
    obstacle_count: usize,
}

/// The names of the entries to visit below the one that was checked.
type Checked = Result<Vec<OsString>, Obstacle>;

impl Preflight<'_> {
    /// Keeps no directory open and does not recurse, so the depth of the tree does not matter.
    fn walk(&mut self, tree: &Path, check: fn(&mut Self, &Entry<'_>) -> Checked) -> io::Result<()> {
        let root = File::open(tree)?;
        let mut progress = ProgressPoller::without_limit();
        let mut pending = vec![PathBuf::new()];
        while let Some(path) = pending.pop() {
            progress.report("checking the files");
            match check(self, &Entry { root: &root, path: &path }) {
                Ok(mut names) => {
                    names.retain(|name| !(path.as_os_str().is_empty() && (self.is_excluded)(name)));
                    pending.extend(names.iter().map(|name| path.join(name)));
                }
                Err(obstacle) => self.record(&path, &obstacle),
            }
        }
        Ok(())
    }

    fn record(&mut self, path: &Path, obstacle: &Obstacle) {
        self.obstacle_count += 1;
        if self.obstacles.len() == LISTED_OBSTACLES_MAX {
            return;
        }
        let tree = match obstacle {
            Obstacle::CopyPathTooLong
            | Obstacle::Device
            | Obstacle::LinkAcrossSubvolumes
            | Obstacle::SourceUnreadable(_) => self.source,
            _ => self.destination,
        };
        let mut shown = tree.join(path).to_string_lossy().into_owned();
        if let Some((end, _)) = shown.char_indices().nth(SHOWN_PATH_CHARS_MAX) {
            shown.replace_range(end.., "…");
        }
        self.obstacles.push(format!("{} {obstacle}", printable(&shown)));
    }

    fn is_too_long(&self, path: &Path) -> bool {
        self.destination.join(path).as_os_str().len() > PATH_BYTES_MAX
    }

    fn check_removal(&mut self, entry: &Entry<'_>) -> Checked {
        if self.is_too_long(entry.path) {
            return Err(Obstacle::PresentPathTooLong);
        }
        let unreadable = Obstacle::PresentUnreadable;
        let status = entry.status().map_err(unreadable)?;
        let is_top = entry.path.as_os_str().is_empty();
        let is_directory = kind_of(&status) == FileType::Directory;
        if !is_top && status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
            if !is_directory {
                return Err(Obstacle::Mounted);
            }
            let is_writable = !entry.is_read_only();
            self.kept.insert(entry.path.to_owned(), KeptDirectory::MountPoint { is_writable });
            return Ok(Vec::new());
        }
        if status.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND) {
            return Err(Obstacle::Immutable);
        }
        if !is_directory {
            return Ok(Vec::new());
        }
        if entry.is_read_only() {
            return Err(Obstacle::ReadOnly);
        }
        let directory = entry.open().map_err(unreadable)?;
        client_attributes(&directory).map_err(unreadable)?;
        let mut names = names_in(&directory).map_err(unreadable)?;
        if is_top || subvolumes::is_subvolume(&self.destination.join(entry.path)) {
            let is_nocow = self.is_nocow(&directory).map_err(unreadable)?;
            self.kept.insert(entry.path.to_owned(), KeptDirectory::Refilled { is_nocow });
            names.retain(|name| is_top || name != STAGING_DIRECTORY);
        }
        Ok(names)
    }

    fn check_copy(&mut self, entry: &Entry<'_>) -> Checked {
        if self.is_too_long(entry.path) {
            return Err(Obstacle::CopyPathTooLong);
        }
        let unreadable = Obstacle::SourceUnreadable;
        let status = entry.status().map_err(unreadable)?;
        let kind = kind_of(&status);
        // Paths are ordered by their components, so those below a directory follow it directly.
        let next_kept = self.kept.range(entry.path.to_owned()..).next();
        let stays = next_kept.is_some_and(|(kept, _)| kept.starts_with(entry.path));
        if stays && kind != FileType::Directory {
            return Err(Obstacle::DirectoryStays);
        }
        let object = match kind {
            FileType::BlockDevice | FileType::CharacterDevice => return Err(Obstacle::Device),
            FileType::Directory | FileType::RegularFile => entry.open().map_err(unreadable)?,
            _ => return self.count(entry.path, &status, false).map(|()| Vec::new()),
        };
        client_attributes(&object).map_err(unreadable)?;
        let is_nocow = self.is_nocow(&object).map_err(unreadable)?;
        self.count(entry.path, &status, is_nocow)?;
        if kind == FileType::RegularFile {
            return Ok(Vec::new());
        }
        let names = names_in(&object).map_err(unreadable)?;
        // Even without entries, the copy sets the owner and the times of the directory.
        if let Some(KeptDirectory::MountPoint { is_writable }) = self.kept.get(entry.path)
            && !(*is_writable && names.is_empty())
        {
            return Err(Obstacle::Mounted);
        }
        Ok(names)
    }

    fn is_nocow(&self, object: &File) -> io::Result<bool> {
        if !self.is_on_btrfs {
            return Ok(false);
        }
        Ok(rustix::fs::ioctl_getflags(object)?.contains(IFlags::NOCOW))
    }

    /// Adds the copy of one entry to the space that is needed.
    fn count(&mut self, path: &Path, status: &Statx, is_nocow: bool) -> Result<(), Obstacle> {
        let subvolume = path.ancestors().find(|directory| self.kept.contains_key(*directory));
        let subvolume = subvolume.unwrap_or(Path::new(""));
        if status.stx_nlink > 1 && kind_of(status) != FileType::Directory {
            let file = (status.stx_dev_major, status.stx_dev_minor, status.stx_ino);
            match self.linked_files.get(&file) {
                Some(first) if first == subvolume => return Ok(()),
                Some(_) => return Err(Obstacle::LinkAcrossSubvolumes),
                None => self.linked_files.insert(file, subvolume.to_owned()),
            };
        }
        let data_bytes = status.stx_blocks.saturating_mul(512);
        // btrfs shares blocks only between files that agree in `chattr +C`.
        let shares_blocks = self.is_on_btrfs
            && self.kept.get(subvolume) == Some(&KeptDirectory::Refilled { is_nocow });
        self.needed_bytes += METADATA_BYTES_PER_ENTRY + if shares_blocks { 0 } else { data_bytes };
        let copy = self.destination.join(path);
        let subvolume = self.destination.join(subvolume);
        for (limit, bytes) in &mut self.limits {
            // The quota of a subvolume does not count the subvolumes in it.
            let is_counted = if limit.directory.starts_with(self.destination) {
                copy.starts_with(&limit.directory) && limit.directory.starts_with(&subvolume)
            } else {
                subvolume == self.destination
            };
            if is_counted {
                *bytes += METADATA_BYTES_PER_ENTRY + data_bytes;
            }
        }
        Ok(())
    }

    /// Asks at the volume's root: below it, some file systems report what is left of a quota, which the removal gives back.
    fn check_space(&mut self, volume: &Path) -> io::Result<()> {
        let mut shortages = Vec::new();
        for (limit, bytes) in self.limits.iter().filter(|(limit, bytes)| *bytes > limit.bytes) {
            shortages.push(format!(
                "the snapshot has {} for the share \"{}\", whose size limit is {}. Raise that with `holdfast share set --size-limit`",
                format_bytes(*bytes),
                printable(&limit.share),
                format_bytes(limit.bytes)
            ));
        }
        let space = rustix::fs::statvfs(volume)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        if self.needed_bytes > free_bytes {
            shortages.push(format!(
                "the copy needs {}, but the volume has {} free. Enlarge it, or delete other snapshots",
                format_bytes(self.needed_bytes),
                format_bytes(free_bytes)
            ));
        }
        self.obstacle_count += shortages.len();
        self.obstacles.extend(shortages);
        Ok(())
    }
}

/// An entry of a tree. It is reached from the tree's root, because the source's own path may be longer than the destination's.
struct Entry<'a> {
    root: &'a File,
    /// Empty for the root.
    path: &'a Path,
}

impl Entry<'_> {
    fn relative_path(&self) -> &Path {
        if self.path.as_os_str().is_empty() { Path::new(".") } else { self.path }
    }

    fn status(&self) -> io::Result<Statx> {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        Ok(rustix::fs::statx(self.root, self.relative_path(), flags, StatxFlags::BASIC_STATS)?)
    }

    fn open(&self) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(self.root, self.relative_path(), flags, Mode::empty())?.into())
    }

    /// True on a read-only mount, and in a read-only subvolume.
    fn is_read_only(&self) -> bool {
        let path = self.relative_path();
        rustix::fs::accessat(self.root, path, Access::WRITE_OK, AtFlags::empty())
            == Err(Errno::ROFS)
    }
}

fn kind_of(status: &Statx) -> FileType {
    FileType::from_raw_mode(status.stx_mode.into())
}

fn names_in(directory: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned();
        if name != "." && name != ".." {
            names.push(name);
        }
    }
    Ok(names)
}
