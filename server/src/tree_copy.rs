//! Replaces the content of a directory by that of another one, with all metadata. No client may use the directory meanwhile.

pub mod preflight;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, FileTimes};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use holdfast_host::data_directory::with_path;
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, XattrFlags};

use crate::progress_poller::ProgressPoller;
use crate::subprocess::Subprocess;

/// XATTR_SIZE_MAX and XATTR_LIST_MAX of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// Keeps the arguments of one `cp` below the kernel's limit. Hard links stay links only within one run.
const ENTRIES_PER_COPY: usize = 5000;

/// `is_excluded` names entries of the two top directories that are neither removed nor copied. Subvolumes in `destination` stay,
/// with their quotas, and get the new content. The removal comes first, so run [`preflight::check`] on a destination with files.
pub fn replace_content(
    source: &Path,
    destination: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
) -> CommandResult {
    let mut progress = ProgressPoller::without_limit();
    let names = entry_names(source, is_excluded)?;
    remove_content(destination, is_excluded, &mut progress)?;
    // A quota of btrfs counts deleted files until their transaction commits.
    rustix::fs::syncfs(File::open(destination)?)?;
    for batch in names.chunks(ENTRIES_PER_COPY) {
        let mut command = Subprocess::command("cp", "coreutils")?;
        // --archive alone ignores an extended attribute that it cannot copy.
        command.args(["--archive", "--preserve=xattr", "--reflink=auto", "--target-directory"]);
        command.arg(destination).arg("--").args(batch).current_dir(source);
        Subprocess::spawn("cp", &mut command)?
            .finish_with_progress(&mut progress, "copying the files")?;
    }
    Ok(copy_metadata(source, destination).map_err(|error| with_path(destination, &error))?)
}

pub fn entry_names(
    directory: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
) -> io::Result<Vec<OsString>> {
    let list = || fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect();
    let names: io::Result<Vec<OsString>> = list();
    let mut names = names.map_err(|error| with_path(directory, &error))?;
    names.retain(|name| !is_excluded(name));
    Ok(names)
}

fn remove_content(
    directory: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    progress: &mut ProgressPoller,
) -> io::Result<()> {
    for name in entry_names(directory, is_excluded)? {
        progress.report("removing the present files");
        let path = directory.join(name);
        let in_path = |error| with_path(&path, &error);
        if !path.symlink_metadata().map_err(in_path)?.is_dir() {
            fs::remove_file(&path).map_err(in_path)?;
        } else if is_mount_point(&path).map_err(in_path)? {
            // A snapshot lacks the files of other mounts, so they stay.
        } else if subvolumes::is_subvolume(&path) {
            remove_content(&path, &|name| name == STAGING_DIRECTORY, progress)?;
        } else {
            remove_content(&path, &|_| false, progress)?;
            match fs::remove_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
                removed => removed.map_err(in_path)?,
            }
        }
    }
    let directory = File::open(directory)?;
    for name in client_attributes(&directory)? {
        rustix::fs::fremovexattr(&directory, name)?;
    }
    Ok(())
}

fn is_mount_point(path: &Path) -> io::Result<bool> {
    let found = rustix::fs::statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())?;
    Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// The extended attributes with the ACLs, streams and other metadata of clients. The id that a volume without birth times gives
/// an object is none of them: connected clients know the directory by it.
fn client_attributes(object: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = rustix::fs::flistxattr(object, &mut list[..])?;
    let is_of_clients = |name: &&[u8]| {
        let prefixes = [&b"user."[..], b"security.NTACL", b"system.posix_acl_"];
        prefixes.iter().any(|it| name.starts_with(it))
            && *name != holdfast_vfs::local::ID_ATTRIBUTE.as_bytes()
    };
    Ok(list[..length].split(|byte| *byte == 0).filter(is_of_clients).map(<[u8]>::to_vec).collect())
}

fn copy_metadata(source: &Path, destination: &Path) -> io::Result<()> {
    let source = File::open(source)?;
    let destination = File::open(destination)?;
    let metadata = source.metadata()?;
    fchown(&destination, Some(metadata.uid()), Some(metadata.gid()))?;
    destination.set_permissions(metadata.permissions())?;
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    for name in client_attributes(&source)? {
        let length = rustix::fs::fgetxattr(&source, &name[..], &mut value[..])?;
        rustix::fs::fsetxattr(&destination, name, &value[..length], XattrFlags::empty())?;
    }
    destination.set_times(FileTimes::new().set_modified(metadata.modified()?))
}
