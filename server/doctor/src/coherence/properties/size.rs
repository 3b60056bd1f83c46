//! If one node extends or truncates a file, the other sees the new size, by name and through a
//! descriptor that was open before. It also sees the same time of the last write.

use holdfast_proto::pb::doctor::seen::Kind;

use super::{PropertyObservation, SidePair, create_new_file};
use crate::coherence::executor::{StepError, steps};

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let name = pair.name("size");
    create_new_file(pair.actor, &name).await?;
    pair.actor.run(steps::open(&name)).await?;
    pair.observer.run(steps::open(&name)).await?;
    let mut seen = Vec::new();
    for (length, expectation) in [
        (10_000, "a file that another node extended is longer"),
        (5, "a file that another node truncated is shorter"),
    ] {
        pair.observer.observe(steps::stat(&name)).await?;
        pair.observer.observe(steps::lookup(&name)).await?;
        pair.actor.run(steps::resize(&name, length)).await?;
        let is_expected =
            |seen: &Kind| matches!(seen, Kind::Found(found) if found.length == length);
        seen.push(PropertyObservation::visibility(
            expectation,
            pair.observer.poll_until(steps::stat(&name), is_expected).await?,
        ));
        let by_name = pair.observer.poll_until(steps::lookup(&name), is_expected).await?;
        seen.push(PropertyObservation::visibility("a lookup by name finds the new size", by_name));
    }
    pair.actor.run(steps::write(&name, 0, b"later", steps::WriteMode::Stable)).await?;
    let written = match pair.actor.observe(steps::stat(&name)).await? {
        Kind::Found(found) => found.written,
        other => return Err(StepError::Storage(format!("unexpected answer {other:?}"))),
    };
    let is_expected = |seen: &Kind| matches!(seen, Kind::Found(found) if found.written == written);
    let delay = pair.observer.poll_until(steps::stat(&name), is_expected).await?;
    seen.push(PropertyObservation::visibility("the time of another node's write is seen", delay));
    Ok(seen)
}
