//! Why a log cannot be opened, or accepts nothing more.

use std::io;
use std::sync::Arc;

use super::WalIdentity;

/// What went wrong, and with which file.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// The directory holds no log. Only creating one explicitly may begin one.
    #[error("the directory holds no log, and opening one does not create it")]
    NotCreated,
    /// A log was to be created where something is.
    #[error("a log can only be created in an empty directory, but {file} exists")]
    NotEmpty {
        /// What is there.
        file: String,
    },
    /// The directory holds a file that does not belong to a log.
    #[error("{file} does not belong to a log")]
    UnknownFile {
        /// Its name.
        file: String,
    },
    /// Another node's log, or another cluster's.
    #[error("{file} belongs to {found}, but this is {expected}")]
    Foreign {
        /// The segment that names another log.
        file: String,
        /// The log to which the segment belongs.
        found: WalIdentity,
        /// The log that was to be opened.
        expected: WalIdentity,
    },
    /// Something that was durable is damaged or missing. Nothing was changed.
    #[error(
        "the log is damaged: {file} at offset {offset}: {reason}. A power cut does not explain \
         this: data that this node had acknowledged is gone, so it must not take part again. Check \
         its disk, keep the data directory if it is to be examined, and replace the node: it comes \
         back with an empty data directory and under a new id"
    )]
    Corrupt {
        /// The segment.
        file: String,
        /// Where in it, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: String,
    },
    /// An operation of the disk failed. If it was a write or a sync, the log accepts nothing more.
    #[error("{operation}: {source}")]
    Io {
        /// What was being done, and to which file.
        operation: String,
        /// What the operating system said.
        source: Arc<io::Error>,
    },
    /// A write found no space on the disk. It may be repeated, because nothing relies on what was written.
    #[error("{operation}: {source}")]
    Full {
        /// What was being done, and to which file.
        operation: String,
        /// What the operating system said.
        source: Arc<io::Error>,
    },
    /// An append that does not follow the last entry.
    #[error("entry {found} does not follow the last one: {expected} was expected")]
    NonContiguous {
        /// The index after the last entry.
        expected: u64,
        /// The index given.
        found: u64,
    },
    /// An entry whose body is too large.
    #[error("an entry of {bytes} bytes is too large")]
    TooLarge {
        /// The size given.
        bytes: usize,
    },
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

impl WalError {
    pub(super) fn io(operation: impl Into<String>) -> impl FnOnce(io::Error) -> WalError {
        let operation = operation.into();
        move |source| WalError::Io { operation, source: Arc::new(source) }
    }

    /// For operations other than a sync: distinguishes a full disk from one that fails.
    pub(super) fn io_or_full(operation: impl Into<String>) -> impl FnOnce(io::Error) -> WalError {
        let operation = operation.into();
        move |source| match is_full(&source) {
            true => WalError::Full { operation, source: Arc::new(source) },
            false => WalError::Io { operation, source: Arc::new(source) },
        }
    }

    pub(super) fn corrupt(file: &str, offset: u64, reason: impl Into<String>) -> WalError {
        WalError::Corrupt { file: file.to_owned(), offset, reason: reason.into() }
    }
}

/// Whether there was no space, on the disk or within a quota.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> io::Error {
        let kind = match &error {
            WalError::Io { source, .. } | WalError::Full { source, .. } => source.kind(),
            WalError::Corrupt { .. } => io::ErrorKind::InvalidData,
            WalError::NonContiguous { .. } | WalError::TooLarge { .. } => {
                io::ErrorKind::InvalidInput
            }
            WalError::NotCreated => io::ErrorKind::NotFound,
            WalError::NotEmpty { .. } => io::ErrorKind::AlreadyExists,
            WalError::UnknownFile { .. } | WalError::Foreign { .. } | WalError::Closed => {
                io::ErrorKind::Other
            }
        };
        io::Error::new(kind, error)
    }
}
