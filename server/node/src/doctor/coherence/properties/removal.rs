//! If one node removes a name, the other does not find it any more, although it has looked at it
//! before.

use super::super::hand::{Trouble, steps};
use super::{Observation, Pair, fresh, is_nothing, lists};

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let name = on.name("removed");
    fresh(on.first, &name).await?;
    on.second.sees(steps::look(&name)).await?;
    on.second.sees(steps::list()).await?;
    on.first.does(steps::remove(&name)).await?;
    let gone = on.second.comes_to_see(steps::look(&name), is_nothing).await?;
    let listed = on.second.comes_to_see(steps::list(), |seen| !lists(seen, &name)).await?;
    Ok(vec![
        Observation::seen("a name that another node removed is gone", gone),
        Observation::seen("a name that another node removed is no longer listed", listed),
    ])
}
