//! `holdfast replaced`: the files that restores have replaced.

use std::fs::File;
use std::os::fd::AsFd;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use holdfast_admin::format_timestamp;
use holdfast_host::config::NodeConfig;
use holdfast_system::size::format_bytes;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::ConfigFileArgument;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::RestoreId;
use holdfast_vfs::local::restore::{RestoreDirectory, RestorePhase};
use serde_json::json;

use super::job::{Job, JobRecord};
use super::locked_volume::LockedVolume;
use super::restorer::{Placement, RestoreRequest, RestoreSource};
use crate::local_node::read_status;
use crate::tree::walk::shown;
use crate::volume_job::{ServedVolume, run_until_terminated, served_epoch};

pub const LONG_ABOUT: &str = "List, put back and delete the files that restores have replaced.\n\n\
    Run this as root on a host that serves their volume. They take space on the volume, but count for no share's size limit, \
    and backups leave them out. The maintenance service deletes them after 7 days.";

#[derive(Subcommand)]
pub enum ReplacedCommand {
    /// List them, on the volumes that this host serves
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        config: ConfigFileArgument,
    },
    /// Undo a restore. What that replaces is kept in turn
    Restore(ReplacedSelector),
    /// Delete them now, to free their space
    Delete(ReplacedSelector),
    /// What the maintenance service runs: ends interrupted restores, and deletes what has expired
    #[command(hide = true)]
    Tidy {
        /// Number of the volume
        #[arg(long, value_name = "ID", value_parser = parse_volume_id)]
        volume: u64,
        #[command(flatten)]
        config: ConfigFileArgument,
    },
}

#[derive(Args)]
pub struct ReplacedSelector {
    /// The name that `holdfast replaced list` shows
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    config: ConfigFileArgument,
}

struct ReplacedFiles {
    volume: u64,
    id: RestoreId,
    record: JobRecord,
}

const COLUMNS: TableColumns<'_, ReplacedFiles> = &[
    ("NAME", |files| files.id.to_string()),
    ("REPLACED", |files| format_timestamp(files.record.began_at)),
    ("SIZE", |files| files.record.kept_bytes.map_or("-".to_owned(), format_bytes)),
    ("DAYS LEFT", |files| files.record.days_left.to_string()),
    ("PATH", |files| files.record.subject()),
];

pub fn run(command: ReplacedCommand) -> CommandResult {
    run_until_terminated(move || match command {
        ReplacedCommand::List { format, config } => {
            format.print_columns(&list(&config.load()?)?, to_json, COLUMNS);
            Ok(())
        }
        ReplacedCommand::Restore(selector) => put_back(&selector),
        ReplacedCommand::Delete(selector) => delete(&selector),
        ReplacedCommand::Tidy { volume, config } => {
            // A restore that is running tidies by itself.
            LockedVolume::try_lock(&config.load()?, volume)?.map_or(Ok(()), |volume| volume.tidy())
        }
    })
}

fn to_json(files: &ReplacedFiles) -> serde_json::Value {
    let record = &files.record;
    json!({
        "name": files.id.to_string(),
        "volume": files.volume,
        "share": record.share,
        "path": record.path_in_share,
        "replaced_at": format_timestamp(record.began_at),
        "replaced_by": record.source,
        "bytes": record.kept_bytes,
        "days_left": record.days_left,
    })
}

/// Oldest first.
fn list(config: &NodeConfig) -> anyhow::Result<Vec<ReplacedFiles>> {
    let status = block_on(async { Ok(read_status(config).await?) })?;
    let mut listed = Vec::new();
    for volume in config.volumes.keys().map(|id| id.0) {
        if served_epoch(config, &status, volume).is_none() {
            eprintln!(
                "warning: this host does not serve volume {volume}. Its owner lists the replaced files there"
            );
            continue;
        }
        let root = File::open(ServedVolume::find(config, &status, volume)?.root)?;
        for id in RestoreDirectory::ids(root.as_fd())? {
            if let Some(job) = Job::open(root.as_fd(), id)?
                && job.directory.phase() == Ok(RestorePhase::Done)
            {
                listed.push(ReplacedFiles { volume, id, record: job.record });
            }
        }
    }
    listed.sort_by_key(|files| files.record.began_at);
    Ok(listed)
}

impl ReplacedSelector {
    /// Asks for confirmation, and returns the job with its volume. `describe` gets the path of the files, and when they were replaced.
    fn confirm(
        &self,
        describe: impl Fn(&str, &str) -> String,
    ) -> anyhow::Result<(LockedVolume, Job)> {
        const UNKNOWN: &str =
            "there are no replaced files of that name: `holdfast replaced list` shows them";
        let config = self.config.load()?;
        let files = list(&config)?
            .into_iter()
            .find(|files| files.id.to_string() == self.name)
            .context(UNKNOWN)?;
        confirm(
            &describe(&shown(&files.record.subject()), &format_timestamp(files.record.began_at)),
            self.yes,
        )?;
        let volume = LockedVolume::wait_for(&config, files.volume)?;
        let job = Job::open(volume.root.as_fd(), files.id)?.context(UNKNOWN)?;
        Ok((volume, job))
    }
}

fn put_back(selector: &ReplacedSelector) -> CommandResult {
    let (volume, job) =
        selector.confirm(|path, time| format!("This replaces {path} by what it was on {time}."))?;
    let Some(Job { id, record, .. }) = volume.settle(job, true)? else {
        bail!("that restore has replaced nothing")
    };
    volume.restore(&RestoreRequest {
        share: &record.share,
        path_in_share: &record.path_in_share,
        path: &record.path,
        source: RestoreSource::Replaced(id),
        placement: Placement::InPlace,
    })
}

fn delete(selector: &ReplacedSelector) -> CommandResult {
    let (volume, job) = selector
        .confirm(|path, time| format!("This deletes for good what {path} was on {time}."))?;
    volume.settle(job, false)?;
    println!("Deleted the replaced files {}.", selector.name);
    Ok(())
}
