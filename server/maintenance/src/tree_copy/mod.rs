//! Replaces the content of a directory by that of another one, with all metadata. No client may use the directory meanwhile.

pub(crate) mod metadata;
pub mod preflight;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;

use holdfast_system::files::entry_names;
use holdfast_system::files::with_path;
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};

use self::metadata::{client_attributes, copy_metadata};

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
        // --archive alone ignores an extended attribute that it cannot copy.
        let options = ["--archive", "--preserve=xattr", "--reflink=auto", "--target-directory"];
        let copy =
            Program::confined("cp", "coreutils", &options)?.arg(destination).arg("--").args(batch);
        let running = copy.current_dir(source).spawn("cp", Stdio::null(), Stdio::inherit())?;
        running.finish_with(|| progress.block("copying the files"))?;
    }
    Ok(copy_metadata(source, destination).map_err(|error| with_path(destination, &error))?)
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
