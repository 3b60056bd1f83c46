//! `holdfast share rename`.

use clap::Args;
use holdfast_admin::pb;
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::{NodeSelector, print_success};

pub const LONG_ABOUT: &str = "Rename a share. It keeps its files, entries and settings.\n\n\
    The directory keeps its name. The command is refused while clients have files open on the share, because they \
    could not reclaim them after a failover. Clients that are only connected must connect again, under the new name.";

#[derive(Args)]
pub struct RenameShareArguments {
    /// Name of the share
    name: String,
    /// Its new name
    new_name: String,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn run(arguments: RenameShareArguments) -> CommandResult {
    let RenameShareArguments { name, new_name, dry_run, node } = arguments;
    let verb = if dry_run { "would be" } else { "is" };
    let summary = format!("Share \"{name}\" {verb} renamed to \"{new_name}\".");
    let request = pb::RenameShareRequest { name, new_name, dry_run };
    print_consequences(&summary, &node.connect().await?.rename_share(request).await?)
}

pub fn print_consequences(summary: &str, consequences: &[String]) -> CommandResult {
    let lines = consequences.iter().map(|sentence| format!("\n{}", printable(sentence)));
    print_success(format_args!("{summary}{}", lines.collect::<String>()))
}
