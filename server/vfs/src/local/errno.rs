//! Conversion of the operating system's errors to those of the storage.

use rustix::io::Errno;

use super::mount_monitor;
use crate::{NameError, VfsError};

/// Converts an error by its general meaning. Callers that know a more specific one handle it before.
pub(super) fn errno_to_vfs_error(operation: &'static str, errno: Errno) -> VfsError {
    mount_monitor::record_error(&errno);
    match errno {
        // NFS: another host has removed the file.
        Errno::NOENT | Errno::STALE => VfsError::NotFound,
        Errno::EXIST => VfsError::AlreadyExists,
        Errno::NOTDIR => VfsError::NotADirectory,
        Errno::ISDIR => VfsError::IsADirectory,
        Errno::NOTEMPTY => VfsError::DirectoryNotEmpty,
        // Applications handle a full disk, so a file that exceeds the storage's size limit is reported as one.
        Errno::NOSPC | Errno::FBIG => VfsError::NoSpace,
        Errno::DQUOT => VfsError::QuotaExceeded,
        Errno::ROFS => VfsError::ReadOnly,
        Errno::ACCESS | Errno::PERM => VfsError::AccessDenied,
        Errno::MFILE | Errno::NFILE => VfsError::TooManyOpenFiles,
        Errno::NOMEM | Errno::NOBUFS => VfsError::OutOfMemory,
        Errno::TOOBIG => VfsError::TooManyAttributes,
        Errno::OVERFLOW => VfsError::TooLarge,
        Errno::NAMETOOLONG => VfsError::InvalidName(NameError::TooLong),
        Errno::XDEV => VfsError::LeavesVolume,
        Errno::BUSY | Errno::TXTBSY => VfsError::Busy,
        Errno::OPNOTSUPP | Errno::NOSYS => VfsError::NotSupported,
        Errno::NODATA => VfsError::NoSuchAttribute,
        // A network file system has abandoned a request, which its server may have carried out.
        Errno::TIMEDOUT | Errno::HOSTDOWN | Errno::HOSTUNREACH | Errno::NOTCONN => {
            VfsError::Unavailable
        }
        other => VfsError::Io { operation, reason: other.to_string() },
    }
}

/// For `map_err`: converts an error and adds the name of the operation.
pub(super) fn os_error(operation: &'static str) -> impl Fn(Errno) -> VfsError {
    move |errno| errno_to_vfs_error(operation, errno)
}
