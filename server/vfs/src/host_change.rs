//! Changes that other programs on this host make to the storage.

use holdfast_proto::types::FileKey;

/// A change in a watched directory, as the kernel reports it. Changes by the server itself are reported, too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HostChange {
    /// The directory.
    pub dir: FileKey,
    /// Kind of the change.
    pub what: HostChanged,
}

/// Kind of a change in a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HostChanged {
    /// A name was added.
    Added { name: String, directory: bool },
    /// A name was removed.
    Removed { name: String, directory: bool },
    /// A file was written to.
    Written { name: String },
    /// Times, mode, owner or extended attributes of an entry were changed.
    Metadata { name: String },
    /// Changes were lost, because the kernel's queue of events was full.
    Missed,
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
        match &self.what {
            HostChanged::Added { name, .. }
            | HostChanged::Removed { name, .. }
            | HostChanged::Written { name }
            | HostChanged::Metadata { name } => Some(name),
            HostChanged::Missed => None,
        }
    }
}
