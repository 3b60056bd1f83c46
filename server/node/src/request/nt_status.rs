//! Maps refusals of the cluster and errors of the storage to NtStatus.
//!
//! Every variant is listed by name, so that a new one does not compile until it has a status.

use holdfast_cluster::outcome::Refusal;
use holdfast_proto::NtStatus;
use holdfast_vfs::{NameRefusal, VfsError};

/// Status of a request whose command the cluster refused.
pub fn of_refusal(refusal: Refusal) -> NtStatus {
    match refusal {
        Refusal::NodeGone => NtStatus::SERVER_UNAVAILABLE,
        Refusal::StaleOpen => NtStatus::FILE_CLOSED,
        Refusal::ForcedClosed => NtStatus::FILE_FORCED_CLOSED,
        Refusal::NoSession => NtStatus::USER_SESSION_DELETED,
        Refusal::SharingViolation => NtStatus::SHARING_VIOLATION,
        Refusal::FileNotAvailable => NtStatus::FILE_NOT_AVAILABLE,
        Refusal::AccessDenied => NtStatus::ACCESS_DENIED,
        Refusal::ObjectNameNotFound => NtStatus::OBJECT_NAME_NOT_FOUND,
        Refusal::ObjectNameCollision => NtStatus::OBJECT_NAME_COLLISION,
        Refusal::DuplicateObjectId => NtStatus::DUPLICATE_OBJECTID,
        Refusal::ContextMismatch => NtStatus::CONTEXT_MISMATCH,
        Refusal::InvalidParameter => NtStatus::INVALID_PARAMETER,
        Refusal::DeletePending => NtStatus::DELETE_PENDING,
        Refusal::CannotDelete => NtStatus::CANNOT_DELETE,
        // The handler has already looked the name up as often as it may.
        Refusal::PlaceChanged => NtStatus::FILE_NOT_AVAILABLE,
        Refusal::Delegated => NtStatus::FILE_NOT_AVAILABLE,
        Refusal::LockNotGranted => NtStatus::LOCK_NOT_GRANTED,
        Refusal::RangeNotLocked => NtStatus::RANGE_NOT_LOCKED,
        Refusal::Cancelled => NtStatus::CANCELLED,
        Refusal::Unsuccessful => NtStatus::UNSUCCESSFUL,
        Refusal::RequestNotAccepted => NtStatus::REQUEST_NOT_ACCEPTED,
        Refusal::InvalidDeviceState => NtStatus::INVALID_DEVICE_STATE,
        Refusal::InvalidOplockProtocol => NtStatus::INVALID_OPLOCK_PROTOCOL,
        Refusal::InsufficientResources => NtStatus::INSUFFICIENT_RESOURCES,
        Refusal::Exists => NtStatus::OBJECT_NAME_COLLISION,
        Refusal::NotFound => NtStatus::OBJECT_NAME_NOT_FOUND,
        Refusal::InUse => NtStatus::DEVICE_BUSY,
        Refusal::UnfitVolume | Refusal::OtherFencing | Refusal::OldVersion => {
            NtStatus::NOT_SUPPORTED
        }
        Refusal::NodeLives | Refusal::OtherFolder | Refusal::Removed => {
            NtStatus::REQUEST_NOT_ACCEPTED
        }
        Refusal::OtherDialect => NtStatus::USER_SESSION_DELETED,
        Refusal::InvalidLockRange => NtStatus::INVALID_LOCK_RANGE,
    }
}

/// Status of a request whose operation the storage did not carry out.
pub fn of_vfs(error: &VfsError) -> NtStatus {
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
        VfsError::InvalidName(refusal) => of_name_refusal(*refusal),
        VfsError::InvalidPath => NtStatus::OBJECT_PATH_SYNTAX_BAD,
        // Internal: an append that gets this error reads the new end of the file and tries again.
        VfsError::EndMoved => NtStatus::FILE_NOT_AVAILABLE,
        VfsError::TooDeep => NtStatus::OBJECT_NAME_INVALID,
        // Only a CREATE returns the target of the link ([MS-SMB2] 2.2.2.2.1).
        VfsError::ReparsePointInPath { .. } => NtStatus::ACCESS_DENIED,
        VfsError::LeavesVolume => NtStatus::ACCESS_DENIED,
        VfsError::NotAFile => NtStatus::ACCESS_DENIED,
        VfsError::NoSpace => NtStatus::DISK_FULL,
        VfsError::QuotaExceeded => NtStatus::QUOTA_EXCEEDED,
        VfsError::ReadOnly => NtStatus::MEDIA_WRITE_PROTECTED,
        VfsError::AccessDenied => NtStatus::ACCESS_DENIED,
        VfsError::TooManyOpenFiles => NtStatus::INSUFFICIENT_RESOURCES,
        VfsError::TooLarge => NtStatus::INVALID_PARAMETER,
        VfsError::NoSuchAttribute => NtStatus::NONEXISTENT_EA_ENTRY,
        VfsError::NotSupported => NtStatus::NOT_SUPPORTED,
        VfsError::Busy | VfsError::Locked => NtStatus::SHARING_VIOLATION,
        VfsError::SyncFailed(_) => NtStatus::DATA_ERROR,
        VfsError::Fenced => NtStatus::SERVER_UNAVAILABLE,
        VfsError::Unavailable => NtStatus::FILE_NOT_AVAILABLE,
        VfsError::Io { .. } => NtStatus::UNEXPECTED_IO_ERROR,
    }
}

/// Status of a request with an invalid name.
pub fn of_name_refusal(refusal: NameRefusal) -> NtStatus {
    match refusal {
        NameRefusal::Reserved => NtStatus::ACCESS_DENIED,
        // Linux clients take OBJECT_NAME_INVALID for a missing file.
        NameRefusal::TooLong => NtStatus::NAME_TOO_LONG,
        NameRefusal::Empty | NameRefusal::DotName | NameRefusal::ReservedCharacter => {
            NtStatus::OBJECT_NAME_INVALID
        }
    }
}
