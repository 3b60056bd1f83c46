//! The locks that a lost owner has left in a repository. One is removed only when it is stale, or its host is fenced: a slow
//! host may still be deleting.

use anyhow::bail;
use holdfast_admin::pb::node::Standing;
use holdfast_system::input::printable;
use holdfast_system::program::Finished;
use holdfast_terminal::CommandResult;
use serde::Deserialize;

use super::program::{LOCKED, Restic};
use crate::backup::context::BackupContext;
use crate::backup::settings::SettingsDirectory;

/// Another host is using the repository, or was less than half an hour ago.
#[derive(Debug, thiserror::Error)]
#[error(
    "the repository is locked by the host {0}. The lock of a lost host ends after 30 minutes, unless its clock was ahead. In that \
     case, remove it with `restic unlock --remove-all`"
)]
pub struct Locked(String);

#[derive(Deserialize)]
struct Lock {
    hostname: String,
}

fn file_of(node: u64) -> String {
    format!("host-{node}")
}

/// Locks name a host, and the cluster fences nodes.
pub fn record_host_name(
    context: &BackupContext<'_>,
    directory: &SettingsDirectory,
) -> CommandResult {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let file = file_of(context.status.node);
    if directory.read(&file)?.is_some_and(|known| *known == name.trim().as_bytes()) {
        return Ok(());
    }
    directory.write(&file, name.trim().as_bytes())
}

/// The hosts on which each node that has made copies is fenced.
pub fn fenced_hosts(
    context: &BackupContext<'_>,
    directory: &SettingsDirectory,
) -> anyhow::Result<Vec<String>> {
    let mut fenced = Vec::new();
    let mut others = Vec::new();
    for node in &context.status.nodes {
        let is_fenced = node.standing() == Standing::Fenced && node.unproven_volumes.is_empty();
        let name = directory
            .read(&file_of(node.id))?
            .map(|name| String::from_utf8_lossy(&name).into_owned());
        if is_fenced { &mut fenced } else { &mut others }.extend(name);
    }
    fenced.retain(|name| !others.contains(name));
    Ok(fenced)
}

/// The hosts that hold a lock after the stale ones are removed.
pub fn holders(restic: &Restic) -> anyhow::Result<Vec<String>> {
    restic.query(&["unlock"])?;
    let ids = restic.query(&["list", "locks"])?;
    let holder =
        |id: &str| Ok(serde_json::from_str::<Lock>(&restic.query(&["cat", "lock", id])?)?.hostname);
    ids.lines().map(holder).collect()
}

/// Runs a command that locks the repository, and once more if the locks in its way could be removed.
///
/// # Errors
/// [`Locked`] if they could not.
pub fn run_unlocked(
    restic: &Restic,
    fenced_hosts: &[String],
    run: impl Fn() -> anyhow::Result<Finished>,
) -> anyhow::Result<Finished> {
    let finished = run()?;
    if finished.status.code() != Some(LOCKED) {
        return Ok(finished);
    }
    let holders = holders(restic)?;
    if !holders.is_empty() && holders.iter().all(|host| fenced_hosts.contains(host)) {
        restic.query(&["unlock", "--remove-all"])?;
    }
    let finished = run()?;
    if finished.status.code() == Some(LOCKED) {
        bail!(Locked(printable(&holders.join(", "))));
    }
    Ok(finished)
}
