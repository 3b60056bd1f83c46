//! If one node removes a name, the other does not find it any more, although it has looked at it
//! before.

use super::{PropertyObservation, SidePair, create_new_file, is_nothing, lists};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("removed");
    create_new_file(pair.actor, &name).await?;
    pair.observer.observe(steps::lookup(&name)).await?;
    pair.observer.observe(steps::list()).await?;
    pair.actor.run(steps::remove(&name)).await?;
    let gone = pair.observer.poll_until(steps::lookup(&name), is_nothing).await?;
    let listed = pair.observer.poll_until(steps::list(), |seen| !lists(seen, &name)).await?;
    Ok(vec![
        PropertyObservation::visibility("a name that another node removed is gone", gone),
        PropertyObservation::visibility(
            "a name that another node removed is no longer listed",
            listed,
        ),
    ])
}
