//! Two nodes append at the same offset at the same time. A lock between the nodes lets only one of
//! them write; the other learns that the file's end has moved.

use futures::future::join;
use holdfast_proto::pb::doctor::seen::Kind;

use super::{PropertyObservation, SidePair, create_new_file, is_data};
use crate::coherence::executor::{StepError, steps};

const ROUNDS: u32 = 16;

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("append");
    create_new_file(pair.actor, &name).await?;
    pair.actor.run(steps::open(&name)).await?;
    pair.observer.run(steps::open(&name)).await?;
    let mut wrong = 0;
    let mut rounds = 0;
    // After the first wrong round the end of the file is unknown.
    while rounds < ROUNDS && wrong == 0 {
        let offset = u64::from(rounds) * 8;
        rounds += 1;
        let (first, second) = join(
            pair.actor.try_run(steps::append(&name, offset, b"of first")),
            pair.observer.try_run(steps::append(&name, offset, b"ofsecond")),
        )
        .await;
        let written: &[u8] = match (first?, second?) {
            (true, false) => b"of first",
            (false, true) => b"ofsecond",
            (true, true) | (false, false) => {
                wrong += 1;
                continue;
            }
        };
        let stored: Kind = pair.actor.observe(steps::read(&name, offset, 8)).await?;
        wrong += u32::from(!is_data(&stored, written));
    }
    Ok(vec![PropertyObservation::repeated(
        "if two nodes append at one offset, one succeeds",
        wrong,
        rounds,
    )])
}
