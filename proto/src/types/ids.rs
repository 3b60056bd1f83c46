//! Identifiers of the cluster. Each has a type of its own, so that they cannot be confused.

use core::fmt;

macro_rules! id {
    ($(#[$meta:meta])* $name:ident, $prefix:literal) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub u64);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }
    };
}

id!(
    /// A node, numbered from 1 in the cluster's configuration.
    NodeId,
    "n"
);
id!(
    /// One incarnation of a node: the log index of its join. Never used again.
    Incarnation,
    "i"
);
id!(
    /// FileId.Persistent: a counter in the replicated state, whose values are never used again. Its top byte is 0.
    OpenId,
    "o"
);
id!(
    /// A share, as numbered in the replicated state. A share that is created again under the same
    /// name gets another number.
    ShareId,
    "share"
);
id!(
    /// A volume of the shared storage. The same on every node.
    VolumeId,
    "vol"
);

/// SessionId of [MS-SMB2] 2.2.1.2. It is unique in the cluster without a log entry of its own: the
/// upper half is assigned with the node's join, the lower half is the node's own counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SessionId(pub u64);

impl SessionId {
    /// Combines the prefix of a join and the node's own counter.
    pub const fn new(prefix: u32, counter: u32) -> SessionId {
        SessionId((prefix as u64) << 32 | counter as u64)
    }

    /// Prefix of the join to which this session belongs.
    pub const fn prefix(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{:x}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Identity of a file for all decisions about it. It contains no path, so that a rename does not change it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
// The alignment of `u128` would pad this key, and every record that contains one.
#[repr(Rust, packed(8))]
pub struct FileKey {
    /// The volume, from the cluster's configuration.
    pub volume: VolumeId,
    /// The file's id in its volume: inode and birth time, or an id that is stored with the file.
    pub file: u128,
}

impl fmt::Debug for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}.{:x}", self.volume.0, { self.file })
    }
}

impl fmt::Display for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
