//! Finds tags and resource forks that Samba has stored for Macs in a form that Macs cannot read
//! here.

use std::path::Path;

use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::mac_metadata::{ScanOptions, scan};
use holdfast_vfs::{IoIssuer, Vfs, VolumePath};

use super::DoctorFinding;

/// Maximum number of files that are examined.
const FILES_MAX: u64 = 1000;

/// Returns the first file with such metadata in a directory of the volume. Only the first files are
/// examined, and unreadable ones are skipped. The command that the finding names searches them all.
pub async fn first_unconverted_file(
    volume: &LocalVolume,
    directory: &VolumePath,
) -> Option<VolumePath> {
    let issuer = IoIssuer::default();
    let root = volume.share_root(issuer, directory).await.ok()?;
    let options = ScanOptions { entries_max: FILES_MAX, ..ScanOptions::SEARCH };
    scan(volume, issuer, root, options).await.ok()?.first_found
}

/// What an operator can do about such metadata. `volume` is the volume's path on this host.
pub fn remedy(volume: &Path) -> String {
    format!(
        "`holdfast import-mac-metadata --dry-run {}` counts such files; without --dry-run it makes them readable for \
         Macs",
        volume.display()
    )
}

/// Returns a finding if the volume at `path` has such metadata.
pub async fn evaluate(subject: &str, path: &Path, volume: &LocalVolume) -> Option<DoctorFinding> {
    let first = first_unconverted_file(volume, &VolumePath::root()).await?;
    let finding = DoctorFinding::ok(format!("{subject}: metadata of Macs"), format!("\"{first}\""));
    Some(finding.warn(
        "Samba has stored tags or resource forks of Macs in a form that Macs cannot read here",
        remedy(path),
    ))
}
