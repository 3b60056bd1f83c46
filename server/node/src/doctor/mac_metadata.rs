//! Finds tags and resource forks that Samba has stored for Macs in a form that Macs cannot read
//! here.

use std::path::Path;

use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::mac_metadata::go_through;
use holdfast_vfs::{Issuer, Vfs, VolumePath};

use super::Finding;

/// Maximum number of files that are examined.
const FILES_MAX: u64 = 1000;

/// Returns the first file with such metadata in a folder of the volume. Only the first files are
/// examined, and unreadable ones are skipped. The command that the finding names searches them all.
pub async fn first_in(volume: &LocalVolume, folder: &VolumePath) -> Option<VolumePath> {
    let by = Issuer::default();
    let root = volume.root(by, folder).await.ok()?;
    go_through(volume, by, root, false, FILES_MAX).await.ok()?.first
}

/// What an operator can do about such metadata. `volume` is the volume's path on this host.
pub fn remedy(volume: &Path) -> String {
    format!(
        "«holdfast import-mac-metadata --dry-run {}» counts such files; without --dry-run it makes them readable for \
         Macs",
        volume.display()
    )
}

/// Returns a finding if the volume at `path` has such metadata.
pub async fn judge(what: &str, path: &Path, volume: &LocalVolume) -> Option<Finding> {
    let first = first_in(volume, &VolumePath::root()).await?;
    let finding = Finding::ok(format!("{what}: metadata of Macs"), format!("«{first}»"));
    Some(finding.warn(
        "Samba has stored tags or resource forks of Macs in a form that Macs cannot read here",
        remedy(path),
    ))
}
