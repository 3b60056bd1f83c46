//! Creates the directory of a new share, for `share add --create-directory`.

use std::os::fd::OwnedFd;
use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_proto::types::FoldedName;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{STAGING_DIRECTORY, is_internal_directory};
use holdfast_vfs::{VolumePath, check_name};
use rustix::fs::{CWD, Dir, Mode, OFlags, fsync, mkdirat, openat};
use rustix::io::Errno;

/// With this mode, a directory of the node's user is open to all users of its share.
const MODE: Mode = Mode::from_raw_mode(0o755);
const OPEN_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Creates `path` and its missing parents in the volume at `volume`, and makes them stable. Follows no symbolic link, as a
/// node does not. The calling thread must have the node's ids. With `as_subvolume`, the directory is a subvolume on btrfs.
pub(super) fn create(volume: &Path, path: &str, as_subvolume: bool) -> anyhow::Result<()> {
    let path = VolumePath::parse(path)?;
    for name in path.components() {
        check_name(name).map_err(|error| anyhow!("\"{name}\": {error}"))?;
        if is_internal_directory(name) {
            bail!("the name \"{name}\" is reserved");
        }
    }
    let mut directory = openat(CWD, volume, OPEN_FLAGS, Mode::empty())?;
    // The directory must not land below a mount point that is empty for this process.
    open_child(&directory, STAGING_DIRECTORY)
        .map_err(|error| anyhow!("the volume is not mounted at {}: {error}", volume.display()))?;
    let subvolume =
        (as_subvolume && subvolumes::is_on_btrfs(volume)).then(|| volume.join(path.as_str()));
    let mut names = path.components().peekable();
    while let Some(name) = names.next() {
        let subvolume = subvolume.as_deref().filter(|_| names.peek().is_none());
        directory = match open_child(&directory, name) {
            Err(Errno::NOENT) => create_child(&directory, name, subvolume)?,
            opened => opened.map_err(|error| anyhow!("\"{name}\": {error}"))?,
        };
    }
    Ok(())
}

fn open_child(parent: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    openat(parent, name, OPEN_FLAGS | OFlags::NOFOLLOW, Mode::empty())
}

/// `subvolume` is the whole path of the child, if that is to be one.
fn create_child(parent: &OwnedFd, name: &str, subvolume: Option<&Path>) -> anyhow::Result<OwnedFd> {
    let folded = FoldedName::new(name);
    for entry in Dir::read_from(parent)? {
        let entry = entry?;
        let existing = entry.file_name().to_string_lossy();
        // Clients could not tell the two apart.
        if FoldedName::new(&existing) == folded {
            bail!("\"{existing}\" exists already: write --path in that case");
        }
    }
    match subvolume {
        Some(path) => subvolumes::create(path)?,
        None => mkdirat(parent, name, MODE)?,
    }
    fsync(parent)?;
    Ok(open_child(parent, name)?)
}
