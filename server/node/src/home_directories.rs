//! Shares that show each user a directory of their own.

use holdfast_cluster::command::{SharePolicy, ShareSettings};
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_proto::types::{AccessMask, FoldedName};
use holdfast_vfs::name_rules::is_internal_directory;
use holdfast_vfs::{
    CreateParams, DirRef, FileKind, OpenAccess, Vfs, VfsResult, VolumePath, check_name,
};

use crate::session::{Session, owner_of_new_files};
use crate::{Node, managed_directories, recycle_bin};

const LISTING_BATCH: usize = 1_024;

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

/// The name of a user's home directory in a share: like [`directory_name`], but without the share's `home_domain`.
///
/// # Errors
/// The result would not be a single, valid component of a path.
pub fn home_name(policy: &SharePolicy, user: &str) -> VfsResult<String> {
    let home_domain = policy.home_domain.as_deref().map(FoldedName::new);
    match user.split_once('\\') {
        // A name with `@` or `\` keeps its domain, or it would denote the directory of another domain's user.
        Some((domain, name))
            if Some(FoldedName::new(domain)) == home_domain && !name.contains(['@', '\\']) =>
        {
            directory_name(name)
        }
        _ => directory_name(user),
    }
}

/// False for the subdirectories of a share of home directories that belong to the server, or to the storage.
pub fn is_home(share_path: &str, name: &str) -> bool {
    let is_of_volume = share_path.is_empty() && (name.starts_with('.') || name == "lost+found");
    !(is_of_volume || is_internal_directory(name) || recycle_bin::is_bin_name(name))
}

/// The paths of the home directories in the directory of a share. The caller must have passed the gate.
pub async fn list(node: &Node, vfs: &dyn Vfs, share: &VolumePath) -> VfsResult<Vec<VolumePath>> {
    let root = vfs.share_root(node.issuer(), share).await?;
    let opened = vfs.open(node.issuer(), &root.file_ref(), OpenAccess::METADATA).await?;
    let mut homes = Vec::new();
    let mut last: Option<String> = None;
    loop {
        let listing = opened.list(last.as_deref(), LISTING_BATCH).await?;
        for entry in listing.entries {
            if entry.stat.kind == FileKind::Directory && is_home(share.as_str(), &entry.name) {
                homes.push(share.join(&entry.name));
            }
            last = Some(entry.name);
        }
        if listing.is_at_end {
            return Ok(homes);
        }
    }
}

/// The share that `name` denotes for a user. The user's own name stands for the first share with `by_user_name`, or else
/// for the first share of home directories that does not exclude it.
pub fn share_for<'s>(state: &'s ClusterState, name: &str, user: &str) -> Option<&'s ShareRecord> {
    state.share_by_name(name).or_else(|| {
        if FoldedName::new(name) != FoldedName::new(user.rsplit('\\').next()?) {
            return None;
        }
        let chosen = state.shares().find(|share| share.settings.policy.by_user_name == Some(true));
        chosen.or_else(|| state.shares().find(|share| accepts_user_name(&share.settings.policy)))
    })
}

/// True if clients may have reached a share under the name of their user.
pub fn accepts_user_name(policy: &SharePolicy) -> bool {
    policy.by_user_name.unwrap_or(policy.home_directories)
}

/// The home directory of the session's user, created if it is missing. The caller must have passed the gate.
pub async fn open(
    node: &Node,
    vfs: &dyn Vfs,
    settings: &ShareSettings,
    share_root: &DirRef,
    session: &Session,
) -> VfsResult<DirRef> {
    let name = home_name(&settings.policy, &session.user)?;
    let home = match managed_directories::find(node, vfs, share_root, &name).await? {
        Some(existing) => existing,
        None => create(node, vfs, settings, share_root, &name, session).await?,
    };
    // A node that has created the directory may have failed before its sync.
    vfs.sync_dir(node.issuer(), share_root).await?;
    Ok(home)
}

async fn create(
    node: &Node,
    vfs: &dyn Vfs,
    settings: &ShareSettings,
    share_root: &DirRef,
    name: &str,
    session: &Session,
) -> VfsResult<DirRef> {
    let security = managed_directories::private_descriptor(
        session.sid.clone(),
        session.sid.clone(),
        AccessMask::FILE_ALL,
    );
    let limit = settings.policy.home_limit;
    let params = CreateParams {
        owner: owner_of_new_files(settings, session.token()),
        for_quota: limit.is_some(),
        ..managed_directories::parameters(security)
    };
    let home = managed_directories::create(node, vfs, share_root, name, &params).await?;
    // Most quotas need root. The user does not wait for the maintenance service, and `status` reports a quota that stays missing.
    if limit.is_some()
        && let Err(error) = vfs.set_quota(node.issuer(), &home.path, limit).await
    {
        tracing::debug!(path = %home.path, %error, "the quota of a new home directory is left to the maintenance service");
    }
    Ok(home)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_of_the_home_domain_lose_its_name() {
        let policy =
            SharePolicy { home_domain: Some("example".to_owned()), ..SharePolicy::default() };
        for (user, home) in [
            (r"EXAMPLE\Jane", "jane"),
            (r"OTHER\jane", "jane@other"),
            (r"EXAMPLE\jane@other", "jane@other@example"),
            ("joe", "joe"),
        ] {
            assert_eq!(home_name(&policy, user).unwrap(), home);
        }
        for user in [r"EXAMPLE\..", r"EXAMPLE\", r"EXAMPLE\OTHER\jane"] {
            assert!(home_name(&policy, user).is_err(), "{user}");
        }
        assert_eq!(home_name(&SharePolicy::default(), r"EXAMPLE\jane").unwrap(), "jane@example");
    }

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
