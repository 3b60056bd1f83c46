//! The directories that a restore must not replace. Tree connects know their root by its identity, quotas belong to their
//! directory, and nothing can be moved out of a subvolume.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use holdfast_admin::pb;
use holdfast_system::mounts::MountTable;
use holdfast_vfs::byte_names::decode_name;
use holdfast_vfs::local::restore::{entry_names, open_directory};
use holdfast_vfs::local::subvolumes;
use rustix::fs::{Access, AtFlags};
use rustix::io::Errno;

use super::lookup::HiddenNames;
use crate::tree::walk::{in_path, is_within, join, split_last};

/// Paths from the root of the volume.
pub struct FixedDirectories {
    /// Roots of shares, home directories, subvolumes, and the directories above any fixed one.
    all: BTreeSet<String>,
    /// The directories that also keep their content: mounts and read-only subvolumes.
    untouched: BTreeSet<String>,
}

impl FixedDirectories {
    /// Finds those at and beneath the directory `top`. `shares` are those of the volume.
    pub fn find(
        (root, root_path): (BorrowedFd<'_>, &Path),
        top: &str,
        shares: &[pb::Share],
        hidden: &HiddenNames,
    ) -> anyhow::Result<FixedDirectories> {
        let mut candidates = vec![String::new()];
        for share in shares {
            let path = share.path.trim_matches('/');
            candidates.push(path.to_owned());
            let has_homes = share.policy.as_ref().is_some_and(|policy| policy.home_directories);
            if has_homes
                && is_within(path, top)
                && let Ok(homes) = open_directory(root, path)
            {
                let mut names = entry_names(homes.as_fd()).map_err(|errno| in_path(path, errno))?;
                names.retain(|name| !hidden.contains(homes.as_fd(), path, name));
                candidates.extend(names.iter().map(|name| join(path, name)));
            } else if has_homes && split_last(top).0 == path {
                candidates.push(top.to_owned());
            }
        }
        if subvolumes::is_subvolume_root(root) {
            candidates.extend(subvolumes::list(root_path, hidden.snapshots.as_deref())?);
        }
        let mounts = MountTable::mounted()?.mount_points_beneath(root_path);
        let mounts =
            mounts.iter().map(|path| decode_name(path.as_os_str().as_encoded_bytes()).into_owned());
        let mut untouched: BTreeSet<String> = mounts.collect();
        let mut fixed = untouched.clone();
        for path in candidates.into_iter().filter(|path| is_within(path, top)) {
            let directory = match open_directory(root, &path) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
                opened => opened.map_err(|errno| in_path(&path, errno))?,
            };
            if rustix::fs::accessat(&directory, ".", Access::WRITE_OK, AtFlags::empty())
                == Err(Errno::ROFS)
            {
                untouched.insert(path.clone());
            }
            fixed.insert(path);
        }
        let mut all = BTreeSet::new();
        for mut path in fixed.iter().map(String::as_str) {
            while is_within(path, top) && all.insert(path.to_owned()) {
                path = split_last(path).0;
            }
        }
        Ok(FixedDirectories { all, untouched })
    }

    pub fn contains(&self, path: &str) -> bool {
        self.all.contains(path)
    }

    /// A mount point or a read-only subvolume at or beneath `top`.
    pub fn untouched_within(&self, top: &str) -> Option<&String> {
        self.untouched.iter().find(|path| is_within(path, top))
    }

    pub fn is_untouched(&self, path: &str) -> bool {
        self.untouched.contains(path)
    }
}
