//! An entry of the volume that a copy lacks, with its cause and remedy.

use holdfast_admin::pb;
use holdfast_system::input::printable;
use holdfast_vfs::name_rules::STREAMS_DIRECTORY;
use serde::{Deserialize, Serialize};

/// The longest path from the volume's root that is copied. btrfs, restic and tar fail at 4,096 bytes, which include the
/// directory into which they write.
pub const PATH_BYTES_MAX: usize = 3800;
/// A message shows only the beginning of a longer path.
const SHOWN_PATH_CHARS_MAX: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapCause {
    PathTooLong,
    Unreadable,
    Device,
    Mount,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Gap {
    /// From the root of the volume. A directory stands for all that it contains.
    pub path: String,
    pub cause: GapCause,
}

impl Gap {
    fn problem(&self) -> &'static str {
        match self.cause {
            GapCause::PathTooLong => "has a path of more than 3,800 bytes",
            GapCause::Unreadable => "cannot be read",
            GapCause::Device => "is a device file",
            GapCause::Mount => "is another file system",
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self.cause {
            GapCause::PathTooLong => "Give one of its directories a shorter name, or delete it.",
            GapCause::Unreadable if self.path.starts_with(STREAMS_DIRECTORY) => {
                "This file holds a large stream of another one. Check the disk, and delete it with `rm`."
            }
            GapCause::Unreadable => {
                "Check the disk. Then get it back from an earlier copy with `holdfast restore`, or delete it."
            }
            GapCause::Device => "Delete it, or move it off the volume.",
            GapCause::Mount => "Unmount it, or make it a volume with a backup of its own.",
        }
    }

    /// The gap in words, short enough for the status.
    pub fn describe(&self) -> pb::BackupGap {
        let mut path = printable(&self.path);
        if let Some((end, _)) = path.char_indices().nth(SHOWN_PATH_CHARS_MAX) {
            path.replace_range(end.., "…");
        }
        pb::BackupGap { path, problem: self.problem().to_owned(), remedy: self.remedy().to_owned() }
    }

    /// True if the gap is at, in or above `path`.
    pub fn overlaps(&self, path: &str) -> bool {
        is_within(&self.path, path) || is_within(path, &self.path)
    }
}

/// Both paths are from the volume's root, which is the empty path.
pub fn is_within(path: &str, directory: &str) -> bool {
    std::path::Path::new(path).starts_with(directory)
}
