//! Lifts the size limits of shares while the old and the new files of a restore count for them at the same time.
//!
//! The reconciler sets them again from the log, so a change in between is not lost. If that fails, the node sees the missing
//! quota: `status` warns, and the maintenance service makes a pass.

use std::path::PathBuf;

use anyhow::anyhow;
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_terminal::{CommandResult, block_on};

use crate::local_node::connect;
use crate::quota::reconciler::Reconciler;
use crate::tree::walk::is_within;

#[derive(Clone, Copy)]
pub enum LimitScope<'p> {
    /// The shares above and beneath a path of the volume.
    Around(&'p str),
    /// A share of the whole volume. The records of restores count for its limit.
    VolumeRoot,
}

/// The limits of one volume's shares.
pub struct ShareLimits {
    pub config: NodeConfig,
    pub volume: u64,
    pub root: PathBuf,
}

impl ShareLimits {
    pub fn shares(&self) -> anyhow::Result<Vec<pb::Share>> {
        let mut shares = block_on(async { Ok(connect(&self.config).await?.shares().await?) })?;
        shares.retain(|share| share.volume == self.volume);
        Ok(shares)
    }

    /// The caller must have a job that is not settled yet: settling it sets the limits again.
    pub fn lift(&self, scope: LimitScope<'_>) -> CommandResult {
        self.for_each(scope, |reconciler, order| {
            if order.limit.is_some() {
                reconciler.lift(order)?;
            }
            match scope {
                LimitScope::Around(path) => reconciler.lift_homes(order, path),
                LimitScope::VolumeRoot => Ok(()),
            }
        })
    }

    pub fn without<T>(
        &self,
        scope: LimitScope<'_>,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        // The node may be down. A limit that stays in force can only make the work fail.
        let lifted = self.lift(scope);
        let result = work();
        let reinstated = self.for_each(scope, |reconciler, order| {
            if order.limit.is_some() {
                reconciler.reinstate(order)?;
            }
            match scope {
                LimitScope::Around(_) => reconciler.reinstate_homes(order),
                LimitScope::VolumeRoot => Ok(()),
            }
        });
        result.and_then(|value| lifted.and(reinstated).map(|()| value))
    }

    fn for_each(
        &self,
        scope: LimitScope<'_>,
        change: impl Fn(&mut Reconciler<'_>, &pb::LimitOrder) -> CommandResult,
    ) -> CommandResult {
        let orders =
            block_on(async { Ok(connect(&self.config).await?.limit_orders(self.volume).await?) })?
                .orders;
        let mut reconciler = Reconciler::new(&self.root, orders.clone())?;
        for order in orders.iter().filter(|order| order.limit.is_some() || order.has_homes) {
            let is_in_scope = match scope {
                LimitScope::Around(path) => {
                    is_within(path, &order.path) || is_within(&order.path, path)
                }
                LimitScope::VolumeRoot => order.path.is_empty(),
            };
            if is_in_scope {
                change(&mut reconciler, order).map_err(|error| {
                    anyhow!("cannot set the quota of \"/{}\": {error}", printable(&order.path))
                })?;
            }
        }
        Ok(())
    }
}
