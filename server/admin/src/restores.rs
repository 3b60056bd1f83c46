//! The node's part in `holdfast restore`: it names the opens that are in the way, and puts the staged files in place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_cluster::command::SharePolicy;
use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::ClusterState;
use holdfast_cluster::version::RELEASE_0_6;
use holdfast_node::Node;
use holdfast_node::home_directories::home_name;
use holdfast_node::restores::{self, RestoreFailure};
use holdfast_proto::types::{OpenId, VolumeId};
use holdfast_system::input::printable;
use holdfast_vfs::{RestoreId, VfsError, VolumePath};
use tonic::Status;

use super::files::{open_to_proto, user_names_by_sid};
use super::pb;
use super::refusals::{refusal_status, submit_error_status};
use super::volumes::mounted_volume;

/// The message travels in a header of the reply, whose size is limited.
const LISTED_OPENS_MAX: usize = 10;
const SHOWN_PATH_CHARS_MAX: usize = 100;

/// The end of the refusal that lists open files.
pub const BESIDE_REMEDY: &str = ". Or restore with --beside";

/// The name of a user's directory in a share of home directories. None if no user can have that name.
pub fn home_directory_name(policy: &pb::SharePolicy, user: &str) -> Option<String> {
    let policy = SharePolicy { home_domain: policy.home_domain.clone(), ..SharePolicy::default() };
    home_name(&policy, user).ok()
}

/// Refuses a restore before its files are staged. Overlooks the opens that other nodes have granted under delegations, which
/// the commit recalls.
pub(super) fn check(state: &ClusterState, request: &pb::CheckRestoreRequest) -> Result<(), Status> {
    if state.version() < RELEASE_0_6 {
        return Err(refusal_message(CommandRefusal::OldVersion));
    }
    let top = VolumePath::parse(&request.path)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let opens = state.opens().filter(|(file, open)| {
        file.volume.0 == request.volume
            && VolumePath::parse(&open.location.path).is_ok_and(|path| path.is_within(&top))
    });
    let opens = BTreeSet::from_iter(opens.map(|(_, open)| open.id));
    if opens.is_empty() { Ok(()) } else { Err(in_use(state, &opens)) }
}

pub(super) async fn commit(
    node: &Arc<Node>,
    request: &pb::CommitRestoreRequest,
) -> Result<(), Status> {
    let volume = VolumeId(request.volume);
    mounted_volume(node, volume)?;
    match restores::commit(node, volume, RestoreId(request.id)).await {
        Ok(()) => Ok(()),
        Err(RestoreFailure::InUse(opens)) => Err(in_use(&node.cluster.state(), &opens)),
        Err(RestoreFailure::Refused(refusal)) => Err(refusal_message(refusal)),
        Err(RestoreFailure::Undecided(error)) => Err(submit_error_status(error)),
        Err(RestoreFailure::Storage(VfsError::Fenced | VfsError::Unavailable)) => {
            Err(submit_error_status(SubmitError::Unknown))
        }
        Err(RestoreFailure::Storage(error)) => Err(Status::failed_precondition(error.to_string())),
    }
}

fn refusal_message(refusal: CommandRefusal) -> Status {
    Status::failed_precondition(match refusal {
        CommandRefusal::InUse | CommandRefusal::FileNotAvailable | CommandRefusal::PlaceChanged => {
            "clients keep using these files. Try again, or keep the clients out with `holdfast share deny`"
        }
        CommandRefusal::DeletePending => "a client is deleting the directory above. Try again",
        CommandRefusal::NotFound => {
            "the volume is moving. Try again on its owner, which `holdfast volume list` shows"
        }
        other => return refusal_status(other, "the restore"),
    })
}

fn in_use(state: &ClusterState, opens: &BTreeSet<OpenId>) -> Status {
    let users = user_names_by_sid(state);
    let mut message = "clients have files open there:\n".to_owned();
    for (file, _, open) in
        opens.iter().take(LISTED_OPENS_MAX).filter_map(|id| state.open_with_file(*id))
    {
        let listed = open_to_proto(state, (&users, &BTreeMap::new()), file, open);
        let path: String = listed.path.chars().take(SHOWN_PATH_CHARS_MAX).collect();
        let note = if open.is_disconnected() { ", disconnected" } else { "" };
        message +=
            &format!("  {}  {} ({}{note})\n", listed.id, printable(&path), printable(&listed.user));
    }
    if opens.len() > LISTED_OPENS_MAX {
        message += &format!(
            "  and {} more, which `holdfast file list` shows\n",
            opens.len() - LISTED_OPENS_MAX
        );
    }
    Status::failed_precondition(
        message
            + "Ask the users to close them, or run `holdfast file close NUMBER`"
            + BESIDE_REMEDY,
    )
}
