//! Keeps the volumes of a node: watches their health, and moves those that one host mounts at a time.
//!
//! Invariant: time, the log, the storage and the clients are reached only through [`ports`], and no task is spawned. The
//! enumeration of faults therefore runs this crate on a clock and a kernel of its own.

pub mod moving_volumes;
pub mod ports;
pub mod response_hold;
pub mod storage_health;
pub mod storage_monitor;
