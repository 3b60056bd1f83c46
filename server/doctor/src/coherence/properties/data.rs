//! If one node writes data, the other reads it, through a descriptor with which it has read the
//! same bytes before.

use super::{PropertyObservation, SidePair, create_new_file, is_data};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("data");
    let block = |letter: u8| [letter; 4096];
    create_new_file(pair.actor, &name).await?;
    pair.actor.run(steps::open(&name)).await?;
    pair.actor.run(steps::write(&name, 0, &block(b'a'), steps::WriteMode::Stable)).await?;
    pair.observer.run(steps::open(&name)).await?;
    pair.observer.observe(steps::read(&name, 0, 4096)).await?;
    let mut seen = Vec::new();
    for (letter, mode, expectation) in [
        (b'b', steps::WriteMode::Stable, "data that another node wrote and synced are read"),
        (
            b'c',
            steps::WriteMode::Unstable,
            "data that another node wrote are read before they are synced",
        ),
    ] {
        let data = block(letter);
        pair.actor.run(steps::write(&name, 0, &data, mode)).await?;
        let step = steps::read(&name, 0, 4096);
        let delay = pair.observer.poll_until(step, |seen| is_data(seen, &data)).await?;
        seen.push(PropertyObservation::visibility(expectation, delay));
    }
    Ok(seen)
}
