//! A restore, as the node sees it: root has staged its files on the volume.

use core::fmt;

use holdfast_proto::types::FileKey;

use crate::DirRef;

/// Names a restore on its volume. Random.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestoreId(pub u32);

impl RestoreId {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<RestoreId> {
        u32::from_str_radix(text, 16).ok().map(RestoreId).filter(|id| id.to_string() == text)
    }
}

impl fmt::Display for RestoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Where a staged restore goes, and what is there now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StagedRestore {
    pub dir: DirRef,
    /// The entry of `dir` that is restored. `None`: `dir` itself.
    pub name: Option<String>,
    /// What will be there.
    pub file: FileKey,
    /// What is there now. Equal to `file` for a directory that stays and gets other content.
    pub replace: Option<FileKey>,
    pub is_directory: bool,
}
