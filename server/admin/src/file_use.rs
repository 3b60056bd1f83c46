//! Explains why a file keeps clients waiting: who has it open, what they cache, and who waits.

use std::collections::BTreeMap;

use holdfast_cluster::command::{Command, FileLocation};
use holdfast_cluster::state::{
    ClusterState, Guard, NameDigest, NameKey, Open, WaitTarget, WaitingRequest,
};
use holdfast_cluster::state::{Delegation, DelegationScope};
use holdfast_node::open_files::is_suspected;
use holdfast_proto::types::{FileKey, FoldedName, NodeId, Sid};

use super::files::{matches_filter, open_to_proto, user_names_by_sid};
use super::pb;

/// Names of users by their SIDs, and addresses of clients by session.
type ClientLookup<'a> = (&'a BTreeMap<Sid, &'a str>, &'a BTreeMap<u64, String>);

/// The files at a path, but not below it. Streams of a file count as the file.
pub(super) fn explain(
    state: &ClusterState,
    addresses: &BTreeMap<u64, String>,
    path: &str,
) -> Vec<pb::FileUse> {
    let users = user_names_by_sid(state);
    let lookup = (&users, addresses);
    let filter = pb::ListFilesRequest { below: path.to_owned(), ..pb::ListFilesRequest::default() };
    let depth = path.trim_matches('/').matches('/').count();
    let blocked_by = suspected_holder(state, path).map_or(0, |node| node.0);
    let mut files = Vec::new();
    for (key, file) in state.files() {
        let open_files = file.opens().map(|open| (open, open_to_proto(state, lookup, key, open)));
        let at_path = |open_files: &pb::OpenFile| {
            matches_filter(open_files, &filter) && open_files.path.matches('/').count() == depth
        };
        let open_files: Vec<_> = open_files.filter(|(_, open_files)| at_path(open_files)).collect();
        let Some((first, open_file)) = open_files.first() else { continue };
        files.push(pb::FileUse {
            path: open_file.path.clone(),
            waiters: list_waiters(state, lookup, key, &first.location),
            changing: file.duty().is_some() || file.is_being_overwritten(),
            holders: open_files
                .into_iter()
                .map(|(open, listed)| to_holder(state, open, listed))
                .collect(),
            blocked_by,
        });
    }
    if files.is_empty() && blocked_by != 0 {
        files.push(pb::FileUse { path: path.to_owned(), blocked_by, ..pb::FileUse::default() });
    }
    files
}

/// The suspected node that holds the delegation of a file's directory, or of a tree above it. `path`
/// begins with the share.
fn suspected_holder(state: &ClusterState, path: &str) -> Option<NodeId> {
    let (share, below) = path.trim_matches('/').split_once('/')?;
    let share = &state.share_by_name(share)?.settings;
    let parent = below.rsplit_once('/').map_or("", |(parent, _)| parent);
    let directory = format!("{}/{parent}", share.path.trim_matches('/'));
    let directory = FoldedName::new(directory.trim_matches('/'));
    let covers = |delegation: &Delegation| {
        let top = FoldedName::new(&delegation.location.path);
        let is_beneath = || {
            directory.as_str().strip_prefix(top.as_str()).is_some_and(|rest| rest.starts_with('/'))
        };
        top == directory
            || delegation.is_whole_volume()
            || delegation.scope == DelegationScope::Tree && is_beneath()
    };
    let (_, delegation) = state.delegations().find(|(key, delegation)| {
        key.volume == share.volume
            && covers(delegation)
            && is_suspected(state, delegation.holder.node)
    })?;
    Some(delegation.holder.node)
}

fn to_holder(state: &ClusterState, open: &Open, open_file: pb::OpenFile) -> pb::FileHolder {
    let has_session = || state.client_sessions(open.client_guid).next().is_some();
    pb::FileHolder {
        is_client_back: open.is_disconnected() && has_session(),
        caches: open_file.caches.clone(),
        r#break: open_file.r#break.clone(),
        open: Some(open_file),
    }
}

/// Requests that wait for the file or for its name, the oldest first.
fn list_waiters(
    state: &ClusterState,
    lookup: ClientLookup<'_>,
    key: FileKey,
    location: &FileLocation,
) -> Vec<pb::FileWaiter> {
    let waits = state.waits().map(|(_, wait)| wait).filter(|wait| match &wait.target {
        WaitTarget::File(file) => *file == key,
        WaitTarget::Name(reserved) => *reserved == NameKey::of(location),
        WaitTarget::Guards(guards) => guards.iter().any(|access| {
            [Guard::File(key), Guard::Name(NameDigest::of(location))].contains(&access.guard)
        }),
        WaitTarget::Intent(_) | WaitTarget::Lookup(_) => false,
    });
    let waiter = |wait: &WaitingRequest| pb::FileWaiter {
        node: wait.submit.node.0,
        what: describe_request(lookup, &wait.command),
        left_millis: wait.deadline.map_or(0, |deadline| deadline.millis_since(state.time()).max(1)),
    };
    waits.map(waiter).collect()
}

pub(super) fn describe_request((users, addresses): ClientLookup<'_>, command: &Command) -> String {
    match command {
        Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => {
            let user = users.get(&terms.owner).copied().unwrap_or("somebody");
            match addresses.get(&terms.session.0) {
                Some(address) => format!("{user} at {address} opens it"),
                None => format!("{user} opens it"),
            }
        }
        Command::Lock { .. } => "a client locks a part of it".to_owned(),
        Command::SetDeletePending { .. } => "a client deletes it".to_owned(),
        Command::BeginRename { .. } => "a client renames it".to_owned(),
        _ => "a client reads or changes it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_cluster::command::FileLocation;
    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing;
    use holdfast_proto::msg::CreateRequest;
    use holdfast_proto::types::{
        AccessMask, CreateDisposition, OplockLevel, ShareAccess, VolumeId,
    };
    use holdfast_smb::wire_client::WireClient;
    use holdfast_vfs::memory::MemoryVolume;

    use super::*;
    use holdfast_cluster::command::ClusterCommand;

    #[tokio::test]
    async fn the_holder_of_a_file_is_shown_with_what_it_caches() {
        let volume = Arc::new(MemoryVolume::new(VolumeId(1)));
        let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume as _)]));
        let mut client = WireClient::on_share(&node, "data").await;
        let request = CreateRequest {
            requested_oplock_level: OplockLevel::BATCH,
            desired_access: AccessMask::FILE_GENERIC_READ,
            share_access: ShareAccess(7),
            create_disposition: CreateDisposition::OPEN_IF,
            name: "plan".to_owned(),
            ..CreateRequest::default()
        };
        client.call(request).await;
        let addresses = BTreeMap::from([(client.session.0, "192.0.2.7".to_owned())]);
        let found = explain(&cluster.state(), &addresses, "data/plan");
        assert_eq!(found.len(), 1, "{found:?}");
        let holder = &found[0].holders[0];
        assert_eq!(holder.open.as_ref().unwrap().client, "192.0.2.7");
        assert_eq!((holder.caches.as_str(), &holder.r#break), ("RWH", &None));
        assert!(explain(&cluster.state(), &addresses, "data").is_empty());
        assert!(found[0].waiters.is_empty() && !found[0].changing);
    }

    #[tokio::test]
    async fn a_suspected_node_blocks_the_files_of_its_delegated_directory() {
        let volume = Arc::new(MemoryVolume::new(VolumeId(1)));
        let (_node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume as _)]));
        let incarnation = cluster.incarnation();
        let key = |file| FileKey { volume: VolumeId(1), file };
        let location =
            FileLocation { parent: key(1), ancestors: [].into(), path: "Sales".to_owned() };
        cluster.submit(Command::Delegate { dir: key(2), location }).await.unwrap();
        let blockers = |path| -> Vec<u64> {
            let files = explain(&cluster.state(), &BTreeMap::new(), path);
            files.iter().map(|file| file.blocked_by).collect()
        };
        assert!(blockers("data/sales/plan").is_empty());
        cluster
            .submit(Command::Cluster(ClusterCommand::SuspectNode {
                incarnation,
                fencer: incarnation.node,
            }))
            .await
            .unwrap();
        assert_eq!(blockers("data/sales/plan"), [incarnation.node.0]);
        assert!(blockers("data/sales/old/plan").is_empty() && blockers("data/plan").is_empty());
    }
}
