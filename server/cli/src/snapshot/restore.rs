//! `holdfast snapshot restore`: restores a whole share from which a denial keeps all clients, after closing its files.

use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::pb::job_request::Kind;
use holdfast_admin::pb::restore_job::Source;
use holdfast_maintenance::jobs::JobRunner;
use holdfast_maintenance::volume_job::run_until_terminated;
use holdfast_system::input::printable;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::share_lookup::find_share;
use holdfast_terminal::{CommandResult, block_on};

pub const LONG_ABOUT: &str = "Put all files of a share back to what they were in a snapshot.\n\n\
    Run this while a denial keeps all users out of the share. The command \
    closes the share's open files, and then does what `holdfast restore` does: the files of the snapshot appear at once and \
    complete, with their ACLs, streams and times. Other shares of the volume go on working.\n\n\
    The present files are kept for 7 days: see `holdfast replaced`.";

pub const EXAMPLE: &str = "Example:\n  \
    holdfast share deny projects \"Authenticated Users\"\n  \
    holdfast snapshot restore @GMT-2026.12.24-18.00.00 projects\n  \
    holdfast share revoke projects \"Authenticated Users\"";

#[derive(Args)]
pub struct RestoreSnapshotArguments {
    /// Name of the snapshot, such as @GMT-2026.12.24-18.00.00
    name: String,
    /// Name of the share
    share: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(arguments: RestoreSnapshotArguments) -> CommandResult {
    run_until_terminated(move || {
        let RestoreSnapshotArguments { name, share, yes, node } = arguments;
        let share = block_on(async { find_share(&mut node.connect().await?, &share).await })?;
        let job = pb::RestoreJob {
            share: share.name.clone(),
            source: Some(Source::Snapshot(name.clone())),
            closes_files: true,
            ..pb::RestoreJob::default()
        };
        JobRunner::for_node(&node)?
            .confirm_and_run(pb::JobRequest::new(share.volume, Kind::Restore(job)), yes)?;
        println!(
            "Share \"{}\" has the files of {name}. Its users stay out until you revoke the denial.",
            printable(&share.name)
        );
        Ok(())
    })
}
