//! Shows whether anybody has changed the files of which a conversion has made a copy.
//!
//! Every change of a file or directory advances its ctime, which no client and no program can set back.

use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use rustix::fs::{FileType, Stat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::{entry_names, open_directory, stat_entry};
use crate::hash::mix;
use crate::local::subvolumes::is_subvolume_root;
use crate::name_rules::STAGING_DIRECTORY;

/// The state of a file, or of a directory with everything beneath it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// From the root of the volume.
    pub path: String,
    digest: u64,
}

impl Fingerprint {
    /// Calls `on_entry` for each entry. An error comes with the path of its entry.
    pub fn take(
        root: BorrowedFd<'_>,
        path: &str,
        mut on_entry: impl FnMut(),
    ) -> Result<Fingerprint, (String, Errno)> {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let mut digest = 0_u64;
        let mut pending = match open_directory(root, parent) {
            Ok(parent) => vec![(Rc::new(parent), path.to_owned())],
            Err(Errno::NOENT) => Vec::new(),
            Err(errno) => return Err((parent.to_owned(), errno)),
        };
        while let Some((parent, path)) = pending.pop() {
            on_entry();
            let name = path.rsplit_once('/').map_or(path.as_str(), |(_, name)| name);
            let in_entry = |errno| (path.clone(), errno);
            // The removal of an entry has changed its directory.
            let Some(stat) = stat_entry(&*parent, name).map_err(in_entry)? else { continue };
            digest = digest.wrapping_add(digest_of(&stat));
            if FileType::from_raw_mode(stat.st_mode).is_dir() {
                let directory = Rc::new(open_directory(&*parent, name).map_err(in_entry)?);
                let mut names = entry_names(directory.as_fd()).map_err(in_entry)?;
                names.retain(|name| {
                    name != STAGING_DIRECTORY || !is_subvolume_root(directory.as_fd())
                });
                pending.extend(
                    names.iter().map(|name| (Rc::clone(&directory), format!("{path}/{name}"))),
                );
            }
        }
        Ok(Fingerprint { path: path.to_owned(), digest })
    }
}

fn digest_of(stat: &Stat) -> u64 {
    let words = [stat.st_ino, stat.st_size as u64, stat.st_ctime as u64, stat.st_ctime_nsec as _];
    words.into_iter().fold(1, |digest, word| mix(digest ^ word))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn only_a_change_in_the_tree_changes_its_fingerprint() {
        let scratch = tempfile::tempdir().unwrap();
        let root = File::open(scratch.path()).unwrap();
        let take = || Fingerprint::take(root.as_fd(), "tree", || {}).unwrap();
        fs::create_dir_all(scratch.path().join("tree/below")).unwrap();
        fs::write(scratch.path().join("tree/below/file"), "old").unwrap();
        let before = take();
        fs::write(scratch.path().join("beside"), "").unwrap();
        assert_eq!(take(), before);
        fs::write(scratch.path().join("tree/below/file"), "longer").unwrap();
        assert_ne!(take(), before);
    }
}
