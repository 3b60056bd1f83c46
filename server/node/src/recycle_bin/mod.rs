//! Recycle bins. A deleted file moves to `.holdfast-recycle/USER (SID)/DAY/` and its old path, below the root of its share.
//!
//! The file keeps its security descriptor, but loses the protection of the directories above it. Therefore only the user who
//! has deleted it, and so has passed those directories, can reach it. The rules for access go by the path alone, so that
//! they hold through every share and in snapshots.

pub mod expiry;

use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{DateTime, FileTime, Privileges, Sid, VolumeId, fold_char};

use crate::access::{AccessToken, SHARE_READ};
use crate::managed_directories::private_descriptor;

/// The name of a recycle bin. Outside the roots of shares that have one, users may use it as well.
pub const DIRECTORY_NAME: &str = ".holdfast-recycle";

/// True for [`DIRECTORY_NAME`] in any case.
pub fn is_bin_name(name: &str) -> bool {
    name.starts_with('.') && name.chars().map(fold_char).eq(DIRECTORY_NAME.chars().map(fold_char))
}

/// The users into whose directories of recycle bins the components of a path lead. Whatever else a directory with the
/// name of a bin contains was stored there by a client or on the host, and is ordinary.
fn owners_on<'a>(path: impl Iterator<Item = &'a str> + Clone) -> impl Iterator<Item = Sid> {
    let pairs = path.clone().zip(path.skip(1));
    pairs.filter(|(parent, _)| is_bin_name(parent)).filter_map(|(_, name)| owner_of(name))
}

/// True for the path of a user's directory in a recycle bin, and of everything in it.
pub fn is_recycled(path: &str) -> bool {
    owners_on(path.split('/')).next().is_some()
}

/// True for the path of a recycle bin, and of everything that deletions have added to it.
pub fn contains(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(is_bin_name) || is_recycled(path)
}

/// False if the components of a path lead into another user's part of a recycle bin. Backups and restores reach all.
pub fn is_reachable<'a>(
    path: impl Iterator<Item = &'a str> + Clone,
    token: AccessToken<'_>,
) -> bool {
    owners_on(path).all(|owner| token.contains_sid(&owner))
        || token.has_privilege(Privileges::BACKUP)
        || token.has_privilege(Privileges::RESTORE)
}

/// True if deletions add names such as `path`: it is the bin of a share that has one now, or is recycled in that bin.
pub fn is_reserved(state: &ClusterState, volume: VolumeId, path: &str) -> bool {
    if !contains(path) {
        return false;
    }
    let names: Vec<&str> = path.split('/').collect();
    let mut shares = state.shares().map(|share| &share.settings);
    shares.any(|share| {
        let root: Vec<&str> = share.path.split('/').filter(|name| !name.is_empty()).collect();
        let bin_index = root.len() + usize::from(share.policy.home_directories);
        share.volume == volume
            && share.policy.recycle_days.is_some()
            && names.starts_with(&root)
            && names.get(bin_index).is_some_and(|name| is_bin_name(name))
            && names.get(bin_index + 1).is_none_or(|name| owner_of(name).is_some())
    })
}

/// The descriptor with which the server creates a recycle bin.
pub(crate) fn bin_descriptor() -> Bytes {
    private_descriptor(Sid::administrators(), Sid::everyone(), SHARE_READ)
}

/// True if a directory with the name of a recycle bin and this descriptor was created by the server.
pub fn is_created_by_server(descriptor: &[u8]) -> bool {
    // Releases differ in the order in which they encode the parts of a descriptor.
    SecurityDescriptor::decode(descriptor) == SecurityDescriptor::decode(&bin_descriptor())
}

fn owner_of(user_directory: &str) -> Option<Sid> {
    user_directory.strip_suffix(')')?.rsplit_once('(')?.1.to_ascii_uppercase().parse().ok()
}

/// The name of the directory for a time since 1970, in UTC. Names sort like their days.
pub(crate) fn day_name(time: Duration) -> String {
    let DateTime { year, month, day, .. } =
        DateTime::of(FileTime::from_unix(time.as_secs().cast_signed(), 0));
    format!("{year:04}-{month:02}-{day:02}")
}
