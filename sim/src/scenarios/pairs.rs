//! Plays the pairs of a plan, each once for every step at which its first request can stall.

use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::history::History;
use holdfast_model::player::{HistoryVerdict, SessionPool, UndecidedReason, WorkspaceError};

use crate::clients::ClientContext;
use crate::enumerated::RequestPair;
use crate::event::SimEvent;
use crate::world::step_stall;

/// The first history of a pair that has not passed.
struct PairFailure {
    /// The pair and its stalled step.
    title: String,
    /// The dialogue, or why there is no verdict.
    details: String,
}

/// Plays all pairs, and then reports those that have failed. A history that is not decided fails, too.
pub async fn play(
    context: &ClientContext,
    campaign: &HistoryCampaign,
) -> Result<(), WorkspaceError> {
    let ClientContext { plan, recorder, .. } = context;
    let mut pool = SessionPool::default();
    let mut titles = Vec::new();
    for pair in plan.selected_pairs() {
        let failure = play_pair(context, campaign, &mut pool, pair).await?;
        recorder.count("pairs_played", 1);
        if let Some(PairFailure { title, details }) = failure {
            println!("# {title}\n{details}");
            recorder.count("pairs_failed", 1);
            titles.push(title);
            if plan.planted.is_some() {
                break;
            }
        }
    }
    if !titles.is_empty() {
        // The run ends with this event. The report has one line, so it gets only the names.
        recorder.record(SimEvent::HistoryViolated { dialogue: titles.join("; ") });
    }
    Ok(())
}

async fn play_pair(
    context: &ClientContext,
    campaign: &HistoryCampaign,
    pool: &mut SessionPool,
    pair: RequestPair,
) -> Result<Option<PairFailure>, WorkspaceError> {
    let history = pair.history(context.plan.pair_setup());
    // The history without a stall shows which steps the first request has.
    step_stall::choose(None, pair.race_duration());
    if let Some(details) = find_failure(context, campaign, pool, &history).await? {
        return Ok(Some(PairFailure { title: format!("{pair} without a stall"), details }));
    }
    for step in step_stall::distinct_steps() {
        step_stall::choose(Some(step), pair.race_duration());
        if let Some(details) = find_failure(context, campaign, pool, &history).await? {
            let title = format!("{pair} at {}", step_stall::describe(step));
            return Ok(Some(PairFailure { title, details }));
        }
    }
    Ok(None)
}

/// Plays a history. None if it passes.
async fn find_failure(
    context: &ClientContext,
    campaign: &HistoryCampaign,
    pool: &mut SessionPool,
    history: &History,
) -> Result<Option<String>, WorkspaceError> {
    let outcome = campaign.play_in_pool(history, pool).await?;
    Ok(match outcome.verdict {
        HistoryVerdict::Passed => {
            let operations = outcome.operations as u64;
            context.recorder.record(SimEvent::HistoryPassed { operations });
            None
        }
        HistoryVerdict::Undecided(UndecidedReason::NoSession(error)) => return Err(error.into()),
        HistoryVerdict::Undecided(reason) => {
            context.recorder.count("histories_undecided", 1);
            Some(format!("# not decided: {reason}"))
        }
        HistoryVerdict::Violated(violation) => Some(violation.dialogue),
    })
}
