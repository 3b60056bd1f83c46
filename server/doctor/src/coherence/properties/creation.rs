//! If one node creates a file, the others find its name, even if they have just looked for it in
//! vain. The file has the same identity for all of them.

use super::{PropertyObservation, SidePair, create_new_file, has_key, is_found, lists};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("new");
    pair.observer.observe(steps::lookup(&name)).await?;
    pair.observer.observe(steps::list()).await?;
    let key = create_new_file(pair.actor, &name).await?;
    let seen = pair.observer.poll_until(steps::lookup(&name), is_found).await?;
    let listed = pair.observer.poll_until(steps::list(), |seen| lists(seen, &name)).await?;
    let same = has_key(&pair.observer.observe(steps::lookup(&name)).await?, &key);
    Ok(vec![
        PropertyObservation::visibility("a file that another node created is found", seen),
        PropertyObservation::visibility("a file that another node created is listed", listed),
        PropertyObservation::once("the file has the same identity on both nodes", same),
    ])
}
