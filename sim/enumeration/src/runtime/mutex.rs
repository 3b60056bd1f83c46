//! Stands in for the lock of `parking_lot`, which would block the executor's thread.

use std::sync::TryLockError;
use std::time::Duration;

use super::threads::block_on;
use super::time::sleep;

const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

pub type MutexGuard<'a, T> = std::sync::MutexGuard<'a, T>;

#[derive(Debug, Default)]
pub struct Mutex<T>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(std::sync::Mutex::new(value))
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            // The threads of a killed process are unwound one by one.
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub fn try_lock_for(&self, limit: Duration) -> Option<MutexGuard<'_, T>> {
        let started_at = super::now();
        loop {
            let guard = self.try_lock();
            if guard.is_some() || super::now() - started_at >= limit {
                return guard;
            }
            block_on(sleep(LOCK_RETRY_INTERVAL));
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.try_lock_for(Duration::MAX).expect("the wait has no limit")
    }
}
