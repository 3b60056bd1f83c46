//! `holdfast restore`: chooses what to restore and from where, and asks before it replaces anything.

use std::time::Duration;

use anyhow::bail;
use clap::{ArgGroup, Args};
use holdfast_admin::pb;
use holdfast_admin::pb::job_request::Kind;
use holdfast_admin::pb::restore_job::Source;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_maintenance::jobs::{JobRunner, LATEST_BACKUP};
use holdfast_maintenance::local_node::MaintenanceArguments;
use holdfast_maintenance::volume_job::run_until_terminated;
use holdfast_proto::fsctl::srv_enumerate_snapshots::parse_token;
use holdfast_system::duration::{format_age, format_interval, parse_interval};
use holdfast_system::schedule;
use holdfast_terminal::share_lookup::find_share;
use holdfast_terminal::{CommandResult, block_on};

pub const LONG_ABOUT: &str = "Put a file, a folder, a home directory or a share back from a snapshot or a backup.\n\n\
    This works on any host; without the maintenance service, only as root on a host that serves the share's volume. Other \
    clients go on working. The files appear at once and \
    complete, with their ACLs, streams and times. If a client has one of them open, the command names it and changes nothing.\n\n\
    What is replaced is kept for 7 days: see `holdfast replaced`.";

pub const EXAMPLES: &str = "Examples:\n  \
    holdfast restore projects Plans/2026 --ago 1d\n  \
    holdfast restore projects Plans/budget.xlsx --snapshot @GMT-2026.12.24-18.00.00 --beside\n  \
    holdfast restore homes --user jane --backup latest";

#[derive(Args)]
#[command(group(ArgGroup::new("source").required(true).args(["snapshot", "backup", "ago"])))]
pub struct RestoreArguments {
    /// Name of the share
    share: String,
    /// A file or folder in the share [default: the whole share]
    path: Option<String>,
    /// From this snapshot, as `holdfast snapshot list` names it
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// From this copy, as `holdfast backup list` names it, or from the "latest"
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// From the newest snapshot that is at least this old, such as 1d
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    ago: Option<u64>,
    /// In a share of home directories: the user in whose home directory PATH lies
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Replace nothing, and restore under a new name, such as "Plans (restored)"
    #[arg(long)]
    beside: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    host: MaintenanceArguments,
}

pub fn run(arguments: RestoreArguments) -> CommandResult {
    run_until_terminated(move || restore(arguments))
}

fn restore(arguments: RestoreArguments) -> CommandResult {
    let RestoreArguments { share, path, snapshot, backup, ago, user, beside, yes, host } =
        arguments;
    let runner = JobRunner::for_host(host.load()?);
    let (volume, source) = block_on(async {
        let mut client = runner.connect().await?;
        let volume = find_share(&mut client, &share).await?.volume;
        let source = match (snapshot, ago) {
            (Some(name), _) => Source::Snapshot(name),
            (None, Some(seconds)) => {
                let mut snapshots = client.list_snapshots().await?.snapshots;
                snapshots
                    .retain(|snapshot| snapshot.volume == volume && snapshot.status == "ready");
                Source::Snapshot(snapshot_before(snapshots, seconds, HostClock.wall())?.name)
            }
            (None, None) => Source::Backup(backup.unwrap_or_else(|| LATEST_BACKUP.to_owned())),
        };
        Ok((volume, source))
    })?;
    let job = pb::RestoreJob {
        share,
        path: path.unwrap_or_default(),
        user: user.unwrap_or_default(),
        source: Some(source),
        beside,
        ..pb::RestoreJob::default()
    };
    runner.confirm_and_run(pb::JobRequest::new(volume, Kind::Restore(job)), yes)
}

/// The newest snapshot that is at least `seconds` old. One from the future is not.
fn snapshot_before(
    snapshots: Vec<pb::Snapshot>,
    seconds: u64,
    now: Duration,
) -> anyhow::Result<pb::Snapshot> {
    let with_age = |snapshot: pb::Snapshot| {
        let (taken_at, _) = parse_token(&snapshot.name)?.to_unix();
        Some((schedule::age(Duration::from_secs(taken_at.try_into().ok()?), now)?, snapshot))
    };
    let mut aged: Vec<(Duration, pb::Snapshot)> =
        snapshots.into_iter().filter_map(with_age).collect();
    aged.sort_by_key(|(age, _)| *age);
    if let Some((_, snapshot)) = aged.iter().find(|(age, _)| age.as_secs() >= seconds) {
        return Ok(snapshot.clone());
    }
    let Some((age, oldest)) = aged.last() else {
        bail!(
            "the share's volume has no snapshot from the past: see `holdfast snapshot list`. For a backup, use --backup"
        );
    };
    bail!(
        "no snapshot is {} old. The oldest is {}, which is {} old. Name it with --snapshot, or use --backup",
        format_interval(seconds),
        oldest.name,
        format_age(*age)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshot_that_is_old_enough_is_chosen() {
        let names = [
            "@GMT-1970.01.02-00.00.00",
            "@GMT-1970.01.09-00.00.00",
            "@GMT-1970.01.04-00.00.00",
            "@GMT-1970.01.03-00.00.00",
        ];
        let snapshots =
            names.map(|name| pb::Snapshot { name: name.to_owned(), ..pb::Snapshot::default() });
        let chosen = |hours: u64| {
            snapshot_before(snapshots.to_vec(), hours * 3600, Duration::from_hours(84))
        };
        assert_eq!(
            [1, 24, 36, 37].map(|hours| chosen(hours).unwrap().name),
            [names[2], names[3], names[3], names[0]]
        );
        assert!(chosen(61).unwrap_err().to_string().contains(names[0]));
    }
}
