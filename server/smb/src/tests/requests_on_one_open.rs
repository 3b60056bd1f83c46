//! A request is sent while the storage is still carrying out an earlier one of the same open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::signal::OnceSignal;
use holdfast_node::{Node, testing};
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags};
use holdfast_proto::msg::{CloseRequest, CreateRequest, FileId, Request, Response, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{FileTime, Guid, LeaseState, OplockLevel, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use tokio::time::timeout;

use super::barrier::send_until_pending;
use crate::tests::helpers::{
    encoded, expect_open, final_response, node, open_file, query_file_info, rename_request,
    replace_request, set_info_request, shared_request,
};
use crate::wire_client::WireClient;

/// Long enough for a request that does not wait.
const RESPONSE_TIME: Duration = Duration::from_millis(200);

/// Storage that carries out writes and renames only once it is released.
#[derive(Default)]
struct StalledChanges {
    world: ImmediateEnvironment,
    released: Arc<OnceSignal>,
}

impl StorageEnvironment for StalledChanges {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        use StorageOperation::{Rename, Write};
        if !matches!(operation.operation, Write { .. } | Rename { .. }) {
            return self.world.submit(operation, apply);
        }
        let released = Arc::clone(&self.released);
        Box::pin(async move {
            released.wait().await;
            apply();
        })
    }
}

/// A node, and the signal that releases its storage.
fn node_with_stalled_changes() -> (Arc<Node>, Arc<OnceSignal>) {
    let storage = Arc::<StalledChanges>::default();
    let released = Arc::clone(&storage.released);
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage));
    (testing::node(BTreeMap::from([(VolumeId(1), volume)])).0, released)
}

async fn send(client: &mut WireClient, request: impl Into<Request>) {
    let request = request.into();
    let header = client.header(request.opcode());
    client.send(vec![(header, request)]).await;
}

/// Sends two requests, of which the second must wait for the storage too. Returns its response. Both must succeed.
async fn send_behind(
    client: &mut WireClient,
    released: &OnceSignal,
    first: impl Into<Request>,
    second: impl Into<Request>,
) -> Response {
    send(client, first).await;
    send(client, second).await;
    assert!(timeout(RESPONSE_TIME, final_response(client)).await.is_err());
    released.raise();
    let (first, _) = final_response(client).await;
    let (second, response) = final_response(client).await;
    assert_eq!([first.status, second.status], [NtStatus::SUCCESS; 2]);
    response
}

fn write_request(file_id: FileId) -> WriteRequest {
    WriteRequest { file_id, data: "news".into(), ..Default::default() }
}

#[tokio::test]
async fn a_close_waits_for_a_rename() {
    let (node, released) = node_with_stalled_changes();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "old").await;
    let close = CloseRequest { file_id, ..Default::default() };
    send_behind(&mut client, &released, rename_request(file_id, "new"), close).await;
}

#[tokio::test]
async fn the_size_of_a_close_includes_a_write_that_was_under_way() {
    let (node, released) = node_with_stalled_changes();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let close = CloseRequest { file_id, flags: CloseFlags::POSTQUERY_ATTRIB };
    let response = send_behind(&mut client, &released, write_request(file_id), close).await;
    let Response::Close(closed) = response else { panic!("{response:?}") };
    assert_eq!(closed.end_of_file, 4);
}

#[tokio::test]
async fn a_write_that_was_under_way_does_not_undo_a_last_write_time() {
    let (node, released) = node_with_stalled_changes();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let last_write_time = FileTime(130_000_000_000_000_000);
    let times = FileBasicInformation { last_write_time, ..Default::default() };
    let set_times = set_info_request(file_id, Class::BASIC, encoded(&times));
    send_behind(&mut client, &released, write_request(file_id), set_times).await;
    let times: FileBasicInformation = query_file_info(&mut client, file_id, Class::BASIC).await;
    assert_eq!(times.last_write_time, last_write_time);
}

#[tokio::test]
async fn a_close_ends_a_rename_that_waits_for_the_holder_of_its_target() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let mut leased =
        CreateRequest { requested_oplock_level: OplockLevel::LEASE, ..shared_request("new") };
    let lease_key = Guid([7; 16]);
    leased.contexts.lease = Some(LeaseContext {
        lease_key,
        lease_state: LeaseState::RH,
        flags: LeaseFlags::NONE,
        v2: None,
    });
    expect_open(&mut holder, leased).await;
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "old").await;
    send_until_pending(&mut client, replace_request(file_id, "new")).await;
    send(&mut client, CloseRequest { file_id, ..Default::default() }).await;
    for expected in [(Opcode::SET_INFO, NtStatus::FILE_CLOSED), (Opcode::CLOSE, NtStatus::SUCCESS)]
    {
        let (header, _) = final_response(&mut client).await;
        assert_eq!((header.command, header.status), expected);
    }
}
