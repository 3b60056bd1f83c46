//! Renames of directories with open files in them. Clients that have negotiated AAPL may do that if
//! the opens are their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_node::{Node, locations};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::AppleQuery;
use holdfast_proto::msg::{CreateContexts, CreateRequest, FileId, ReadRequest, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateOptions, Dialect, VolumeId};
use holdfast_vfs::memory::MemoryVolume;
use holdfast_vfs::{EntryRef, RenameMode};

use crate::tests::helpers::{
    SHARE_ALL, close, node, open_file, open_request, open_with, read, rename_request, try_open,
    write,
};
use crate::wire_client::WireClient;

async fn open_existing(client: &mut WireClient, name: &str) -> Result<FileId, NtStatus> {
    try_open(client, CreateRequest { share_access: SHARE_ALL, ..open_request(name) }).await
}

/// Connects a client that negotiates AAPL, as macOS does when it mounts a share.
async fn mac_client(node: &Arc<Node>) -> WireClient {
    let mut client = WireClient::on_share(node, "data").await;
    let apple = Some(AppleQuery::default());
    let contexts = CreateContexts { apple, ..CreateContexts::default() };
    let root = try_open(&mut client, CreateRequest { contexts, ..open_request("") })
        .await
        .expect("the root");
    close(&mut client, root).await;
    client
}

async fn rename_to(client: &mut WireClient, file_id: FileId, name: &str) -> NtStatus {
    client.call(rename_request(file_id, name)).await.0.status
}

#[tokio::test]
async fn a_mac_renames_a_directory_with_its_own_open_files() {
    let (node, _) = node();
    let mut client = mac_client(&node).await;
    let bundle =
        open_with(&mut client, "incomplete", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE)
            .await;
    open_with(
        &mut client,
        r"incomplete\bands",
        AccessMask::FILE_ALL,
        CreateOptions::DIRECTORY_FILE,
    )
    .await;
    let band = open_file(&mut client, r"incomplete\bands\0").await;
    let stream = open_file(&mut client, r"incomplete\bands\0:fork").await;
    let temporary = open_with(
        &mut client,
        r"incomplete\lock",
        AccessMask::FILE_ALL,
        CreateOptions::DELETE_ON_CLOSE,
    )
    .await;
    assert_eq!(rename_to(&mut client, bundle, "done").await, NtStatus::SUCCESS);

    for (file_id, name) in [(band, r"done\bands\0"), (stream, r"done\bands\0:fork")] {
        assert_eq!(write(&mut client, file_id, 0, name.as_bytes()).await, NtStatus::SUCCESS);
        let again = open_existing(&mut client, name).await.expect(name);
        assert_eq!(read(&mut client, again).await, name.as_bytes());
        close(&mut client, again).await;
    }
    // A stream is renamed within its file, which is looked up by the node's copy of the location.
    assert_eq!(rename_to(&mut client, stream, ":other").await, NtStatus::SUCCESS);
    close(&mut client, temporary).await;
    let deleted = open_existing(&mut client, r"done\lock").await;
    assert_eq!(deleted, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
}

#[tokio::test]
async fn open_files_keep_other_clients_from_renaming_their_directory() {
    let (node, _) = node();
    let mut other = WireClient::logged_on_with_dialect(&node, Dialect::SMB_3_0).await;
    assert_eq!(other.tree_connect("data").await, NtStatus::SUCCESS);
    let directory =
        open_with(&mut other, "d", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE).await;
    let file = open_file(&mut other, r"d\f").await;
    // Without AAPL, a client's own opens count.
    assert_eq!(rename_to(&mut other, directory, "e").await, NtStatus::ACCESS_DENIED);

    let mut client = mac_client(&node).await;
    let directory =
        open_with(&mut client, "d", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE).await;
    open_file(&mut client, r"d\f").await;
    assert_eq!(rename_to(&mut client, directory, "e").await, NtStatus::ACCESS_DENIED);
    close(&mut other, file).await;
    assert_eq!(rename_to(&mut client, directory, "e").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_file_without_a_descriptor_is_found_while_its_directory_moves() {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VolumeId(1)));
    let volumes = BTreeMap::from([(VolumeId(1), volume.clone())]);
    let (node, cluster) = testing::node_with(2, volumes);
    let mut client = mac_client(&node).await;
    let directory =
        open_with(&mut client, "d", AccessMask::FILE_ALL, CreateOptions::DIRECTORY_FILE).await;
    let created = open_file(&mut client, r"d\f").await;
    assert_eq!(write(&mut client, created, 0, b"data").await, NtStatus::SUCCESS);
    close(&mut client, created).await;
    let file = open_existing(&mut client, r"d\f").await.expect("the file");
    // The node has two descriptors, and gives them to these files.
    for name in ["a", "b", "c"] {
        let other = open_file(&mut client, name).await;
        assert_eq!(write(&mut client, other, 0, b"x").await, NtStatus::SUCCESS);
    }

    let session = node.sessions.get(client.session).expect("a session");
    let opens = session.file_opens();
    let local = |id: FileId| opens.iter().find(|it| it.volatile == id.volatile).expect("an open");
    assert!(!local(file).descriptor.is_open());
    let from = local(directory).state.lock().location.clone();
    let root = locations::parent_dir(&from).expect("a valid place");
    let outcome = cluster.apply(Command::BeginRename {
        open: local(directory).open_ref,
        to: locations::child(&root, "e"),
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: true,
        looked_up_at: None,
    });
    let Outcome::DutyStarted { duty } = outcome else { panic!("{outcome:?}") };
    let old_name = EntryRef { dir: &root, name: "d", key: local(directory).file };
    let renamed = volume.rename(node.issuer(), old_name, &root, "e", RenameMode::NeverReplace);
    renamed.await.expect("renamed on the storage");

    // The log still has the old path. The READ gets an interim response instead of an error.
    let request = ReadRequest { file_id: file, length: 4, ..Default::default() };
    let header = client.header(Opcode::READ);
    client.send(vec![(header, request.into())]).await;
    assert_eq!(client.receive().await.expect("a response").0.status, NtStatus::PENDING);
    cluster.apply(Command::EndDuty { duty: duty.id, done: true });
    let (_, response) = client.receive().await.expect("a final response");
    assert!(matches!(response, Response::Read(read) if read.data == b"data"[..]));
}
