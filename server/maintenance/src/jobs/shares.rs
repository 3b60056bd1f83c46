//! Looks up the shares, paths and snapshots that a job names.

use anyhow::{Context, anyhow, ensure};
use holdfast_admin::{AdminClient, pb};
use holdfast_system::input::printable;
use holdfast_terminal::share_lookup::find_share;
use holdfast_vfs::VolumePath;

use crate::tree::walk::{join, shown};

pub async fn find_share_on(
    client: &mut AdminClient,
    name: &str,
    volume: u64,
) -> anyhow::Result<pb::Share> {
    let share = find_share(client, name).await?;
    ensure!(share.volume == volume, "the share \"{}\" is not on volume {volume}", printable(name));
    Ok(share)
}

/// A path in a share as an administrator types it.
pub fn parse_path(typed: &str) -> anyhow::Result<VolumePath> {
    let typed = typed.replace('\\', "/");
    VolumePath::parse(&typed).map_err(|_| {
        anyhow!(
            "{} is no path in a share: it must not contain \".\" or \"..\", or more than 255 names",
            shown(&typed)
        )
    })
}

/// The path from the root of the volume.
pub fn path_on_volume(share: &pb::Share, path_in_share: &str) -> String {
    join(share.path.trim_matches('/'), path_in_share).trim_end_matches('/').to_owned()
}

pub async fn find_snapshot(
    client: &mut AdminClient,
    volume: u64,
    name: &str,
) -> anyhow::Result<pb::Snapshot> {
    let mut snapshots = client.list_snapshots().await?.snapshots.into_iter();
    snapshots
        .find(|snapshot| {
            snapshot.volume == volume && snapshot.status == "ready" && snapshot.name == name
        })
        .context("the share's volume has no such snapshot: `holdfast snapshot list` shows them")
}
