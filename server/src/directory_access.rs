//! Explains after `share add` which users may add files to the share's directory.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The rule for files without an access control list.
const UNIX_PERMISSIONS_RULE: &str = "Files and directories that keep no access control list are judged by owner, mode and POSIX ACL. For \
    that, a user of the cluster counts as the user of the same name on the node's host";

/// Returns the rule. If the directory lies on this host and is restricted, this also names who may
/// add files to it.
pub fn explain(directory: Option<&Path>) -> String {
    let found =
        directory.and_then(|directory| Some((directory, std::fs::metadata(directory).ok()?)));
    match found
        .and_then(|(directory, metadata)| Some((directory, describe_restriction(&metadata)?)))
    {
        Some((directory, restriction)) => {
            format!("{UNIX_PERMISSIONS_RULE}.\n{} {restriction}", directory.display())
        }
        None => format!("{UNIX_PERMISSIONS_RULE}."),
    }
}

/// Explains who may add files to a directory, if not all users of its share may. None for a
/// directory of root, which is open to all of them.
fn describe_restriction(directory: &Metadata) -> Option<String> {
    describe_mode_restriction(directory.uid(), directory.gid(), directory.mode())
}

fn describe_mode_restriction(user: u32, group: u32, mode: u32) -> Option<String> {
    let group_bits = mode >> 3 & 7;
    let other_bits = mode & 7;
    let is_unassigned = user == 0 && (group == 0 || group_bits == other_bits);
    if is_unassigned || other_bits & 3 == 3 {
        return None;
    }
    let principals = match group_bits & 3 == 3 {
        true => format!("user {user} and group {group} of the host"),
        false => format!("user {user} of the host"),
    };
    Some(format!(
        "has mode {:04o}: only {principals} and administrators may add files to it, unless it keeps a list. To let all users of \
         the share do so, give it to root (`chown root:root`)",
        mode & 0o7777
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_modes_that_lock_users_out_are_explained() {
        for (user, group, mode) in [(0, 0, 0o755), (0, 0, 0o700), (0, 50, 0o755), (7, 7, 0o1777)] {
            assert_eq!(
                describe_mode_restriction(user, group, mode),
                None,
                "{user} {group} {mode:o}"
            );
        }
        let text = describe_mode_restriction(1000, 1000, 0o40755).unwrap();
        assert!(text.starts_with("has mode 0755: only user 1000 of the host"), "{text}");
        let text = describe_mode_restriction(0, 50, 0o42770).unwrap();
        assert!(text.starts_with("has mode 2770: only user 0 and group 50"), "{text}");
    }
}
