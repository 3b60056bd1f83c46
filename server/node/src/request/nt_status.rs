//! Maps refusals of the cluster and errors of the storage to NtStatus.
//!
//! Every variant is listed by name, so that a new one does not compile until it has a status.

use holdfast_cluster::outcome::CommandRefusal;
use holdfast_proto::NtStatus;
use holdfast_vfs::{NameError, VfsError};

/// Status of a request whose command the cluster refused.
pub fn from_refusal(refusal: CommandRefusal) -> NtStatus {
    match refusal {
        CommandRefusal::NodeGone => NtStatus::SERVER_UNAVAILABLE,
        CommandRefusal::StaleOpen => NtStatus::FILE_CLOSED,
        CommandRefusal::ForcedClosed => NtStatus::FILE_FORCED_CLOSED,
        CommandRefusal::NoSession => NtStatus::USER_SESSION_DELETED,
        CommandRefusal::SharingViolation => NtStatus::SHARING_VIOLATION,
        CommandRefusal::FileNotAvailable => NtStatus::FILE_NOT_AVAILABLE,
        CommandRefusal::AccessDenied => NtStatus::ACCESS_DENIED,
        CommandRefusal::ObjectNameNotFound => NtStatus::OBJECT_NAME_NOT_FOUND,
        CommandRefusal::ObjectNameCollision => NtStatus::OBJECT_NAME_COLLISION,
        CommandRefusal::DuplicateObjectId => NtStatus::DUPLICATE_OBJECTID,
        CommandRefusal::ContextMismatch => NtStatus::CONTEXT_MISMATCH,
        CommandRefusal::InvalidParameter => NtStatus::INVALID_PARAMETER,
        CommandRefusal::DeletePending => NtStatus::DELETE_PENDING,
        CommandRefusal::CannotDelete => NtStatus::CANNOT_DELETE,
        // The handler has already looked the name up as often as it may.
        CommandRefusal::PlaceChanged => NtStatus::FILE_NOT_AVAILABLE,
        CommandRefusal::Delegated => NtStatus::FILE_NOT_AVAILABLE,
        CommandRefusal::LockNotGranted => NtStatus::LOCK_NOT_GRANTED,
        CommandRefusal::RangeNotLocked => NtStatus::RANGE_NOT_LOCKED,
        CommandRefusal::Cancelled => NtStatus::CANCELLED,
        CommandRefusal::Unsuccessful => NtStatus::UNSUCCESSFUL,
        CommandRefusal::RequestNotAccepted => NtStatus::REQUEST_NOT_ACCEPTED,
        CommandRefusal::InvalidDeviceState => NtStatus::INVALID_DEVICE_STATE,
        CommandRefusal::InvalidOplockProtocol => NtStatus::INVALID_OPLOCK_PROTOCOL,
        CommandRefusal::InsufficientResources => NtStatus::INSUFFICIENT_RESOURCES,
        CommandRefusal::Exists => NtStatus::OBJECT_NAME_COLLISION,
        CommandRefusal::NotFound => NtStatus::OBJECT_NAME_NOT_FOUND,
        CommandRefusal::InUse | CommandRefusal::ChangedMeanwhile => NtStatus::DEVICE_BUSY,
        CommandRefusal::UnfitVolume | CommandRefusal::OtherFencing | CommandRefusal::OldVersion => {
            NtStatus::NOT_SUPPORTED
        }
        CommandRefusal::NodeLives | CommandRefusal::OtherDirectory | CommandRefusal::Removed => {
            NtStatus::REQUEST_NOT_ACCEPTED
        }
        CommandRefusal::OtherDialect => NtStatus::USER_SESSION_DELETED,
        CommandRefusal::InvalidLockRange => NtStatus::INVALID_LOCK_RANGE,
    }
}

/// Status of a request whose operation the storage did not carry out.
pub fn from_vfs_error(error: &VfsError) -> NtStatus {
    match error {
        VfsError::NotFound => NtStatus::OBJECT_NAME_NOT_FOUND,
        VfsError::PathNotFound => NtStatus::OBJECT_PATH_NOT_FOUND,
        VfsError::AlreadyExists => NtStatus::OBJECT_NAME_COLLISION,
        VfsError::Replaced { found: None, .. } => NtStatus::OBJECT_NAME_NOT_FOUND,
        VfsError::Replaced { found: Some(_), .. } => NtStatus::FILE_NOT_AVAILABLE,
        VfsError::NotADirectory => NtStatus::NOT_A_DIRECTORY,
        VfsError::IsADirectory => NtStatus::FILE_IS_A_DIRECTORY,
        VfsError::DirectoryNotEmpty => NtStatus::DIRECTORY_NOT_EMPTY,
        VfsError::IntoItself => NtStatus::ACCESS_DENIED,
        VfsError::InvalidName(refusal) => from_name_refusal(*refusal),
        VfsError::InvalidPath => NtStatus::OBJECT_PATH_SYNTAX_BAD,
        // Internal: an append that gets this error reads the new end of the file and tries again.
        VfsError::EndMoved => NtStatus::FILE_NOT_AVAILABLE,
        VfsError::TooDeep => NtStatus::OBJECT_NAME_INVALID,
        // Only a CREATE returns the target of the link ([MS-SMB2] 2.2.2.2.1).
        VfsError::ReparsePointInPath { .. } => NtStatus::ACCESS_DENIED,
        VfsError::LeavesVolume => NtStatus::ACCESS_DENIED,
        VfsError::NotAFile => NtStatus::ACCESS_DENIED,
        VfsError::NoSpace => NtStatus::DISK_FULL,
        // STATUS_QUOTA_EXCEEDED is about the memory of a process. NTFS reports a disk quota like this, too.
        VfsError::QuotaExceeded => NtStatus::DISK_FULL,
        VfsError::ReadOnly => NtStatus::MEDIA_WRITE_PROTECTED,
        VfsError::AccessDenied => NtStatus::ACCESS_DENIED,
        VfsError::TooManyOpenFiles | VfsError::OutOfMemory => NtStatus::INSUFFICIENT_RESOURCES,
        VfsError::TooLarge => NtStatus::INVALID_PARAMETER,
        VfsError::NoSuchAttribute => NtStatus::NONEXISTENT_EA_ENTRY,
        VfsError::NotSupported => NtStatus::NOT_SUPPORTED,
        VfsError::Busy | VfsError::Locked => NtStatus::SHARING_VIOLATION,
        VfsError::SyncFailed(_) => NtStatus::DATA_ERROR,
        VfsError::Fenced => NtStatus::SERVER_UNAVAILABLE,
        VfsError::Unavailable => NtStatus::FILE_NOT_AVAILABLE,
        VfsError::Io { .. } | VfsError::TooManyAttributes => NtStatus::UNEXPECTED_IO_ERROR,
    }
}

/// Status of a request with an invalid name.
pub fn from_name_refusal(refusal: NameError) -> NtStatus {
    match refusal {
        NameError::Reserved => NtStatus::ACCESS_DENIED,
        // Linux clients take OBJECT_NAME_INVALID for a missing file.
        NameError::TooLong => NtStatus::NAME_TOO_LONG,
        NameError::Empty | NameError::DotName | NameError::ReservedCharacter => {
            NtStatus::OBJECT_NAME_INVALID
        }
    }
}
