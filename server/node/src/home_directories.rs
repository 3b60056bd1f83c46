//! Shares that show each user a directory of their own.

use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_proto::types::{AccessMask, FoldedName};
use holdfast_vfs::{DirRef, Vfs, VfsResult, check_name};

use crate::session::Session;
use crate::{Node, managed_directories};

/// `jane` for a user of the cluster, and `jane@example` for `EXAMPLE\jane`. Users of the cluster have no `@` in their names.
///
/// # Errors
/// The result would not be a single, valid component of a path.
pub fn directory_name(user: &str) -> VfsResult<String> {
    let name = user
        .split_once('\\')
        .map_or_else(|| user.to_owned(), |(domain, name)| format!("{name}@{domain}"));
    check_name(&name)?;
    // Unicode's lower case would merge names that the cluster keeps apart, such as K and the Kelvin sign.
    Ok(name.to_ascii_lowercase())
}

/// The share that `name` denotes for a user. The user's own name stands for the first share of home directories.
pub fn share_for<'s>(state: &'s ClusterState, name: &str, user: &str) -> Option<&'s ShareRecord> {
    state.share_by_name(name).or_else(|| {
        let is_own_name = FoldedName::new(name) == FoldedName::new(user.rsplit('\\').next()?);
        state.shares().find(|share| is_own_name && share.settings.policy.home_directories)
    })
}

/// The home directory of the session's user, created if it is missing. The caller must have passed the gate.
pub async fn open(
    node: &Node,
    vfs: &dyn Vfs,
    share_root: &DirRef,
    session: &Session,
) -> VfsResult<DirRef> {
    let name = directory_name(&session.user)?;
    let security = managed_directories::private_descriptor(
        session.sid.clone(),
        session.sid.clone(),
        AccessMask::FILE_ALL,
    );
    let home = managed_directories::find_or_create(node, vfs, share_root, &name, &security).await?;
    // A node that has created the directory may have failed before its sync.
    vfs.sync_dir(node.issuer(), share_root).await?;
    Ok(home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_user_name_leads_out_of_the_share() {
        assert_eq!(directory_name(r"EXAMPLE\Jane").unwrap(), "jane@example");
        for user in
            ["", ".", "..", "../joe", "/etc", r"EXAMPLE\..\joe", "../x\\joe", "joe:stream", "joe\0"]
        {
            assert!(directory_name(user).is_err(), "{user:?}");
        }
    }
}
