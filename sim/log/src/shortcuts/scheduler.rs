//! Runs tasks in a random order, one step at a time, so that an invariant can be checked between any two steps.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use anyhow::Result;
use fastrand::Rng;

use crate::random::RandomChoice;

type Task = Pin<Box<dyn Future<Output = Result<()>>>>;

/// Each task has an owner of type `O`, with which it can end.
pub struct Scheduler<O> {
    tasks: RefCell<Vec<(O, Task)>>,
    random: RefCell<Rng>,
    steps: Cell<u64>,
}

impl<O> Scheduler<O> {
    pub fn new(random: Rng) -> Scheduler<O> {
        Scheduler { tasks: RefCell::default(), random: random.into(), steps: Cell::new(0) }
    }

    pub fn spawn(&self, owner: O, task: impl Future<Output = Result<()>> + 'static) {
        self.tasks.borrow_mut().push((owner, Box::pin(task)));
    }

    pub fn task_count(&self) -> usize {
        self.tasks.borrow().len()
    }

    /// Drops the tasks for whose owner `keep` is false.
    pub fn retain(&self, keep: impl Fn(&O) -> bool) {
        self.tasks.borrow_mut().retain(|(owner, _)| keep(owner));
    }

    /// Lets any task run up to its next wait.
    pub fn step(&self) -> Result<()> {
        self.steps.set(self.steps.get() + 1);
        let Some(position) = self.random.borrow_mut().choice(0..self.task_count()) else {
            return Ok(());
        };
        let (owner, mut task) = self.tasks.borrow_mut().swap_remove(position);
        match task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return result,
            Poll::Pending => self.tasks.borrow_mut().push((owner, task)),
        }
        Ok(())
    }

    pub async fn wait_until(&self, mut is_done: impl FnMut() -> bool) {
        poll_fn(|_| if is_done() { Poll::Ready(()) } else { Poll::Pending }).await
    }

    /// Lets other tasks run for at least one step, and at most for `steps_max`.
    pub async fn sleep_up_to(&self, steps_max: u64) {
        let end = self.steps.get() + self.random.borrow_mut().u64(1..=steps_max);
        self.wait_until(|| self.steps.get() >= end).await
    }

    /// The time that a message takes: rarely as long as several whole requests.
    pub async fn message_delay(&self) {
        let steps_max = self.random.borrow_mut().vary(1, 8, &[100]);
        self.sleep_up_to(steps_max).await
    }
}
