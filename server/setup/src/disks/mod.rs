//! The commands of `holdfast volume` that change the disks of a moving volume.

mod growth;
mod replacement;

use clap::Subcommand;
use holdfast_terminal::{CommandResult, block_on};

use self::growth::GrowVolumeArguments;
use self::replacement::ReplaceDiskArguments;

#[derive(Subcommand)]
pub enum DiskCommand {
    /// Give this host's copy of a mirror a new disk
    #[command(long_about = replacement::LONG_ABOUT)]
    ReplaceDisk(ReplaceDiskArguments),
    /// Enlarge a moving volume to the size of its disks
    #[command(long_about = growth::LONG_ABOUT)]
    Grow(GrowVolumeArguments),
}

pub fn run(command: DiskCommand) -> CommandResult {
    match command {
        DiskCommand::ReplaceDisk(arguments) => block_on(replacement::run(&arguments)),
        DiskCommand::Grow(arguments) => block_on(growth::run(&arguments)),
    }
}
