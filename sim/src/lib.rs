//! Runs all of Holdfast in a deterministic simulation.
//!
//! A seed determines a [`plan`]. A worker runs the plan in one madsim world, in a process of its own. The world
//! has the real server over simulated sockets, clocks and disks (`world`), clients that use `proto` alone
//! (`clients`), a client that checks single rules (`rules`), and faults (`faults`). A scenario composes them
//! (`scenarios`). Everything that happens is recorded as an [`event`] and judged at once by the [`checkers`]. The
//! controller builds the worker, runs one process per seed, and adds up the results.
//!
//! This crate repairs nothing. Its clients use no type of the server, except where `rules` acts as an administrator.
//! Its history checkers use nothing but the recorded history.

pub mod checkers;
pub mod diagnosis;
pub mod enumerated;
pub mod event;
pub mod plan;
pub mod random_stream;
pub mod recorder;
pub mod report;

#[cfg(madsim)]
pub mod clients;
#[cfg(madsim)]
pub mod faults;
#[cfg(madsim)]
pub mod rules;
#[cfg(madsim)]
pub mod scenarios;
#[cfg(madsim)]
pub mod shared_recorder;
#[cfg(madsim)]
pub mod worker;
#[cfg(madsim)]
pub mod world;

#[cfg(not(madsim))]
pub mod controller;
#[cfg(not(madsim))]
pub mod coverage;
