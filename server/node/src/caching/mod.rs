//! Consistency of client caches: barriers for new grants, and the delivery of lease breaks.

pub mod barrier;
pub mod break_wait;
pub mod breaks;
