//! If one node renames a file, the other finds it under its new name. A rename that must not
//! replace a file fails, even if the other node has only just created that file.

use super::{PropertyObservation, SidePair, create_new_file, has_key, is_nothing};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let old = pair.name("old");
    let new = pair.name("moved");
    let taken = pair.name("taken");
    let key = create_new_file(pair.actor, &old).await?;
    pair.observer.observe(steps::lookup(&old)).await?;
    pair.observer.observe(steps::lookup(&new)).await?;
    let moved = pair.actor.try_run(steps::rename(&old, &new)).await?;
    let seen = pair.observer.poll_until(steps::lookup(&new), |seen| has_key(seen, &key)).await?;
    let gone = pair.observer.poll_until(steps::lookup(&old), is_nothing).await?;

    pair.actor.observe(steps::lookup(&taken)).await?;
    let other = create_new_file(pair.observer, &taken).await?;
    let refused = !pair.actor.try_run(steps::rename(&new, &taken)).await?;
    let kept = has_key(&pair.observer.observe(steps::lookup(&taken)).await?, &other);
    Ok(vec![
        PropertyObservation::once("a file is renamed to a free name", moved),
        PropertyObservation::visibility("a file that another node renamed has its new name", seen),
        PropertyObservation::visibility(
            "a file that another node renamed has lost its old name",
            gone,
        ),
        PropertyObservation::once(
            "a rename never replaces a file that another node has just created",
            refused && kept,
        ),
    ])
}
