//! `holdfast import-mac-metadata`: converts tags and resource forks of Macs in a tree that Samba
//! has served.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use holdfast_cli::node_selector::print_success;
use holdfast_cli::{CommandResult, block_on};
use holdfast_proto::types::VolumeId;
use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::mac_metadata::scan;
use holdfast_vfs::{IoIssuer, Vfs, VolumePath};

pub const LONG_ABOUT: &str = "Take over tags and resource forks that Samba stored for Macs.\n\n\
    By default, Samba keeps the Finder's tags in an extended attribute, and resource forks in files whose names begin \
    with \"._\" (options fruit:metadata and fruit:resource). Macs look for both in named streams. This command creates \
    the streams, and removes each \"._\" file that it has taken over. Streams that exist already do not change.\n\n\
    Run it on one host that has the volume, as the user of the node. Nodes can go on serving. You can run it again.";

/// Arguments of `holdfast import-mac-metadata`.
#[derive(Args)]
pub struct MacMetadataArguments {
    /// Directory of the volume, as in the configuration file of the node
    #[arg(value_name = "FOLDER")]
    volume: PathBuf,
    /// Convert only this directory of the volume
    #[arg(long, value_name = "PATH", default_value = "", hide_default_value = true)]
    path: String,
    /// Change nothing. Print how many files have such data
    #[arg(long)]
    dry_run: bool,
}

pub fn run(arguments: MacMetadataArguments) -> CommandResult {
    block_on(async {
        // Only nodes need the volume's number.
        let volume = LocalVolume::open(&arguments.volume, VolumeId(0))?;
        let issuer = IoIssuer::default();
        let root = volume.share_root(issuer, &VolumePath::parse(&arguments.path)?).await?;
        let report = scan(&volume, issuer, root, !arguments.dry_run, u64::MAX).await?;
        for (path, error) in &report.failed {
            eprintln!("{path}: {error}");
        }
        if !report.failed.is_empty() {
            let failed = report.failed.len();
            let found = report.found;
            bail!("{found} files are done, {failed} are not");
        }
        let found = report.found;
        let examined = report.examined;
        print_success(match arguments.dry_run {
            true => format!("{found} of {examined} files have tags or resource forks for Macs."),
            false => format!("Tags and resource forks of {found} files were taken over."),
        })
    })
}
