//! Plays the failure case of a plan, once for every step of its sequence and for each second failure.

use std::time::Duration;

use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::history::History;
use holdfast_model::player::{HistoryVerdict, UndecidedReason, WorkspaceError};

use crate::enumerated::FailureCase;
use crate::event::SimEvent;
use crate::world::step_failure::{self, DueFailure};
use crate::world::{CrashKind, SimWorld};

/// Longer than the fence of a node.
const DOWNTIME: Duration = Duration::from_millis(1500);
const POWER_CUT_DURATION: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
enum SecondFailure {
    Node,
    Power,
}

/// Ends at the first history that fails. One that is not decided fails, too.
pub async fn play(
    world: &SimWorld,
    campaign: &HistoryCampaign,
    case: FailureCase,
) -> Result<(), WorkspaceError> {
    let history = case.history();
    // Other shares may lose acknowledged changes at a power cut, which the model does not describe.
    let power = case.is_continuously_available().then_some(SecondFailure::Power);
    for second in [SecondFailure::Node].into_iter().chain(power) {
        for step in 0.. {
            world.wait_until_all_serve().await;
            let details = match play_with_failures(world, campaign, &history, step, second).await? {
                (HistoryVerdict::Passed, operations) => {
                    world.recorder.record(SimEvent::HistoryPassed { operations });
                    match step_failure::has_reached_step() {
                        true => continue,
                        false => break,
                    }
                }
                (HistoryVerdict::Undecided(UndecidedReason::NoSession(error)), _) => {
                    return Err(error.into());
                }
                (HistoryVerdict::Undecided(reason), _) => format!("# not decided: {reason}"),
                (HistoryVerdict::Violated(violation), _) => violation.dialogue,
            };
            let title =
                format!("{case} with a failure at step {step}, and then one of the {second:?}");
            println!("# {title}\n{details}");
            world.recorder.record(SimEvent::HistoryViolated { dialogue: title });
            return Ok(());
        }
    }
    Ok(())
}

async fn play_with_failures(
    world: &SimWorld,
    campaign: &HistoryCampaign,
    history: &History,
    step: usize,
    second: SecondFailure,
) -> Result<(HistoryVerdict, u64), WorkspaceError> {
    let mut due_failures = step_failure::choose(step);
    let mut playing = std::pin::pin!(campaign.play_without_cleanup(history));
    loop {
        tokio::select! {
            biased;
            Some(due) = due_failures.recv() => match (due, second) {
                (DueFailure::First, _) => world.crash(1, CrashKind::Process, DOWNTIME),
                (DueFailure::Second, SecondFailure::Node) => world.crash(2, CrashKind::Process, DOWNTIME),
                (DueFailure::Second, SecondFailure::Power) => world.power_cut(POWER_CUT_DURATION),
            },
            outcome = &mut playing => return outcome.map(|outcome| (outcome.verdict, outcome.operations as u64)),
        }
    }
}
