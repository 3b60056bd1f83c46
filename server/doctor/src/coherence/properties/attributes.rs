//! If one node sets or changes an extended attribute, the other reads the new value. File
//! attributes, security descriptors and identities are stored in extended attributes.

use super::{PropertyObservation, SidePair, create_new_file, is_data};
use crate::coherence::executor::{StepError, steps};

const NAME: &str = "doctor";

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("attributes");
    create_new_file(pair.actor, &name).await?;
    pair.actor.run(steps::open(&name)).await?;
    pair.observer.run(steps::open(&name)).await?;
    pair.observer.observe(steps::attribute(&name, NAME)).await?;
    let mut seen = Vec::new();
    for (value, expectation) in [
        (&b"one"[..], "an extended attribute that another node set is found"),
        (b"two", "an extended attribute that another node changed has its new value"),
    ] {
        pair.actor.run(steps::set_attribute(&name, NAME, value)).await?;
        let step = steps::attribute(&name, NAME);
        let delay = pair.observer.poll_until(step, |seen| is_data(seen, value)).await?;
        seen.push(PropertyObservation::visibility(expectation, delay));
    }
    Ok(seen)
}
