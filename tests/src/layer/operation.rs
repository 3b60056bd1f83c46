//! The kinds of operations that the layer records.

/// An operation that reaches the storage, named after its FUSE request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StorageOperation {
    Lookup,
    Stat,
    SetAttr,
    ReadLink,
    Symlink,
    MkNod,
    MkDir,
    Unlink,
    RmDir,
    Rename,
    Link,
    Open,
    Read,
    Write,
    StatFs,
    Fsync,
    SetXattr,
    GetXattr,
    ListXattr,
    RemoveXattr,
    OpenDir,
    ReadDir,
    FsyncDir,
    Create,
    Fallocate,
    Lock,
}

impl StorageOperation {
    /// The name in histories and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lookup => "lookup",
            Self::Stat => "stat",
            Self::SetAttr => "setattr",
            Self::ReadLink => "readlink",
            Self::Symlink => "symlink",
            Self::MkNod => "mknod",
            Self::MkDir => "mkdir",
            Self::Unlink => "unlink",
            Self::RmDir => "rmdir",
            Self::Rename => "rename",
            Self::Link => "link",
            Self::Open => "open",
            Self::Read => "read",
            Self::Write => "write",
            Self::StatFs => "statfs",
            Self::Fsync => "fsync",
            Self::SetXattr => "setxattr",
            Self::GetXattr => "getxattr",
            Self::ListXattr => "listxattr",
            Self::RemoveXattr => "removexattr",
            Self::OpenDir => "opendir",
            Self::ReadDir => "readdir",
            Self::FsyncDir => "fsyncdir",
            Self::Create => "create",
            Self::Fallocate => "fallocate",
            Self::Lock => "lock",
        }
    }

    /// True for operations that alter the storage or sync it.
    pub fn changes_storage(self) -> bool {
        matches!(
            self,
            Self::SetAttr
                | Self::Symlink
                | Self::MkNod
                | Self::MkDir
                | Self::Unlink
                | Self::RmDir
                | Self::Rename
                | Self::Link
                | Self::Write
                | Self::Fsync
                | Self::FsyncDir
                | Self::SetXattr
                | Self::RemoveXattr
                | Self::Create
                | Self::Fallocate
        )
    }
}
