//! Parameters of a CREATE, and the content of its response ([MS-SMB2] 3.3.5.9, 3.3.5.9.9).

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::{
    FileIdInformation, FileInternalInformation, FileNetworkOpenInformation,
};
use holdfast_proto::msg::create::{
    AppleQuery, AppleTopics, AppleVolumeCapabilities, ContextTag, OnDiskId, QueryOnDiskId,
    UnknownCreateContext,
};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, FileId, FlushRequest, ReadRequest, Request,
    WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateAction, CreateDisposition, FileAttributes};

use crate::tests::helpers::{
    SHARE_ALL, expect_created, node, open_file, open_request, query_file_info,
};
use crate::wire_client::WireClient;

#[tokio::test]
async fn wrong_lengths_in_a_create_are_invalid_parameters() {
    /// Offsets of StructureSize, NameOffset and NameLength in a CREATE.
    const BODY: usize = 64;
    const NAME_OFFSET: usize = BODY + 44;
    const NAME_LENGTH: usize = BODY + 46;
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "name").await;
    let changes: [fn(&mut Vec<u8>); 5] = [
        |message| message[BODY] -= 1,
        |message| message[NAME_OFFSET] = 0x40,
        |message| message[NAME_LENGTH] = 7,
        |message| message[NAME_LENGTH + 1] = 1,
        |message| message.truncate(BODY + 40),
    ];
    for change in changes {
        let header = client.header(Opcode::CREATE);
        let mut message =
            Request::from(open_request("name")).to_message(&header).to_bytes().to_vec();
        change(&mut message);
        client.send_protected(message).await;
        let (header, _) = client.receive().await.expect("a response");
        assert_eq!(header.status, NtStatus::INVALID_PARAMETER);
    }
}

#[tokio::test]
async fn a_lease_context_has_one_of_two_sizes() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    for (name, size, expected) in [
        ("abcd", 8, NtStatus::SUCCESS),
        ("RqLs", 31, NtStatus::INVALID_PARAMETER),
        ("RqLs", 40, NtStatus::INVALID_PARAMETER),
        ("RqLs", 32, NtStatus::SUCCESS),
    ] {
        let tag = ContextTag(Bytes::from_static(name.as_bytes()));
        let context = UnknownCreateContext { tag, data: vec![0; size].into() };
        let contexts = CreateContexts { unknown: vec![context], ..CreateContexts::default() };
        let request = CreateRequest { contexts, share_access: SHARE_ALL, ..open_request("f") };
        assert_eq!(client.call(request).await.0.status, expected, "{name}, {size}");
    }
}

#[tokio::test]
async fn a_create_response_describes_the_file() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let mut last = FileId::ANY;
    for action in [CreateAction::Created, CreateAction::Opened] {
        let request = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            create_disposition: CreateDisposition::OPEN_IF,
            file_attributes: FileAttributes::HIDDEN,
            contexts: CreateContexts {
                query_on_disk_id: Some(QueryOnDiskId),
                ..CreateContexts::default()
            },
            ..open_request("f")
        };
        let created = expect_created(&mut client, request).await;
        let file_id = created.file_id;
        assert_eq!(created.create_action, action);
        assert_ne!(file_id, last);
        let facts: FileNetworkOpenInformation =
            query_file_info(&mut client, file_id, Class::NETWORK_OPEN).await;
        let expected = FileNetworkOpenInformation {
            creation_time: created.creation_time,
            last_access_time: created.last_access_time,
            last_write_time: created.last_write_time,
            change_time: created.change_time,
            allocation_size: created.allocation_size,
            end_of_file: created.end_of_file,
            attributes: created.file_attributes,
        };
        assert_eq!(expected, facts);
        assert!(expected.attributes.contains(FileAttributes::HIDDEN));
        let number: FileInternalInformation =
            query_file_info(&mut client, file_id, Class::INTERNAL).await;
        let id: FileIdInformation = query_file_info(&mut client, file_id, Class::ID).await;
        let volume_id = id.volume_serial_number;
        let on_disk = OnDiskId { disk_file_id: number.index_number, volume_id };
        assert_eq!(created.contexts.query_on_disk_id, Some(on_disk));
        client.call(WriteRequest { file_id, data: "hello".into(), ..Default::default() }).await;
        client.call(CloseRequest { file_id, ..Default::default() }).await;
        last = file_id;
    }
}

#[tokio::test]
async fn clients_of_apple_can_request_a_full_sync() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for (topics, expected) in [(7, [true; 3]), (2, [false, true, false])] {
        let apple = AppleQuery { topics: AppleTopics(topics), ..AppleQuery::default() };
        let contexts = CreateContexts { apple: Some(apple), ..CreateContexts::default() };
        let root = CreateRequest { contexts, share_access: SHARE_ALL, ..open_request("") };
        let answer = expect_created(&mut client, root).await.contexts.apple.expect("a response");
        let capabilities = answer.capabilities;
        let volume = answer.volume;
        assert_eq!([capabilities.is_some(), volume.is_some(), answer.model.is_some()], expected);
        assert_eq!(volume, Some(AppleVolumeCapabilities::FULL_SYNC));
    }
    let file_id = open_file(&mut client, "f").await;
    let full_sync = FlushRequest { reserved1: 0xFFFF, file_id };
    assert_eq!(client.call(full_sync).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn execute_access_permits_reading() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(WriteRequest { file_id, data: "x".into(), ..Default::default() }).await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let request = CreateRequest { desired_access: AccessMask::EXECUTE, ..open_request("f") };
    let file_id = expect_created(&mut client, request).await.file_id;
    let read = ReadRequest { file_id, length: 1, ..Default::default() };
    assert_eq!(client.call(read).await.0.status, NtStatus::SUCCESS);
    let write = WriteRequest { file_id, data: "y".into(), ..Default::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::ACCESS_DENIED);
}

/// The share has no DFS links, and pipes have no attributes.
#[tokio::test]
async fn dfs_flags_and_attributes_of_pipes_are_ignored() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    let mut header = client.header(Opcode::CREATE);
    header.flags |= HeaderFlags::DFS_OPERATIONS;
    let request = CreateRequest { share_access: SHARE_ALL, ..open_request("f") };
    client.send(vec![(header, request.into())]).await;
    assert_eq!(client.receive().await.expect("a response").0.status, NtStatus::SUCCESS);
    let mut client = WireClient::on_share(&node, "IPC$").await;
    let request =
        CreateRequest { file_attributes: FileAttributes::DIRECTORY, ..open_request("srvsvc") };
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}
