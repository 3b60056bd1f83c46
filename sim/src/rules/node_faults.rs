//! Cuts nodes off during a case, and waits for the consequences.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{RuleResult, RuleRun, RuleViolation};
use crate::world::SimWorld;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl RuleRun {
    pub(super) fn other_nodes(&self, node: u64) -> Vec<u64> {
        (1..=self.world.plan.nodes).filter(|other| *other != node).collect()
    }
}

/// Holds back what `node` and `others` send to each other, until the network is healed.
pub fn separate(world: &SimWorld, node: u64, others: &[u64]) {
    let id = |number| world.machine(number).id();
    for other in others {
        world.network.cut(id(node), id(*other));
        world.network.cut(id(*other), id(node));
    }
}

/// Waits until `is_done`, which must take no longer than `limit`.
pub async fn expect_within(
    subject: &str,
    limit: Duration,
    is_done: impl Fn() -> bool,
) -> RuleResult {
    let deadline = Instant::now() + limit;
    while !is_done() {
        if Instant::now() >= deadline {
            return Err(RuleViolation(format!("{subject} takes longer than {limit:?}")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
