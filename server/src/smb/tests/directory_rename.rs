//! Renames of directories with open files in them. Clients that have negotiated AAPL may do that if
//! the opens are their own.

use std::sync::Arc;

use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::AppleQuery;
use holdfast_proto::msg::{CloseRequest, CreateContexts, CreateRequest, FileId, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, Dialect, ShareAccess};

use crate::node::Node;
use crate::smb::testing::WireClient;
use crate::smb::tests::info::rename;
use crate::smb::tests::stream::{read, write};
use crate::smb::tests::{node, open, open_file};

async fn create(client: &mut WireClient, request: CreateRequest) -> Result<FileId, NtStatus> {
    match client.call(request).await {
        (_, Response::Create(created)) => Ok(created.file_id),
        (header, _) => Err(header.status),
    }
}

async fn open_with(client: &mut WireClient, name: &str, create_options: CreateOptions) -> FileId {
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access: ShareAccess(7),
        create_disposition: CreateDisposition::OPEN_IF,
        create_options,
        ..open(name)
    };
    create(client, request).await.expect(name)
}

async fn open_existing(client: &mut WireClient, name: &str) -> Result<FileId, NtStatus> {
    create(client, CreateRequest { share_access: ShareAccess(7), ..open(name) }).await
}

async fn close(client: &mut WireClient, file_id: FileId) {
    let (header, _) = client.call(CloseRequest { file_id, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

/// Connects a client that negotiates AAPL, as macOS does when it mounts a share.
async fn mac(node: &Arc<Node>) -> WireClient {
    let mut client = WireClient::on_share(node, "data").await;
    let apple = Some(AppleQuery::default());
    let contexts = CreateContexts { apple, ..CreateContexts::default() };
    let root = create(&mut client, CreateRequest { contexts, ..open("") }).await.expect("the root");
    close(&mut client, root).await;
    client
}

async fn rename_to(client: &mut WireClient, file_id: FileId, name: &str) -> NtStatus {
    client.call(rename(file_id, name, false)).await.0.status
}

#[tokio::test]
async fn a_mac_renames_a_directory_with_its_own_open_files() {
    let (node, _) = node();
    let mut client = mac(&node).await;
    let bundle = open_with(&mut client, "incomplete", CreateOptions::DIRECTORY_FILE).await;
    open_with(&mut client, r"incomplete\bands", CreateOptions::DIRECTORY_FILE).await;
    let band = open_file(&mut client, r"incomplete\bands\0").await;
    let stream = open_file(&mut client, r"incomplete\bands\0:fork").await;
    let temporary =
        open_with(&mut client, r"incomplete\lock", CreateOptions::DELETE_ON_CLOSE).await;
    assert_eq!(rename_to(&mut client, bundle, "done").await, NtStatus::SUCCESS);

    for (file_id, name) in [(band, r"done\bands\0"), (stream, r"done\bands\0:fork")] {
        assert_eq!(write(&mut client, file_id, 0, name.as_bytes()).await, NtStatus::SUCCESS);
        let again = open_existing(&mut client, name).await.expect(name);
        assert_eq!(read(&mut client, again).await, name.as_bytes());
        close(&mut client, again).await;
    }
    // A stream is renamed within its file, which is looked up by the node's copy of the place.
    assert_eq!(rename_to(&mut client, stream, ":other").await, NtStatus::SUCCESS);
    close(&mut client, temporary).await;
    let deleted = open_existing(&mut client, r"done\lock").await;
    assert_eq!(deleted, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
}

#[tokio::test]
async fn open_files_keep_other_clients_from_renaming_their_directory() {
    let (node, _) = node();
    let mut other = WireClient::speaking(&node, Dialect::SMB_3_0).await;
    assert_eq!(other.tree_connect("data").await, NtStatus::SUCCESS);
    let directory = open_with(&mut other, "d", CreateOptions::DIRECTORY_FILE).await;
    let file = open_file(&mut other, r"d\f").await;
    // Without AAPL, a client's own opens count.
    assert_eq!(rename_to(&mut other, directory, "e").await, NtStatus::ACCESS_DENIED);

    let mut client = mac(&node).await;
    let directory = open_with(&mut client, "d", CreateOptions::DIRECTORY_FILE).await;
    open_file(&mut client, r"d\f").await;
    assert_eq!(rename_to(&mut client, directory, "e").await, NtStatus::ACCESS_DENIED);
    close(&mut other, file).await;
    assert_eq!(rename_to(&mut client, directory, "e").await, NtStatus::SUCCESS);
}
