//! Lists the home directories of a share.

use std::os::fd::{AsFd, BorrowedFd};

use holdfast_node::home_directories::is_home;
use holdfast_vfs::local::restore::{entry_names, open_directory, stat_entry};
use rustix::fs::FileType;
use rustix::io::Errno;

use super::walk::{in_path, join};

/// The paths of the home directories in the directory `path` below `root`, in order. Empty if that directory is missing.
pub fn home_paths(root: BorrowedFd<'_>, path: &str) -> anyhow::Result<Vec<String>> {
    let list = || {
        let share = open_directory(root, path)?;
        let mut homes = Vec::new();
        for name in entry_names(share.as_fd())?.iter().filter(|name| is_home(path, name)) {
            if stat_entry(&share, name)?
                .is_some_and(|stat| FileType::from_raw_mode(stat.st_mode).is_dir())
            {
                homes.push(join(path, name));
            }
        }
        homes.sort();
        Ok(homes)
    };
    match list() {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(Vec::new()),
        listed => listed.map_err(|errno| in_path(path, errno)),
    }
}
