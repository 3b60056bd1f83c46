//! One node stages a file with an intent marker and gives it its name. The other finds the marker
//! until one of them clears it, and the file never replaces another one. Exactly-once creates rely
//! on this.

use super::{PropertyObservation, SidePair, is_data, is_nothing};
use crate::coherence::executor::{StepError, steps};

/// A marker that no other examination uses. Markers of real intents never have the highest bit.
fn unique_marker(pair: &SidePair<'_>, number: u128) -> u128 {
    1 << 127 | u128::from(pair.run) << 8 | number
}

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("marked");
    let marker = unique_marker(pair, 1);
    let other = unique_marker(pair, 2);
    pair.observer.observe(steps::find_marker(&name)).await?;
    let created = pair.actor.try_create(steps::create_with_marker(&name, marker)).await?.is_some();
    let expected = marker.to_be_bytes();
    let seen = pair
        .observer
        .poll_until(steps::find_marker(&name), |seen| is_data(seen, &expected))
        .await?;
    let refused =
        pair.observer.try_create(steps::create_with_marker(&name, other)).await?.is_none();
    pair.observer.run(steps::clear_marker(&name, marker)).await?;
    let cleared = pair.actor.poll_until(steps::find_marker(&name), is_nothing).await?;
    Ok(vec![
        PropertyObservation::once("a staged file gets its name", created),
        PropertyObservation::visibility("the mark of a staged file is seen by another node", seen),
        PropertyObservation::once("a staged file never replaces a file of another node", refused),
        PropertyObservation::visibility("a mark that another node cleared is gone", cleared),
    ])
}
