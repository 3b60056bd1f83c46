//! Cases that dwell on one shortcut each, and the promises that only they judge.

mod claims;
mod deferred_ends;
mod lease_grants;
mod scheduler;
mod staged_creates;

use anyhow::Result;
use fastrand::Rng;

use crate::cluster::LogCluster;
pub use crate::commands::CommandFocus;
use crate::commands::CommandGenerator;
use crate::{ContractViolation, STEPS, case_result};
pub use claims::check_claims;
pub use lease_grants::check_lease_grants;

/// Carried ends are tried on copies of the log, which costs more than many steps.
const CARRIED_ENDS_ONE_IN: usize = 20;

/// Runs one case whose commands dwell on `focus`, and returns the number of commands that were judged.
///
/// # Errors
/// A contract is broken.
pub fn check_focused_commands(focus: CommandFocus, seed: u64) -> Result<usize, ContractViolation> {
    let mut generator = CommandGenerator::new(Rng::with_seed(seed));
    generator.focus_on(focus);
    let mut cluster = LogCluster::new(Rng::with_seed(!seed), generator.profile.delegation());
    let result = play(&mut generator, &mut cluster, focus);
    case_result(result, &cluster.transcript)
}

fn play(
    generator: &mut CommandGenerator,
    cluster: &mut LogCluster,
    focus: CommandFocus,
) -> Result<()> {
    generator.set_up(cluster)?;
    let mut unnamed_files = staged_creates::UnnamedFiles::default();
    for step in 0..STEPS {
        generator.step(cluster)?;
        match focus {
            CommandFocus::StagedCreates => unnamed_files.check(cluster)?,
            CommandFocus::DeferredEnds => {
                deferred_ends::check_early_responses(cluster)?;
                if step.is_multiple_of(CARRIED_ENDS_ONE_IN) {
                    deferred_ends::check_carried_ends(cluster)?;
                }
            }
            CommandFocus::SharedDelegations | CommandFocus::Takeovers | CommandFocus::Trees => {}
        }
    }
    Ok(())
}
