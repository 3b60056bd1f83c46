//! One pass over the quotas of a volume: fetches the orders from the node, carries them out, and reports what is in the way.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::{Context, anyhow};
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::restore::RestoreDirectory;

use super::reconciler::Reconciler;
use crate::local_node::connect;
use crate::mandate::Mandate;
use crate::restore::{LockedVolume, needs_tidying};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// A backup holds the lock of restores while it takes its snapshots.
const LOCK_WAIT_SECONDS: u64 = 3;
const RESTORE_OBSTACLE: &str = "a restore is under way on the volume. The maintenance service sets the quota when that has ended";

/// The process that makes a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Service,
    Command,
}

/// Returns the obstacles by directory, which the node has got, too. Blocks, and needs the stack of a job.
pub fn run(
    config: &NodeConfig,
    volume: u64,
    caller: Caller,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut pass = Pass { config, caller, orders: fetch_orders(config, volume)? };
    let result = pass.reconcile(volume);
    let report = match &result {
        Ok(obstacles) => pb::LimitPass { obstacles: obstacles.clone(), ..Default::default() },
        Err(error) => pb::LimitPass { failure: error.to_string(), ..Default::default() },
    };
    pass.report(report)?;
    result
}

fn fetch_orders(config: &NodeConfig, volume: u64) -> anyhow::Result<pb::LimitOrders> {
    block_on(async { Ok(connect(config).await?.limit_orders(volume).await?) })
}

struct Pass<'c> {
    config: &'c NodeConfig,
    caller: Caller,
    orders: pb::LimitOrders,
}

impl Pass<'_> {
    fn report(&self, pass: pb::LimitPass) -> CommandResult {
        let orders = Some(self.orders.clone());
        let pass = pb::LimitPass { orders, is_of_service: self.caller == Caller::Service, ..pass };
        block_on(async { Ok(connect(self.config).await?.report_limit_pass(pass).await?) })
    }

    fn reconcile(&mut self, volume: u64) -> anyhow::Result<BTreeMap<String, String>> {
        let mandate = match self.caller {
            Caller::Service => Mandate::of_service(self.config, volume)?
                .with_context(|| format!("another host acts for volume {volume} now"))?,
            Caller::Command => Mandate::of_command(self.config, volume)?,
        };
        let root = &mandate.volume.root;
        let mut obstacles = BTreeMap::new();
        if Reconciler::new(root, self.orders.orders.clone())?.orders.is_empty() {
            return Ok(obstacles);
        }
        mandate.check()?;
        // The mount helper ends the holder of this lock when the volume moves.
        let lock = self.lock(volume)?;
        // Another pass may have carried out newer orders meanwhile.
        self.orders = fetch_orders(self.config, volume)?;
        let mut reconciler = Reconciler::new(root, self.orders.orders.clone())?;
        // The node cannot finish an interrupted restore within the limits that it has lifted.
        let is_restoring = needs_tidying(root).unwrap_or(true);
        let is_moving_files = RestoreDirectory::is_any_under_way(lock.root.as_fd())?;
        let mut reported_at = HostClock.boot();
        let mut progress = ProgressPoller::without_limit();
        for order in reconciler.orders.clone() {
            let mut checkpoint = |files: Option<u64>| {
                mandate.check()?;
                if HostClock.boot() >= reported_at + REPORT_INTERVAL {
                    reported_at = HostClock.boot();
                    let text = match files {
                        Some(files) => {
                            format!("{files} files count for the quota of \"/{}\"", order.path)
                        }
                        None => format!("setting the quota of \"/{}\"", order.path),
                    };
                    progress.report(&text);
                    self.report(pb::LimitPass { progress: text, ..Default::default() })?;
                }
                Ok(())
            };
            let result = match is_restoring
                && reconciler.is_lifted(&order).is_ok_and(|is_lifted| is_lifted)
            {
                true => Err(anyhow!(RESTORE_OBSTACLE)),
                false => reconciler.reconcile(&order, &mut checkpoint),
            };
            if let Err(error) = result {
                mandate.check()?;
                obstacles.insert(order.path.clone(), error.to_string());
            }
            let result = match is_moving_files && order.has_homes {
                true => Err(anyhow!(RESTORE_OBSTACLE)),
                false => reconciler.reconcile_homes(&order, &mut checkpoint),
            };
            if let Some(obstacle) = result.unwrap_or_else(|error| Some(error.to_string())) {
                mandate.check()?;
                obstacles.insert(pb::LimitOrder::path_of_homes(&order.path), obstacle);
            }
        }
        Ok(obstacles)
    }

    fn lock(&self, volume: u64) -> anyhow::Result<LockedVolume> {
        let mut wait = ProgressPoller::start(LOCK_WAIT_SECONDS);
        loop {
            match LockedVolume::try_lock(self.config, volume)? {
                Some(lock) => return Ok(lock),
                None if wait.has_timed_out() => return Err(anyhow!(RESTORE_OBSTACLE)),
                None => wait.block("waiting for the end of a restore"),
            }
        }
    }
}
