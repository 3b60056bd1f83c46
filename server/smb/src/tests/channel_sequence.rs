//! Requests that a client sends before and after it has lost a channel ([MS-SMB2] 3.3.5.2.10,
//! 3.3.7.1).

use holdfast_node::ports::Cluster;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{
    CreateContexts, CreateRequest, FileId, ReadRequest, Request, Response, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateDisposition, Dialect, Guid};

use crate::tests::helpers::{
    encoded, lock_request, node, open_file, open_request, set_info_request,
};
use crate::wire_client::WireClient;

/// Sends a request with this ChannelSequence, and the replay flag if it is set.
async fn send_at(
    client: &mut WireClient,
    (sequence, replay): (u16, bool),
    request: impl Into<Request>,
) -> NtStatus {
    let request = request.into();
    let mut header = client.header(request.opcode());
    header.set_channel_sequence(sequence);
    if replay {
        header.flags |= HeaderFlags::REPLAY_OPERATION;
    }
    client.send(vec![(header, request)]).await;
    client.receive().await.expect("a response").0.status
}

fn write(file_id: FileId) -> WriteRequest {
    WriteRequest { file_id, data: "x".into(), ..Default::default() }
}

/// An IOCTL with an unknown control code.
fn control(file_id: FileId) -> IoctlRequest {
    let ctl_code = CtlCode(0x0009_FFFC);
    let flags = IoctlFlags::IS_FSCTL;
    IoctlRequest { ctl_code, file_id, flags, ..Default::default() }
}

#[tokio::test]
async fn changes_with_an_outdated_channel_sequence_are_refused() {
    let (node, _) = node();
    for dialect in [Dialect::SMB_2_1, Dialect::SMB_3_0, Dialect::SMB_3_1_1] {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        let file_id = open_file(&mut client, "f").await;
        assert_eq!(send_at(&mut client, (5, false), write(file_id)).await, NtStatus::SUCCESS);
        // Before 3.0 there are no channels.
        let outdated = |otherwise| match dialect {
            Dialect::SMB_2_1 => otherwise,
            _ => NtStatus::FILE_NOT_AVAILABLE,
        };
        for old in [(4, false), (4, true)] {
            let basic =
                set_info_request(file_id, Class::BASIC, encoded(&FileBasicInformation::default()));
            let read = ReadRequest { file_id, length: 1, ..Default::default() };
            let expected = outdated(NtStatus::SUCCESS);
            assert_eq!(send_at(&mut client, old, write(file_id)).await, expected, "{dialect}");
            assert_eq!(send_at(&mut client, old, basic).await, expected, "{dialect}");
            let expected = outdated(NtStatus::NOT_SUPPORTED);
            assert_eq!(send_at(&mut client, old, control(file_id)).await, expected, "{dialect}");
            assert_eq!(send_at(&mut client, old, read).await, NtStatus::SUCCESS);
        }
        client.disconnect().await;
    }
}

#[tokio::test]
async fn a_new_session_restarts_the_channel_sequence() {
    let (node, _) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("f")
    };
    let (_, response) = first.call(request.clone()).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
    for (client, sequence) in [(&mut first, 4), (&mut second, 5)] {
        let status = send_at(client, (sequence, false), write(created.file_id)).await;
        assert_eq!(status, NtStatus::SUCCESS);
    }
    first.disconnect().await;
    second.disconnect().await;
    while !node.sessions.is_empty() {
        tokio::task::yield_now().await;
    }
    let mut client = WireClient::on_share(&node, "data").await;
    let again = DurableHandleReconnectV2 { file_id: created.file_id, create_guid, flags };
    let contexts = CreateContexts { durable_reconnect_v2: Some(again), ..Default::default() };
    let (_, response) = client.call(CreateRequest { contexts, ..request }).await;
    let Response::Create(found) = response else { panic!("{response:?}") };
    // The client repeats a request whose outcome it does not know, and the request is carried out.
    let once_more = (0, true);
    assert_eq!(send_at(&mut client, once_more, write(found.file_id)).await, NtStatus::SUCCESS);
    let status = send_at(&mut client, once_more, control(found.file_id)).await;
    assert_eq!(status, NtStatus::NOT_SUPPORTED);
}

#[tokio::test]
async fn a_lost_channel_cancels_its_waits_but_not_its_session() {
    let (node, cluster) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let held = open_file(&mut holder, "f").await;
    let exclusive = |file_id| lock_request(file_id, LockFlags::EXCLUSIVE_LOCK);
    assert_eq!(holder.call(exclusive(held)).await.0.status, NtStatus::SUCCESS);
    let mut first = WireClient::on_share(&node, "data").await;
    let contending = open_file(&mut first, "f").await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
    let header = first.header(Opcode::LOCK);
    first.send(vec![(header, exclusive(contending).into())]).await;
    assert_eq!(first.receive().await.expect("a response").0.status, NtStatus::PENDING);
    assert_eq!(cluster.state().waits().count(), 1);
    first.disconnect().await;
    while cluster.state().waits().count() > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(second.call(write(contending)).await.0.status, NtStatus::FILE_LOCK_CONFLICT);
}
