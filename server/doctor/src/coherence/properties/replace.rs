//! While one node repeatedly replaces the file of a name, the other finds a file under that name at
//! every lookup.

use futures::future::join;
use holdfast_proto::pb::doctor::seen::Kind;
use tokio::time::Instant;

use super::{PropertyObservation, SidePair, create_new_file, has_key};
use crate::coherence::executor::{StepError, steps};
use crate::coherence::side_state::WATCH_DURATION_MAX;

const ROUNDS: u32 = 16;
const READS_PER_ROUND: u32 = 200;

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("replaced");
    create_new_file(pair.actor, &name).await?;
    let replacing = async {
        let started_at = Instant::now();
        let mut last = Vec::new();
        for round in 0..ROUNDS {
            if round > 0 && started_at.elapsed() > WATCH_DURATION_MAX {
                break;
            }
            let next = pair.name(&format!("next{round}"));
            last = create_new_file(pair.actor, &next).await?;
            pair.actor.run(steps::rename_replacing(&next, &name)).await?;
        }
        Ok::<_, StepError>(last)
    };
    let (last, watched) =
        join(replacing, pair.observer.observe(steps::watch(&name, READS_PER_ROUND))).await;
    let last = last?;
    let watched = watched?;
    let Kind::Watched(watched) = watched else {
        return Err(StepError::Storage(format!("unexpected answer {watched:?}")));
    };
    let seen = pair.observer.poll_until(steps::lookup(&name), |seen| has_key(seen, &last)).await?;
    Ok(vec![
        PropertyObservation::repeated(
            "a name that another node replaces is never missing",
            watched.missing,
            watched.looks,
        ),
        PropertyObservation::visibility(
            "the file that another node put in its place is found",
            seen,
        ),
    ])
}
