//! A deterministic executor with a virtual clock, whose tasks belong to processes that can be frozen and killed.
//!
//! Each thread of the search has its own executor, and plays one case at a time.

pub mod threads;
pub mod time;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// More polls than this without any passage of time are a busy loop.
const POLLS_PER_INSTANT_MAX: u32 = 100_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process(usize);

struct ProcessState {
    host: Option<usize>,
    /// A process and its whole host can be frozen independently.
    freezes: u32,
    is_killed: bool,
}

struct Task {
    process: Process,
    /// `None` while the task is polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
    is_queued: bool,
}

#[derive(Default)]
struct Executor {
    processes: Vec<ProcessState>,
    /// A slot is never used again, so a late wake-up finds it empty.
    tasks: Vec<Option<Task>>,
    ready: VecDeque<usize>,
    /// Tasks that were woken while their process was frozen.
    postponed: Vec<usize>,
    /// Tasks by the time of their wake-up, and then by the order of their requests.
    timers: BTreeMap<(Duration, u64), usize>,
    timer_count: u64,
    current: Option<(usize, Process)>,
}

thread_local! {
    static EXECUTOR: RefCell<Executor> = RefCell::default();
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

struct TaskWaker(usize);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        EXECUTOR.with_borrow_mut(|executor| executor.enqueue(self.0));
    }
}

impl Executor {
    fn enqueue(&mut self, id: usize) {
        if let Some(Some(task)) = self.tasks.get_mut(id)
            && !std::mem::replace(&mut task.is_queued, true)
        {
            self.ready.push_back(id);
        }
    }

    /// Advances the clock if no task is ready.
    fn next_task(&mut self) -> usize {
        loop {
            let Some(id) = self.ready.pop_front() else {
                let ((time, _), id) = self.timers.pop_first().expect("a task waits for a timer");
                NOW.set(time);
                self.enqueue(id);
                continue;
            };
            let Some(task) = &mut self.tasks[id] else { continue };
            if self.processes[task.process.0].freezes > 0 {
                self.postponed.push(id);
                continue;
            }
            task.is_queued = false;
            self.current = Some((id, task.process));
            return id;
        }
    }
}

/// The time since the start of the case.
pub fn now() -> Duration {
    NOW.get()
}

/// Runs `main` to its end, and then drops all other tasks.
pub fn run(main: impl Future<Output = ()> + 'static) {
    NOW.set(Duration::ZERO);
    Process::start(None).spawn(main);
    let mut instant = now();
    let mut polls = 0;
    while EXECUTOR.with_borrow(|executor| executor.tasks[0].is_some()) {
        poll_next_task();
        (instant, polls) = (now(), if instant == now() { polls + 1 } else { 0 });
        assert!(polls < POLLS_PER_INSTANT_MAX, "a task runs without ever waiting");
    }
    reset();
}

/// Drops all tasks. Their destructors may use the executor.
pub fn reset() {
    drop(EXECUTOR.with_borrow_mut(|executor| std::mem::take(&mut executor.tasks)));
    drop(EXECUTOR.take());
}

fn poll_next_task() {
    let (id, mut future, waker) = EXECUTOR.with_borrow_mut(|executor| {
        let id = executor.next_task();
        let task = executor.tasks[id].as_mut().expect("a ready task exists");
        (id, task.future.take().expect("a ready task is not running"), task.waker.clone())
    });
    let is_pending = future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending();
    let ended = EXECUTOR.with_borrow_mut(|executor| match &mut executor.tasks[id] {
        Some(task) if is_pending => task.future.replace(future),
        slot => {
            *slot = None;
            Some(future)
        }
    });
    drop(ended);
}

fn wake_current_task_at(time: Duration) {
    EXECUTOR.with_borrow_mut(|executor| {
        let (id, _) = executor.current.expect("a task is running");
        executor.timer_count += 1;
        executor.timers.insert((time, executor.timer_count), id);
    });
}

impl Process {
    pub fn start(host: Option<usize>) -> Process {
        EXECUTOR.with_borrow_mut(|executor| {
            executor.processes.push(ProcessState { host, freezes: 0, is_killed: false });
            Process(executor.processes.len() - 1)
        })
    }

    /// Stands for a process that has never run.
    pub fn ended() -> Process {
        let process = Process::start(None);
        process.kill();
        process
    }

    pub fn current() -> Process {
        EXECUTOR.with_borrow(|executor| executor.current.expect("a task is running").1)
    }

    pub fn host(self) -> Option<usize> {
        EXECUTOR.with_borrow(|executor| executor.processes[self.0].host)
    }

    pub fn is_alive(self) -> bool {
        EXECUTOR.with_borrow(|executor| !executor.processes[self.0].is_killed)
    }

    /// True if the process is neither killed nor frozen.
    pub fn is_running(self) -> bool {
        self.is_alive() && EXECUTOR.with_borrow(|executor| executor.processes[self.0].freezes == 0)
    }

    /// A process that was killed drops the future.
    pub fn spawn(self, future: impl Future<Output = ()> + 'static) {
        if !self.is_alive() {
            return;
        }
        EXECUTOR.with_borrow_mut(|executor| {
            let id = executor.tasks.len();
            let waker = Waker::from(Arc::new(TaskWaker(id)));
            let future = Some(Box::pin(future) as Pin<Box<dyn Future<Output = ()>>>);
            executor.tasks.push(Some(Task { process: self, future, waker, is_queued: false }));
            executor.enqueue(id);
        });
    }

    /// Runs `work` in this process, also if the caller stops waiting. `None` if the process is killed first.
    pub fn call<T: 'static, F: Future<Output = T> + 'static>(
        self,
        work: F,
    ) -> impl Future<Output = Option<T>> + use<T, F> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // The send fails only if the caller no longer waits.
        self.spawn(async move { drop(sender.send(work.await)) });
        async { receiver.await.ok() }
    }

    pub fn freeze(self) {
        EXECUTOR.with_borrow_mut(|executor| executor.processes[self.0].freezes += 1);
    }

    pub fn thaw(self) {
        EXECUTOR.with_borrow_mut(|executor| {
            executor.processes[self.0].freezes -= 1;
            executor.ready.extend(std::mem::take(&mut executor.postponed));
        });
    }

    /// Drops the tasks of the process. If one of them is the caller, it ends at its next wait.
    pub fn kill(self) {
        let tasks: Vec<Task> = EXECUTOR.with_borrow_mut(|executor| {
            executor.processes[self.0].is_killed = true;
            let slots = executor.tasks.iter_mut();
            slots.filter_map(|slot| slot.take_if(|task| task.process == self)).collect()
        });
        drop(tasks);
    }
}

/// Wakes the tasks that wait for a condition on shared state.
#[derive(Default)]
pub struct Waiters(RefCell<Vec<Waker>>);

impl Waiters {
    pub fn wake_all(&self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }

    pub fn clear(&self) {
        self.0.take();
    }

    fn add(&self, waker: &Waker) {
        let mut wakers = self.0.borrow_mut();
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

/// Tests `condition` now, and after each wake-up of `waiters`.
pub fn wait_until(
    waiters: &'static std::thread::LocalKey<Waiters>,
    mut condition: impl FnMut() -> bool,
) -> impl Future<Output = ()> {
    poll_fn(move |context| {
        if condition() {
            return Poll::Ready(());
        }
        waiters.with(|waiters| waiters.add(context.waker()));
        Poll::Pending
    })
}
