//! `holdfast backup delete` and `prune`, for a host that is trusted more than the cluster.

use std::path::Path;

use anyhow::bail;
use clap::Args;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::print_success;
use holdfast_terminal::plural::pluralize;

use super::address::TargetAddress;
use super::copies::{self, CopySummary, KEEP_DAYS_DEFAULT};
use super::restic::repository::Repository;
use super::send::archive::Archive;
use super::source::RecoveryArguments;
use super::target::CopyReader;
use crate::state_directory::StateDirectory;

#[derive(Args)]
pub struct DeletionArguments {
    /// A repository of restic, or the directory with the copies of btrfs send on this host
    target: String,
    #[command(flatten)]
    recovery: RecoveryArguments,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    state: StateDirectory,
}

#[derive(Args)]
pub struct PruneArguments {
    #[command(flatten)]
    deletion: DeletionArguments,
    /// Keep the first copy of so many days
    #[arg(long, value_name = "DAYS", default_value_t = KEEP_DAYS_DEFAULT, value_parser = clap::value_parser!(u16).range(1..))]
    keep_days: u16,
}

enum Store<'a> {
    Archive(Archive<'a>),
    Repository(Repository),
}

pub fn delete(arguments: &DeletionArguments, name: &str) -> CommandResult {
    arguments.delete(|copies| Ok(vec![copies::select(copies, Some(name))?]))
}

pub fn prune(arguments: &PruneArguments) -> CommandResult {
    arguments.deletion.delete(|copies| {
        Ok(copies::expired(&copies, arguments.keep_days.into()).into_iter().cloned().collect())
    })
}

impl DeletionArguments {
    fn open(&self) -> anyhow::Result<Store<'_>> {
        let address = TargetAddress::parse(&self.target)?;
        if matches!(address, TargetAddress::Site(_)) {
            bail!("run this at the other site, with the directory of the copies");
        }
        match Archive::open(Path::new(&self.target)) {
            Ok(archive) => Ok(Store::Archive(archive)),
            Err(_) => Ok(Store::Repository(self.recovery.open_repository(&address, &self.state)?)),
        }
    }

    fn delete(
        &self,
        choose: impl FnOnce(Vec<CopySummary>) -> anyhow::Result<Vec<CopySummary>>,
    ) -> CommandResult {
        let store = self.open()?;
        let copies = match &store {
            Store::Archive(archive) => archive.copies()?,
            Store::Repository(repository) => repository.copies()?,
        };
        let count = copies.len();
        let chosen = choose(copies)?;
        if chosen.is_empty() {
            return print_success("No copy has expired.");
        }
        let names: Vec<&str> = chosen.iter().map(|copy| copy.name.as_str()).collect();
        confirm(
            &format!("Of {count} copies, these will be deleted permanently: {}", names.join(", ")),
            self.yes,
        )?;
        match store {
            Store::Archive(archive) => archive.delete_by_hand(&chosen)?,
            Store::Repository(repository) => repository.delete(&chosen)?,
        }
        print_success(format_args!(
            "Deleted {} of the backup.",
            pluralize(chosen.len() as u64, "version")
        ))
    }
}
