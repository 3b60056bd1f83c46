//! While one node holds the lock of a file or directory, the other cannot lock it. After the first
//! has released it, the other can. On some storage, and with some mount options, `flock` only works
//! within one host.

use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::pb::doctor::step::Action;

use super::{PropertyObservation, SidePair, create_new_file};
use crate::coherence::executor::{LOCK_TIMEOUT, StepError, TestSide, VisibilityDelay, steps};

/// Stands for the examination's own directory in steps about locks.
const DIRECTORY: &str = "";

pub async fn examine(pair: &SidePair<'_>) -> Result<Vec<PropertyObservation>, StepError> {
    let file = pair.name("locked");
    create_new_file(pair.actor, &file).await?;
    let mut seen = Vec::new();
    for (name, excludes, passes) in [
        (
            &*file,
            "a file that one node has locked cannot be locked by another",
            "a file can be locked once the other node has unlocked it",
        ),
        (
            DIRECTORY,
            "a directory that one node has locked cannot be locked by another",
            "a directory can be locked once the other node has unlocked it",
        ),
    ] {
        let first = acquire(pair.actor, steps::lock(name)).await?;
        let second = pair.observer.try_run(steps::lock(name)).await?;
        seen.push(PropertyObservation::once(excludes, first && !second));
        if second {
            pair.observer.run(steps::unlock(name)).await?;
        }
        pair.actor.run(steps::unlock(name)).await?;
        seen.push(PropertyObservation::once(
            passes,
            acquire(pair.observer, steps::lock(name)).await?,
        ));
        pair.observer.run(steps::unlock(name)).await?;
    }
    Ok(seen)
}

/// Takes a lock. Several directories may share one lock, so another directory can be in the way for
/// a moment.
async fn acquire(side: TestSide<'_>, lock: Action) -> Result<bool, StepError> {
    let delay = side
        .poll_until_with_timeout(LOCK_TIMEOUT, lock, |seen| matches!(seen, Kind::Done(_)))
        .await?;
    Ok(!matches!(delay, VisibilityDelay::Exceeded(_)))
}
