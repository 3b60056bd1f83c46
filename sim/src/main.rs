//! `holdfast-sim`. An ordinary build is the controller, which builds and starts the simulated worker. A build
//! for the simulator is that worker.

use std::process::ExitCode;

/// With the system's allocator, a run spends a twelfth of its time on allocations.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(madsim)]
fn main() -> ExitCode {
    holdfast_sim::worker::main()
}

#[cfg(not(madsim))]
fn main() -> ExitCode {
    holdfast_sim::controller::main()
}
