//! `holdfast share convert`: makes a share on btrfs a subvolume, which a size limit needs.

use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::pb::job_request::Kind;
use holdfast_maintenance::jobs::JobRunner;
use holdfast_maintenance::volume_job::run_until_terminated;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::share_lookup::find_share;
use holdfast_terminal::{CommandResult, block_on};

pub const LONG_ABOUT: &str = "Make a share on btrfs a subvolume, so that it can have a size limit. With --home-limit, its home \
    directories become subvolumes, too.\n\n\
    The files are cloned, which takes no space for their data. They keep their ACLs, times, streams and hard links, but get new \
    file ids. If a client has one of them open, or changes one meanwhile, the command says so and changes nothing. After a power \
    cut, the share has either the old or the new directory.\n\n\
    This works on any host; without the maintenance service, only as root on a host that serves the share's volume.";

#[derive(Args)]
pub struct ConvertShareArguments {
    /// Name of the share
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(arguments: ConvertShareArguments) -> CommandResult {
    run_until_terminated(move || {
        let ConvertShareArguments { name, yes, node } = arguments;
        let runner = JobRunner::for_node(&node)?;
        let share = block_on(async { find_share(&mut runner.connect().await?, &name).await })?;
        runner.confirm_and_run(pb::JobRequest::new(share.volume, Kind::ConvertShare(name)), yes)
    })
}
