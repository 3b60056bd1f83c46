//! Whether the storage distinguishes names that differ only by case, as POSIX does. The server
//! matches names without case itself. Storage that does so too may use other rules.

use super::{ObservedOutcome, PropertyObservation, SidePair, create_new_file};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let tag = pair.name("case");
    create_new_file(pair.actor, &tag).await?;
    let other = pair.observer.try_create(steps::create(&tag.to_uppercase())).await?;
    let outcome = ObservedOutcome::CaseFolded(other.is_none());
    Ok(vec![PropertyObservation {
        expectation: "names that differ only in case are two names",
        outcome,
    }])
}
