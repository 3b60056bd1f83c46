//! Data that survives a power cut, on a share that is not continuously available.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_node::Node;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileModeInformation;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, FlushRequest, LogoffRequest, TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::types::{AccessMask, CreateOptions, FileId, FileKey, VolumeId};
use holdfast_vfs::memory::{MemoryVolume, StorageControl};

use crate::tests::helpers::{
    encoded, open_file, open_with, query_info, set_info_request, shared_request,
};
use crate::wire_client::WireClient;

/// How a client ends the use of a file that it has written.
#[derive(Clone, Copy, Debug)]
enum WriteEnding {
    Flush,
    Close,
    TreeDisconnect,
    LogOff,
    ConnectionLost,
}

fn node_with_control() -> (Arc<Node>, StorageControl) {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let settings = ShareSettings {
        name: "fast".to_owned(),
        comment: String::new(),
        volume: VolumeId(1),
        path: String::new(),
        continuously_available: false,
        encrypt: false,
        read_only: false,
        ca_timeout_millis: 0,
        ..ShareSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    (node, control)
}

fn file(control: &StorageControl) -> FileKey {
    let tree = control.tree();
    let found = tree.iter().find(|(path, _)| path.as_str() == "f");
    found.expect("the file").1.key
}

#[tokio::test]
async fn written_data_is_durable_after_the_end_of_its_open() {
    for end in [
        WriteEnding::Flush,
        WriteEnding::Close,
        WriteEnding::TreeDisconnect,
        WriteEnding::LogOff,
        WriteEnding::ConnectionLost,
    ] {
        let (node, control) = node_with_control();
        let mut client = WireClient::on_share(&node, "fast").await;
        let request = shared_request("f");
        let (_, response) = client.call(request).await;
        let holdfast_proto::msg::Response::Create(created) = response else { panic!() };
        let file_id = created.file_id;
        let data = Bytes::from_static(b"hello");
        let write = WriteRequest { file_id, data, ..WriteRequest::default() };
        assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
        assert_ne!(control.content(file(&control), true).as_deref(), Some(&b"hello"[..]), "fast");
        let status = match end {
            WriteEnding::Flush => {
                client.call(FlushRequest { file_id, ..FlushRequest::default() }).await.0.status
            }
            WriteEnding::Close => {
                client.call(CloseRequest { file_id, ..CloseRequest::default() }).await.0.status
            }
            WriteEnding::TreeDisconnect => client.call(TreeDisconnectRequest).await.0.status,
            WriteEnding::LogOff => client.call(LogoffRequest).await.0.status,
            WriteEnding::ConnectionLost => {
                client.disconnect().await;
                while !node.sessions.is_empty() {
                    tokio::task::yield_now().await;
                }
                NtStatus::SUCCESS
            }
        };
        assert_eq!(status, NtStatus::SUCCESS, "{end:?}");
        let stable = control.content(file(&control), true);
        assert_eq!(stable.as_deref(), Some(&b"hello"[..]), "{end:?}");
    }
}

/// [MS-SMB2] 3.3.5.9: FILE_WRITE_THROUGH is forced.
#[tokio::test]
async fn writes_to_a_continuously_available_share_are_durable_at_once() {
    let (node, control) = node_with_control();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let write = WriteRequest { file_id, data: "hello".into(), ..WriteRequest::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
    assert_eq!(control.content(file(&control), true).as_deref(), Some(&b"hello"[..]));
}

async fn mode(client: &mut WireClient, file_id: FileId) -> CreateOptions {
    let information: FileModeInformation =
        query_info(client, file_id, InfoType::FILE, Class::MODE.0).await;
    CreateOptions(information.mode)
}

async fn set_mode(client: &mut WireClient, file_id: FileId, mode: CreateOptions) -> NtStatus {
    let information = FileModeInformation { mode: mode.bits() };
    client.call(set_info_request(file_id, Class::MODE, encoded(&information))).await.0.status
}

#[tokio::test]
async fn the_mode_of_an_open_begins_with_the_options_of_its_create() {
    let (node, _) = node_with_control();
    let mut client = WireClient::on_share(&node, "fast").await;
    let through = CreateOptions::WRITE_THROUGH;
    let unbuffered = CreateOptions::NO_INTERMEDIATE_BUFFERING;
    let sequential = CreateOptions::SEQUENTIAL_ONLY;
    let deleting = CreateOptions::DELETE_ON_CLOSE;
    let no_modes = CreateOptions::NON_DIRECTORY_FILE | CreateOptions::SYNCHRONOUS_IO_NONALERT;
    for (name, initial, after_clearing) in [
        ("a", through | sequential, CreateOptions::NONE),
        ("b", through | unbuffered, through | unbuffered),
        ("c", sequential | deleting, deleting),
    ] {
        let file = open_with(&mut client, name, AccessMask::FILE_ALL, initial | no_modes).await;
        assert_eq!(mode(&mut client, file).await, initial);
        assert_eq!(set_mode(&mut client, file, CreateOptions::NONE).await, NtStatus::SUCCESS);
        assert_eq!(mode(&mut client, file).await, after_clearing);
    }
}

#[tokio::test]
async fn only_write_through_and_sequential_access_can_be_set_as_a_mode() {
    let (node, _) = node_with_control();
    let mut client = WireClient::on_share(&node, "fast").await;
    let file = open_file(&mut client, "f").await;
    for bit in 0..32 {
        let option = CreateOptions(1 << bit);
        let expected = match option {
            CreateOptions::WRITE_THROUGH | CreateOptions::SEQUENTIAL_ONLY => NtStatus::SUCCESS,
            _ => NtStatus::INVALID_PARAMETER,
        };
        assert_eq!(set_mode(&mut client, file, option).await, expected, "{option:?}");
    }
}

#[tokio::test]
async fn writes_are_durable_at_once_after_the_mode_is_set_to_write_through() {
    let (node, control) = node_with_control();
    let mut client = WireClient::on_share(&node, "fast").await;
    let file_id = open_file(&mut client, "f").await;
    let status = set_mode(&mut client, file_id, CreateOptions::WRITE_THROUGH).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let write = WriteRequest { file_id, data: "hello".into(), ..WriteRequest::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
    assert_eq!(control.content(file(&control), true).as_deref(), Some(&b"hello"[..]));
}
