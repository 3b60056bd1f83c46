//! `holdfast replaced`: the files that restores have replaced.

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use holdfast_admin::pb::job_request::Kind;
use holdfast_admin::{format_timestamp, pb};
use holdfast_maintenance::jobs::JobRunner;
use holdfast_maintenance::restore::{LockedVolume, UNKNOWN_NAME};
use holdfast_maintenance::volume_job::run_until_terminated;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::ConfigFileArgument;
use serde_json::json;

pub const LONG_ABOUT: &str = "List, put back and delete the files that restores have replaced.\n\n\
    They take space on the volume, but count for no share's size limit, \
    and backups leave them out. The maintenance service deletes them after 7 days.";

#[derive(Subcommand)]
pub enum ReplacedCommand {
    /// List them, oldest first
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

const COLUMNS: TableColumns<'_, pb::ReplacedFiles> = &[
    ("NAME", |files| files.name.clone()),
    ("REPLACED", replaced_at),
    ("SIZE", |files| files.bytes.map_or("-".to_owned(), format_bytes)),
    ("DAYS LEFT", |files| files.days_left.to_string()),
    ("PATH", |files| format!("{}/{}", files.share, files.path).trim_end_matches('/').to_owned()),
];

pub fn run(command: ReplacedCommand) -> CommandResult {
    run_until_terminated(move || match command {
        ReplacedCommand::List { format, config } => {
            format.print_columns(&list(&JobRunner::for_config(config.load()?))?, to_json, COLUMNS);
            Ok(())
        }
        ReplacedCommand::Restore(selector) => selector.run(Kind::UndoRestore),
        ReplacedCommand::Delete(selector) => selector.run(Kind::DeleteReplaced),
        ReplacedCommand::Tidy { volume, config } => {
            LockedVolume::tidy_unless_busy(&config.load()?, volume)
        }
    })
}

fn replaced_at(files: &pb::ReplacedFiles) -> String {
    format_timestamp(Duration::from_micros(files.replaced_micros))
}

fn to_json(files: &pb::ReplacedFiles) -> serde_json::Value {
    json!({
        "name": files.name,
        "volume": files.volume,
        "share": files.share,
        "path": files.path,
        "replaced_at": replaced_at(files),
        "replaced_by": files.source,
        "bytes": files.bytes,
        "days_left": files.days_left,
    })
}

/// Oldest first. A volume that cannot be listed is an error only if it is the only one.
fn list(runner: &JobRunner) -> anyhow::Result<Vec<pb::ReplacedFiles>> {
    let volumes = runner.volumes()?;
    let mut listed = Vec::new();
    for volume in &volumes {
        match runner.list_replaced(*volume) {
            Ok(files) => listed.extend(files),
            Err(error) if volumes.len() == 1 => return Err(error),
            Err(error) => {
                eprintln!("warning: the replaced files of volume {volume} are left out: {error}")
            }
        }
    }
    listed.sort_by_key(|files| files.replaced_micros);
    Ok(listed)
}

impl ReplacedSelector {
    fn run(self, kind: fn(String) -> Kind) -> CommandResult {
        let runner = JobRunner::for_config(self.config.load()?);
        let files = list(&runner)?
            .into_iter()
            .find(|files| files.name == self.name)
            .context(UNKNOWN_NAME)?;
        runner.confirm_and_run(pb::JobRequest::new(files.volume, kind(files.name)), self.yes)
    }
}
