//! Two nodes create the same name at the same time: one succeeds, and the other learns that the
//! name is taken.

use futures::future::join;
use tokio::time::Instant;

use super::{PropertyObservation, SidePair};
use crate::coherence::executor::{StepError, steps};

const ROUNDS: u32 = 16;

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let started_at = Instant::now();
    let mut wrong = 0;
    let mut rounds = 0;
    while rounds < ROUNDS && started_at.elapsed() < pair.race_duration {
        let name = pair.name(&format!("exclusive{rounds}"));
        rounds += 1;
        let (first, second) = join(
            pair.actor.try_create(steps::create(&name)),
            pair.observer.try_create(steps::create(&name)),
        )
        .await;
        wrong += u32::from(first?.is_some() == second?.is_some());
    }
    Ok(vec![PropertyObservation::repeated(
        "if two nodes create one name, one succeeds",
        wrong,
        rounds,
    )])
}
