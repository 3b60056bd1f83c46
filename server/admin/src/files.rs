//! Administration of open files.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_auth::sid_of_user;
use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_node::open_files::CloseOpenError;
use holdfast_node::{Node, open_files};
use holdfast_proto::types::{FileKey, LeaseState, OpenId, Sid};
use tonic::Status;

use super::pb;
use super::refusals::{refusal_status, submit_error_status};

/// Maximum number of files in one reply. They fit into a message even with the longest paths.
const PAGE_SIZE: usize = 500;

/// The opens that the request selects, or the first [`PAGE_SIZE`] of them.
pub(super) fn list(
    state: &ClusterState,
    addresses: &BTreeMap<u64, String>,
    request: &pb::ListFilesRequest,
) -> pb::FileList {
    let users = user_names_by_sid(state);
    let after = OpenId(request.after);
    let opens = state.opens().filter(|(_, open)| open.id > after);
    let files = opens.map(|(key, open)| open_to_proto(state, (&users, addresses), key, open));
    let mut files = files.filter(|file| matches_filter(file, request));
    let page = files.by_ref().take(PAGE_SIZE).collect();
    pb::FileList { files: page, more: files.next().is_some(), ..pb::FileList::default() }
}

/// Closes an open, whichever node serves it.
pub(super) async fn close(node: &Arc<Node>, id: u64) -> Result<(), Status> {
    let subject = format!("open file {id}");
    open_files::close(node, OpenId(id)).await.map_err(|error| match error {
        CloseOpenError::NotFound => refusal_status(CommandRefusal::NotFound, &subject),
        CloseOpenError::NoIncarnation => refusal_status(CommandRefusal::NodeGone, &subject),
        CloseOpenError::OutcomeUnknown => submit_error_status(SubmitError::Unknown),
    })
}

pub(super) fn user_names_by_sid(state: &ClusterState) -> BTreeMap<Sid, &str> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let cluster_users =
        state.users().map(|user| (sid_of_user(cluster_id, user), user.settings.name.as_str()));
    state.domain_users().map(|(sid, name)| (sid.clone(), name)).chain(cluster_users).collect()
}

/// Converts an open for the admin protocol. `lookup` has user names by SID and client addresses by
/// session.
pub(super) fn open_to_proto(
    state: &ClusterState,
    lookup: (&BTreeMap<Sid, &str>, &BTreeMap<u64, String>),
    key: FileKey,
    open: &Open,
) -> pb::OpenFile {
    let (users, addresses) = lookup;
    let session = open.bound_to().map(|(_, session)| session.0);
    let node = open.bound_to().map_or(0, |(incarnation, _)| incarnation.node.0);
    let waits_millis = state.expiry_of(open).map_or(0, |expiry| expiry.millis_since(state.time()));
    let lease = state.file(key).zip(open.lease_id()).and_then(|(file, id)| file.lease(id));
    let (share, below) = state.share_path(open);
    let share = share.unwrap_or("(a share that was removed)");
    pb::OpenFile {
        id: open.id.0,
        path: if below.is_empty() { share.to_owned() } else { format!("{share}/{below}") },
        user: users.get(&*open.owner).map_or_else(|| open.owner.to_string(), |it| (*it).to_owned()),
        node,
        waits_millis,
        access: open.access.0,
        share_access: open.share_access.0,
        locks: state.lock_count(key, open.id),
        client: session.and_then(|id| addresses.get(&id)).cloned().unwrap_or_default(),
        caches: lease.map(|lease| lease_state_letters(lease.state)).unwrap_or_default(),
        r#break: lease.and_then(|lease| *lease.breaking).map(|breaking| pb::LeaseBreak {
            keeps: lease_state_letters(breaking.target()),
            sent: breaking.timer.is_some(),
            left_millis: breaking.timer.map_or(0, |it| it.deadline.millis_since(state.time())),
        }),
    }
}

fn lease_state_letters(state: LeaseState) -> String {
    let all = [(LeaseState::READ, 'R'), (LeaseState::WRITE, 'W'), (LeaseState::HANDLE, 'H')];
    all.into_iter().filter(|(part, _)| state.contains(*part)).map(|(_, letter)| letter).collect()
}

/// True if the request selects the file. Names are compared without case, as clients do.
pub(super) fn matches_filter(file: &pb::OpenFile, request: &pb::ListFilesRequest) -> bool {
    let path = file.path.to_lowercase();
    let below = request.below.to_lowercase();
    let below = below.trim_matches('/');
    let rest = path.strip_prefix(below);
    let is_below = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ':']));
    (below.is_empty() || is_below)
        && (request.user.is_empty() || file.user.to_lowercase() == request.user.to_lowercase())
}
