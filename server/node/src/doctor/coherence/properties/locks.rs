//! While one node holds the lock of a file or directory, the other cannot lock it. After the first
//! has released it, the other can. On some storage, and with some mount options, `flock` only works
//! within one host.

use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::pb::doctor::step::Action;

use super::super::hand::{LOCK_TIMEOUT, Lag, Side, Trouble, steps};
use super::{Observation, Pair, fresh};

/// Stands for the examination's own folder in steps about locks.
const FOLDER: &str = "";

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let file = on.name("locked");
    fresh(on.first, &file).await?;
    let mut seen = Vec::new();
    for (name, excludes, passes) in [
        (
            &*file,
            "a file that one node has locked cannot be locked by another",
            "a file can be locked once the other node has unlocked it",
        ),
        (
            FOLDER,
            "a directory that one node has locked cannot be locked by another",
            "a directory can be locked once the other node has unlocked it",
        ),
    ] {
        let first = gets(on.first, steps::lock(name)).await?;
        let second = on.second.succeeds(steps::lock(name)).await?;
        seen.push(Observation::once(excludes, first && !second));
        if second {
            on.second.does(steps::unlock(name)).await?;
        }
        on.first.does(steps::unlock(name)).await?;
        seen.push(Observation::once(passes, gets(on.second, steps::lock(name)).await?));
        on.second.does(steps::unlock(name)).await?;
    }
    Ok(seen)
}

/// Takes a lock. Several directories may share one lock, so another directory can be in the way for a moment.
async fn gets(side: Side<'_>, lock: Action) -> Result<bool, Trouble> {
    let lag =
        side.comes_to_see_within(LOCK_TIMEOUT, lock, |seen| matches!(seen, Kind::Done(_))).await?;
    Ok(!matches!(lag, Lag::Longer(_)))
}
