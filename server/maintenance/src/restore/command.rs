//! `holdfast restore`: chooses what to restore and from where, and asks before it replaces anything.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{ArgGroup, Args};
use holdfast_admin::{AdminClient, home_directory_name, pb};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_proto::fsctl::srv_enumerate_snapshots::parse_token;
use holdfast_system::duration::{format_age, format_interval, parse_interval};
use holdfast_system::input::printable;
use holdfast_system::schedule;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::share_lookup::find_share;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::VolumePath;

use super::job::DAYS_KEPT;
use super::locked_volume::LockedVolume;
use super::restorer::{Placement, RestoreRequest, RestoreSource};
use crate::local_node::{MaintenanceArguments, connect};
use crate::tree::walk::{join, shown};
use crate::volume_job::run_until_terminated;

pub const LONG_ABOUT: &str = "Put a file, a folder, a home directory or a share back from a snapshot or a backup.\n\n\
    Run this as root on a host that serves the share's volume. Other clients go on working. The files appear at once and \
    complete, with their ACLs, streams and times. If a client has one of them open, the command names it and changes nothing.\n\n\
    What is replaced is kept for 7 days: see `holdfast replaced`.";

pub const EXAMPLES: &str = "Examples:\n  \
    holdfast restore projects Plans/2026 --ago 1d\n  \
    holdfast restore projects Plans/budget.xlsx --snapshot @GMT-2026.12.24-18.00.00 --beside\n  \
    holdfast restore homes --user jane --backup latest";

const LATEST_BACKUP: &str = "latest";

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
    #[arg(long, value_name = "NAME")]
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
    run_until_terminated(move || restore(&arguments))
}

fn restore(arguments: &RestoreArguments) -> CommandResult {
    let config = arguments.host.config.load()?;
    let (share, snapshot) = block_on(async {
        let mut client = connect(&config).await?;
        let share = find_share(&mut client, &arguments.share).await?;
        let snapshot = match (&arguments.snapshot, arguments.ago) {
            (Some(name), _) => Some(find_snapshot(&mut client, share.volume, name).await?),
            (None, Some(seconds)) => Some(snapshot_before(
                ready_snapshots(&mut client, share.volume).await?,
                seconds,
                HostClock.wall(),
            )?),
            (None, None) => None,
        };
        Ok((share, snapshot))
    })?;
    let typed = arguments.path.as_deref().unwrap_or_default().replace('\\', "/");
    let below = VolumePath::parse(&typed).map_err(|_| {
        anyhow!(
            "{} is no path in a share: it must not contain \".\" or \"..\", or more than 255 names",
            shown(&typed)
        )
    })?;
    let home = arguments.user.as_deref().map(|user| home_directory(&share, user)).transpose()?;
    let path_in_share =
        join(home.as_deref().unwrap_or_default(), below.as_str()).trim_end_matches('/').to_owned();
    let path = join(share.path.trim_matches('/'), &path_in_share);
    let placement = match (arguments.beside, below.is_root()) {
        (false, _) => Placement::InPlace,
        (true, false) => Placement::Beside,
        (true, true) => Placement::Inside,
    };
    let backup = arguments.backup.as_deref().unwrap_or(LATEST_BACKUP);
    let origin = snapshot
        .as_ref()
        .map_or(format!("backup {backup}"), |snapshot| format!("snapshot {}", snapshot.name));
    if placement == Placement::InPlace {
        let subject = shown(join(&share.name, &path_in_share).trim_end_matches('/'));
        let prompt = format!(
            "This replaces {subject} by what {} has. The present files are kept for {DAYS_KEPT} days.",
            printable(&origin)
        );
        confirm(&prompt, arguments.yes)?;
    }
    let volume = LockedVolume::wait_for(&config, share.volume)?;
    let fetch = |path: &VolumePath, into: &Path| {
        let copy = Some(backup).filter(|name| *name != LATEST_BACKUP);
        crate::backup::fetch(share.volume, &arguments.host, copy, path, arguments.yes, into)
    };
    let source = snapshot
        .as_ref()
        .map_or(RestoreSource::Backup { name: backup, fetch: &fetch }, RestoreSource::Snapshot);
    volume.restore(&RestoreRequest {
        share: &share.name,
        path_in_share: &path_in_share,
        path: &path,
        source,
        placement,
    })
}

fn home_directory(share: &pb::Share, user: &str) -> anyhow::Result<String> {
    let Some(policy) = share.policy.as_ref().filter(|policy| policy.home_directories) else {
        bail!("the share \"{}\" has no home directories. Leave --user out", printable(&share.name));
    };
    home_directory_name(policy, user)
        .with_context(|| format!("{} is not the name of a user", shown(user)))
}

pub async fn find_snapshot(
    client: &mut AdminClient,
    volume: u64,
    name: &str,
) -> anyhow::Result<pb::Snapshot> {
    let snapshot =
        ready_snapshots(client, volume).await?.into_iter().find(|snapshot| snapshot.name == name);
    snapshot.context("the share's volume has no such snapshot: `holdfast snapshot list` shows them")
}

async fn ready_snapshots(
    client: &mut AdminClient,
    volume: u64,
) -> anyhow::Result<Vec<pb::Snapshot>> {
    let mut snapshots = client.list_snapshots().await?.snapshots;
    snapshots.retain(|snapshot| snapshot.volume == volume && snapshot.status == "ready");
    Ok(snapshots)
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
