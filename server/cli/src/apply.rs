//! `holdfast apply`: makes the cluster match a settings file.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use holdfast_admin::AdminError;
use holdfast_admin::pb::{self, import_step::Kind};
use holdfast_system::input::SizeLimit;
use holdfast_system::input::printable;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};

use crate::cluster::settings::{error_in_file, format_step, is_change};
use crate::share::{limits, overlap};
use crate::user::old_homes;

pub const LONG_ABOUT: &str = "Make users, groups, shares, their rights and floating addresses match a file.\n\n\
    The command shows the differences, and asks. It then makes all changes in one step, or none. What the file does not name \
    stays, unless you add --delete. A key that a section leaves out gets its default; passwords and SIDs stay as they are.\n\n\
    A new share gets its directory if its path is its name, or with `create_directory = true`. The command waits for the quotas \
    of size limits.\n\n\
    `holdfast cluster export --without-secrets FILE` writes such a file for a running cluster.";

pub const AFTER_HELP: &str = r#"Example file:
  format = 1

  [[user]]
  name = "jane"

  [[group]]
  name = "staff"
  members = ["jane"]

  [[share]]
  name = "projects"
  path = "projects"
  change = ["staff"]
  read = ["Everyone"]
  recycle_days = 30

  [end]"#;

/// Which file to apply, and how.
#[derive(Args)]
pub struct ApplyArguments {
    /// Settings file, in TOML
    file: PathBuf,
    /// Also remove users, groups, shares and addresses that are not in the file. The files of a share stay
    #[arg(long)]
    delete: bool,
    /// Only show the differences
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(arguments: &ApplyArguments) -> CommandResult {
    let ApplyArguments { file, delete, dry_run, yes, node } = arguments;
    let text = holdfast_system::input::read_text_file(file, SizeLimit::SETTINGS)
        .map_err(|error| error_in_file(file, error))?;
    let request = pb::ApplySettingsRequest { text, delete: *delete, confirmed: Vec::new() };
    block_on(async {
        let mut client = node.connect().await?;
        let steps = client
            .apply_settings(request.clone())
            .await
            .map_err(|error| error_in_file(file, error))?;
        for step in steps.iter().filter(|step| step.kind() != Kind::Same) {
            println!("{}", format_step(step));
            step.details.iter().for_each(|detail| println!("           {}", printable(detail)));
        }
        let changes = match steps.iter().filter(|step| is_change(step)).count() {
            0 => {
                overlap::warn(&mut client, None).await;
                return print_success("No changes.");
            }
            1 => "1 change".to_owned(),
            count => format!("{count} changes"),
        };
        if *dry_run {
            return print_success(format_args!("{changes} would be made."));
        }
        confirm(&format!("{changes} to make."), *yes)?;
        let new_users = old_homes::added_users(&steps);
        match client.apply_settings(pb::ApplySettingsRequest { confirmed: steps, ..request }).await
        {
            Ok(_) => {
                limits::report(&mut client, node, None).await;
                overlap::warn(&mut client, None).await;
                old_homes::warn(&mut client, &new_users).await;
                print_success(format_args!("{changes} made."))
            }
            Err(AdminError::OutcomeUnknown(reason)) => {
                bail!("{reason}. All changes are made or none: repeat the command")
            }
            Err(error) => Err(error_in_file(file, error)),
        }
    })
}
