//! Named streams as clients see them, and server-side copies.

use bytes::Bytes;
use holdfast_cluster::command::Command;
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{
    CtlCode, FsctlPayload, SrvCopychunk, SrvCopychunkCopy, SrvCopychunkResponse,
    SrvRequestResumeKeyResponse,
};
use holdfast_proto::info::file::{
    FileDispositionInformation, FileRenameInformation, FileStreamInformation,
};
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::create::{
    CreateContexts, DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest};
use holdfast_proto::msg::{CreateRequest, FileId, Response};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileAttributes, Guid,
};
use holdfast_proto::wire::Reader;

use crate::tests::helpers::{
    close, encoded, ioctl, lock_request, node, open_file, open_request, read, rename_request,
    set_info_request, write,
};
use crate::wire_client::WireClient;

async fn streams(client: &mut WireClient, file_id: FileId) -> Vec<(String, u64)> {
    let request = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::STREAM.0,
        output_buffer_length: 1000,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(info) = response else { panic!("{:?}", header.status) };
    let info = FileStreamInformation::decode(&mut Reader::of(&info.output)).unwrap();
    info.0.into_iter().map(|stream| (stream.name, stream.size)).collect()
}

async fn open_status(client: &mut WireClient, name: &str) -> NtStatus {
    client.call(open_request(name)).await.0.status
}

#[tokio::test]
async fn creating_a_stream_creates_its_file_and_lists_both() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    assert_eq!(open_status(&mut client, "f:s").await, NtStatus::OBJECT_NAME_NOT_FOUND);
    let stream = open_file(&mut client, "f:s").await;
    assert_eq!(write(&mut client, stream, 0, b"beside").await, NtStatus::SUCCESS);
    let file = open_file(&mut client, "F::$data").await;
    assert_eq!(write(&mut client, file, 0, b"own").await, NtStatus::SUCCESS);
    let both = [("::$DATA".to_owned(), 3), (":s:$DATA".to_owned(), 6)];
    assert_eq!(streams(&mut client, file).await, both);
    assert_eq!(streams(&mut client, stream).await, both);
    let same = open_file(&mut client, "f:S:$DATA").await;
    assert_eq!(read(&mut client, same).await, "beside");
    let directory =
        CreateRequest { create_options: CreateOptions::DIRECTORY_FILE, ..open_request("f:s") };
    assert_eq!(client.call(directory).await.0.status, NtStatus::NOT_A_DIRECTORY);
    let refused = client.call(rename_request(stream, "g")).await.0.status;
    assert_eq!(refused, NtStatus::SHARING_VIOLATION);
    assert_eq!(client.call(rename_request(stream, ":t")).await.0.status, NtStatus::SUCCESS);
    assert_eq!(read(&mut client, same).await, "beside");
    assert_eq!(open_status(&mut client, "f:s").await, NtStatus::OBJECT_NAME_NOT_FOUND);
    let refused = client.call(rename_request(file, "g")).await.0.status;
    assert_eq!(refused, NtStatus::ACCESS_DENIED, "a stream is open");
}

#[tokio::test]
async fn a_stream_can_be_written_by_the_create_that_makes_its_file_read_only() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let create = |name| CreateRequest {
        desired_access: AccessMask::WRITE_DATA,
        file_attributes: FileAttributes::READONLY,
        create_disposition: CreateDisposition::CREATE,
        ..open_request(name)
    };
    let (header, response) = client.call(create("f:s")).await;
    let Response::Create(stream) = response else { panic!("{:?}", header.status) };
    assert_eq!(write(&mut client, stream.file_id, 0, b"beside").await, NtStatus::SUCCESS);
    assert_eq!(client.call(create("f:t")).await.0.status, NtStatus::ACCESS_DENIED);
}

#[tokio::test]
async fn a_stream_that_was_just_closed_on_another_node_can_be_replaced() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f:t").await;
    let open = cluster.state().opens().next().expect("an open").1.open_ref();
    let source = open_file(&mut client, "f:s").await;
    let replace = encoded(&FileRenameInformation {
        replace_if_exists: true,
        root_directory: 0,
        name: ":t".to_owned(),
    });
    let replace = set_info_request(source, Class::RENAME, replace);
    assert_eq!(client.call(replace.clone()).await.0.status, NtStatus::INVALID_PARAMETER);
    cluster.commit_without_applying(Command::CloseOpen {
        open,
        abandoned: false,
        empty_at: None,
        unchanged: true,
        changed: CompletionFilter::NONE,
    });
    assert_eq!(client.call(replace).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_deleted_file_exists_until_its_last_stream_is_closed() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let stream = open_file(&mut client, "f:s").await;
    let file = open_file(&mut client, "f").await;
    let delete = encoded(&FileDispositionInformation { delete_pending: true });
    let deleted = client.call(set_info_request(file, Class::DISPOSITION, delete)).await.0.status;
    assert_eq!(deleted, NtStatus::SUCCESS);
    close(&mut client, file).await;
    assert_eq!(write(&mut client, stream, 0, b"still").await, NtStatus::SUCCESS);
    for name in ["f", "f:s", "f:t"] {
        let create_disposition = CreateDisposition::OPEN_IF;
        let request = CreateRequest { create_disposition, ..open_request(name) };
        assert_eq!(client.call(request).await.0.status, NtStatus::DELETE_PENDING, "{name}");
    }
    close(&mut client, stream).await;
    for name in ["f", "f:s"] {
        assert_eq!(open_status(&mut client, name).await, NtStatus::OBJECT_NAME_NOT_FOUND, "{name}");
    }
    assert_eq!(cluster.state().files().count(), 0);
}

#[tokio::test]
async fn a_client_can_reconnect_to_a_persistent_open_of_a_stream() {
    let (node, _) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let create_guid = Guid([9; 16]);
    let flags = DurableHandleFlags::PERSISTENT;
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let create = CreateRequest {
        create_disposition: CreateDisposition::CREATE,
        desired_access: holdfast_proto::types::AccessMask::FILE_ALL,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("f:s")
    };
    let (header, response) = first.call(create).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    assert_eq!(write(&mut first, created.file_id, 0, b"kept").await, NtStatus::SUCCESS);
    first.disconnect().await;
    while !node.sessions.is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    let mut second = WireClient::on_share(&node, "data").await;
    assert_eq!(open_status(&mut second, "f:s").await, NtStatus::FILE_NOT_AVAILABLE);
    assert_eq!(open_status(&mut second, "f").await, NtStatus::SUCCESS);
    let reconnect = DurableHandleReconnectV2 { file_id: created.file_id, create_guid, flags };
    let again = CreateRequest {
        contexts: CreateContexts { durable_reconnect_v2: Some(reconnect), ..Default::default() },
        ..open_request("f:s")
    };
    let (header, response) = second.call(again).await;
    let Response::Create(given) = response else { panic!("{:?}", header.status) };
    assert_eq!(read(&mut second, given.file_id).await, "kept");
}

async fn resume_key(client: &mut WireClient, file_id: FileId) -> [u8; 24] {
    let (header, output) =
        ioctl(client, file_id, CtlCode::SRV_REQUEST_RESUME_KEY, Bytes::new()).await;
    assert_eq!(header, NtStatus::SUCCESS);
    SrvRequestResumeKeyResponse::decode(&output).unwrap().resume_key
}

/// Copies ranges, given as source offset, target offset and length. Returns the status and the
/// counts in the response.
async fn copy(
    client: &mut WireClient,
    source_key: [u8; 24],
    to: FileId,
    ranges: &[(u64, u64, u32)],
) -> (NtStatus, [u32; 3]) {
    let chunk = |&(source_offset, target_offset, length): &(u64, u64, u32)| SrvCopychunk {
        source_offset,
        target_offset,
        length,
    };
    let input = SrvCopychunkCopy { source_key, chunks: ranges.iter().map(chunk).collect() };
    let (status, output) = ioctl(client, to, CtlCode::SRV_COPYCHUNK, input.to_bytes()).await;
    let info = SrvCopychunkResponse::decode(&output).unwrap_or_default();
    (status, [info.chunks_written, info.chunk_bytes_written, info.total_bytes_written])
}

#[tokio::test]
async fn ranges_are_copied_in_order_and_within_limits() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let from = open_file(&mut client, "f").await;
    let to = open_file(&mut client, "g:s").await;
    write(&mut client, from, 0, b"0123456789").await;
    let key = resume_key(&mut client, from).await;
    let done = copy(&mut client, key, to, &[(2, 0, 4), (0, 6, 2), (8, u64::MAX, 2)]).await;
    assert_eq!(done, (NtStatus::SUCCESS, [3, 0, 8]));
    assert_eq!(read(&mut client, to).await, &b"2345\x00\x000189"[..]);
    let onto_itself = copy(&mut client, key, from, &[(0, 4, 6)]).await;
    assert_eq!(onto_itself, (NtStatus::SUCCESS, [1, 0, 6]));
    assert_eq!(read(&mut client, from).await, "0123012345");
    let beyond = copy(&mut client, key, to, &[(0, 0, 1), (5, 0, 6), (0, 0, 1)]).await;
    assert_eq!(beyond, (NtStatus::INVALID_VIEW_SIZE, [1, 0, 1]));
    let limits = (NtStatus::INVALID_PARAMETER, [256, 1 << 20, 16 << 20]);
    for ranges in [vec![(0, 0, 0)], vec![(0, 0, (1 << 20) + 1)], vec![(0, 0, 1); 257]] {
        assert_eq!(copy(&mut client, key, to, &ranges).await, limits);
    }
    assert_eq!(copy(&mut client, key, to, &[(0, 1 << 63, 1)]).await, limits);
    let nothing = (NtStatus::OBJECT_NAME_NOT_FOUND, [0; 3]);
    assert_eq!(copy(&mut client, [7; 24], to, &[(0, 0, 1)]).await, nothing);
    let mut other = WireClient::on_share(&node, "data").await;
    let others = open_file(&mut other, "g:s").await;
    assert_eq!(copy(&mut other, key, others, &[(0, 0, 1)]).await, nothing, "another session's");
    other.call(lock_request(others, LockFlags::EXCLUSIVE_LOCK)).await;
    let locked = copy(&mut client, key, to, &[(0, 20, 1), (0, 0, 1)]).await;
    assert_eq!(locked, (NtStatus::FILE_LOCK_CONFLICT, [1, 0, 1]));
}
