//! Threads that serve the connections of clients, one for each CPU.
//!
//! A connection stays on its thread, which waits for its socket itself. The threads of the node's
//! other tasks share their work and their sockets: they wake each other for most events, which
//! takes longer than a short request.
//!
//! Requests that transfer much data leave the thread, because several of one connection are signed
//! or encrypted at once. Their threads have a lower priority, so that a large copy does not starve a database.

use std::future::Future;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_vfs::local::{BLOCKING_THREADS_MAX, mark_connection_thread};
use rustix::process::{getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::{debug, warn};

use super::recovery_pacing;

/// Every second task is one that another thread has woken: a request whose commit or storage call has ended. With tokio's
/// default of one in 31, such requests starve while thousands of sockets are ready.
const GLOBAL_QUEUE_INTERVAL: u32 = 2;
/// Beside a busy thread of normal priority, a thread for transfers still gets a tenth of a CPU.
const TRANSFER_NICE_INCREMENT: i32 = 10;

static THREADS: OnceLock<Vec<ClientThread>> = OnceLock::new();
/// The threads for large transfers.
static TRANSFER_RUNTIME: OnceLock<Option<Runtime>> = OnceLock::new();

struct ClientThread {
    runtime: Handle,
    connections: AtomicUsize,
}

/// Spawns the task of a connection on the thread that has the fewest.
pub(super) fn spawn<F>(serve: F) -> io::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let threads = match THREADS.get() {
        Some(threads) => threads,
        None => {
            let threads = start()?;
            THREADS.get_or_init(|| threads)
        }
    };
    let connections = |thread: &&ClientThread| thread.connections.load(Ordering::Relaxed);
    let thread = threads.iter().min_by_key(connections).ok_or(io::ErrorKind::NotFound)?;
    let guard = ConnectionCountGuard::new(&thread.connections);
    thread.runtime.spawn(async move {
        let _guard = guard;
        serve.await;
    });
    Ok(())
}

/// Lets a connection that logs on or reconnects wait for its turn, if the node has many.
pub(super) async fn pace_recovery() {
    let threads = THREADS.get().into_iter().flatten();
    let connections: usize = threads.map(|thread| thread.connections.load(Ordering::Relaxed)).sum();
    if connections >= recovery_pacing::PACED_CONNECTIONS_MIN {
        recovery_pacing::wait_for_turn().await;
    }
}

/// Spawns a request that transfers much data.
pub(super) fn spawn_transfer<F>(request: F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let log = |error: &_| warn!(%error, "cannot start threads for transfers");
    let start = || start_transfer_runtime().inspect_err(log).ok();
    match TRANSFER_RUNTIME.get_or_init(start) {
        Some(threads) => drop(threads.spawn(request)),
        None => drop(tokio::spawn(request)),
    }
}

fn start_transfer_runtime() -> io::Result<Runtime> {
    // On Linux, each thread has a priority of its own, and inherits that of the thread that has started it.
    let niceness = getpriority_process(None)? + TRANSFER_NICE_INCREMENT;
    Builder::new_multi_thread()
        .enable_all()
        .thread_name("transfers")
        .on_thread_start(move || {
            mark_connection_thread();
            if let Err(errno) = setpriority_process(None, niceness) {
                debug!(%errno, "cannot lower the priority of a thread for transfers");
            }
        })
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .build()
}

fn start() -> io::Result<Vec<ClientThread>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    (0..threads).map(|_| ClientThread::start()).collect()
}

impl ClientThread {
    fn start() -> io::Result<ClientThread> {
        let runtime = Builder::new_current_thread()
            .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("clients".to_owned()).spawn(move || {
            mark_connection_thread();
            runtime.spawn(recovery_pacing::pace_this_thread());
            runtime.block_on(std::future::pending::<()>());
        })?;
        Ok(ClientThread { runtime: handle, connections: AtomicUsize::new(0) })
    }
}

/// Counts a connection until it is dropped.
struct ConnectionCountGuard(&'static AtomicUsize);

impl ConnectionCountGuard {
    fn new(connections: &'static AtomicUsize) -> ConnectionCountGuard {
        connections.fetch_add(1, Ordering::Relaxed);
        ConnectionCountGuard(connections)
    }
}

impl Drop for ConnectionCountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_and_their_storage_calls_have_a_lower_priority() {
        const NICENESS_MAX: i32 = 19;
        let niceness = || getpriority_process(None).unwrap();
        let expected = (niceness() + TRANSFER_NICE_INCREMENT).min(NICENESS_MAX);
        let runtime = start_transfer_runtime().unwrap();
        let transfer = runtime.spawn(async move {
            [niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()]
        });
        assert_eq!(runtime.block_on(transfer).unwrap(), [expected; 2]);
    }
}
