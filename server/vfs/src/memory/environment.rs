//! The environment of the storage: latency, clock and observers.
//!
//! An operation is passed to the [`StorageEnvironment`] with the step that applies it. The environment decides when to
//! run that step, perhaps after the issuer is gone. Such late operations are the danger of shared storage, and the
//! simulator exists to test them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_proto::types::{FileKey, FileTime, NodeId};

use crate::{IntentMarker, IoIssuer, VfsError};

/// Kind and parameters of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StorageOperation {
    /// Reads names or metadata.
    Lookup,
    /// Tests whether the storage replies.
    Probe,
    /// Opens a descriptor.
    Open {
        /// The object.
        key: FileKey,
    },
    /// Reads data.
    Read {
        /// The file.
        key: FileKey,
        /// Offset in bytes.
        offset: u64,
        /// Length in bytes.
        len: u32,
    },
    /// Writes data.
    Write {
        /// The file.
        key: FileKey,
        /// Offset in bytes.
        offset: u64,
        /// The data.
        data: Bytes,
        /// True if the data is stable once the write is applied.
        stable: bool,
    },
    /// Sets EndOfFile, or AllocationSize, which may lower it.
    Resize {
        /// The file.
        key: FileKey,
        /// The new size.
        len: u64,
    },
    /// Empties a file and gives it new attributes.
    Overwrite {
        /// The file.
        key: FileKey,
        /// Open streams of the file, which stay. All others are removed.
        streams_in_use: Vec<FileKey>,
    },
    /// Changes attributes, times, the security descriptor or extended attributes.
    SetMetadata {
        /// The file.
        key: FileKey,
    },
    /// Makes a file stable.
    Sync {
        /// The file.
        key: FileKey,
    },
    /// Makes the names in a directory stable.
    SyncDir {
        /// The directory.
        dir: FileKey,
    },
    /// Creates an object under its name.
    Create {
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
    /// Creates or syncs an object in the staging directory.
    Stage {
        /// The intent.
        marker: IntentMarker,
    },
    /// Gives a staged object its name.
    PublishStaged {
        /// The intent.
        marker: IntentMarker,
        /// The object.
        key: FileKey,
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
    /// Clears a marker.
    ClearMarker {
        /// The object.
        key: FileKey,
        /// The intent.
        marker: IntentMarker,
    },
    /// Removes what an intent has staged.
    Discard {
        /// The intent.
        marker: IntentMarker,
    },
    /// Renames an object.
    Rename {
        /// The object.
        key: FileKey,
        /// The directory and the name it had.
        from: (FileKey, String),
        /// The directory and the name it gets.
        to: (FileKey, String),
    },
    /// Adds a hard link to an object.
    Link {
        /// The object.
        key: FileKey,
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
    /// Removes a name.
    Remove {
        /// The object.
        key: FileKey,
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
}

impl StorageOperation {
    /// True if the operation changes something that others can see.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            StorageOperation::Lookup
                | StorageOperation::Probe
                | StorageOperation::Open { .. }
                | StorageOperation::Read { .. }
        )
    }

    /// The files and directories that the operation names.
    pub(super) fn objects(&self) -> Vec<FileKey> {
        match self {
            StorageOperation::Lookup
            | StorageOperation::Probe
            | StorageOperation::Stage { .. }
            | StorageOperation::Discard { .. } => Vec::new(),
            StorageOperation::Open { key }
            | StorageOperation::Read { key, .. }
            | StorageOperation::Write { key, .. }
            | StorageOperation::Resize { key, .. }
            | StorageOperation::Overwrite { key, .. }
            | StorageOperation::SetMetadata { key }
            | StorageOperation::Sync { key }
            | StorageOperation::ClearMarker { key, .. } => vec![*key],
            StorageOperation::SyncDir { dir } | StorageOperation::Create { dir, .. } => vec![*dir],
            StorageOperation::PublishStaged { key, dir, .. }
            | StorageOperation::Link { key, dir, .. }
            | StorageOperation::Remove { key, dir, .. } => vec![*key, *dir],
            StorageOperation::Rename { key, from, to } => vec![*key, from.0, to.0],
        }
    }
}

/// An operation in flight.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubmittedOperation {
    /// Number of the operation, in the order of submission.
    pub number: u64,
    /// The issuer of the operation.
    pub issuer: IoIssuer,
    /// Kind and parameters of the operation.
    pub operation: StorageOperation,
}

/// Reason why the storage did not apply an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DropReason {
    /// The incarnation of the issuer was fenced.
    Fenced,
    /// The storage lost power meanwhile.
    PowerCut,
    /// The environment injected an error.
    Fault,
}

/// The step that applies an operation. It is to be called once.
pub type ApplyFn = Box<dyn FnOnce() + Send>;

/// The environment of the storage.
pub trait StorageEnvironment: Send + Sync {
    /// The storage's clock.
    fn now(&self) -> FileTime;

    /// Takes an operation. `apply` is called once, even if the returned future is dropped. The
    /// future is ready when the result has reached the issuer. If `apply` is never called, the
    /// operation is lost, and its issuer gets [`VfsError::Unavailable`].
    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()>;

    /// Called when an operation is about to be applied. If an error is returned, the operation fails without effect.
    fn fault(&self, _operation: &SubmittedOperation) -> Option<VfsError> {
        None
    }

    /// Called when an operation has recalled objects from the caches of other hosts. Real storage replies only after
    /// those hosts have replied or are evicted.
    fn recalled(&self, _operation: &SubmittedOperation, _hosts: BTreeSet<NodeId>) {}

    /// Called once the future of [`submit`](StorageEnvironment::submit) is ready. If true, the result does not reach
    /// the issuer, which gets [`VfsError::Unavailable`] although the operation may have been applied.
    fn loses_reply(&self, _operation: &SubmittedOperation) -> bool {
        false
    }
}

/// Is notified of every operation when it is applied, in the order of application.
pub trait StorageObserver: Send + Sync {
    /// Called after an operation was applied. `result` is an error if the storage refused the
    /// operation by its own rules.
    fn applied(&self, operation: &SubmittedOperation, result: Result<(), &VfsError>, at: FileTime);

    /// Called when an operation was not applied.
    fn dropped(&self, operation: &SubmittedOperation, reason: DropReason, at: FileTime);
}

/// An environment without latency: every operation is applied at once. Its clock advances with each call.
#[derive(Debug)]
pub struct ImmediateEnvironment {
    ticks: AtomicU64,
}

impl Default for ImmediateEnvironment {
    fn default() -> ImmediateEnvironment {
        // Some day in 2026.
        ImmediateEnvironment { ticks: AtomicU64::new(134_000_000_000_000_000) }
    }
}

impl StorageEnvironment for ImmediateEnvironment {
    fn now(&self) -> FileTime {
        FileTime(self.ticks.fetch_add(1, Ordering::Relaxed))
    }

    fn submit(&self, _operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        apply();
        Box::pin(std::future::ready(()))
    }
}

impl fmt::Debug for dyn StorageEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("World")
    }
}

/// Observers in the order in which they were added.
#[derive(Default)]
pub(super) struct StorageObservers(pub(super) Vec<Arc<dyn StorageObserver>>);

impl fmt::Debug for StorageObservers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} observers", self.0.len())
    }
}
