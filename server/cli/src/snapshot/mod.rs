//! `holdfast snapshot`: snapshots of volumes, their schedules, and the shadow copy sets of backup programs.

mod list;
pub(crate) mod request;
mod restore;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_admin::pb;
use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_cluster::command::SnapshotStep;
use holdfast_cluster::state::limits;
use holdfast_maintenance::jobs::BACKUP_SNAPSHOT_PREFIX;
use holdfast_system::duration::{format_interval, parse_interval};
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::json;

use self::request::change;
use self::restore::RestoreSnapshotArguments;
use crate::sizes::SizedListArguments;

pub const LONG_ABOUT: &str = "Create, delete and restore snapshots of volumes, by hand or by schedule.\n\n\
    Clients see snapshots as previous versions. CephFS and btrfs need no configuration. Other storage needs a \
    snapshot_command in the [[volume]] of each node.";

#[derive(Subcommand)]
pub enum SnapshotCommand {
    /// Create a snapshot, and print its name. It stays until you delete it
    Create {
        /// A line of text for `snapshot list`, such as the reason for the snapshot
        #[arg(long, value_name = "TEXT", value_parser = parse_note)]
        note: Option<String>,
        /// Refuse its deletion, until `snapshot set --no-keep`
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        volume: VolumeSelector,
    },
    /// List the snapshots that Holdfast has made, with the space that each one holds
    #[command(long_about = list::LONG_ABOUT)]
    List(SizedListArguments),
    /// Give a snapshot a note, or keep it from expiry
    #[command(group(ArgGroup::new("changes").required(true).multiple(true)))]
    Set {
        /// Its name, such as @GMT-2026.12.24-18.00.00
        name: String,
        /// A line of text for `snapshot list`. An empty text removes the note
        #[arg(long, value_name = "TEXT", value_parser = parse_note, group = "changes")]
        note: Option<String>,
        /// Neither its schedule nor `snapshot delete` deletes it. It does not count for the schedule's --keep
        #[arg(long, group = "changes", conflicts_with = "no_keep")]
        keep: bool,
        /// Undo --keep. If the snapshot is beyond the retention of its schedule, it is deleted at once
        #[arg(long, group = "changes")]
        no_keep: bool,
        #[command(flatten)]
        volume: VolumeSelector,
    },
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
        SnapshotCommand::Create { note, keep, volume } => volume.create(note, keep),
        SnapshotCommand::Set { name, note, keep, no_keep, volume } => {
            let kept = (keep || no_keep).then_some(keep);
            volume.annotate(&name, note, kept)?;
            print_success(format_args!("Snapshot {name} is changed."))
        }
        SnapshotCommand::Delete { name, yes, volume } => {
            ensure!(
                !name.starts_with(BACKUP_SNAPSHOT_PREFIX),
                "{name} belongs to the backup: `holdfast backup release` deletes it, and the next copy is then a full one"
            );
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
        SnapshotCommand::List(arguments) => block_on(list::run(arguments)),
        SnapshotCommand::ListSchedules(ListArguments { format, node }) => {
            format.print_columns(
                    &list(&node)?.schedules,
                    |schedule| json!({ "volume": schedule.volume, "interval_seconds": schedule.interval_seconds, "keep": schedule.keep, "due": schedule.due }),
                    SCHEDULE_COLUMNS,
                );
            Ok(())
        }
        SnapshotCommand::ListSets(ListArguments { format, node }) => {
            format.print_columns(
                    &list(&node)?.sets,
                    |set| json!({ "id": set.id, "client": set.client, "status": set.status, "shares": set.shares }),
                    SET_COLUMNS,
                );
            Ok(())
        }
    }
}

fn list(node: &NodeSelector) -> anyhow::Result<pb::SnapshotList> {
    block_on(async { Ok(node.connect().await?.list_snapshots().await?) })
}

fn parse_note(text: &str) -> Result<String, String> {
    match (SnapshotStep::Annotate { note: Some(text.to_owned()), kept: None }).is_valid() {
        true => Ok(text.to_owned()),
        false => {
            Err(format!("a note is one line of at most {} bytes", limits::SNAPSHOT_TEXT_BYTES))
        }
    }
}

impl VolumeSelector {
    fn create(&self, note: Option<String>, keep: bool) -> CommandResult {
        let name = self.change(Change::Create(pb::Done {}))?;
        print_success(&name)?;
        if note.is_some() || keep {
            self.annotate(&name, note, Some(keep)).context(
                "the snapshot exists, but repeat --note and --keep with `holdfast snapshot set`",
            )?;
        }
        let snapshots = list(&self.node)?.snapshots;
        let is_new =
            |snapshot: &&pb::Snapshot| snapshot.name == name && snapshot.volume == self.volume;
        for omission in snapshots.iter().filter(is_new).flat_map(pb::Snapshot::describe_omissions) {
            eprintln!("warning: the snapshot lacks files. {omission}");
        }
        Ok(())
    }

    fn annotate(&self, name: &str, note: Option<String>, kept: Option<bool>) -> CommandResult {
        let annotation = pb::SnapshotAnnotation { name: name.to_owned(), note, kept };
        self.change(Change::Annotate(annotation)).map(drop)
    }

    fn set_schedule(&self, interval_seconds: u64, keep: u32) -> anyhow::Result<()> {
        self.change(Change::Schedule(pb::SnapshotRetention { interval_seconds, keep })).map(drop)
    }

    fn change(&self, requested: Change) -> anyhow::Result<String> {
        block_on(change(&self.node, self.volume, requested))
    }
}
