//! Finds the accounts that can change the helper's configuration file, which names the commands that run as root.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path};

use holdfast_device::DeviceError;

use crate::Risk;
use crate::host::Context;

const ROOT: u32 = 0;

/// The user and the primary group of the node.
#[derive(Clone, Copy)]
pub struct NodeIds {
    pub user: u32,
    pub group: u32,
}

/// The least trusted party that can change a file or replace the entries of a directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Writer {
    Root,
    Node,
    Other,
}

fn writer(owner: u32, group: u32, mode: u32, is_directory: bool, node: NodeIds) -> Writer {
    let party = |id, of_node| match id {
        ROOT => Writer::Root,
        _ if id == of_node => Writer::Node,
        _ => Writer::Other,
    };
    // In a sticky directory, only its owner can replace the entries of others.
    let mode = if is_directory && mode & 0o1000 != 0 { 0 } else { mode };
    let by_group = if mode & 0o020 != 0 { party(group, node.group) } else { Writer::Root };
    let by_others = if mode & 0o002 != 0 { Writer::Other } else { Writer::Root };
    party(owner, node.user).max(by_group).max(by_others)
}

/// Fails if anybody but root and the node can change `file`, or a directory above it. The node's own access is a risk.
pub fn check_configuration_access(file: &Path, node: NodeIds) -> Result<Option<Risk>, DeviceError> {
    let named = path::absolute(file).cannot("resolve", file)?;
    let target = fs::canonicalize(file).cannot("resolve", file)?;
    let mut risk = None;
    for path in named.ancestors().chain(target.ancestors()) {
        let found = fs::metadata(path).cannot("examine", path)?;
        let file = file.display();
        let path = path.display();
        let remedy = format!("run `chown root {path}` and `chmod go-w {path}`");
        match writer(found.uid(), found.gid(), found.mode(), found.is_dir(), node) {
            Writer::Root => {}
            Writer::Node => {
                let problem = format!(
                    "The node's account can change {path}, and so become root: the mount helper runs what {file} names."
                );
                risk.get_or_insert(Risk { problem, remedy });
            }
            Writer::Other => {
                return Err(DeviceError(format!(
                    "Holdfast runs what {file} names as root, but other users can change {path}: {remedy}"
                )));
            }
        }
    }
    Ok(risk)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_root_and_the_node_may_be_able_to_write() {
        let node = NodeIds { user: 100, group: 101 };
        for (owner, group, mode, is_directory, expected) in [
            (0, 101, 0o640, false, Writer::Root),
            (0, 0, 0o664, false, Writer::Root),
            (0, 0, 0o1777, true, Writer::Root),
            (100, 0, 0o400, false, Writer::Node),
            (0, 101, 0o660, false, Writer::Node),
            (0, 50, 0o775, true, Writer::Other),
            (1000, 0, 0o1755, true, Writer::Other),
            (0, 0, 0o1666, false, Writer::Other),
        ] {
            assert_eq!(writer(owner, group, mode, is_directory, node), expected, "{mode:o}");
        }
    }

    #[test]
    fn a_file_or_directory_that_everybody_can_change_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("holdfast.toml");
        fs::write(&file, "").unwrap();
        let own = fs::metadata(&file).unwrap();
        let node = NodeIds { user: own.uid(), group: own.gid() };
        for path in [directory.path(), &file] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
            let error = check_configuration_access(&file, node).unwrap_err();
            assert!(error.0.ends_with(&format!("`chmod go-w {}`", path.display())), "{error}");
        }
    }
}
