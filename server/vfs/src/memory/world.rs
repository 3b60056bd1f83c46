//! The environment of the storage: latency, clock and observers.
//!
//! An operation is passed to the [`World`] with the step that applies it. The world decides when to
//! run that step, perhaps after the issuer is gone. Such late operations are the danger of shared
//! storage, and the simulator exists to test them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_proto::types::{FileKey, FileTime, NodeId};

use crate::{IntentMark, Issuer, VfsError};

/// Kind and parameters of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Reads names or metadata.
    Look,
    /// Tests whether the storage answers.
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
    /// Makes an object under its name.
    Create {
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
    /// Makes an object in the staging folder.
    Stage {
        /// The intent.
        mark: IntentMark,
    },
    /// Gives a staged object its name.
    PutInPlace {
        /// The intent.
        mark: IntentMark,
        /// The object.
        key: FileKey,
        /// The directory.
        dir: FileKey,
        /// The name.
        name: String,
    },
    /// Clears a mark.
    ClearMark {
        /// The object.
        key: FileKey,
        /// The intent.
        mark: IntentMark,
    },
    /// Removes what an intent has staged.
    Discard {
        /// The intent.
        mark: IntentMark,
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
    /// Gives an object a further name.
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

impl Operation {
    /// True if the operation changes something that others can see.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            Operation::Look | Operation::Probe | Operation::Open { .. } | Operation::Read { .. }
        )
    }

    /// The files and directories that the operation names.
    pub(super) fn objects(&self) -> Vec<FileKey> {
        match self {
            Operation::Look
            | Operation::Probe
            | Operation::Stage { .. }
            | Operation::Discard { .. } => Vec::new(),
            Operation::Open { key }
            | Operation::Read { key, .. }
            | Operation::Write { key, .. }
            | Operation::Resize { key, .. }
            | Operation::Overwrite { key, .. }
            | Operation::SetMetadata { key }
            | Operation::Sync { key }
            | Operation::ClearMark { key, .. } => vec![*key],
            Operation::SyncDir { dir } | Operation::Create { dir, .. } => vec![*dir],
            Operation::PutInPlace { key, dir, .. }
            | Operation::Link { key, dir, .. }
            | Operation::Remove { key, dir, .. } => vec![*key, *dir],
            Operation::Rename { key, from, to } => vec![*key, from.0, to.0],
        }
    }
}

/// An operation on its way to the storage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Submitted {
    /// Number of the operation, in the order of submission.
    pub number: u64,
    /// The issuer of the operation.
    pub by: Issuer,
    /// Kind and parameters of the operation.
    pub operation: Operation,
}

/// Reason why the storage did not apply an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dropped {
    /// The incarnation of the issuer was fenced.
    Fenced,
    /// The storage lost power meanwhile.
    PowerCut,
    /// The world injected an error.
    Fault,
}

/// The step that applies an operation. It is to be called once.
pub type Apply = Box<dyn FnOnce() + Send>;

/// The environment of the storage.
pub trait World: Send + Sync {
    /// The storage's clock.
    fn now(&self) -> FileTime;

    /// Takes an operation. `apply` is called once, even if the returned future is dropped. The
    /// future is ready when the result has reached the issuer. If `apply` is never called, the
    /// operation is lost, and its issuer gets [`VfsError::Unavailable`].
    fn submit(&self, operation: &Submitted, apply: Apply) -> BoxFuture<'static, ()>;

    /// Called when an operation is about to be applied. If an error is returned, the operation fails without effect.
    fn fault(&self, _operation: &Submitted) -> Option<VfsError> {
        None
    }

    /// Called when an operation has recalled objects from the caches of other hosts. Real storage answers only after those
    /// hosts have, or are evicted.
    fn recalled(&self, _operation: &Submitted, _hosts: BTreeSet<NodeId>) {}

    /// Called once the future of [`submit`](World::submit) is ready. If true, the result does not reach the issuer,
    /// which gets [`VfsError::Unavailable`] although the operation may have been applied.
    fn loses_answer(&self, _operation: &Submitted) -> bool {
        false
    }
}

/// Is notified of every operation when it is applied, in the order of application.
pub trait Observer: Send + Sync {
    /// Called after an operation was applied. `result` is an error if the storage refused the
    /// operation by its own rules.
    fn applied(&self, operation: &Submitted, result: Result<(), &VfsError>, at: FileTime);

    /// Called when an operation was not applied.
    fn dropped(&self, operation: &Submitted, why: Dropped, at: FileTime);
}

/// A world without latency: every operation is applied at once. Its clock advances with each call.
#[derive(Debug)]
pub struct Immediate {
    ticks: AtomicU64,
}

impl Default for Immediate {
    fn default() -> Immediate {
        // Some day in 2026.
        Immediate { ticks: AtomicU64::new(134_000_000_000_000_000) }
    }
}

impl World for Immediate {
    fn now(&self) -> FileTime {
        FileTime(self.ticks.fetch_add(1, Ordering::Relaxed))
    }

    fn submit(&self, _operation: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        apply();
        Box::pin(std::future::ready(()))
    }
}

impl fmt::Debug for dyn World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("World")
    }
}

/// Observers in the order in which they were added.
#[derive(Default)]
pub(super) struct Observers(pub(super) Vec<Arc<dyn Observer>>);

impl fmt::Debug for Observers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} observers", self.0.len())
    }
}
