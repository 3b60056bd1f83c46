//! Removals and creations that a node completes after the log has decided them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{Command, DutyId, FileLocation, OpenRef};
use holdfast_cluster::command::{OpenDurability, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::outcome::{Duty, DutyKind};
use holdfast_node::Node;
use holdfast_node::duties::{change_names, resolution_of_intent, run};
use holdfast_node::ports::Cluster;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::msg::create::ImpersonationLevel;
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::CompletionFilter;
use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateDisposition, CreateOptions, FileAttributes, OplockLevel,
    SessionId, ShareAccess, ShareId, Sid, VolumeId,
};
use holdfast_vfs::RenameMode;
use holdfast_vfs::memory::MemoryVolume;

use crate::tests::helpers::SHARE_ALL;
use crate::wire_client::WireClient;

/// The terms of a CREATE with full access that shares everything.
pub(super) fn create_terms(
    session: SessionId,
    client_guid: ClientGuid,
    share: ShareId,
) -> OpenTerms {
    OpenTerms {
        session,
        client_guid,
        owner: Sid::new(5, &[18]),
        share,
        desired_access_raw: AccessMask::FILE_ALL,
        access: AccessMask::FILE_ALL,
        share_access: SHARE_ALL,
        disposition: CreateDisposition::CREATE,
        create_options_raw: CreateOptions::NONE,
        create_options: CreateOptions::NONE,
        file_attributes: FileAttributes::NORMAL,
        durability: OpenDurability::None,
        create_guid: None,
        replay: false,
        lease: None,
        oplock: 0,
        channel_sequence: 0,
        continuously_available: true,
        app_instance: None,
        may_read: true,
        has_hard_links: false,
        is_apple_client: false,
        looked_up_at: None,
    }
}

/// Lets the log decide a rename within a directory, and leaves its storage step undone.
pub(super) fn begin_rename(cluster: &SingleNodeCluster, open: OpenRef, path: &str) -> DutyId {
    let from = cluster.state().open_by_ref(open).expect("an open").location.clone();
    let outcome = cluster.apply(Command::BeginRename {
        open,
        to: FileLocation { path: path.to_owned(), ..from },
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: None,
    });
    let Outcome::DutyStarted { duty } = outcome else { panic!("{outcome:?}") };
    duty.id
}

/// A node with the duty to delete the file `f`, and the client that has closed that file.
pub(super) async fn node_with_deletion_duty()
-> (Arc<Node>, Arc<SingleNodeCluster>, Duty, WireClient) {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VolumeId(1)));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let request = CreateRequest {
        security_flags: 0,
        requested_oplock_level: OplockLevel::NONE,
        impersonation_level: ImpersonationLevel::IMPERSONATION,
        desired_access: AccessMask::FILE_ALL,
        file_attributes: FileAttributes::NONE,
        share_access: ShareAccess::NONE,
        create_disposition: CreateDisposition::CREATE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        name: "f".to_owned(),
        contexts: Default::default(),
    };
    let (_, response) = client.call(request).await;
    assert!(matches!(response, Response::Create(_)), "{response:?}");
    let open = cluster.state().opens().next().expect("an open").1.open_ref();
    let changed = CompletionFilter::NONE;
    let close =
        Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged: true, changed };
    let closed = cluster.apply(close);
    let Outcome::Closed { duty: Some(duty) } = closed else { panic!("{closed:?}") };
    (node, cluster, Duty::clone(&duty), client)
}

#[tokio::test]
async fn a_deletion_is_done_if_its_directory_is_gone() {
    let (node, _, mut duty, _client) = node_with_deletion_duty().await;
    let DutyKind::Delete { location, .. } = &mut duty.kind else { panic!("{duty:?}") };
    location.path = "gone/f".to_owned();
    let permit = node.gate.enter_for_lookup().await.unwrap();
    assert_eq!(change_names(&node, &permit, &duty, RenameMode::NeverReplace).await, Ok(Vec::new()));
}

#[tokio::test]
async fn an_interrupted_create_fails_if_its_directory_is_gone() {
    let (node, cluster, duty, _client) = node_with_deletion_duty().await;
    let DutyKind::Delete { location, .. } = duty.kind else { panic!("{duty:?}") };
    let state = cluster.state();
    let (session, record) = state.sessions().next().expect("a session");
    let terms = create_terms(session, record.client_guid, duty.share);
    let location = FileLocation { path: "gone/new".to_owned(), ..location };
    let outcome = cluster.apply(Command::BeginCreate {
        terms,
        location,
        target: None,
        directory: false,
        staged: None,
    });
    let Outcome::Intent { intent, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!(
        resolution_of_intent(&node, &node.gate.enter_for_lookup().await.unwrap(), intent).await,
        Ok(Some(Command::FailCreate { intent, untouched: false }))
    );
}

#[tokio::test]
async fn an_ended_incarnation_leaves_its_duty_to_another_node() {
    let (node, cluster, duty, _client) = node_with_deletion_duty().await;
    cluster.set_ended();
    let ran = tokio::time::timeout(Duration::from_secs(5), run(&node, &duty)).await;
    assert_eq!(ran, Ok(Ok(())));
    assert_eq!(cluster.state().duties().count(), 1, "another node will do it again");
}
