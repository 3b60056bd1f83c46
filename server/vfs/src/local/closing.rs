//! Descriptors that outlive a job of the blocking pool, and how they are closed.
//!
//! `close` waits for the storage: FUSE and NFS flush the file, and the last close of a deleted file frees its space. Any
//! task may drop the last reference to a descriptor, so dropping only hands it over to a thread that may block.
//!
//! Each file system has threads of its own for that. A close therefore waits neither for the volume's other calls nor for
//! another file system that is mounted below the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Weak};

use parking_lot::{Condvar, Mutex};
use rustix::fs::Statx;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::journal::{DeviceNumber, device_of};
use super::pool::spawn_storage_job;
use super::thread_role;
use crate::VfsResult;

/// Maximum number of descriptors of one file system that are closed at the same time.
const THREADS_MAX: usize = 64;
/// Number of pending closes above which new opens wait, so that descriptors do not run out.
const BACKLOG_MAX: usize = 2 * THREADS_MAX;

/// Prefixes of the names that NFS and libfuse give a file that is removed while it is open.
const TEMPORARY_NAMES: [&str; 2] = [".nfs", ".fuse_hidden"];

/// The close queues of a volume, one for each file system on which it has descriptors.
#[derive(Debug, Default)]
pub(super) struct CloseQueues(Mutex<BTreeMap<DeviceNumber, Weak<CloseQueue>>>);

#[derive(Debug)]
struct CloseQueue {
    threads: Arc<Semaphore>,
    tickets: Mutex<CloseTickets>,
    close_finished: Condvar,
}

/// Closes are numbered in the order in which they were requested.
#[derive(Debug, Default)]
struct CloseTickets {
    next: u64,
    pending: BTreeSet<u64>,
}

/// A descriptor that may be dropped on any thread.
#[derive(Debug)]
pub(super) struct StorageFd {
    /// `None` only while the value is being dropped.
    fd: Option<OwnedFd>,
    queue: Arc<CloseQueue>,
}

/// A descriptor in a queue. Dropping this value closes it.
struct PendingClose {
    fd: Option<OwnedFd>,
    ticket: u64,
    queue: Arc<CloseQueue>,
}

impl CloseQueues {
    /// Takes over a descriptor of the file system that contains the object with this stat data.
    pub(super) fn adopt(&self, fd: OwnedFd, statx: &Statx) -> StorageFd {
        let mut queues = self.0.lock();
        let device = device_of(statx);
        let queue = queues.get(&device).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(CloseQueue {
                threads: Arc::new(Semaphore::new(THREADS_MAX)),
                tickets: Mutex::default(),
                close_finished: Condvar::new(),
            });
            queues.retain(|_, queue| queue.strong_count() > 0);
            queues.insert(device, Arc::downgrade(&queue));
            queue
        });
        StorageFd { fd: Some(fd), queue }
    }

    /// Blocks until all descriptors are closed that were dropped on the file system of `dir` before this call. Until
    /// then, a removed file may have a temporary name, which keeps its directory from being empty.
    pub(super) fn wait_for_closes(&self, dir: BorrowedFd<'_>) -> VfsResult<()> {
        let statx = FsObject::Handle(dir).statx().map_err(os_error("statx"))?;
        self.wait_if_more_than(0, &statx);
        Ok(())
    }

    /// Blocks if the file system of the object with this stat data has more than [`BACKLOG_MAX`] pending closes.
    pub(super) fn wait_if_backlogged(&self, statx: &Statx) {
        self.wait_if_more_than(BACKLOG_MAX, statx);
    }

    fn wait_if_more_than(&self, backlog: usize, statx: &Statx) {
        let Some(queue) = self.0.lock().get(&device_of(statx)).and_then(Weak::upgrade) else {
            return;
        };
        let mut tickets = queue.tickets.lock();
        let first_later_ticket = tickets.next;
        if tickets.pending.len() > backlog {
            while tickets.pending.first().is_some_and(|oldest| *oldest < first_later_ticket) {
                queue.close_finished.wait(&mut tickets);
            }
        }
    }
}

/// True for a name that may disappear when a file is closed.
pub(super) fn is_temporary_name(name: &str) -> bool {
    TEMPORARY_NAMES.iter().any(|prefix| name.starts_with(prefix))
}

impl StorageFd {
    /// Takes over another descriptor of the same file system.
    pub(super) fn adopt_sibling(&self, fd: OwnedFd) -> StorageFd {
        StorageFd { fd: Some(fd), queue: Arc::clone(&self.queue) }
    }

    /// Closes the descriptor on this thread. Only for the `Drop` of its owner, which knows that this cannot block.
    pub(super) fn close_on_this_thread(&mut self) {
        self.fd = None;
    }
}

impl AsFd for StorageFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_ref().expect("the descriptor is open until it is dropped").as_fd()
    }
}

impl Drop for StorageFd {
    fn drop(&mut self) {
        let Some(fd) = self.fd.take() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        if thread_role::is_in_storage_job() {
            return;
        }
        let close = PendingClose::new(fd, &self.queue);
        runtime.spawn(async move {
            // The semaphore is never closed.
            let thread = Arc::clone(&close.queue.threads).acquire_owned().await.ok();
            // The job is not awaited, so that its end wakes no thread. A runtime that ends drops it, and so closes the
            // descriptor, too.
            spawn_storage_job(thread, move || drop(close));
        });
    }
}

impl PendingClose {
    fn new(fd: OwnedFd, queue: &Arc<CloseQueue>) -> PendingClose {
        let mut tickets = queue.tickets.lock();
        let ticket = tickets.next;
        tickets.next += 1;
        tickets.pending.insert(ticket);
        PendingClose { fd: Some(fd), ticket, queue: Arc::clone(queue) }
    }
}

impl Drop for PendingClose {
    fn drop(&mut self) {
        drop(self.fd.take());
        self.queue.tickets.lock().pending.remove(&self.ticket);
        self.queue.close_finished.notify_all();
    }
}

/// Descriptors with a lock that a background task holds between jobs. The lock must be free when the drop returns,
/// because another node may take it next. The runtime moves the thread's other tasks away meanwhile.
#[derive(Debug)]
pub(super) struct LockedFds(pub(super) Vec<OwnedFd>);

impl Drop for LockedFds {
    fn drop(&mut self) {
        thread_role::debug_assert_may_call_storage();
        #[cfg(not(madsim))]
        if Handle::try_current().is_ok_and(|runtime| {
            runtime.runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread
        }) {
            tokio::task::block_in_place(|| self.0.clear());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::os::unix::net::UnixStream;

    use super::super::pool::run_blocking;
    use super::*;

    #[tokio::test]
    async fn a_dropped_descriptor_is_closed_by_another_thread_and_can_be_awaited() {
        let queues = Arc::new(CloseQueues::default());
        let (dropped, mut peer) = UnixStream::pair().unwrap();
        peer.set_nonblocking(true).unwrap();
        let statx = FsObject::Open(dropped.as_fd()).statx().unwrap();
        drop(queues.adopt(dropped.into(), &statx));
        assert_eq!(peer.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        let waiting = Arc::clone(&queues);
        let wait = move || waiting.wait_for_closes(peer.as_fd());
        assert_eq!(run_blocking(None, wait).await, Ok(()));
        let queue = queues.0.lock().get(&device_of(&statx)).and_then(Weak::upgrade);
        assert!(queue.is_none_or(|queue| queue.tickets.lock().pending.is_empty()));
    }
}
