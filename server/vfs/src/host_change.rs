//! Changes that other programs on this host make to the storage.

use holdfast_proto::types::FileKey;

/// A change in a watched directory, as the kernel reports it. Changes by the server itself are reported, too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HostChange {
    /// The directory.
    pub dir: FileKey,
    /// Kind of the change.
    pub kind: HostChangeKind,
}

/// Kind of a change in a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HostChangeKind {
    /// A name was added.
    Added { name: String, is_directory: bool },
    /// A name was removed.
    Removed { name: String, is_directory: bool },
    /// A file was written to.
    Written { name: String },
    /// Times, mode, owner or extended attributes of an entry were changed.
    Metadata { name: String },
    /// Changes were lost, because the kernel's queue of events was full.
    Overflow,
}

/// The changes that the watch of a directory reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchScope {
    /// All changes: the file system is local.
    AllHosts,
    /// Only changes by programs of this host. Other hosts may change the directory, too.
    ThisHost,
}

impl HostChange {
    /// Name of the entry that changed.
    pub fn name(&self) -> Option<&str> {
        match &self.kind {
            HostChangeKind::Added { name, .. }
            | HostChangeKind::Removed { name, .. }
            | HostChangeKind::Written { name }
            | HostChangeKind::Metadata { name } => Some(name),
            HostChangeKind::Overflow => None,
        }
    }
}
