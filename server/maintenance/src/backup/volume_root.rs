//! Tells the files in the root of a volume from the entries of the cluster that serves it.

use std::ffi::OsStr;
use std::path::Path;

use holdfast_system::files::entry_names;
use holdfast_terminal::CommandResult;
use holdfast_vfs::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, STREAMS_DIRECTORY, is_internal_directory,
};

use crate::tree::removal::remove_path;

/// The entries of a volume's root that belong to the cluster that serves it, and not to its files.
pub fn is_of_cluster(name: &OsStr) -> bool {
    name == BTRFS_SNAPSHOT_DIRECTORY
        || name != STREAMS_DIRECTORY && name.to_str().is_some_and(is_internal_directory)
}

/// Removes what an interrupted restoration has put on a volume.
pub fn empty_volume(volume: &Path) -> CommandResult {
    entry_names(volume, &is_of_cluster)?.iter().try_for_each(|name| remove_path(&volume.join(name)))
}
