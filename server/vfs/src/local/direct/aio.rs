//! Linux AIO: submits direct reads and writes, and returns their results to the thread that has requested them.
//!
//! The end of a process is a proof of fencing. The kernel waits for the AIO requests of a process before it frees the
//! process's memory, whereas those of io_uring can outlive the process.
//!
//! Invariant: a request stays in [`AioContext::in_flight`], with its memory, until the kernel has returned its result or
//! the context is destroyed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::{Arc, Once};

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};
use slab::Slab;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinHandle;
use tracing::warn;
use vmm_sys_util::aio::{
    IOCB_CMD_PREAD, IOCB_CMD_PWRITE, IOCB_FLAG_RESFD, IoContext, IoControlBlock, IoEvent,
};

use super::DirectFd;
use super::range_lock::RangeGuard;
use crate::local::io_buffers::IoBuffer;
use crate::local::journal::DeviceNumber;

/// Maximum number of requests that one thread has in flight on one file system.
const DEPTH_MAX: usize = 128;

thread_local! {
    /// Each file system has a context of its own, so that one that hangs does not use up the depth of the others. `None`
    /// if the kernel has refused the context.
    static CONTEXTS: RefCell<BTreeMap<DeviceNumber, Option<RunningContext>>> =
        const { RefCell::new(BTreeMap::new()) };
}

struct RunningContext {
    context: Arc<AioContext>,
    /// Ends only with its runtime.
    reaper: JoinHandle<()>,
}

pub(super) enum AioOperation {
    /// Reads so many bytes.
    Read(usize),
    Write(Bytes),
}

/// A request that may be submitted.
pub(super) struct AioRequest {
    context: Arc<AioContext>,
    offset: u64,
    operation: AioOperation,
    completion: AioCompletion,
}

/// What a request keeps until its end, even if its caller stops waiting.
struct AioCompletion {
    file: Arc<DirectFd>,
    _range: RangeGuard,
    _depth: OwnedSemaphorePermit,
    result: oneshot::Sender<io::Result<IoBuffer>>,
}

struct InflightRequest {
    buffer: IoBuffer,
    completion: AioCompletion,
}

/// A queue of the kernel for the requests of one thread.
pub(super) struct AioContext {
    /// Declared first, because dropping it waits for all requests, which use the memory in `in_flight`.
    kernel_context: IoContext,
    in_flight: Mutex<Slab<InflightRequest>>,
    free_depth: Arc<Semaphore>,
    /// Becomes readable with each result.
    result_event: OwnedFd,
}

impl AioContext {
    /// The context of this thread for a file system. `None` if the kernel or the container has no AIO.
    pub(super) fn of_this_thread(device: DeviceNumber) -> Option<Arc<AioContext>> {
        CONTEXTS.with_borrow_mut(|contexts| {
            let start = || AioContext::start().inspect_err(log_unavailable).ok();
            let running = contexts.entry(device).or_insert_with(start);
            if running.as_ref()?.reaper.is_finished() {
                *running = start();
            }
            Some(Arc::clone(&running.as_ref()?.context))
        })
    }

    fn start() -> io::Result<RunningContext> {
        let result_event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let watched = result_event.try_clone()?;
        #[expect(unsafe_code, reason = "tokio cannot tell that a type owns its descriptor")]
        // SAFETY: an `OwnedFd` keeps one descriptor open until it is dropped.
        let readiness = unsafe { AsyncFd::register_with_interest(watched, Interest::READABLE) }?;
        let context = Arc::new(AioContext {
            kernel_context: IoContext::new(DEPTH_MAX as u32)?,
            in_flight: Mutex::default(),
            free_depth: Arc::new(Semaphore::new(DEPTH_MAX)),
            result_event,
        });
        let reaper = tokio::spawn(Arc::clone(&context).reap(readiness));
        Ok(RunningContext { context, reaper })
    }

    /// Waits until the context has room for a request. The receiver gets the buffer if all bytes were transferred.
    pub(super) async fn prepare(
        self: Arc<Self>,
        file: Arc<DirectFd>,
        offset: u64,
        operation: AioOperation,
        range: RangeGuard,
    ) -> (AioRequest, oneshot::Receiver<io::Result<IoBuffer>>) {
        let depth = Arc::clone(&self.free_depth).acquire_owned().await;
        let depth = depth.expect("the semaphore is never closed");
        let (result, receiver) = oneshot::channel();
        let completion = AioCompletion { file, _range: range, _depth: depth, result };
        (AioRequest { context: self, offset, operation, completion }, receiver)
    }

    fn register(&self, request: AioRequest) -> IoControlBlock {
        let (opcode, mut buffer) = match &request.operation {
            AioOperation::Read(len) => (IOCB_CMD_PREAD, IoBuffer::aligned(*len)),
            AioOperation::Write(data) => {
                let mut buffer = IoBuffer::aligned(data.len());
                buffer.as_mut_slice().copy_from_slice(data);
                (IOCB_CMD_PWRITE, buffer)
            }
        };
        let memory = buffer.as_mut_slice();
        let control_block = IoControlBlock {
            aio_lio_opcode: opcode as u16,
            aio_fildes: request.completion.file.as_fd().as_raw_fd() as u32,
            aio_buf: memory.as_mut_ptr().expose_provenance() as u64,
            aio_nbytes: memory.len() as u64,
            aio_offset: request.offset as i64,
            aio_flags: IOCB_FLAG_RESFD,
            aio_resfd: self.result_event.as_raw_fd() as u32,
            ..IoControlBlock::default()
        };
        let inflight = InflightRequest { buffer, completion: request.completion };
        IoControlBlock { aio_data: self.in_flight.lock().insert(inflight) as u64, ..control_block }
    }

    fn submit(&self, control_blocks: &mut [IoControlBlock]) {
        let references = Vec::from_iter(control_blocks);
        let mut remaining = &references[..];
        while let Some(first) = remaining.first() {
            // An error concerns the first request alone.
            let count = self.kernel_context.submit(remaining).unwrap_or_else(|error| {
                self.complete(first.aio_data, Err(error));
                1
            });
            remaining = &remaining[count..];
        }
    }

    async fn reap(self: Arc<Self>, readiness: AsyncFd<OwnedFd>) {
        let mut events = vec![IoEvent::default(); DEPTH_MAX];
        // Fails only when the runtime shuts down. The event is never read, because epoll reports each further signal.
        while let Ok(mut ready) = readiness.readable().await {
            ready.clear_ready();
            // With a minimum of no events, the call neither waits nor is interrupted.
            let count = self.kernel_context.get_events(0, &mut events, None);
            for event in &events[..count.expect("the context and the memory are valid")] {
                let transferred = usize::try_from(event.res);
                let error = |_| io::Error::from_raw_os_error(-event.res as i32);
                self.complete(event.data, transferred.map_err(error));
            }
        }
    }

    fn complete(&self, key: u64, transferred: io::Result<usize>) {
        let InflightRequest { buffer, completion } = self.in_flight.lock().remove(key as usize);
        let result = transferred.and_then(|count| match count == buffer.as_ref().len() {
            true => Ok(buffer),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        });
        // The caller may have stopped waiting.
        let _ = completion.result.send(result);
    }
}

/// Passes requests to the kernel, with one system call for all consecutive ones of a context. Blocks while the file system
/// is frozen, the file is locked, or the disk's queue is full.
pub(super) fn submit(requests: Vec<AioRequest>) {
    let mut requests = requests.into_iter().peekable();
    while let Some(context) = requests.peek().map(|first| Arc::clone(&first.context)) {
        let next = || requests.next_if(|request| Arc::ptr_eq(&request.context, &context));
        let control_blocks = std::iter::from_fn(next).map(|request| context.register(request));
        context.submit(&mut Vec::from_iter(control_blocks));
    }
}

fn log_unavailable(error: &io::Error) {
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        warn!(%error, "Linux AIO is not available, so unbuffered reads and writes are slower: \
            raise fs.aio-max-nr, or allow io_setup in the container");
    });
}
