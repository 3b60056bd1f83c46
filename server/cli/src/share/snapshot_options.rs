//! The options of `share add` that schedule snapshots.

use anyhow::anyhow;
use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_system::duration::{format_interval, parse_interval};
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::NodeSelector;

use crate::snapshot::request;

#[derive(Args)]
#[group(skip)]
pub(super) struct SnapshotOptions {
    /// Take a snapshot of the share's volume at this interval, such as 1h or 1d, as `holdfast snapshot schedule` does
    #[arg(long, value_name = "TIME", value_parser = parse_interval, requires = "snapshot_keep")]
    snapshot_every: Option<u64>,
    /// Keep at least this many of those snapshots
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..), requires = "snapshot_every")]
    snapshot_keep: Option<u32>,
}

impl SnapshotOptions {
    /// The other shares of the volume rely on a schedule that exists, so none gets shorter.
    pub async fn apply(&self, node: &NodeSelector, volume: u64) -> CommandResult {
        let Some((interval_seconds, keep)) = self.snapshot_every.zip(self.snapshot_keep) else {
            return Ok(());
        };
        let schedules = node.connect().await?.list_snapshots().await?.schedules;
        let same = schedules
            .iter()
            .find(|it| it.volume == volume && it.interval_seconds == interval_seconds);
        let keep = keep.max(same.map_or(0, |schedule| schedule.keep));
        let every = format_interval(interval_seconds);
        let schedule = Change::Schedule(pb::SnapshotRetention { interval_seconds, keep });
        request::change(node, volume, schedule).await.map_err(|error| {
            anyhow!(
                "the share has no snapshots: {error}\nCorrect that, and run `holdfast snapshot schedule --volume {volume} \
                 --every {every} --keep {keep}`"
            )
        })?;
        println!(
            "A snapshot of volume {volume} is taken every {every}, and the newest {keep} are kept."
        );
        Ok(())
    }
}
