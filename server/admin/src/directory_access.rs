//! Explains what the node, and which users, may do in the directory of a share.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_vfs::unix_rights::UnixAccount;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// The access that listing a directory and creating files in it take.
pub const FULL_DIRECTORY_ACCESS: Access =
    Access::READ_OK.union(Access::WRITE_OK).union(Access::EXEC_OK);

/// The rule for files without an access control list.
const UNIX_PERMISSIONS_RULE: &str = "Files and directories that keep no access control list are judged by owner, mode and POSIX ACL. For \
    that, a user of the cluster counts as the user of the same name on the node's host";

/// True if permissions deny this access to the calling thread. Other errors, such as a missing path, are left to the
/// checks that name them.
pub fn is_denied(path: &Path, access: Access) -> bool {
    accessat(CWD, path, access, AtFlags::EACCESS) == Err(Errno::ACCESS)
}

/// The user's name, or its id if the host has no name for it. `chown` takes both.
pub fn account_name(user: u32) -> String {
    uzers::get_user_by_uid(user)
        .map_or_else(|| user.to_string(), |user| user.name().display().to_string())
}

pub(crate) fn own_account() -> String {
    account_name(geteuid().as_raw())
}

/// What to do about a directory in which the node cannot create files.
pub fn write_remedy(account: &impl Display, directory: &Path) -> String {
    format!(
        "run `chown {account}: {}`, or run the node as root (docs/setup.md, \"The node's user\")",
        directory.display()
    )
}

/// What clients cannot do because the node itself may not. The calling thread must have the node's ids.
pub fn node_problem(account: &impl Display, directory: &Path, read_only: bool) -> Option<String> {
    if is_denied(directory, Access::READ_OK | Access::EXEC_OK) {
        return Some(format!(
            "no client can use it, because the node's user {account} may not read it"
        ));
    }
    (!read_only && is_denied(directory, FULL_DIRECTORY_ACCESS)).then(|| {
        format!("no client can add files, because the node's user {account} may not write to it")
    })
}

/// Returns the rule. If the directory is restricted, this also names who may add files to it. Runs in the node.
pub(crate) fn explain(account: &str, directory: &Path) -> String {
    let restriction = std::fs::metadata(directory).ok().and_then(|metadata| {
        let owner = UnixAccount { user: metadata.uid(), group: metadata.gid() };
        let node = UnixAccount { user: geteuid().as_raw(), group: getegid().as_raw() };
        Some(format!(
            "\n{} {}. To let all users of the share do so, give it to the node's user (`chown {account}:`)",
            directory.display(),
            describe_mode_restriction(owner, metadata.mode(), node)?
        ))
    });
    format!("{UNIX_PERMISSIONS_RULE}.{}", restriction.unwrap_or_default())
}

/// Explains who may add files to a directory, if not all users of its share may. None for a
/// directory of the node's account, which is open to all of them.
fn describe_mode_restriction(owner: UnixAccount, mode: u32, node: UnixAccount) -> Option<String> {
    let UnixAccount { user, group } = owner;
    let group_bits = mode >> 3 & 7;
    let other_bits = mode & 7;
    let is_unassigned = user == node.user && (group == node.group || group_bits == other_bits);
    if is_unassigned || other_bits & 3 == 3 {
        return None;
    }
    let principals = match group_bits & 3 == 3 {
        true => format!("user {user} and group {group} of the host"),
        false => format!("user {user} of the host"),
    };
    Some(format!(
        "has mode {:04o}: only {principals} and administrators may add files to it, unless it keeps a list",
        mode & 0o7777
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restriction(user: u32, group: u32, mode: u32, node: u32) -> Option<String> {
        let node = UnixAccount { user: node, group: node };
        describe_mode_restriction(UnixAccount { user, group }, mode, node)
    }

    #[test]
    fn only_modes_that_lock_users_out_are_explained() {
        for (user, group, mode) in [(0, 0, 0o755), (0, 0, 0o700), (0, 50, 0o755), (7, 7, 0o1777)] {
            assert_eq!(restriction(user, group, mode, 0), None, "{user} {group} {mode:o}");
        }
        assert_eq!(restriction(998, 998, 0o40755, 998), None);
        let text = restriction(1000, 1000, 0o40755, 0).unwrap();
        assert!(text.starts_with("has mode 0755: only user 1000 of the host"), "{text}");
        let text = restriction(0, 50, 0o42770, 0).unwrap();
        assert!(text.starts_with("has mode 2770: only user 0 and group 50"), "{text}");
    }
}
