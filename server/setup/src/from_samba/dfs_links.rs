//! Converts the symbolic links `msdfs:server\share` below an `msdfs root` to DFS links.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster::command::{DfsLink, SharePolicy};

use super::converter::ShareConverter;
use super::parameters::ParameterStatus;
use super::paths::ShareDirectory;

const LINK_PREFIX: &str = "msdfs:";

impl ShareConverter<'_> {
    pub(super) fn convert_dfs_links(&mut self, directory: &ShareDirectory) {
        if self.value("msdfs root") != "yes" || self.value("host msdfs") == "no" {
            return;
        }
        let mut problems = Vec::new();
        let mut policy = SharePolicy::default();
        let found = match directory {
            ShareDirectory::Common(root) => find_links(root, &mut problems),
            ShareDirectory::ParentOfHomes(_) => {
                problems.push("users cannot have links of their own".to_owned());
                Vec::new()
            }
        };
        for link in found {
            policy.dfs_links.push(link);
            if let Err(error) = policy.check() {
                policy.dfs_links.pop();
                problems.push(error.to_string());
            }
        }
        if let Some(first) = problems.first() {
            let reason = format!(
                "links may be missing in {} places, the first is: {first}; add them to dfs_links",
                problems.len()
            );
            self.report("msdfs root", ParameterStatus::Unsupported(reason));
        }
        if !policy.dfs_links.is_empty() {
            let links = policy.dfs_links.into_iter().map(|link| (link.name, link.targets.into()));
            self.set("dfs_links", toml::Table::from_iter(links));
        }
    }
}

/// The links at any depth, ordered by name. Directories that cannot be read are added to `problems`.
fn find_links(root: &Path, problems: &mut Vec<String>) -> Vec<DfsLink> {
    let mut links = Vec::new();
    let mut unread = vec![PathBuf::new()];
    while let Some(directory) = unread.pop() {
        let mut read = || -> io::Result<()> {
            for entry in fs::read_dir(root.join(&directory))? {
                let entry = entry?;
                let kind = entry.file_type()?;
                let path = directory.join(entry.file_name());
                if kind.is_dir() {
                    unread.push(path);
                } else if kind.is_symlink()
                    && let Some(targets) =
                        parse_targets(&fs::read_link(entry.path())?.to_string_lossy())
                {
                    links.push(DfsLink { name: path.to_string_lossy().into_owned(), targets });
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            problems.push(format!("{:?} cannot be read: {error}", root.join(&directory)));
        }
    }
    links.sort_by(|one, other| one.name.cmp(&other.name));
    links
}

/// Samba accepts the prefix in any case, both kinds of slashes, and any number of them before the server.
fn parse_targets(link: &str) -> Option<Vec<String>> {
    let (prefix, targets) = link.split_at_checked(LINK_PREFIX.len())?;
    let targets = targets.split(',').filter(|target| !target.is_empty());
    let to_unc = |target: &str| format!(r"\\{}", target.replace('/', r"\").trim_matches('\\'));
    prefix.eq_ignore_ascii_case(LINK_PREFIX).then(|| targets.map(to_unc).collect())
}
