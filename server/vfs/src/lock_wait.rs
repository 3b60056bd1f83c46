//! File locks that keep nodes from changing a file concurrently, and the kinds of process that may hold them.

use std::any::Any;
use std::fmt;
use std::time::Duration;

/// A lock that is released when this value is dropped.
pub type StorageLock = Box<dyn Any + Send + Sync>;

/// The kind of process that may hold the lock of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockHolder {
    /// A live process: a node during one operation, or another program of a host.
    Alive,
    /// A node that was lost. The storage keeps its locks until the node is fenced, or for some time after that.
    Lost,
    /// The holder cannot be determined, because this node may not use the storage at present.
    Unknown,
}

/// Determines which kind of process may hold a lock for which an operation waits.
pub trait LockHolderSource: Send + Sync + fmt::Debug {
    /// `waited` is the time that the operation has waited so far.
    fn holder(&self, waited: Duration) -> LockHolder;
}
