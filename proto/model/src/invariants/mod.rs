//! Invariants of long workloads, which the checkers of the simulator and of the failover runner share.
//!
//! Each is checked in one pass, from the times of requests and responses. The [`judge`](crate::judge) cannot do that:
//! its search grows exponentially with the requests that overlap, so it decides only short histories.

mod locks;
mod registers;

pub use locks::{HeldLock, HeldLocks};
pub use registers::{BlockRegisters, BlockWrite, WriteOutcome};

/// Describes how an invariant was violated.
#[derive(Debug)]
pub struct InvariantViolation(pub String);
