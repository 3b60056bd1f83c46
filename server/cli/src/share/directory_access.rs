//! Explains after `share add` which users may add files to the share's directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_admin::pb;
use holdfast_terminal::node_account::{FULL_DIRECTORY_ACCESS, NodeAccount, is_denied};
use holdfast_vfs::unix_rights::UnixAccount;
use rustix::fs::Access;

/// The rule for files without an access control list.
const UNIX_PERMISSIONS_RULE: &str = "Files and directories that keep no access control list are judged by owner, mode and POSIX ACL. For \
    that, a user of the cluster counts as the user of the same name on the node's host";

/// What clients cannot do because the node itself may not. The calling thread must have the node's ids.
pub fn node_problem(account: &NodeAccount, directory: &Path, share: &pb::Share) -> Option<String> {
    if is_denied(directory, Access::READ_OK | Access::EXEC_OK) {
        return Some(format!(
            "no client can use it, because the node's user {account} may not read it"
        ));
    }
    (!share.read_only && is_denied(directory, FULL_DIRECTORY_ACCESS)).then(|| {
        format!("no client can add files, because the node's user {account} may not write to it")
    })
}

/// Returns the rule. If the directory lies on this host and is restricted, this also names who may
/// add files to it.
pub fn explain(account: &NodeAccount, directory: Option<&Path>) -> String {
    let restriction = directory.and_then(|directory| {
        let metadata = std::fs::metadata(directory).ok()?;
        let owner = UnixAccount { user: metadata.uid(), group: metadata.gid() };
        let node = UnixAccount { user: account.user_id(), group: account.group_id() };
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
