//! An application that moves from one client to another ([MS-SMB2] 3.3.5.9.13).

use std::time::Duration;

use holdfast_node::gate::IoKind;
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{AppInstanceId, AppInstanceVersion, CreateContexts};
use holdfast_proto::msg::{CloseRequest, CreateRequest, FileId, Response, WriteRequest};
use holdfast_proto::types::{AccessMask, CreateDisposition, Guid, OplockLevel};

use crate::tests::helpers::{
    client_with_guid, node, open_request, rename_request, status_of, wait_until,
};
use crate::wire_client::WireClient;

/// Opens the file exclusively for this application.
async fn open_exclusively(
    client: &mut WireClient,
    version: Option<u64>,
) -> Result<FileId, NtStatus> {
    let contexts = CreateContexts {
        app_instance_id: Some(AppInstanceId { app_instance_id: Guid([9; 16]) }),
        app_instance_version: version.map(|low| AppInstanceVersion { high: 1, low }),
        ..CreateContexts::default()
    };
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        requested_oplock_level: OplockLevel::BATCH,
        contexts,
        ..open_request("disk")
    };
    match client.call(request).await {
        (_, Response::Create(created)) => Ok(created.file_id),
        (header, _) => Err(header.status),
    }
}

#[tokio::test]
async fn a_restarted_application_closes_its_earlier_open() {
    let (node, _) = node();
    let mut old = client_with_guid(&node, 1).await;
    let mut new = client_with_guid(&node, 2).await;
    let file_id = open_exclusively(&mut old, None).await.expect("an open");
    let write = WriteRequest { file_id, data: "written".into(), ..Default::default() };
    assert_eq!(old.call(write.clone()).await.0.status, NtStatus::SUCCESS);
    assert!(open_exclusively(&mut new, None).await.is_ok());
    // No break was sent before: the next message is the response to this request.
    assert_eq!(old.call(write).await.0.status, NtStatus::FILE_CLOSED);
    let (header, _) = old.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::FILE_CLOSED);
    assert_eq!(node.cluster.state().open_count(), 1);
}

#[tokio::test]
async fn only_a_greater_application_version_closes_an_earlier_open() {
    let (node, _) = node();
    let mut old = client_with_guid(&node, 1).await;
    let mut new = client_with_guid(&node, 2).await;
    let file_id = open_exclusively(&mut old, Some(5)).await.expect("an open");
    for version in [None, Some(4), Some(5)] {
        assert_eq!(open_exclusively(&mut new, version).await, Err(NtStatus::FILE_FORCED_CLOSED));
    }
    assert!(open_exclusively(&mut new, Some(6)).await.is_ok());
    let (header, _) = old.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::FILE_CLOSED);
}

#[tokio::test]
async fn no_request_succeeds_on_an_open_whose_forced_close_has_begun() {
    let (node, _) = node();
    let mut client = client_with_guid(&node, 1).await;
    let file_id = open_exclusively(&mut client, None).await.expect("an open");
    let session = node.sessions.get(client.session).expect("a session");
    node.gate.seal(session.file_opens()[0].open_ref);
    let rename = rename_request(file_id, "moved");
    assert_eq!(status_of(&mut client, rename).await, NtStatus::FILE_CLOSED);
}

#[tokio::test]
async fn a_rename_that_precedes_a_forced_close_reports_success() {
    let (node, cluster) = node();
    let mut client = client_with_guid(&node, 1).await;
    let file_id = open_exclusively(&mut client, None).await.expect("an open");
    assert_eq!(status_of(&mut client, rename_request(file_id, "moved")).await, NtStatus::SUCCESS);
    let session = node.sessions.get(client.session).expect("a session");
    wait_until(|| cluster.state().duties().count() == 0).await;
    let turn = cluster.delay_next_outcome();
    let force_close = async {
        wait_until(|| cluster.state().duties().count() == 1).await;
        node.gate.seal(session.file_opens()[0].open_ref);
        turn.raise();
    };
    // The file inherits the creation time of its old name, which needs the open.
    let (status, ()) =
        tokio::join!(status_of(&mut client, rename_request(file_id, "disk")), force_close);
    assert_eq!(status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_close_during_a_forced_close_is_answered_when_the_open_has_ended() {
    let (node, cluster) = node();
    let mut old = client_with_guid(&node, 1).await;
    let mut new = client_with_guid(&node, 2).await;
    let file_id = open_exclusively(&mut old, None).await.expect("an open");
    let open = node.sessions.get(old.session).expect("a session").file_opens()[0].clone();
    // The forced close has to wait for this operation.
    let operation =
        node.gate.enter(open.open_ref, open.file, &IoKind::Other).await.expect("a permit");
    let takeover = tokio::spawn(async move { open_exclusively(&mut new, None).await });
    wait_until(|| node.gate.is_sealed(open.open_ref)).await;
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(operation);
    });

    let close = CloseRequest { file_id, ..Default::default() };
    assert_eq!(status_of(&mut old, close).await, NtStatus::FILE_CLOSED);
    assert!(cluster.state().open_by_ref(open.open_ref).is_none());
    assert!(takeover.await.expect("no panic").is_ok());
}
