//! Compounds of related requests, some of whose members fail ([MS-SMB2] 3.3.5.2.7.2).

use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::oplock_break::{OplockBreak, OplockBreakAcknowledgment};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, FileId, QueryInfoRequest, ReadRequest, Request, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateOptions, OplockLevel, SessionId, ShareAccess};

use crate::tests::helpers::{SHARE_ALL, lock_request, node, open_file, open_request};
use crate::wire_client::WireClient;

/// Sends requests as one compound, and returns the status of each.
pub(super) async fn send_related(client: &mut WireClient, requests: Vec<Request>) -> Vec<NtStatus> {
    let mut members = members(client, requests);
    members[0].0.flags = HeaderFlags::NONE;
    send_compound(client, members).await
}

/// The members of a compound, all of them related.
fn members(client: &mut WireClient, requests: Vec<Request>) -> Vec<(Header, Request)> {
    let related = |request: Request| {
        let mut header = client.header(request.opcode());
        header.flags |= HeaderFlags::RELATED_OPERATIONS;
        (header, request)
    };
    requests.into_iter().map(related).collect()
}

/// Sends members as one frame, and returns the status of each.
async fn send_compound(client: &mut WireClient, members: Vec<(Header, Request)>) -> Vec<NtStatus> {
    let count = members.len();
    client.send(members).await;
    let mut statuses = Vec::new();
    for _ in 0..count {
        statuses.push(client.receive().await.expect("a response").0.status);
    }
    statuses
}

fn read_inherited(offset: u64) -> Request {
    ReadRequest { file_id: FileId::ANY, offset, length: 10, ..Default::default() }.into()
}

fn close_inherited() -> Request {
    CloseRequest { file_id: FileId::ANY, ..Default::default() }.into()
}

#[tokio::test]
async fn a_failed_request_in_a_compound_does_not_fail_the_close() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(WriteRequest { file_id, data: "0123456789".into(), ..Default::default() }).await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let alone = || CreateRequest { share_access: ShareAccess::NONE, ..open_request("f") };
    let past_end = vec![alone().into(), read_inherited(100), close_inherited()];
    let expected = [NtStatus::SUCCESS, NtStatus::END_OF_FILE, NtStatus::SUCCESS];
    assert_eq!(send_related(&mut client, past_end).await, expected);
    // The open has ended with its compound, so another client can open the file exclusively.
    let write = WriteRequest { file_id: FileId::ANY, data: "x".into(), ..Default::default() };
    let denied =
        vec![alone().into(), read_inherited(0), write.into(), read_inherited(0), close_inherited()];
    let fine = NtStatus::SUCCESS;
    let refused = NtStatus::ACCESS_DENIED;
    assert_eq!(send_related(&mut client, denied).await, [fine, fine, refused, fine, fine]);
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_compound_closes_its_open_after_file_closed() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let acknowledgment = OplockBreak { oplock_level: OplockLevel::NONE, file_id };
    let failing = OplockBreakAcknowledgment::Oplock(acknowledgment).into();
    let requests = vec![open_request("f").into(), failing, read_inherited(0), close_inherited()];
    let statuses = send_related(&mut client, requests).await;
    let closed = NtStatus::FILE_CLOSED;
    assert_eq!(statuses, [NtStatus::SUCCESS, closed, closed, NtStatus::SUCCESS]);
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_related_request_inherits_the_file_id_whatever_its_own_is() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let read = ReadRequest { file_id, length: 10, ..Default::default() }.into();
    let statuses =
        send_related(&mut client, vec![open_request("f").into(), read, close_inherited()]).await;
    assert_eq!(statuses, [NtStatus::SUCCESS, NtStatus::END_OF_FILE, NtStatus::SUCCESS]);
}

#[tokio::test]
async fn a_close_that_names_its_open_ends_it_after_a_failed_create() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let close = CloseRequest { file_id, ..Default::default() };
    let statuses = send_related(&mut client, vec![open_request("none").into(), close.into()]).await;
    assert_eq!(statuses, [NtStatus::OBJECT_NAME_NOT_FOUND, NtStatus::SUCCESS]);
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_close_inherits_the_open_of_a_request_that_reached_no_handler() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let underpaid = ReadRequest { file_id, length: 1 << 20, ..Default::default() };
    let statuses = send_related(&mut client, vec![underpaid.into(), close_inherited()]).await;
    assert_eq!(statuses, [NtStatus::INVALID_PARAMETER, NtStatus::SUCCESS]);
    assert_eq!(node.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_failed_create_fails_the_related_requests() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let missing = CreateRequest { desired_access: AccessMask::READ_DATA, ..open_request("none") };
    let statuses =
        send_related(&mut client, vec![missing.into(), read_inherited(0), close_inherited()]).await;
    assert_eq!(statuses, [NtStatus::OBJECT_NAME_NOT_FOUND; 3]);
}

#[tokio::test]
async fn a_missing_open_fails_all_related_requests() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    assert_eq!(
        send_related(&mut client, vec![read_inherited(0), close_inherited()]).await,
        [NtStatus::FILE_CLOSED; 2]
    );
    // A request that is not related begins a new compound (<268>).
    let mut mixed = members(
        &mut client,
        vec![open_request("none").into(), close_inherited(), read_inherited(0), close_inherited()],
    );
    mixed[0].0.flags = HeaderFlags::NONE;
    mixed[2].0.flags = HeaderFlags::NONE;
    let missing = NtStatus::OBJECT_NAME_NOT_FOUND;
    let closed = NtStatus::FILE_CLOSED;
    assert_eq!(send_compound(&mut client, mixed).await, [missing, missing, closed, closed]);
}

#[tokio::test]
async fn an_unknown_session_is_not_inherited_in_a_compound() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let mut lost =
        members(&mut client, vec![close_inherited(), close_inherited(), close_inherited()]);
    lost[0].0.flags = HeaderFlags::NONE;
    lost[0].0.session_id = SessionId(u64::MAX);
    let gone = NtStatus::USER_SESSION_DELETED;
    let wrong = NtStatus::INVALID_PARAMETER;
    assert_eq!(send_compound(&mut client, lost).await, [gone, wrong, wrong]);
}

#[tokio::test]
async fn an_unknown_command_in_a_compound_fails_alone() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let read = ReadRequest { file_id, length: 10, ..Default::default() };
    let mut requests = members(&mut client, vec![read.into(), close_inherited()]);
    requests[0].0.flags = HeaderFlags::NONE;
    requests[1].0.command = Opcode(0xFF);
    let expected = [NtStatus::END_OF_FILE, NtStatus::INVALID_PARAMETER];
    assert_eq!(send_compound(&mut client, requests).await, expected);
    // A single request with an unknown command ends the connection.
    let mut header = client.header(Opcode::CLOSE);
    header.command = Opcode(0xFF);
    client.send(vec![(header, close_inherited())]).await;
    assert!(client.receive().await.is_none());
}

/// Apple's clients expect responses either all together or each in a frame of its own, and do not
/// understand a mixture.
#[tokio::test]
async fn responses_of_a_compound_share_one_frame_or_none() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let held = open_file(&mut holder, "f").await;
    holder
        .call(WriteRequest { file_id: held, data: "0123456789".into(), ..Default::default() })
        .await;
    let mut waiter = WireClient::on_share(&node, "data").await;
    for (first_waits, ends_frame) in [(true, [false, false, true]), (false, [true, true, true])] {
        let file_id = open_file(&mut waiter, "f").await;
        holder.call(lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await;
        let waits = |file_id| Request::from(lock_request(file_id, LockFlags::SHARED_LOCK));
        let requests = match first_waits {
            true => vec![waits(file_id), read_inherited(0), close_inherited()],
            false => {
                let beyond = ReadRequest { file_id, offset: 100, length: 1, ..Default::default() };
                vec![beyond.into(), waits(FileId::ANY), close_inherited()]
            }
        };
        let mut members = members(&mut waiter, requests);
        members[0].0.flags = HeaderFlags::NONE;
        waiter.send(members).await;
        let mut frames = Vec::new();
        while frames.len() < 3 {
            let (header, _) = waiter.receive().await.expect("a response");
            match header.status {
                NtStatus::PENDING => drop(holder.call(lock_request(held, LockFlags::UNLOCK)).await),
                _ => frames.push(header.next_command == 0),
            }
        }
        assert_eq!(frames, ends_frame);
    }
}

/// The requests with which Linux and macOS read the attributes of a file.
pub(super) fn read_attributes(name: &str, desired_access: AccessMask) -> Vec<Request> {
    let query = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: FileInformationClass::ALL_INFORMATION.0,
        output_buffer_length: 1024,
        file_id: FileId::ANY,
        ..Default::default()
    };
    vec![
        CreateRequest { desired_access, share_access: SHARE_ALL, ..open_request(name) }.into(),
        query.into(),
        close_inherited(),
    ]
}

#[tokio::test]
async fn a_compound_that_only_reads_attributes_needs_no_log_entry() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let held = open_file(&mut client, "f").await;
    let attributes = || read_attributes("f", AccessMask::READ_ATTRIBUTES);
    let mut closes_another = attributes();
    closes_another[2] = CloseRequest { file_id: held, ..Default::default() }.into();
    for (requests, entries, opens) in [
        (attributes(), 0, 1),
        (read_attributes("", AccessMask::READ_ATTRIBUTES), 0, 1),
        (read_attributes("f", AccessMask::READ_ATTRIBUTES | AccessMask::READ_DATA), 2, 1),
        (attributes()[..2].to_vec(), 1, 2),
        (closes_another, 2, 2),
    ] {
        let before = node.cluster.applied_index();
        let statuses = send_related(&mut client, requests).await;
        assert!(statuses.iter().all(|status| *status == NtStatus::SUCCESS), "{statuses:?}");
        assert_eq!(node.cluster.applied_index() - before, entries);
        assert_eq!(node.cluster.state().open_count(), opens);
        assert_eq!(node.sessions.all()[0].file_opens().len(), opens);
    }
}

#[tokio::test]
async fn a_compound_reads_no_attributes_of_a_file_that_is_to_be_deleted() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    let deletes = CreateRequest {
        desired_access: AccessMask::DELETE,
        share_access: SHARE_ALL,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..open_request("f")
    };
    assert_eq!(
        send_related(&mut client, vec![deletes.into(), close_inherited()]).await,
        [NtStatus::SUCCESS; 2]
    );
    let statuses =
        send_related(&mut client, read_attributes("f", AccessMask::READ_ATTRIBUTES)).await;
    assert_eq!(statuses, [NtStatus::DELETE_PENDING; 3]);
}
