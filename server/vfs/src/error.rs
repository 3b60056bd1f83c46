//! Errors of the storage, independent of any protocol. The server maps them to NTSTATUS codes in one place.

use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::FileKey;
use thiserror::Error;

use super::name_rules::NameError;

/// The result of every operation of the storage.
pub type VfsResult<T> = Result<T, VfsError>;

/// Reason why an operation failed. Unless a variant says otherwise, nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum VfsError {
    /// The name does not exist.
    #[error("no such file or directory")]
    NotFound,
    /// A directory on the path is missing, or is not a directory.
    #[error("a directory on the path does not exist")]
    PathNotFound,
    /// The name exists already.
    #[error("the name exists already")]
    AlreadyExists,
    /// The path leads to another object than the expected one.
    #[error("the path leads to {found:?}, not to {expected}")]
    Replaced {
        /// The expected object.
        expected: FileKey,
        /// The object that is there now; `None` if there is none.
        found: Option<FileKey>,
    },
    /// A directory was needed.
    #[error("not a directory")]
    NotADirectory,
    /// A file was needed.
    #[error("is a directory")]
    IsADirectory,
    /// A directory that is to be removed is not empty.
    #[error("the directory is not empty")]
    DirectoryNotEmpty,
    /// A directory was to be moved into itself.
    #[error("a directory cannot be moved below itself")]
    IntoItself,
    /// A component cannot be the name of a file.
    #[error("invalid name: {0}")]
    InvalidName(#[from] NameError),
    /// A path that is not made of plain components, or is too long.
    #[error("invalid path")]
    InvalidPath,
    /// The file does not end at the offset at which data was to be appended.
    #[error("the file does not end there")]
    EndMoved,
    /// A path of more components than [`super::MAX_DEPTH`].
    #[error("the path is too deep")]
    TooDeep,
    /// The path runs through a symbolic link, or another reparse point, which is never followed.
    #[error("component {component} of the path is a reparse point")]
    ReparsePointInPath {
        /// Index of the component in the resolved list, from 0.
        component: usize,
        /// The reparse point, if clients may see it.
        point: Option<ReparsePoint>,
    },
    /// The path leads into another file system.
    #[error("the path leaves the volume")]
    LeavesVolume,
    /// An object of this kind (device, pipe, socket) cannot be opened, or has no content of the requested sort.
    #[error("this kind of object cannot be opened")]
    NotAFile,
    /// The volume has no free space left.
    #[error("no space left on the volume")]
    NoSpace,
    /// The disk quota is used up.
    #[error("the quota is used up")]
    QuotaExceeded,
    /// The volume cannot be written.
    #[error("the volume is read-only")]
    ReadOnly,
    /// The operating system denies the server access.
    #[error("permission denied by the operating system")]
    AccessDenied,
    /// The server has too many file descriptors open.
    #[error("too many open files")]
    TooManyOpenFiles,
    /// The kernel lacks memory for the call.
    #[error("out of memory")]
    OutOfMemory,
    /// The names of a file's extended attributes, which include its streams, exceed the 64 KiB that Linux can list.
    #[error("it has more streams and extended attributes than Linux can list")]
    TooManyAttributes,
    /// An offset, a size or a value beyond what the volume can hold.
    #[error("an offset, a size or a value is too large for the volume")]
    TooLarge,
    /// No such extended attribute.
    #[error("no such extended attribute")]
    NoSuchAttribute,
    /// The volume cannot do this at all.
    #[error("not supported by this volume")]
    NotSupported,
    /// The object is in use in a way that does not allow the operation.
    #[error("the object is busy")]
    Busy,
    /// Another process holds the lock of the file that the operation needs.
    #[error("another process has locked the file")]
    Locked,
    /// Data or names could not be made stable, and earlier writes may be lost. All later syncs of
    /// the descriptor fail, too, because a success would not bring the lost data back.
    #[error("data could not be synced: {0}")]
    SyncFailed(String),
    /// The storage refuses this incarnation: it was fenced.
    #[error("the storage has fenced this incarnation")]
    Fenced,
    /// The storage cannot be reached, or was restarted. It is unknown whether the operation was carried out.
    #[error("the storage does not answer")]
    Unavailable,
    /// Any other error.
    #[error("{operation}: {reason}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// Error text of the operating system.
        reason: String,
    },
}

impl VfsError {
    /// True if a path no longer leads to the file or directory that a call was meant for.
    pub fn is_gone(&self) -> bool {
        matches!(self, VfsError::NotFound | VfsError::PathNotFound | VfsError::Replaced { .. })
    }

    /// True if the error says nothing about the object of the call: it concerns this node, or the whole volume.
    pub fn is_transient(&self) -> bool {
        use VfsError::{Fenced, OutOfMemory, TooManyOpenFiles, Unavailable};
        matches!(self, Fenced | OutOfMemory | TooManyOpenFiles | Unavailable)
    }
}
