//! `holdfast cluster export` and `import`: settings of a cluster in a file.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::pb::import_step::Kind;
use holdfast_system::files::write_atomically;
use holdfast_system::input::SizeLimit;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::{NodeSelector, print_success};

use crate::user::old_homes;

pub const EXPORT_HELP: &str = "Write users, shares, floating addresses and settings of the cluster to a file.\n\n\
    The file contains the password hashes of the users: keep it secret. Only you can read it. People can edit it, and \
    `holdfast cluster import` reads it.\n\n\
    This works without a quorum, too, as long as a node of the cluster runs on this host.";

pub const IMPORT_HELP: &str = "Add users, shares, floating addresses and settings from a file of `holdfast cluster export`.\n\n\
    The command first shows what it will do, and asks. What exists already stays as it is, unless you add --replace. \
    Users keep their passwords, and their SIDs in access control lists. If anything in the file is wrong, nothing is \
    changed. You can repeat the command. The file has at most 60 MiB.";

/// Where to write the settings.
#[derive(Args)]
pub struct ExportSettingsArguments {
    /// File to write. An old one is replaced
    file: PathBuf,
    /// Leave out passwords and keys, and write the rights to shares with names: a file for version control and `holdfast apply`
    #[arg(long)]
    without_secrets: bool,
    #[command(flatten)]
    node: NodeSelector,
}

/// Which settings to add, and how.
#[derive(Args)]
pub struct ImportSettingsArguments {
    /// File of `holdfast cluster export`
    file: PathBuf,
    /// Also change what exists with other settings
    #[arg(long)]
    replace: bool,
    /// Only show what would be done
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn export(arguments: ExportSettingsArguments) -> CommandResult {
    let ExportSettingsArguments { file, without_secrets, node } = arguments;
    if without_secrets {
        let text = node.connect().await?.export_settings_without_secrets().await?;
        write_atomically(&file, text.as_bytes(), 0o644)
            .map_err(|error| error_in_file(&file, error))?;
        return print_success(format_args!(
            "The settings are in {}, without passwords and keys.",
            file.display()
        ));
    }
    let text = node.connect().await?.export_settings().await?;
    write_atomically(&file, text.as_bytes(), 0o600).map_err(|error| error_in_file(&file, error))?;
    print_success(format_args!("The settings are in {}. Keep the file secret.", file.display()))
}

pub async fn import(arguments: ImportSettingsArguments) -> CommandResult {
    let ImportSettingsArguments { file, replace, dry_run, yes, node } = arguments;
    let text = holdfast_system::input::read_text_file(&file, SizeLimit::SETTINGS)
        .map_err(|error| error_in_file(&file, error))?;
    let mut client = node.connect().await?;
    let mut request = pb::ImportSettingsRequest { text, replace, ..Default::default() };
    let steps = client
        .import_settings(request.clone())
        .await
        .map_err(|error| error_in_file(&file, error))?;
    for step in &steps {
        println!("{}", format_step(step));
    }
    let changes = steps.iter().filter(|step| is_change(step)).count();
    if changes == 0 || dry_run {
        return print_success(format_args!(
            "{changes} changes{}",
            if dry_run { " would be made." } else { "." }
        ));
    }
    confirm(&format!("{changes} changes will be made."), yes)?;
    request.carry_out = true;
    client.import_settings(request).await?;
    crate::share::limits::report(&mut client, &node, None).await;
    crate::share::overlap::warn(&mut client, None).await;
    old_homes::warn(&mut client, &old_homes::added_users(&steps)).await;
    print_success(format_args!("{changes} changes are made."))
}

pub fn error_in_file(file: &Path, error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("{}: {error}", file.display())
}

pub fn is_change(step: &pb::ImportStep) -> bool {
    matches!(step.kind(), Kind::Adds | Kind::Replaces | Kind::Deletes)
}

pub fn format_step(step: &pb::ImportStep) -> String {
    let what = holdfast_system::input::printable(&step.what);
    match step.kind() {
        Kind::Adds => format!("add      {what}"),
        Kind::Replaces => format!("change   {what}"),
        Kind::Same => format!("same     {what}"),
        Kind::Deletes => format!("delete   {what}"),
        Kind::Unmanaged => format!("keep     {what}: it is not in the file (--delete removes it)"),
        Kind::Differs => {
            format!("keep     {what}: it exists with other settings (--replace changes them)")
        }
    }
}
