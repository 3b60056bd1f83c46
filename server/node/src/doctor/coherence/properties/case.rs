//! Whether the storage distinguishes names that differ only by case, as POSIX does. The server
//! matches names without case itself. Storage that does so too may use other rules.

use super::super::hand::{Trouble, steps};
use super::{Came, Observation, Pair, fresh};

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let tag = on.name("case");
    fresh(on.first, &tag).await?;
    let other = on.second.makes(steps::make(&tag.to_uppercase())).await?;
    let came = Came::CaseFolded(other.is_none());
    Ok(vec![Observation { what: "names that differ only in case are two names", came }])
}
