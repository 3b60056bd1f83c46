//! `holdfast snapshot`: snapshots of volumes, their schedules, and the shadow copy sets of backup programs.

pub(crate) mod request;
mod restore;

use clap::{Args, Subcommand};
use holdfast_admin::pb;
use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_system::duration::{format_interval, parse_interval};
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::json;

use self::request::change;
use self::restore::RestoreSnapshotArguments;

pub const LONG_ABOUT: &str = "Create, delete and restore snapshots of volumes, by hand or by schedule.\n\n\
    Clients see snapshots as previous versions. CephFS and btrfs need no configuration. Other storage needs a \
    snapshot_command in the [[volume]] of each node.";

#[derive(Subcommand)]
pub enum SnapshotCommand {
    /// Create a snapshot, and print its name. It is kept until you delete it
    Create(VolumeSelector),
    /// List the snapshots that Holdfast has made
    List(ListArguments),
    /// Delete a snapshot
    Delete {
        /// Its name, such as @GMT-2026.12.24-18.00.00
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        volume: VolumeSelector,
    },
    /// Put all files of a share back to what they were in a snapshot
    #[command(long_about = restore::LONG_ABOUT, after_help = restore::EXAMPLE)]
    Restore(RestoreSnapshotArguments),
    /// Create snapshots regularly. A volume can have one schedule for each interval
    Schedule {
        /// The interval, such as 15m, 1h or 7d. Days begin at midnight UTC
        #[arg(long, value_name = "TIME", value_parser = parse_interval)]
        every: u64,
        /// How many snapshots of this schedule are kept. Older ones are deleted
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
        #[command(flatten)]
        volume: VolumeSelector,
    },
    /// Remove a schedule. Its snapshots stay
    Unschedule {
        /// The interval of the schedule
        #[arg(long, value_name = "TIME", value_parser = parse_interval)]
        every: u64,
        #[command(flatten)]
        volume: VolumeSelector,
    },
    /// List the schedules
    ListSchedules(ListArguments),
    /// List the shadow copy sets of backup programs
    ListSets(ListArguments),
    /// Delete a shadow copy set that a backup program has left, with its shares and snapshots
    DeleteSet {
        /// The id of the set
        id: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
}

#[derive(Args)]
pub struct VolumeSelector {
    /// Id of the volume
    #[arg(long, value_name = "ID", default_value = "1", value_parser = parse_volume_id)]
    volume: u64,
    #[command(flatten)]
    node: NodeSelector,
}

#[derive(Args)]
pub struct ListArguments {
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    node: NodeSelector,
}

const SNAPSHOT_COLUMNS: TableColumns<'static, pb::Snapshot> = &[
    ("NAME", |snapshot| snapshot.name.clone()),
    ("VOLUME", |snapshot| snapshot.volume.to_string()),
    ("STATUS", |snapshot| snapshot.status.clone()),
    ("ORIGIN", |snapshot| snapshot.origin.clone()),
];
const SCHEDULE_COLUMNS: TableColumns<'static, pb::SnapshotSchedule> = &[
    ("VOLUME", |schedule| schedule.volume.to_string()),
    ("EVERY", |schedule| format_interval(schedule.interval_seconds)),
    ("KEEP", |schedule| schedule.keep.to_string()),
    ("STATUS", |schedule| if schedule.due { "due" } else { "up to date" }.to_owned()),
];
const SET_COLUMNS: TableColumns<'static, pb::ShadowCopySet> = &[
    ("ID", |set| set.id.clone()),
    ("CLIENT", |set| set.client.clone()),
    ("STATUS", |set| set.status.clone()),
    ("SHARES", |set| set.shares.join(",")),
];

pub fn run(command: SnapshotCommand) -> CommandResult {
    match command {
        SnapshotCommand::Create(volume) => {
            print_success(volume.change(Change::Create(pb::Done {}))?)
        }
        SnapshotCommand::Delete { name, yes, volume } => {
            confirm(&format!("Snapshot {name} will be deleted permanently."), yes)?;
            volume.change(Change::Delete(name.clone()))?;
            print_success(format_args!("Snapshot {name} is deleted."))
        }
        SnapshotCommand::Restore(arguments) => restore::run(arguments),
        SnapshotCommand::Schedule { every, keep, volume } => {
            volume.set_schedule(every, keep)?;
            print_success(format_args!(
                "A snapshot is taken every {}, and the newest {keep} are kept.",
                format_interval(every)
            ))
        }
        SnapshotCommand::Unschedule { every, volume } => {
            volume.set_schedule(every, 0)?;
            print_success("The schedule is removed. Its snapshots stay until you delete them.")
        }
        SnapshotCommand::DeleteSet { id, yes, node } => {
            confirm("The set will be deleted permanently. A backup that reads it will fail.", yes)?;
            block_on(change(&node, 0, Change::DeleteSet(id)))?;
            print_success("The shadow copy set is deleted.")
        }
        SnapshotCommand::List(ListArguments { format, node }) => {
            format.print_columns(
                    &list(&node)?.snapshots,
                    |it| json!({ "name": it.name, "volume": it.volume, "status": it.status, "origin": it.origin, "path": it.path }),
                    SNAPSHOT_COLUMNS,
                );
            Ok(())
        }
        SnapshotCommand::ListSchedules(ListArguments { format, node }) => {
            format.print_columns(
                    &list(&node)?.schedules,
                    |it| json!({ "volume": it.volume, "interval_seconds": it.interval_seconds, "keep": it.keep, "due": it.due }),
                    SCHEDULE_COLUMNS,
                );
            Ok(())
        }
        SnapshotCommand::ListSets(ListArguments { format, node }) => {
            format.print_columns(
                    &list(&node)?.sets,
                    |it| json!({ "id": it.id, "client": it.client, "status": it.status, "shares": it.shares }),
                    SET_COLUMNS,
                );
            Ok(())
        }
    }
}

fn list(node: &NodeSelector) -> anyhow::Result<pb::SnapshotList> {
    block_on(async { Ok(node.connect().await?.list_snapshots().await?) })
}

impl VolumeSelector {
    fn set_schedule(&self, interval_seconds: u64, keep: u32) -> anyhow::Result<()> {
        self.change(Change::Schedule(pb::SnapshotRetention { interval_seconds, keep })).map(drop)
    }

    fn change(&self, requested: Change) -> anyhow::Result<String> {
        block_on(change(&self.node, self.volume, requested))
    }
}
