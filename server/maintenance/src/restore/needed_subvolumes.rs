//! The directories of btrfs that the settings of shares want to be subvolumes.

use std::collections::BTreeSet;
use std::os::fd::BorrowedFd;

use holdfast_admin::pb;

use crate::quota::share_limits::limit_of;
use crate::tree::homes::home_paths;
use crate::tree::walk::is_within;

/// The home directories of a share, if they have a limit. `root` is that of the volume, or of an image of it.
pub fn limited_homes(root: BorrowedFd<'_>, share: &pb::Share) -> anyhow::Result<Vec<String>> {
    match share.policy.as_ref().and_then(|policy| policy.home_limit) {
        Some(_) => home_paths(root, share.path.trim_matches('/')),
        None => Ok(Vec::new()),
    }
}

/// The paths that a restore from `image` creates as subvolumes if they are missing, as they would be if they were new. `shares`
/// are those of the volume.
pub fn needed_subvolumes(
    image: BorrowedFd<'_>,
    shares: &[pb::Share],
) -> anyhow::Result<BTreeSet<String>> {
    let mut needed = BTreeSet::new();
    for share in shares {
        let path = share.path.trim_matches('/');
        let mut others = shares.iter().map(|other| other.path.trim_matches('/'));
        if limit_of(share).is_some() || !others.any(|other| other != path && is_within(path, other))
        {
            needed.insert(path.to_owned());
        }
        needed.extend(limited_homes(image, share)?);
    }
    Ok(needed)
}
