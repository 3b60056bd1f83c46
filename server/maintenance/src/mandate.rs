//! The right of this host to change a volume as root.
//!
//! A fence ends the node, but not the processes of root beside it. Those therefore act only while the node has its lease.

use std::cell::Cell;
use std::time::Duration;

use anyhow::bail;
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};

use crate::local_node::read_status;
use crate::volume_job::{ServedVolume, served_epoch};

/// Work pauses for this long without a lease, so that an election does not end it.
const RENEWAL_WAIT_SECONDS: u64 = 10;

/// Its functions block, and must not be called in a runtime.
pub struct Mandate {
    pub volume: ServedVolume,
    config: NodeConfig,
    /// The node's incarnation. A later one has a lease of its own.
    incarnation: u64,
    must_be_acting: bool,
    /// On the boot clock.
    valid_until: Cell<Duration>,
}

impl Mandate {
    /// None unless this host is [the acting one](pb::StatusReply::acting_node).
    pub fn of_service(config: &NodeConfig, volume: u64) -> anyhow::Result<Option<Mandate>> {
        let status = status_of(config)?;
        let is_acting = status.acting_node(volume) == Some(status.node);
        is_acting.then(|| Mandate::new(config, &status, volume, true)).transpose()
    }

    /// For the command of an administrator, on any host that serves the volume.
    pub fn of_command(config: &NodeConfig, volume: u64) -> anyhow::Result<Mandate> {
        Mandate::new(config, &status_of(config)?, volume, false)
    }

    fn new(
        config: &NodeConfig,
        status: &pb::StatusReply,
        volume: u64,
        must_be_acting: bool,
    ) -> anyhow::Result<Mandate> {
        Ok(Mandate {
            volume: ServedVolume::find(config, status, volume)?,
            config: config.clone(),
            incarnation: status.incarnation,
            must_be_acting,
            valid_until: Cell::default(),
        })
    }

    /// Call this before each change. Asks the node only when the lease of which it has told last is over.
    pub fn check(&self) -> CommandResult {
        let id = self.volume.id;
        let mut wait = ProgressPoller::start(RENEWAL_WAIT_SECONDS);
        while HostClock.boot() >= self.valid_until.get() {
            let asked_at = HostClock.boot();
            let status = status_of(&self.config)?;
            let is_replaced = self.must_be_acting && status.acting_node(id) != Some(status.node);
            if is_replaced
                || status.incarnation != self.incarnation
                || served_epoch(&self.config, &status, id) != Some(self.volume.epoch)
            {
                bail!("this host no longer acts for volume {id}");
            }
            self.valid_until.set(asked_at + Duration::from_millis(status.lease_millis));
            if HostClock.boot() >= self.valid_until.get() {
                if wait.has_timed_out() {
                    bail!("the node has lost its lease: see `holdfast status`");
                }
                wait.block("waiting for the lease of the node");
            }
        }
        Ok(())
    }
}

fn status_of(config: &NodeConfig) -> anyhow::Result<pb::StatusReply> {
    block_on(async { Ok(read_status(config).await?) })
}
