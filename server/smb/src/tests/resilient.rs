//! Opens that outlive their connection because their client has requested that later ([MS-SMB2]
//! 3.3.5.15.9, 3.3.7.1), and the values that are kept with them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload, ResiliencyRequest};
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::{FileModeInformation, FilePositionInformation};
use holdfast_proto::msg::create::{CreateContexts, DurableHandleReconnect};
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{CloseRequest, CreateRequest, EchoRequest, FileId, LogoffRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, Dialect, OplockLevel};

use crate::tests::helpers::{
    client_with_guid, encoded, expect_created, expect_open, final_response, lock_request, node,
    open_file, open_request, query_file_info, set_info_request, shared_request, status_of,
    wait_until,
};
use crate::wire_client::WireClient;

async fn request_resiliency(client: &mut WireClient, file_id: FileId, timeout: u32) -> NtStatus {
    let request = IoctlRequest {
        ctl_code: CtlCode::LMR_REQUEST_RESILIENCY,
        file_id,
        input: ResiliencyRequest { timeout }.to_bytes(),
        flags: IoctlFlags::IS_FSCTL,
        ..Default::default()
    };
    client.call(request).await.0.status
}

fn reconnect_request(file_id: FileId) -> CreateRequest {
    let durable_reconnect = Some(DurableHandleReconnect { file_id });
    let contexts = CreateContexts { durable_reconnect, ..CreateContexts::default() };
    CreateRequest { contexts, ..open_request("f") }
}

#[tokio::test]
async fn a_resilient_open_keeps_locks_position_and_mode_for_its_client() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let at = FilePositionInformation { current_byte_offset: 4096 };
    client.call(set_info_request(file_id, Class::POSITION, encoded(&at))).await;
    assert_eq!(
        request_resiliency(&mut client, file_id, 301_000).await,
        NtStatus::INVALID_PARAMETER
    );
    assert_eq!(request_resiliency(&mut client, file_id, 20_000).await, NtStatus::SUCCESS);
    let mode = FileModeInformation { mode: 2 };
    client.call(set_info_request(file_id, Class::MODE, encoded(&mode))).await;
    let exclusive = lock_request(file_id, LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY);
    assert_eq!(client.call(exclusive).await.0.status, NtStatus::SUCCESS);
    let session = client.session;
    client.disconnect().await;
    while cluster.state().session(session).is_some() {
        tokio::task::yield_now().await;
    }
    let mut client = WireClient::on_share(&node, "data").await;
    let back = expect_created(&mut client, reconnect_request(file_id)).await;
    assert_eq!(back.file_id.persistent, file_id.persistent);
    let found: FilePositionInformation =
        query_file_info(&mut client, back.file_id, Class::POSITION).await;
    assert_eq!(found, at);
    let found: FileModeInformation = query_file_info(&mut client, back.file_id, Class::MODE).await;
    assert_eq!(found, mode);
    let other = open_file(&mut client, "f").await;
    let shared = lock_request(other, LockFlags::SHARED_LOCK | LockFlags::FAIL_IMMEDIATELY);
    assert_eq!(client.call(shared).await.0.status, NtStatus::LOCK_NOT_GRANTED);
}

#[tokio::test]
async fn an_open_of_a_shares_root_for_attributes_is_recorded_when_it_becomes_resilient() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let root = || CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..open_request("") };
    let file_id = expect_created(&mut client, root()).await.file_id;
    let not_resilient = expect_created(&mut client, root()).await.file_id;
    assert_eq!(cluster.state().open_count(), 0);
    let at = FilePositionInformation { current_byte_offset: 4096 };
    client.call(set_info_request(file_id, Class::POSITION, encoded(&at))).await;
    for _ in 0..2 {
        assert_eq!(request_resiliency(&mut client, file_id, 20_000).await, NtStatus::SUCCESS);
        assert_eq!(cluster.state().open_count(), 1);
    }
    let session = client.session;
    client.disconnect().await;
    wait_until(|| cluster.state().session(session).is_none()).await;

    let mut client = WireClient::on_share(&node, "data").await;
    let reconnect = |file_id| CreateRequest { name: String::new(), ..reconnect_request(file_id) };
    let refused = status_of(&mut client, reconnect(not_resilient)).await;
    assert_eq!(refused, NtStatus::OBJECT_NAME_NOT_FOUND);
    let back = expect_created(&mut client, reconnect(file_id)).await.file_id;
    assert_eq!(back.persistent, file_id.persistent);
    let found: FilePositionInformation = query_file_info(&mut client, back, Class::POSITION).await;
    assert_eq!(found, at);
    let close = CloseRequest { file_id: back, ..Default::default() };
    assert_eq!(status_of(&mut client, close).await, NtStatus::SUCCESS);
    assert_eq!(cluster.state().open_count(), 0);
}

#[tokio::test]
async fn dialect_2_0_2_has_no_resilient_handles() {
    let (node, _) = node();
    for (dialect, expected) in [
        (Dialect::SMB_2_0_2, NtStatus::INVALID_DEVICE_REQUEST),
        (Dialect::SMB_2_1, NtStatus::SUCCESS),
    ] {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        let file_id = open_file(&mut client, "f").await;
        assert_eq!(request_resiliency(&mut client, file_id, 0).await, expected, "{dialect:?}");
    }
}

/// The holder of a resilient open whose batch oplock is breaking, that open, and the client whose CREATE waits for it.
async fn begin_oplock_break(node: &Arc<Node>) -> (WireClient, FileId, WireClient) {
    let mut holder = client_with_guid(node, 1).await;
    let batch = CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..shared_request("f") };
    let file_id = expect_open(&mut holder, batch).await;
    assert_eq!(request_resiliency(&mut holder, file_id, 20_000).await, NtStatus::SUCCESS);
    let mut contender = client_with_guid(node, 2).await;
    let header = contender.header(Opcode::CREATE);
    contender.send(vec![(header, shared_request("f").into())]).await;
    assert_eq!(holder.receive().await.expect("a break").0.command, Opcode::OPLOCK_BREAK);
    (holder, file_id, contender)
}

#[tokio::test]
async fn a_create_stops_waiting_for_the_oplock_of_a_resilient_open_whose_client_leaves() {
    let (node, cluster) = node();
    let (mut holder, _, mut contender) = begin_oplock_break(&node).await;
    assert_eq!(status_of(&mut holder, LogoffRequest).await, NtStatus::SUCCESS);
    assert_eq!(cluster.state().waits().count(), 0);
    assert_eq!(final_response(&mut contender).await.0.status, NtStatus::SUCCESS);
    assert_eq!(cluster.state().open_count(), 2);
}

#[tokio::test]
async fn the_end_of_the_old_connection_repeats_no_oplock_break_after_a_reclaim() {
    let (node, cluster) = node();
    let (mut old, file_id, contender) = begin_oplock_break(&node).await;
    // A request that still waited would revoke the oplock of the disconnected open.
    contender.disconnect().await;
    wait_until(|| cluster.state().waits().count() == 0).await;
    assert_eq!(status_of(&mut old, LogoffRequest).await, NtStatus::SUCCESS);

    let mut new = client_with_guid(&node, 1).await;
    expect_open(&mut new, reconnect_request(file_id)).await;
    assert_eq!(new.receive().await.expect("a break").0.command, Opcode::OPLOCK_BREAK);
    old.disconnect().await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(new.call(EchoRequest).await.0.command, Opcode::ECHO);
}
