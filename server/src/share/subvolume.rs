//! Prepares a share's directory on btrfs for a size limit. That takes root, which a node does not have.

use std::path::Path;

use holdfast_admin::{AdminError, pb};
use holdfast_cli::CommandResult;
use holdfast_cli::node_selector::NodeSelector;
use holdfast_mounter::Program;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::QuotaError;

use crate::directory_access::directory_of;

/// `BTRFS_SUPER_MAGIC`.
const MAGIC: u32 = 0x9123_683e;

pub(super) fn is_on_btrfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type as u32 == MAGIC)
}

fn btrfs(arguments: &[&str], directory: &Path) -> CommandResult {
    let directory = directory.to_string_lossy();
    let arguments = [arguments, &[&directory]].concat();
    Program::system("btrfs", "btrfs-progs", &arguments)?.time_limit(None).run()?;
    Ok(())
}

/// Needs only the right to write to the parent.
pub(super) fn create(directory: &Path) -> CommandResult {
    btrfs(&["subvolume", "create"], directory)
}

/// Sets the quota of `share` if the node has refused a request only for want of that, so that the request can be repeated.
/// Otherwise returns the refusal.
pub(super) async fn remedy(
    refusal: AdminError,
    node: &NodeSelector,
    share: &pb::Share,
) -> CommandResult {
    let is_cause = |cause: &QuotaError| refusal.to_string().ends_with(&cause.to_string());
    let needs_root = [QuotaError::Disabled, QuotaError::NeedsRoot].iter().any(is_cause);
    if !needs_root || !rustix::process::geteuid().is_root() {
        return Err(refusal.into());
    }
    match node.volumes()?.get(&VolumeId(share.volume)).filter(|volume| is_on_btrfs(volume)) {
        Some(volume) => set_limit(volume, share, &node.connect().await?.shares().await?),
        None => Err(refusal.into()),
    }
}

/// Sets the quota that the node expects: the smallest limit among the shares of the directory.
fn set_limit(volume: &Path, share: &pb::Share, existing: &[pb::Share]) -> CommandResult {
    let directory = directory_of(volume, share);
    let is_neighbor = |other: &&pb::Share| {
        other.name != share.name
            && other.volume == share.volume
            && directory_of(volume, other) == directory
    };
    let sharers = existing.iter().filter(is_neighbor).chain([share]);
    let limit = sharers.filter_map(|it| it.policy.as_ref()?.size_limit).min();
    btrfs(&["quota", "enable"], volume)?;
    btrfs(&["qgroup", "limit", &limit.map_or("none".to_owned(), |it| it.to_string())], &directory)?;
    // The limit is stable only once its transaction commits.
    btrfs(&["filesystem", "sync"], volume)
}
