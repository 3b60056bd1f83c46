//! Histories that are enumerated instead of drawn. They need the simulator's control over the steps of a request, so
//! `holdfast verify` cannot play them.

mod failure_cases;
mod pairs;

pub use failure_cases::{FailureCase, FailureMark};
pub use pairs::{PairSetup, RequestPair};
