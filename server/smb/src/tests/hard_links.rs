//! Files whose names are replaced while they are open, and files with several names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_node::Node;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::{
    FileBasicInformation, FileDispositionInformation, FileLinkInformation, FileNameInformation,
    FileStandardInformation,
};
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::{
    CreateContexts, CreateRequest, FileId, ReadRequest, Response, SetInfoRequest, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileTime, Guid, ShareAccess, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageControl, StorageEnvironment,
    StorageOperation, SubmittedOperation,
};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::tests::helpers::{
    SHARE_ALL, close, encoded, open_file, open_request, query_file_info, rename_request,
    replace_request, set_info_request, shared_request, status_of,
};
use crate::wire_client::WireClient;

fn node_with_control() -> (Arc<Node>, StorageControl) {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    (testing::node(BTreeMap::from([(VolumeId(1), volume)])).0, control)
}

/// The paths of all files on the storage.
fn files(storage: &StorageControl) -> Vec<String> {
    let paths = storage.tree().into_iter().map(|(path, _)| path.as_str().to_owned());
    paths.filter(|path| path != ".holdfast").collect()
}

async fn write_file(client: &mut WireClient, name: &str, data: &'static str) {
    let file_id = open_file(client, name).await;
    let data = Bytes::from_static(data.as_bytes());
    let written = client.call(WriteRequest { file_id, data, ..Default::default() }).await;
    assert_eq!(written.0.status, NtStatus::SUCCESS);
    close(client, file_id).await;
}

async fn read(client: &mut WireClient, file_id: FileId) -> Bytes {
    let (header, read) =
        client.call(ReadRequest { file_id, length: 99, ..Default::default() }).await;
    let Response::Read(read) = read else { panic!("{:?}", header.status) };
    read.data
}

fn link_request(file_id: FileId, name: &str, replace_if_exists: bool) -> SetInfoRequest {
    let link = FileLinkInformation { replace_if_exists, root_directory: 0, name: name.to_owned() };
    set_info_request(file_id, Class::LINK, encoded(&link))
}

async fn rename_over(client: &mut WireClient, from: &str, to: &str) -> NtStatus {
    let file_id = open_file(client, from).await;
    let status = client.call(replace_request(file_id, to)).await.0.status;
    close(client, file_id).await;
    status
}

#[tokio::test]
async fn a_replaced_open_file_stays_readable_without_a_name() {
    let (node, storage) = node_with_control();
    let mut reader = WireClient::on_share(&node, "data").await;
    write_file(&mut reader, "v", "old").await;
    let old = open_file(&mut reader, "v").await;
    let mut other = WireClient::on_share(&node, "data").await;
    // The client that saves the file may have it open, too.
    let own = open_file(&mut other, "v").await;
    write_file(&mut other, "v.tmp", "new").await;
    assert_eq!(rename_over(&mut other, "v.tmp", "v").await, NtStatus::SUCCESS);
    let new = open_file(&mut reader, "v").await;
    assert_eq!(read(&mut reader, new).await, "new");
    close(&mut reader, new).await;
    assert_eq!(read(&mut reader, old).await, "old");
    assert_eq!(read(&mut other, own).await, "old");
    let standard: FileStandardInformation =
        query_file_info(&mut reader, old, Class::STANDARD).await;
    assert_eq!((standard.number_of_links, standard.delete_pending), (0, true));
    let info: FileNameInformation = query_file_info(&mut reader, old, Class::NORMALIZED_NAME).await;
    assert_eq!(info.name, "v");
    let stays = FileDispositionInformation { delete_pending: false };
    let kept =
        status_of(&mut reader, set_info_request(old, Class::DISPOSITION, encoded(&stays))).await;
    assert_eq!(kept, NtStatus::DELETE_PENDING);
    close(&mut reader, old).await;
    assert_eq!(files(&storage).len(), 2, "until the last has closed it");
    close(&mut other, own).await;
    assert_eq!(files(&storage), ["v"]);
}

#[tokio::test]
async fn a_persistent_open_finds_its_replaced_file_again() {
    let (node, storage) = node_with_control();
    let mut client = WireClient::on_share(&node, "data").await;
    write_file(&mut client, "v", "old").await;
    let create_guid = Guid([7; 16]);
    let flags = DurableHandleFlags::PERSISTENT;
    let persistent = DurableHandleRequestV2 { timeout: 60_000, flags, create_guid };
    let contexts =
        CreateContexts { durable_request_v2: Some(persistent), ..CreateContexts::default() };
    let request = CreateRequest { share_access: SHARE_ALL, contexts, ..open_request("v") };
    let Response::Create(created) = client.call(request).await.1 else { panic!("not opened") };
    client.disconnect().await;
    while !node.sessions.is_empty() {
        tokio::task::yield_now().await;
    }
    let mut other = WireClient::on_share(&node, "data").await;
    write_file(&mut other, "v.tmp", "new").await;
    assert_eq!(rename_over(&mut other, "v.tmp", "v").await, NtStatus::SUCCESS);
    let mut client = WireClient::on_share(&node, "data").await;
    let again = DurableHandleReconnectV2 { file_id: created.file_id, create_guid, flags };
    let contexts =
        CreateContexts { durable_reconnect_v2: Some(again), ..CreateContexts::default() };
    let request = CreateRequest { share_access: SHARE_ALL, contexts, ..open_request("v") };
    let (header, response) = client.call(request).await;
    let Response::Create(found) = response else { panic!("{:?}", header.status) };
    assert_eq!(read(&mut client, found.file_id).await, "old");
    close(&mut client, found.file_id).await;
    assert_eq!(files(&storage), ["v"]);
}

#[tokio::test]
async fn a_file_opened_without_delete_sharing_is_not_replaced() {
    let (node, storage) = node_with_control();
    let mut reader = WireClient::on_share(&node, "data").await;
    write_file(&mut reader, "v", "old").await;
    let request = CreateRequest { share_access: ShareAccess::READ, ..open_request("v") };
    let Response::Create(created) = reader.call(request).await.1 else { panic!("not opened") };
    let mut other = WireClient::on_share(&node, "data").await;
    write_file(&mut other, "v.tmp", "new").await;
    // After ACCESS_DENIED a Linux client would delete the file.
    assert_eq!(rename_over(&mut other, "v.tmp", "v").await, NtStatus::SHARING_VIOLATION);
    assert_eq!(files(&storage), ["v", "v.tmp"]);
    assert_eq!(read(&mut reader, created.file_id).await, "old");
}

#[tokio::test]
async fn a_directory_does_not_replace_another_one() {
    let (node, _) = node_with_control();
    let mut client = WireClient::on_share(&node, "data").await;
    let mut file_ids = Vec::new();
    for name in ["a", "b"] {
        let request = CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            create_disposition: CreateDisposition::CREATE,
            create_options: CreateOptions::DIRECTORY_FILE,
            ..open_request(name)
        };
        let Response::Create(created) = client.call(request).await.1 else { panic!("{name}") };
        file_ids.push(created.file_id);
    }
    write_file(&mut client, r"b\f", "").await;
    let status = client.call(replace_request(file_ids[0], "b")).await.0.status;
    assert_eq!(status, NtStatus::OBJECT_NAME_COLLISION);
}

#[tokio::test]
async fn deleting_one_name_of_a_file_leaves_the_other() {
    let (node, storage) = node_with_control();
    let mut client = WireClient::on_share(&node, "data").await;
    write_file(&mut client, "downloaded", "film").await;
    let file_id = open_file(&mut client, "downloaded").await;
    let link = |name, replace_if_exists| link_request(file_id, name, replace_if_exists);
    assert_eq!(status_of(&mut client, link("library", false)).await, NtStatus::SUCCESS);
    let taken = status_of(&mut client, link("library", false)).await;
    assert_eq!(taken, NtStatus::OBJECT_NAME_COLLISION);
    write_file(&mut client, "other", "other").await;
    let taken = status_of(&mut client, link("other", false)).await;
    assert_eq!(taken, NtStatus::OBJECT_NAME_COLLISION);
    assert_eq!(status_of(&mut client, link("other", true)).await, NtStatus::SUCCESS);
    let standard: FileStandardInformation =
        query_file_info(&mut client, file_id, Class::STANDARD).await;
    assert_eq!(standard.number_of_links, 3);
    let mut watcher = WireClient::on_share(&node, "data").await;
    let watched = open_file(&mut watcher, "library").await;
    let gone = FileDispositionInformation { delete_pending: true };
    let deleted =
        status_of(&mut client, set_info_request(file_id, Class::DISPOSITION, encoded(&gone))).await;
    assert_eq!(deleted, NtStatus::SUCCESS);
    let standard: FileStandardInformation =
        query_file_info(&mut watcher, watched, Class::STANDARD).await;
    assert_eq!((standard.number_of_links, standard.delete_pending), (2, false));
    close(&mut client, file_id).await;
    assert_eq!(files(&storage), ["library", "other"]);
    assert_eq!(read(&mut watcher, watched).await, "film");
    close(&mut watcher, watched).await;
    // One name of the file replaces the other.
    assert_eq!(rename_over(&mut client, "library", "other").await, NtStatus::SUCCESS);
    assert_eq!(files(&storage), ["other"]);
}

#[tokio::test]
async fn a_file_that_is_saved_by_renaming_keeps_its_creation_time() {
    let (node, _) = node_with_control();
    let mut client = WireClient::on_share(&node, "data").await;
    write_file(&mut client, "report", "first").await;
    let report = open_file(&mut client, "report").await;
    let before: FileBasicInformation = query_file_info(&mut client, report, Class::BASIC).await;
    write_file(&mut client, "new", "second").await;
    let new = open_file(&mut client, "new").await;
    let own: FileBasicInformation = query_file_info(&mut client, new, Class::BASIC).await;
    assert_ne!(own.creation_time, before.creation_time);
    for (file_id, name) in [(report, "backup"), (new, "report")] {
        let renamed = status_of(&mut client, rename_request(file_id, name)).await;
        assert_eq!(renamed, NtStatus::SUCCESS);
    }
    let after: FileBasicInformation = query_file_info(&mut client, new, Class::BASIC).await;
    assert_eq!(after.creation_time, before.creation_time);
}

/// Storage that applies links, renames and removals at once, and replies to them late.
#[derive(Default)]
struct LateReplies {
    clock: ImmediateEnvironment,
    name_changed: Notify,
}

impl StorageEnvironment for LateReplies {
    fn now(&self) -> FileTime {
        self.clock.now()
    }

    fn submit(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        apply();
        let (StorageOperation::Link { .. }
        | StorageOperation::Rename { .. }
        | StorageOperation::Remove { .. }) = submitted.operation
        else {
            return Box::pin(async {});
        };
        self.name_changed.notify_waiters();
        Box::pin(sleep(Duration::from_millis(100)))
    }
}

impl LateReplies {
    fn with_node() -> (Arc<Node>, Arc<LateReplies>) {
        let storage = Arc::new(LateReplies::default());
        let volume: Arc<dyn Vfs> =
            Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 20, storage.clone()));
        (testing::node(BTreeMap::from([(VolumeId(1), volume)])).0, storage)
    }

    /// Queries an open as soon as a name changes on the storage.
    async fn query_during_change(
        &self,
        client: &mut WireClient,
        file_id: FileId,
    ) -> FileStandardInformation {
        self.name_changed.notified().await;
        query_file_info(client, file_id, Class::STANDARD).await
    }
}

#[tokio::test]
async fn the_hidden_link_of_a_file_that_is_being_replaced_is_not_counted() {
    let (node, storage) = LateReplies::with_node();
    let mut reader = WireClient::on_share(&node, "data").await;
    let mut saver = WireClient::on_share(&node, "data").await;
    let old = open_file(&mut reader, "v").await;
    let new = open_file(&mut saver, "v.tmp").await;
    let (standard, status) = tokio::join!(
        storage.query_during_change(&mut reader, old),
        status_of(&mut saver, replace_request(new, "v"))
    );
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!((standard.number_of_links, standard.delete_pending), (0, true));
}

#[tokio::test]
async fn a_link_that_is_being_removed_is_subtracted_once() {
    let (node, storage) = LateReplies::with_node();
    let mut reader = WireClient::on_share(&node, "data").await;
    let mut remover = WireClient::on_share(&node, "data").await;
    let kept = open_file(&mut reader, "a").await;
    assert_eq!(status_of(&mut reader, link_request(kept, "b", false)).await, NtStatus::SUCCESS);
    let removed = open_file(&mut remover, "b").await;
    let delete = encoded(&FileDispositionInformation { delete_pending: true });
    let status =
        status_of(&mut remover, set_info_request(removed, Class::DISPOSITION, delete)).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let (standard, ()) =
        tokio::join!(storage.query_during_change(&mut reader, kept), close(&mut remover, removed));
    assert_eq!((standard.number_of_links, standard.delete_pending), (1, false));
}

#[tokio::test]
async fn a_file_gets_back_the_name_that_a_rename_in_progress_has_taken() {
    for is_link in [true, false] {
        let (node, storage) = LateReplies::with_node();
        let mut renamer = WireClient::on_share(&node, "data").await;
        let mut restorer = WireClient::on_share(&node, "data").await;
        let renamed = open_file(&mut renamer, "a").await;
        let restored = open_file(&mut restorer, "a").await;
        let restore = async {
            storage.name_changed.notified().await;
            let request = if is_link {
                link_request(restored, "a", false)
            } else {
                rename_request(restored, "a")
            };
            status_of(&mut restorer, request).await
        };
        let statuses = tokio::join!(restore, status_of(&mut renamer, rename_request(renamed, "b")));
        assert_eq!(statuses, (NtStatus::SUCCESS, NtStatus::SUCCESS));
        let open =
            CreateRequest { create_disposition: CreateDisposition::OPEN, ..shared_request("a") };
        assert_eq!(status_of(&mut restorer, open).await, NtStatus::SUCCESS);
    }
}

/// Sends two requests for the same file that both look their new name up before either is carried out. Asserts that the
/// second one collides.
async fn assert_second_name_collides(
    winner: fn(FileId) -> SetInfoRequest,
    loser: fn(FileId) -> SetInfoRequest,
) {
    let (node, _) = LateReplies::with_node();
    let mut winning_client = WireClient::on_share(&node, "data").await;
    let mut losing_client = WireClient::on_share(&node, "data").await;
    let first = open_file(&mut winning_client, "a").await;
    let second = open_file(&mut losing_client, "a").await;
    let mut blocker = WireClient::on_share(&node, "data").await;
    let third = open_file(&mut blocker, "a").await;
    // The slow first link makes the other two requests wait after their lookups.
    let statuses = tokio::join!(
        biased;
        status_of(&mut blocker, link_request(third, "c", false)),
        status_of(&mut winning_client, winner(first)),
        status_of(&mut losing_client, loser(second))
    );
    assert_eq!(statuses, (NtStatus::SUCCESS, NtStatus::SUCCESS, NtStatus::OBJECT_NAME_COLLISION));
}

#[tokio::test]
async fn a_link_collides_with_the_name_that_its_file_has_got_since_the_lookup() {
    assert_second_name_collides(|id| rename_request(id, "b"), |id| link_request(id, "b", false))
        .await;
}

#[tokio::test]
async fn a_link_collides_with_another_spelling_of_the_new_name_of_its_file() {
    assert_second_name_collides(|id| rename_request(id, "B"), |id| link_request(id, "b", false))
        .await;
}

#[tokio::test]
async fn only_one_of_two_equal_links_succeeds() {
    assert_second_name_collides(
        |id| link_request(id, "b", false),
        |id| link_request(id, "b", false),
    )
    .await;
}

#[tokio::test]
async fn a_rename_collides_with_a_link_that_its_file_has_got_since_the_lookup() {
    assert_second_name_collides(|id| link_request(id, "b", false), |id| rename_request(id, "b"))
        .await;
}
