//! A simulation of the log alone: the real state machine and the real delegated machines, without Raft, SMB or a network.
//!
//! Nodes draw random commands. Submits overtake each other, storage steps stay unfinished, and nodes are fenced at any
//! point. States that last for microseconds in a whole cluster therefore last for dozens of commands. Contracts judge
//! each entry by the states before and after it.

mod cluster;
mod commands;
mod contracts;
mod delegated_decisions;
mod limits;
mod log;
mod random;
mod replicas;
mod samples;
pub mod shortcuts;
mod since;
mod tree;

use fastrand::Rng;

use cluster::LogCluster;
use commands::CommandGenerator;
pub use limits::check_limit;
pub use random::RandomChoice;
pub use replicas::{OutcomeCounts, check_replicas};

/// Commands that one case draws.
const STEPS: usize = 400;

/// A broken contract.
#[derive(Debug)]
pub struct ContractViolation {
    pub error: anyhow::Error,
    /// The commands of the case with their outcomes, one on each line.
    pub transcript: Vec<String>,
}

/// Runs one case in a new cluster, and returns the number of commands that were judged.
///
/// # Errors
/// A contract is broken.
pub fn check_random_commands(seed: u64) -> Result<usize, ContractViolation> {
    let mut generator = CommandGenerator::new(Rng::with_seed(seed));
    let mut cluster = LogCluster::new(Rng::with_seed(!seed), generator.profile.delegation());
    let result = generator.run(&mut cluster, STEPS);
    case_result(result, &cluster.transcript)
}

fn case_result(
    result: anyhow::Result<()>,
    transcript: &[impl ToString],
) -> Result<usize, ContractViolation> {
    match result {
        Ok(()) => Ok(transcript.len()),
        Err(error) => {
            let transcript = transcript.iter().map(ToString::to_string).collect();
            Err(ContractViolation { error, transcript })
        }
    }
}
