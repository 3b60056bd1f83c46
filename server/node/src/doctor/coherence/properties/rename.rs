//! If one node renames a file, the other finds it under its new name. A rename that must not
//! replace a file fails, even if the other node has only just created that file.

use super::super::hand::{Trouble, steps};
use super::{Observation, Pair, fresh, has_key, is_nothing};

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let old = on.name("old");
    let new = on.name("moved");
    let taken = on.name("taken");
    let key = fresh(on.first, &old).await?;
    on.second.sees(steps::look(&old)).await?;
    on.second.sees(steps::look(&new)).await?;
    let moved = on.first.succeeds(steps::rename(&old, &new, false)).await?;
    let seen = on.second.comes_to_see(steps::look(&new), |seen| has_key(seen, &key)).await?;
    let gone = on.second.comes_to_see(steps::look(&old), is_nothing).await?;

    on.first.sees(steps::look(&taken)).await?;
    let other = fresh(on.second, &taken).await?;
    let refused = !on.first.succeeds(steps::rename(&new, &taken, false)).await?;
    let kept = has_key(&on.second.sees(steps::look(&taken)).await?, &other);
    Ok(vec![
        Observation::once("a file is renamed to a free name", moved),
        Observation::seen("a file that another node renamed has its new name", seen),
        Observation::seen("a file that another node renamed has lost its old name", gone),
        Observation::once(
            "a rename never replaces a file that another node has just created",
            refused && kept,
        ),
    ])
}
