//! Two nodes create the same name at the same time: one succeeds, and the other learns that the
//! name is taken.

use futures::future::join;
use tokio::time::Instant;

use super::super::hand::{Trouble, steps};
use super::{Observation, Pair};

const ROUNDS: u32 = 16;

pub async fn examine(on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    let begun = Instant::now();
    let mut wrong = 0;
    let mut rounds = 0;
    while rounds < ROUNDS && begun.elapsed() < on.race_duration {
        let name = on.name(&format!("exclusive{rounds}"));
        rounds += 1;
        let (first, second) =
            join(on.first.makes(steps::make(&name)), on.second.makes(steps::make(&name))).await;
        wrong += u32::from(first?.is_some() == second?.is_some());
    }
    Ok(vec![Observation::times("if two nodes create one name, one succeeds", wrong, rounds)])
}
