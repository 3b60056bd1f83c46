//! Threads for calls that may block, separate from those that serve clients.
//!
//! Each volume has a limited number of threads, and fewer for syncs, which may take seconds. Slow storage therefore
//! does not delay other volumes, and writes never wait behind a queue of syncs alone.
//!
//! No thread waits for the lock of a file, because any process of the host can hold that lock indefinitely.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::mount_monitor::MountMonitor;
use super::{thread_role, work_counts};
use crate::{LockHolder, LockHolderSource, VfsError, VfsResult};

/// Limit for the blocking threads of a runtime that calls the storage. Volumes limit their own calls and closes to a few
/// hundred each, so those that hang leave threads for the others, for logons and for administrators.
pub const BLOCKING_THREADS_MAX: usize = 1 << 14;

/// Maximum number of calls of one volume that run at the same time.
const CALLS_MAX: usize = 256;
/// Maximum number of syncs of one volume that run at the same time.
const SYNCS_MAX: usize = 64;
/// Maximum number of further calls of one volume, which end the waits of others.
const RESERVED_CALLS_MAX: usize = 16;

/// How long an operation tries to take the lock of a file while no node is lost. Nodes hold the
/// lock for the time of a write or a sync.
const FILE_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Initial and maximum backoff between two attempts to take a lock.
const LOCK_RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(32)];
/// Maximum backoff while a lost node may hold the lock.
const LOST_HOLDER_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Job and result are boxed, so that the runtime's task code is compiled once instead of once for each caller.
type BlockingJob = Box<dyn FnOnce() -> JobResult + Send>;
type JobResult = VfsResult<Box<dyn Any + Send>>;

/// The threads of one volume.
#[derive(Debug)]
pub(super) struct BlockingPool {
    calls: Arc<Semaphore>,
    syncs: Arc<Semaphore>,
    reserved_calls: Arc<Semaphore>,
    pub(super) lock_timeout: Duration,
    lock_holder_source: OnceLock<Arc<dyn LockHolderSource>>,
    /// Guards every job, once the volume is open.
    pub(super) mount: OnceLock<Arc<MountMonitor>>,
}

/// The right to run one job.
pub(super) struct ThreadReservation(Option<OwnedSemaphorePermit>);

impl ThreadReservation {
    /// Starts a job without a result, whose end wakes no thread. The mount monitor does not guard it.
    pub(super) fn spawn(self, work: impl FnOnce() + Send + 'static) {
        spawn_storage_job(self.0, work);
    }
}

impl Default for BlockingPool {
    fn default() -> BlockingPool {
        BlockingPool {
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            syncs: Arc::new(Semaphore::new(SYNCS_MAX)),
            reserved_calls: Arc::new(Semaphore::new(RESERVED_CALLS_MAX)),
            lock_timeout: FILE_LOCK_TIMEOUT,
            lock_holder_source: OnceLock::new(),
            mount: OnceLock::new(),
        }
    }
}

impl BlockingPool {
    /// Runs `work` on a thread that may block. Once started, the work runs to completion, even if the caller stops
    /// waiting.
    pub(super) async fn run<T, F>(&self, work: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce() -> VfsResult<T> + Send + 'static,
    {
        let result = self.run_job(&self.calls, Box::new(|| Ok(Box::new(work()?)))).await?;
        Ok(*result.downcast().expect("the job has boxed a T"))
    }

    /// Like [`Self::run`], for work that other calls wait for. It gets a thread even if they occupy all others.
    pub(super) async fn run_reserved<F>(&self, work: F) -> VfsResult<()>
    where
        F: FnOnce() -> VfsResult<()> + Send + 'static,
    {
        let job = || work().map(|()| Box::new(()) as _);
        self.run_job(&self.reserved_calls, Box::new(job)).await.map(drop)
    }

    /// Runs read-only work that does not block, on this thread. `None` if it has to be repeated by [`Self::run`].
    pub(super) fn attempt<T>(&self, work: impl FnOnce() -> Option<T>) -> Option<T> {
        match self.mount.get() {
            Some(mount) => mount.guard_attempt(work),
            None => work(),
        }
    }

    /// False once the mount was found dead.
    pub(super) fn is_mount_alive(&self) -> bool {
        self.mount.get().is_none_or(|mount| !mount.is_dead())
    }

    /// Waits until one of the volume's threads is free.
    pub(super) async fn reserve_thread(&self) -> ThreadReservation {
        // The semaphore is never closed.
        ThreadReservation(Arc::clone(&self.calls).acquire_owned().await.ok())
    }

    async fn run_job(&self, threads: &Arc<Semaphore>, work: BlockingJob) -> JobResult {
        // The semaphore is never closed.
        let permit = Arc::clone(threads).acquire_owned().await.ok();
        let mount = self.mount.get().cloned();
        let guarded = move || match mount {
            Some(mount) => mount.guard(work),
            None => work(),
        };
        run_blocking(permit, guarded).await
    }

    /// Sets the source that operations query for the holder of a file's lock. Only the first call has an effect.
    pub(super) fn set_lock_holder_source(&self, source: Arc<dyn LockHolderSource>) {
        let _ = self.lock_holder_source.set(source);
    }

    /// Runs work that begins by taking the lock of a file. While another process holds the lock
    /// ([`VfsError::Locked`]), the work is tried again. Attempts end after some seconds, but not
    /// while a lost node may hold the lock.
    pub(super) async fn run_locking<T, F>(&self, work: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: Fn() -> VfsResult<T> + Send + Sync + 'static,
    {
        let work = Arc::new(work);
        let started_at = Instant::now();
        let mut deadline = started_at + self.lock_timeout;
        let [mut delay, delay_max] = LOCK_RETRY_DELAYS;
        loop {
            let attempt = Arc::clone(&work);
            match self.run(move || attempt()).await {
                Err(VfsError::Locked) => {}
                result => return result,
            }
            let holder =
                self.lock_holder_source.get().map(|source| source.holder(started_at.elapsed()));
            match holder.unwrap_or(LockHolder::Alive) {
                // The timeout restarts, so that all waiting operations get their turn after the lost node's lock is
                // released.
                LockHolder::Lost => {
                    sleep(LOST_HOLDER_RETRY_DELAY.min(10 * delay)).await;
                    deadline = Instant::now() + self.lock_timeout;
                }
                LockHolder::Alive if Instant::now() < deadline => sleep(delay).await,
                LockHolder::Alive | LockHolder::Unknown => return Err(VfsError::Locked),
            }
            delay = (2 * delay).min(delay_max);
        }
    }

    /// The right to sync within a job that is running already. None while the volume has as many syncs as it may.
    pub(super) fn try_reserve_sync(&self) -> Option<SemaphorePermit<'_>> {
        self.syncs.try_acquire().ok()
    }

    /// Runs a sync on a thread that may block.
    pub(super) async fn sync<F>(&self, work: F) -> VfsResult<()>
    where
        F: FnOnce() -> VfsResult<()> + Send + 'static,
    {
        let permit = Arc::clone(&self.syncs).acquire_owned().await.ok();
        self.run(move || {
            let _permit = permit;
            work()
        })
        .await
    }
}

/// Runs work on a thread that may block. `permit` is held until the work has ended.
pub(super) async fn run_blocking<T, F>(
    permit: Option<OwnedSemaphorePermit>,
    work: F,
) -> VfsResult<T>
where
    T: Send + 'static,
    F: FnOnce() -> VfsResult<T> + Send + 'static,
{
    // The job panicked, or the runtime is shutting down.
    spawn_storage_job(permit, work).await.unwrap_or(Err(VfsError::Unavailable))
}

/// Like [`run_blocking`], but the work begins at once, and need not be awaited.
#[cfg_attr(madsim, allow(deprecated))]
pub(super) fn spawn_storage_job<T: Send + 'static>(
    permit: Option<OwnedSemaphorePermit>,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    work_counts::count_job();
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        thread_role::run_storage_job(work)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn hanging_syncs_do_not_block_other_storage_calls() {
        let pool = Arc::new(BlockingPool::default());
        let (end, ended) = mpsc::channel::<()>();
        let ended = Arc::new(parking_lot::Mutex::new(ended));
        let syncs: Vec<_> = (0..2 * CALLS_MAX)
            .map(|_| {
                let pool = Arc::clone(&pool);
                let ended = Arc::clone(&ended);
                let hang = move || {
                    // An error once the other end is dropped.
                    let _ = ended.lock().recv();
                    Ok(())
                };
                tokio::spawn(async move { pool.sync(hang).await })
            })
            .collect();
        tokio::task::yield_now().await;
        assert_eq!(pool.run(|| Ok(1)).await, Ok(1));
        drop(end);
        for sync in syncs {
            assert_eq!(sync.await.expect("a task"), Ok(()));
        }
    }

    #[tokio::test]
    async fn reserved_work_runs_while_all_other_threads_are_busy() {
        let pool = BlockingPool::default();
        let _busy = pool.calls.acquire_many(CALLS_MAX as u32).await.unwrap();
        assert_eq!(pool.run_reserved(|| Ok(())).await, Ok(()));
    }

    #[tokio::test]
    async fn a_file_lock_is_retried_up_to_a_limit() {
        let mut pool = BlockingPool::default();
        let tries = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&tries);
        let third = move || match counted.fetch_add(1, Ordering::Relaxed) {
            2 => Ok(()),
            _ => Err(VfsError::Locked),
        };
        assert_eq!(pool.run_locking(third.clone()).await, Ok(()));
        assert_eq!(tries.load(Ordering::Relaxed), 3);
        pool.lock_timeout = Duration::ZERO;
        assert_eq!(pool.run_locking(third).await, Err(VfsError::Locked));
        assert_eq!(tries.load(Ordering::Relaxed), 4);
    }

    /// Reports a lost node as the holder for this duration, and then the other holder.
    #[derive(Debug)]
    struct TemporarilyLostHolder(Duration, LockHolder);

    impl LockHolderSource for TemporarilyLostHolder {
        fn holder(&self, waited: Duration) -> LockHolder {
            if waited < self.0 { LockHolder::Lost } else { self.1 }
        }
    }

    #[tokio::test]
    async fn the_file_lock_of_a_lost_node_is_awaited_longer() {
        let lost = Duration::from_millis(60);
        let lock_timeout = Duration::from_millis(20);
        for (then, waits) in [(LockHolder::Alive, lost + lock_timeout), (LockHolder::Unknown, lost)]
        {
            let pool = BlockingPool { lock_timeout, ..BlockingPool::default() };
            pool.set_lock_holder_source(Arc::new(TemporarilyLostHolder(lost, then)));
            let started_at = Instant::now();
            let refused: VfsResult<()> = pool.run_locking(|| Err(VfsError::Locked)).await;
            assert_eq!(refused, Err(VfsError::Locked));
            assert!(started_at.elapsed() >= waits, "{then:?}: {:?}", started_at.elapsed());
        }
    }
}
