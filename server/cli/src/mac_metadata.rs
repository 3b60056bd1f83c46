//! `holdfast import-mac-metadata`: converts tags and resource forks of Macs in a tree that Samba
//! has served.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_proto::types::VolumeId;
use holdfast_terminal::node_selector::print_success;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::{LocalVolume, VolumeIdFile};
use holdfast_vfs::mac_metadata::{ScanOptions, scan};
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
        let path = VolumePath::parse(&arguments.path)?;
        check_volume(&arguments.volume, &path)?;
        // Only nodes need the volume's number.
        let volume = LocalVolume::open(&arguments.volume, VolumeId(0))?;
        let issuer = IoIssuer::default();
        let root = volume.share_root(issuer, &path).await?;
        // Another volume, and a snapshot of this one, have their own directory for large streams.
        let is_volume =
            |directory: &VolumePath| VolumeIdFile::exists(&host_path(&arguments.volume, directory));
        let options = ScanOptions {
            convert: !arguments.dry_run,
            is_excluded: &is_volume,
            ..ScanOptions::SEARCH
        };
        let report = scan(&volume, issuer, root, options).await?;
        for path in &report.excluded {
            eprintln!("{path}: skipped, because it is another volume or a snapshot");
        }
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

/// Checks that `folder` is the root of the volume that contains its directory `path`. Resource forks are stored below
/// the root, so with any other directory no node would find them, and their `._` files would be gone.
fn check_volume(folder: &Path, path: &VolumePath) -> anyhow::Result<()> {
    let canonical =
        |path: &Path| path.canonicalize().map_err(|error| anyhow!("{}: {error}", path.display()));
    let root = canonical(folder)?;
    let directory = canonical(&host_path(folder, path))?;
    let Some(volume) = directory.ancestors().find(|ancestor| VolumeIdFile::exists(ancestor)) else {
        bail!(
            "{} is not a volume: it has no readable file .holdfast/volume. Nothing was changed. Name the path of a \
             [[volume]] in the node's configuration file. If the volume is new, start the node first",
            folder.display()
        );
    };
    if volume != root {
        bail!(
            "{} is not the root of the volume that contains these files. Nothing was changed. Run: holdfast \
             import-mac-metadata {volume:?} --path {:?}",
            folder.display(),
            directory.strip_prefix(volume)?
        );
    }
    Ok(())
}

fn host_path(volume: &Path, path: &VolumePath) -> PathBuf {
    volume.join(OsStr::from_bytes(&encode_name(path.as_str())))
}
