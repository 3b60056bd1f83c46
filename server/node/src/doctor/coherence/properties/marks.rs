//! One node stages a marked file and puts it in place. The other finds the mark until one of them
//! clears it, and the file never replaces another one. Exactly-once creates rely on this.

use super::super::hand::{Trouble, steps};
use super::{Observation, Pair, is_data, is_nothing};

/// A mark that no other examination uses. Marks of intents never have the highest bit.
fn mark(on: &Pair<'_>, number: u128) -> u128 {
    1 << 127 | u128::from(on.run) << 8 | number
}

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let name = on.name("marked");
    let (mark, other) = (mark(on, 1), mark(on, 2));
    on.second.sees(steps::mark(&name)).await?;
    let made = on.first.makes(steps::produce(&name, mark)).await?.is_some();
    let right = mark.to_be_bytes();
    let seen = on.second.comes_to_see(steps::mark(&name), |seen| is_data(seen, &right)).await?;
    let refused = on.second.makes(steps::produce(&name, other)).await?.is_none();
    on.second.does(steps::clear_mark(&name, mark)).await?;
    let cleared = on.first.comes_to_see(steps::mark(&name), is_nothing).await?;
    Ok(vec![
        Observation::once("a staged file gets its name", made),
        Observation::seen("the mark of a staged file is seen by another node", seen),
        Observation::once("a staged file never replaces a file of another node", refused),
        Observation::seen("a mark that another node cleared is gone", cleared),
    ])
}
