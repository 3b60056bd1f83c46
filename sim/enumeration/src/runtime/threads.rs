//! Runs the blocking code of the mount helper as tasks, each on a stack of its own.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::ptr::NonNull;
use std::task::{Context, Poll, Waker};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

const STACK_BYTES: usize = 512 << 10;

/// The yielder of a coroutine, and the waker of its task.
type Running = (NonNull<Yielder<Waker, ()>>, Waker);

thread_local! {
    /// Mapping a stack takes longer than most calls.
    static FREE_STACKS: RefCell<Vec<DefaultStack>> = RefCell::default();
    /// Set only while a coroutine runs.
    static RUNNING: Cell<Option<Running>> = const { Cell::new(None) };
}

/// Runs `work`, which may call [`block_on`]. Dropping the future unwinds the stack of `work`.
pub async fn run_blocking<T: 'static>(work: impl FnOnce() -> T + 'static) -> T {
    let stack = FREE_STACKS.with_borrow_mut(Vec::pop);
    let stack =
        stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("memory for a stack"));
    let mut coroutine = Coroutine::with_stack(stack, |yielder: &Yielder<Waker, ()>, waker| {
        RUNNING.set(Some((NonNull::from(yielder), waker)));
        let _clear = ClearRunning;
        work()
    });
    let result = poll_fn(|context| match coroutine.resume(context.waker().clone()) {
        CoroutineResult::Yield(()) => Poll::Pending,
        CoroutineResult::Return(result) => Poll::Ready(result),
    })
    .await;
    FREE_STACKS.with_borrow_mut(|stacks| stacks.push(coroutine.into_stack()));
    result
}

/// Keeps the yielder of a coroutine that has returned or panicked from being used.
struct ClearRunning;

impl Drop for ClearRunning {
    fn drop(&mut self) {
        RUNNING.take();
    }
}

/// Suspends the caller, which runs inside [`run_blocking`], until `future` is ready.
#[expect(unsafe_code, reason = "the product's call stack cannot pass the yielder down")]
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (yielder, mut waker) = RUNNING.take().expect("only a thread of the helper blocks");
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            RUNNING.set(Some((yielder, waker)));
            return result;
        }
        // SAFETY: `RUNNING` is emptied before a coroutine suspends or ends. So this is the yielder of the running
        // coroutine, and lives on its stack below this call.
        waker = unsafe { yielder.as_ref() }.suspend(());
    }
}
