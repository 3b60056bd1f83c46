//! Persistent opens of Macs, in the shapes that the source of Apple's client (macOS 14, 15 and 26) sends.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::{Node, testing};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::{
    AppleCapabilities, DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
    LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{CloseRequest, CreateRequest, CreateResponse, WriteRequest};
use holdfast_proto::types::{
    AccessMask, CreateAction, CreateDisposition, FileId, Guid, LeaseState, OplockLevel,
    ShareAccess, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;

use crate::tests::apple::negotiate;
use crate::tests::compound::send_related;
use crate::tests::helpers::{
    SHARE_ALL, client_with_guid, close, expect_created, lock_request, node, open_request, read,
    status_of, wait_until, write,
};
use crate::wire_client::WireClient;

const CREATE_GUID: Guid = Guid([0xC1; 16]);
const EXCLUSIVE: LockFlags = LockFlags::EXCLUSIVE_LOCK.union(LockFlags::FAIL_IMMEDIATELY);

async fn mac(node: &Arc<Node>, guid: u8) -> WireClient {
    let mut client = client_with_guid(node, guid).await;
    negotiate(&mut client, AppleCapabilities::NONE).await;
    client
}

fn plain(name: &str, desired_access: AccessMask) -> CreateRequest {
    CreateRequest { desired_access, share_access: SHARE_ALL, ..open_request(name) }
}

/// The CREATE of a Mac's first reconnect.
fn reopen(name: &str) -> CreateRequest {
    let mut request = plain(name, AccessMask::READ_DATA | AccessMask::WRITE_DATA);
    request.contexts.durable_request_v2 = Some(DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::NONE,
        create_guid: CREATE_GUID,
    });
    request
}

fn persistent_open(name: &str, share_access: ShareAccess) -> CreateRequest {
    let mut request = CreateRequest {
        create_disposition: CreateDisposition::OPEN_IF,
        share_access,
        ..reopen(name)
    };
    request.contexts.durable_request_v2.as_mut().unwrap().flags = DurableHandleFlags::PERSISTENT;
    request
}

/// The CREATE of each later reconnect.
fn reconnect(name: &str, file_id: FileId) -> CreateRequest {
    let mut request = open_request(name);
    request.contexts.durable_reconnect_v2 = Some(DurableHandleReconnectV2 {
        file_id,
        create_guid: CREATE_GUID,
        flags: DurableHandleFlags::PERSISTENT,
    });
    request
}

/// Adds a lease context without the oplock level that requests it, as macOS 26 does.
fn with_lease_context(mut request: CreateRequest, key: u8) -> CreateRequest {
    request.contexts.lease = Some(LeaseContext {
        lease_key: Guid([key; 16]),
        lease_state: LeaseState::RWH,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2::default()),
    });
    request
}

fn leased(request: CreateRequest) -> CreateRequest {
    CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        ..with_lease_context(request, 0xC2)
    }
}

async fn disconnect(node: &Arc<Node>, client: WireClient) {
    let session = client.session;
    client.disconnect().await;
    wait_until(|| node.sessions.get(session).is_none()).await;
}

/// Leaves a disconnected open with a lock behind.
async fn open_and_sleep(
    node: &Arc<Node>,
    mut client: WireClient,
    request: CreateRequest,
) -> FileId {
    let file_id = expect_created(&mut client, request).await.file_id;
    assert_eq!(status_of(&mut client, lock_request(file_id, EXCLUSIVE)).await, NtStatus::SUCCESS);
    disconnect(node, client).await;
    file_id
}

fn durable_flags(response: &CreateResponse) -> Option<DurableHandleFlags> {
    response.contexts.durable_v2.map(|context| context.flags)
}

#[tokio::test]
async fn a_mac_gets_its_open_and_its_lock_back_at_each_reconnect() {
    let (node, _) = node();
    let original =
        open_and_sleep(&node, mac(&node, 1).await, persistent_open("a", SHARE_ALL)).await;
    for request in [reopen("A"), reconnect("a", original), reconnect("a", original)] {
        let mut client = mac(&node, 1).await;
        let response = expect_created(&mut client, request).await;
        assert_eq!(response.file_id.persistent, original.persistent);
        assert_eq!(durable_flags(&response), Some(DurableHandleFlags::NONE));
        let other = expect_created(&mut client, plain("a", AccessMask::READ_DATA)).await.file_id;
        assert_eq!(
            status_of(&mut client, lock_request(other, EXCLUSIVE)).await,
            NtStatus::LOCK_NOT_GRANTED
        );
        assert_eq!(write(&mut client, response.file_id, 0, b"x").await, NtStatus::SUCCESS);
        disconnect(&node, client).await;
    }
}

#[tokio::test]
async fn a_mac_gets_no_open_of_another_client_or_file_and_no_new_one() {
    let (node, _) = node();
    open_and_sleep(&node, mac(&node, 1).await, persistent_open("a", SHARE_ALL)).await;
    assert_eq!(
        status_of(&mut mac(&node, 2).await, reopen("a")).await,
        NtStatus::OBJECT_NAME_NOT_FOUND
    );
    assert_eq!(status_of(&mut mac(&node, 1).await, reopen("b")).await, NtStatus::INVALID_PARAMETER);
    assert_eq!(node.cluster.state().open_count(), 1);
}

#[tokio::test]
async fn only_conflicts_keep_others_from_an_absent_client_if_either_is_a_mac() {
    for (is_holder_mac, is_contender_mac) in [(true, true), (true, false), (false, true)] {
        let (node, _) = node();
        let client = async |is_mac, guid| match is_mac {
            true => mac(&node, guid).await,
            false => client_with_guid(&node, guid).await,
        };
        open_and_sleep(
            &node,
            client(is_holder_mac, 1).await,
            persistent_open("a", ShareAccess::READ),
        )
        .await;
        let mut other = client(is_contender_mac, 2).await;
        expect_created(&mut other, plain("a", AccessMask::READ_ATTRIBUTES)).await;
        let reader = expect_created(&mut other, plain("a", AccessMask::READ_DATA)).await.file_id;
        assert_eq!(
            status_of(&mut other, lock_request(reader, EXCLUSIVE)).await,
            NtStatus::LOCK_NOT_GRANTED
        );
        let refusal = match is_contender_mac {
            true => NtStatus::SHARING_VIOLATION,
            false => NtStatus::FILE_NOT_AVAILABLE,
        };
        assert_eq!(status_of(&mut other, plain("a", AccessMask::WRITE_DATA)).await, refusal);
    }
}

#[tokio::test]
async fn an_open_through_a_link_is_reconnected_by_the_name_of_the_link() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("target"), "x").unwrap();
    std::os::unix::fs::symlink("target", directory.path().join("link")).unwrap();
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(directory.path(), VolumeId(1)).unwrap());
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut settings = node.cluster.state().share_by_name("data").unwrap().settings.clone();
    settings.follow_links = true;
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }));

    let windows = client_with_guid(&node, 1).await;
    let original = open_and_sleep(&node, windows, leased(persistent_open("link", SHARE_ALL))).await;
    let mut windows = client_with_guid(&node, 1).await;
    let reclaimed = expect_created(&mut windows, leased(reconnect("link", original))).await.file_id;
    close(&mut windows, reclaimed).await;

    let original =
        open_and_sleep(&node, mac(&node, 2).await, persistent_open("link", SHARE_ALL)).await;
    let reclaimed = expect_created(&mut mac(&node, 2).await, reopen("link")).await.file_id;
    assert_eq!(reclaimed.persistent, original.persistent);
}

#[tokio::test]
async fn a_lease_context_that_has_requested_nothing_does_not_cost_a_mac_its_open() {
    let (node, _) = node();
    let request = with_lease_context(persistent_open("a", SHARE_ALL), 1);
    let original = open_and_sleep(&node, mac(&node, 1).await, request).await;
    for key in 1..=3 {
        let mut client = mac(&node, 1).await;
        let request = with_lease_context(reconnect("a", original), key);
        let response = expect_created(&mut client, request).await;
        assert_eq!(response.file_id.persistent, original.persistent);
        assert_eq!(durable_flags(&response), Some(DurableHandleFlags::NONE));
        assert_eq!(response.contexts.lease, None);
        disconnect(&node, client).await;
    }
    let request = with_lease_context(reconnect("a", original), 1);
    let status = status_of(&mut client_with_guid(&node, 1).await, request).await;
    assert_eq!(status, NtStatus::OBJECT_NAME_NOT_FOUND, "only for a Mac");
}

#[tokio::test]
async fn a_mac_has_to_name_a_lease_that_it_has() {
    let (node, _) = node();
    let request = leased(persistent_open("a", SHARE_ALL));
    let original = open_and_sleep(&node, mac(&node, 1).await, request).await;
    let mut client = mac(&node, 1).await;
    let with_other_key = with_lease_context(reconnect("a", original), 1);
    assert_eq!(status_of(&mut client, with_other_key).await, NtStatus::OBJECT_NAME_NOT_FOUND);
    expect_created(&mut client, leased(reconnect("a", original))).await;
}

#[tokio::test]
async fn calls_under_way_keep_their_file_id_through_each_reconnect() {
    let (node, _) = node();
    let original =
        open_and_sleep(&node, mac(&node, 1).await, persistent_open("a", SHARE_ALL)).await;
    let mut file_ids = vec![original];
    for request in [reopen("a"), reconnect("a", original)] {
        let mut client = mac(&node, 1).await;
        assert_eq!(write(&mut client, original, 0, b"x").await, NtStatus::FILE_CLOSED);
        file_ids.push(expect_created(&mut client, request).await.file_id);
        for &file_id in &file_ids {
            assert_eq!(write(&mut client, file_id, 0, b"x").await, NtStatus::SUCCESS);
        }
        disconnect(&node, client).await;
    }
    let mut client = mac(&node, 1).await;
    expect_created(&mut client, reconnect("a", original)).await;
    close(&mut client, original).await;
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn an_earlier_file_id_works_only_where_a_mac_has_reclaimed_its_open() {
    let (node, _) = node();
    let mut client = mac(&node, 1).await;
    let fresh = expect_created(&mut client, persistent_open("a", SHARE_ALL)).await.file_id;
    let guessed = FileId { volatile: fresh.volatile + 100, ..fresh };
    assert_eq!(write(&mut client, guessed, 0, b"x").await, NtStatus::FILE_CLOSED);
    disconnect(&node, client).await;

    let mut windows = client_with_guid(&node, 1).await;
    expect_created(&mut windows, reconnect("a", fresh)).await;
    assert_eq!(write(&mut windows, fresh, 0, b"x").await, NtStatus::FILE_CLOSED);
    disconnect(&node, windows).await;

    let mut client = mac(&node, 1).await;
    expect_created(&mut client, reconnect("a", fresh)).await;
    let mut other_session = mac(&node, 1).await;
    assert_eq!(write(&mut other_session, fresh, 0, b"x").await, NtStatus::FILE_CLOSED);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(write(&mut client, fresh, 0, b"x").await, NtStatus::FILE_CLOSED, "another tree");
}

#[tokio::test]
async fn a_create_whose_response_was_lost_gets_its_open_without_the_replay_flag() {
    let exclusive =
        |request| CreateRequest { create_disposition: CreateDisposition::CREATE, ..request };
    for request in [exclusive(persistent_open("a", SHARE_ALL)), exclusive(leased(reopen("a")))] {
        let (node, _) = node();
        let mut client = mac(&node, 1).await;
        let lost = expect_created(&mut client, request.clone()).await;
        disconnect(&node, client).await;
        let mut client = mac(&node, 1).await;
        let repeated = expect_created(&mut client, request).await;
        assert_eq!(repeated.file_id.persistent, lost.file_id.persistent);
        assert_eq!(repeated.create_action, CreateAction::Created);
        close(&mut client, repeated.file_id).await;
        assert_eq!(node.cluster.state().open_count(), 0);
    }
}

#[tokio::test]
async fn only_the_same_create_of_a_mac_that_was_away_counts_as_repeated() {
    let (node, _) = node();
    let request = persistent_open("a", SHARE_ALL);
    let mut client = mac(&node, 1).await;
    expect_created(&mut client, request.clone()).await;
    assert_eq!(status_of(&mut client, request.clone()).await, NtStatus::DUPLICATE_OBJECTID);
    disconnect(&node, client).await;
    let status = status_of(&mut client_with_guid(&node, 1).await, request).await;
    assert_eq!(status, NtStatus::DUPLICATE_OBJECTID);
    let mut client = mac(&node, 1).await;
    for other in [persistent_open("b", SHARE_ALL), persistent_open("a", ShareAccess::READ)] {
        assert_eq!(status_of(&mut client, other).await, NtStatus::DUPLICATE_OBJECTID);
    }
}

#[tokio::test]
async fn a_call_that_has_borrowed_an_earlier_file_id_does_not_close_the_file() {
    let (node, _) = node();
    let mut request = persistent_open("a", SHARE_ALL);
    request.desired_access |= AccessMask::READ_CONTROL;
    let original = open_and_sleep(&node, mac(&node, 1).await, request).await;
    let mut client = mac(&node, 1).await;
    let reclaimed = expect_created(&mut client, reopen("a")).await.file_id;
    close(&mut client, original).await;
    assert_eq!(write(&mut client, reclaimed, 0, b"x").await, NtStatus::SUCCESS);
    let of_program = CloseRequest { file_id: original, flags: CloseFlags::POSTQUERY_ATTRIB };
    assert_eq!(status_of(&mut client, of_program).await, NtStatus::SUCCESS);
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn an_attribute_that_is_set_again_without_its_data_fails_and_keeps_its_value() {
    let (node, _) = node();
    let mut client = mac(&node, 1).await;
    let set_attribute = |offset, data: &'static str| {
        let create = CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..plain("a:tag", AccessMask::WRITE_DATA)
        };
        let file_id = FileId::ANY;
        let write = WriteRequest { file_id, offset, data: data.into(), ..WriteRequest::default() };
        vec![create.into(), write.into(), CloseRequest { file_id, flags: CloseFlags::NONE }.into()]
    };
    for value in ["", "red"] {
        let statuses = send_related(&mut client, set_attribute(0, value)).await;
        assert_eq!(statuses, [NtStatus::SUCCESS; 3]);
    }
    let statuses = send_related(&mut client, set_attribute(3, "")).await;
    assert_eq!(statuses, [NtStatus::UNEXPECTED_IO_ERROR; 3]);
    let stream = expect_created(&mut client, plain("a:tag", AccessMask::READ_DATA)).await.file_id;
    assert_eq!(read(&mut client, stream).await, "red");
    let statuses = send_related(&mut client_with_guid(&node, 2).await, set_attribute(3, "")).await;
    assert_eq!(statuses, [NtStatus::SUCCESS; 3], "only for a Mac");
}

#[tokio::test]
async fn a_mac_that_asks_for_no_caching_gets_no_lease() {
    let (node, _) = node();
    let mut request = leased(plain("a", AccessMask::READ_ATTRIBUTES));
    request.create_disposition = CreateDisposition::OPEN_IF;
    request.contexts.lease.as_mut().unwrap().lease_state = LeaseState::NONE;
    let response = expect_created(&mut mac(&node, 1).await, request.clone()).await;
    assert_eq!((response.oplock_level, response.contexts.lease), (OplockLevel::NONE, None));
    let response = expect_created(&mut client_with_guid(&node, 2).await, request).await;
    assert_eq!(response.oplock_level, OplockLevel::LEASE);
}
