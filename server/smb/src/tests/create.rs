//! What a CREATE may do: read-only shares and files, replays, tree connects that end.

use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_node::limits;
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleRequestV2, QueryMaximalAccess};
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, FileId, ReadRequest, Request, Response,
    TreeConnectRequest, TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileAttributes, Guid, ShareAccess,
    VolumeId,
};

use crate::tests::helpers::{SHARE_ALL, expect_created, node, open_file, open_request};
use crate::wire_client::WireClient;

/// Creates a READONLY file and closes it.
async fn make_read_only(client: &mut WireClient, name: &str) {
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::CREATE,
        file_attributes: FileAttributes::READONLY,
        ..open_request(name)
    };
    let file_id = expect_created(client, request).await.file_id;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
}

#[tokio::test]
async fn a_read_only_share_is_not_overwritten() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(WriteRequest { file_id, data: "kept".into(), ..Default::default() }).await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let settings = ShareSettings {
        name: "archive".to_owned(),
        comment: String::new(),
        volume: VolumeId(1),
        path: String::new(),
        continuously_available: true,
        encrypt: false,
        read_only: true,
        ca_timeout_millis: 0,
        ..ShareSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let mut client = WireClient::on_share(&node, "archive").await;
    for disposition in [
        CreateDisposition::OVERWRITE,
        CreateDisposition::OVERWRITE_IF,
        CreateDisposition::SUPERSEDE,
    ] {
        let request = CreateRequest { create_disposition: disposition, ..open_request("f") };
        assert_eq!(client.call(request).await.0.status, NtStatus::ACCESS_DENIED);
    }
    assert_eq!(expect_created(&mut client, open_request("f")).await.end_of_file, 4);
}

#[tokio::test]
async fn a_file_opened_without_write_sharing_is_not_overwritten() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    client.call(WriteRequest { file_id, data: "kept".into(), ..Default::default() }).await;
    client.call(CloseRequest { file_id, ..Default::default() }).await;
    let reader = CreateRequest { share_access: ShareAccess::READ, ..open_request("f") };
    expect_created(&mut client, reader.clone()).await;
    let overwriter = CreateRequest {
        create_disposition: CreateDisposition::OVERWRITE_IF,
        share_access: SHARE_ALL,
        ..reader.clone()
    };
    let writer =
        CreateRequest { desired_access: AccessMask::FILE_GENERIC_WRITE, ..overwriter.clone() };
    assert_eq!(client.call(writer).await.0.status, NtStatus::SHARING_VIOLATION);
    // [MS-SMB2] 3.3.5.9 <315>: a client that only reads may open the file, which is not
    // overwritten.
    let let_in = expect_created(&mut client, overwriter).await;
    assert_eq!((let_in.create_action, let_in.end_of_file), (CreateAction::Opened, 4));
}

#[tokio::test]
async fn maximum_access_to_a_read_only_file_does_not_include_writing() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    make_read_only(&mut client, "f").await;
    let contexts = CreateContexts {
        max_access: Some(QueryMaximalAccess::default()),
        ..CreateContexts::default()
    };
    let request = CreateRequest {
        desired_access: AccessMask::MAXIMUM_ALLOWED,
        contexts,
        ..open_request("f")
    };
    let created = expect_created(&mut client, request).await;
    let maximal = created.contexts.max_access.expect("a response").maximal_access;
    // Like Windows, the response reports what the ACL grants. The open itself cannot write.
    let granted_by_acl = AccessMask::READ_DATA | AccessMask::WRITE_DATA | AccessMask::DELETE;
    assert!(maximal.contains(granted_by_acl), "{maximal:?}");
    let file_id = created.file_id;
    let write = WriteRequest { file_id, data: "x".into(), ..Default::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::ACCESS_DENIED);
    let read = ReadRequest { file_id, length: 1, ..Default::default() };
    assert_eq!(client.call(read).await.0.status, NtStatus::END_OF_FILE);
}

#[tokio::test]
async fn a_replayed_create_is_not_refused_for_its_own_attributes() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let durable = DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: Guid([9; 16]),
    };
    for (name, disposition) in
        [("a", CreateDisposition::OPEN_IF), ("b", CreateDisposition::OVERWRITE_IF)]
    {
        let durable =
            DurableHandleRequestV2 { create_guid: Guid([name.as_bytes()[0]; 16]), ..durable };
        let contexts =
            CreateContexts { durable_request_v2: Some(durable), ..CreateContexts::default() };
        let request = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            create_disposition: disposition,
            file_attributes: FileAttributes::READONLY,
            share_access: SHARE_ALL,
            contexts,
            ..open_request(name)
        };
        let first = expect_created(&mut client, request.clone()).await;
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::REPLAY_OPERATION;
        client.send(vec![(header, request.clone().into())]).await;
        let (header, response) = client.receive().await.expect("a response");
        let Response::Create(again) = response else { panic!("{name}: {:?}", header.status) };
        assert_eq!((again.file_id, again.create_action), (first.file_id, first.create_action));
        // The replay flag alone does not open a file.
        let mut other = request;
        other.contexts.durable_request_v2 =
            Some(DurableHandleRequestV2 { create_guid: Guid([0xEE; 16]), ..durable });
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::REPLAY_OPERATION;
        client.send(vec![(header, other.into())]).await;
        let (header, _) = client.receive().await.expect("a response");
        assert_eq!(header.status, NtStatus::ACCESS_DENIED);
    }
}

/// [MS-FSA] 2.1.5.5.
#[tokio::test]
async fn a_directory_with_content_is_not_deleted_on_close() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let directory = |create_options| CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        create_options: CreateOptions::DIRECTORY_FILE | create_options,
        share_access: SHARE_ALL,
        ..open_request("d")
    };
    // Another open of the directory exists.
    expect_created(&mut client, directory(CreateOptions::NONE)).await;
    let inside = open_file(&mut client, "d\\f").await;
    let deleting =
        expect_created(&mut client, directory(CreateOptions::DELETE_ON_CLOSE)).await.file_id;
    client.call(CloseRequest { file_id: deleting, ..Default::default() }).await;
    expect_created(&mut client, directory(CreateOptions::NONE)).await;

    let request = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        share_access: SHARE_ALL,
        ..open_request("d\\f")
    };
    let last = expect_created(&mut client, request).await.file_id;
    let deleting =
        expect_created(&mut client, directory(CreateOptions::DELETE_ON_CLOSE)).await.file_id;
    for file_id in [inside, last, deleting] {
        client.call(CloseRequest { file_id, ..Default::default() }).await;
    }
    let (header, _) = client.call(directory(CreateOptions::NONE)).await;
    assert_eq!(header.status, NtStatus::DELETE_PENDING);
}

/// The CreateGuid of one open does not count for another file.
#[tokio::test]
async fn a_replay_flag_does_not_bypass_access_checks() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    make_read_only(&mut client, "closed").await;
    for (number, access, is_left_open) in [
        (1, AccessMask::READ_ATTRIBUTES, true),
        (2, AccessMask::FILE_GENERIC_READ, true),
        (3, AccessMask::FILE_GENERIC_READ, false),
    ] {
        let durable = DurableHandleRequestV2 {
            timeout: 0,
            flags: DurableHandleFlags::default(),
            create_guid: Guid([number; 16]),
        };
        let contexts =
            CreateContexts { durable_request_v2: Some(durable), ..CreateContexts::default() };
        let request = CreateRequest {
            desired_access: access,
            create_disposition: CreateDisposition::OPEN_IF,
            share_access: SHARE_ALL,
            contexts,
            ..open_request("mine")
        };
        let file_id = expect_created(&mut client, request.clone()).await.file_id;
        // The open was used, so another CREATE may have its CreateGuid.
        client.call(ReadRequest { file_id, length: 1, ..Default::default() }).await;
        if !is_left_open {
            client.call(CloseRequest { file_id, ..Default::default() }).await;
        }
        for disposition in [CreateDisposition::OPEN, CreateDisposition::OVERWRITE_IF] {
            let other = CreateRequest {
                desired_access: AccessMask::FILE_ALL,
                create_disposition: disposition,
                ..CreateRequest { contexts: request.contexts.clone(), ..open_request("closed") }
            };
            let mut header = client.header(Opcode::CREATE);
            header.flags |= HeaderFlags::REPLAY_OPERATION;
            client.send(vec![(header, other.into())]).await;
            let (header, _) = client.receive().await.expect("a response");
            assert_eq!(header.status, NtStatus::ACCESS_DENIED, "{number} {disposition:?}");
        }
    }
}

#[tokio::test]
async fn an_unfit_volume_grants_no_new_persistent_opens() {
    let (node, cluster) = node();
    let is_available = async |client: &mut WireClient, guid: u8| {
        let connect = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
        let (header, response) = client.call(connect).await;
        let Response::TreeConnect(tree) = response else { panic!("{:?}", header.status) };
        let durable = DurableHandleRequestV2 {
            timeout: 0,
            flags: DurableHandleFlags::PERSISTENT,
            create_guid: Guid([guid; 16]),
        };
        let contexts =
            CreateContexts { durable_request_v2: Some(durable), ..CreateContexts::default() };
        let request = CreateRequest {
            create_disposition: CreateDisposition::OPEN_IF,
            share_access: SHARE_ALL,
            contexts,
            ..open_request("f")
        };
        let granted = expect_created(client, request).await.contexts.durable_v2;
        let is_persistent =
            granted.is_some_and(|granted| granted.flags == DurableHandleFlags::PERSISTENT);
        (tree.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY), is_persistent)
    };
    let mut client = WireClient::on_share(&node, "data").await;
    let judged =
        |unfit| Command::Cluster(ClusterCommand::JudgeVolume { volume: VolumeId(1), unfit });
    assert_eq!(is_available(&mut client, 1).await, (true, true));
    cluster.apply(judged(Some("data: stale".to_owned())));
    assert_eq!(is_available(&mut client, 2).await, (false, false));
    let settings = cluster.state().share_by_name("data").unwrap().settings.clone();
    let put = |settings| {
        cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }))
    };
    // The share may be changed, but not be made continuously available anew.
    assert_eq!(put(settings.clone()), Outcome::Done);
    let plain = ShareSettings { continuously_available: false, ..settings.clone() };
    assert_eq!(put(plain), Outcome::Done);
    assert_eq!(put(settings.clone()), Outcome::Refused(CommandRefusal::UnfitVolume));
    cluster.apply(judged(None));
    assert_eq!(put(settings), Outcome::Done);
    assert_eq!(is_available(&mut client, 3).await, (true, true));
}

#[tokio::test]
async fn a_create_during_a_tree_disconnect_leaves_no_open() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "other").await;
    // Without a leader, the end of the tree connect cannot be recorded in the log.
    cluster.set_leaderless(true);
    let end = client.header(Opcode::TREE_DISCONNECT);
    client.send(vec![(end, TreeDisconnectRequest.into())]).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    cluster.set_leaderless(false);
    let request = CreateRequest {
        create_disposition: CreateDisposition::OPEN_IF,
        share_access: ShareAccess::NONE,
        ..open_request("f")
    };
    let second = client.header(Opcode::TREE_DISCONNECT);
    let create = client.header(Opcode::CREATE);
    client.send(vec![(create, Request::from(request.clone()))]).await;
    client.send(vec![(second, TreeDisconnectRequest.into())]).await;
    let mut statuses = Vec::new();
    while statuses.len() < 3 {
        let (header, _) = client.receive().await.expect("a response");
        if header.status != NtStatus::PENDING {
            statuses.push((header.message_id, header.status));
        }
    }
    statuses.sort_by_key(|(id, _)| *id);
    let statuses: Vec<NtStatus> = statuses.into_iter().map(|(_, status)| status).collect();
    let gone = NtStatus::NETWORK_NAME_DELETED;
    assert_eq!(statuses, [NtStatus::SUCCESS, gone, gone]);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn the_depth_of_paths_is_limited() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let deep = |depth: usize| open_request(&vec!["d"; depth].join("\\"));
    let status = client.call(deep(255)).await.0.status;
    assert_eq!(status, NtStatus::OBJECT_PATH_NOT_FOUND);
    assert_eq!(client.call(deep(256)).await.0.status, NtStatus::OBJECT_NAME_INVALID);
}

#[tokio::test]
async fn the_pipes_of_a_session_are_limited() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "IPC$").await;
    let mut last = FileId::ANY;
    for _ in 0..limits::PIPES_PER_SESSION_MAX {
        last = expect_created(&mut client, open_request("srvsvc")).await.file_id;
    }
    let refused = client.call(open_request("srvsvc")).await.0.status;
    assert_eq!(refused, NtStatus::INSUFFICIENT_RESOURCES);
    client.call(CloseRequest { file_id: last, ..Default::default() }).await;
    expect_created(&mut client, open_request("srvsvc")).await;
}
