//! Locks that keep nodes from changing a file at the same time, and the processes that may hold them.

use std::any::Any;
use std::fmt;
use std::time::Duration;

/// A lock that is released when this value is dropped.
pub type StorageLock = Box<dyn Any + Send + Sync>;

/// The sort of process that may hold the lock of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockHolder {
    /// A live process: a node during one operation, or another program of a host.
    Alive,
    /// A node that was lost. The storage keeps its locks until the node is fenced, or for some time after that.
    Lost,
    /// Unknown. This node may not use the storage now.
    Unknown,
}

/// Finds out which sort of process may hold a lock for which an operation waits.
pub trait LockHolderSource: Send + Sync + fmt::Debug {
    /// `waited` is the time that the operation has waited so far.
    fn holder(&self, waited: Duration) -> LockHolder;
}
