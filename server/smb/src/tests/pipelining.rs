//! Clients send a request without waiting for the response to the one before. The later request
//! must see the effect of the earlier one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags};
use holdfast_proto::msg::{CreateContexts, CreateRequest, FileId, Request, Response};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileTime, Guid, LeaseState, OplockLevel, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use tokio::time::timeout;

use crate::tests::helpers::{SHARE_ALL, node, open_file, open_request, rename_request};
use crate::wire_client::WireClient;

/// A storage on which renames take some time.
#[derive(Default)]
struct SlowRenames(ImmediateEnvironment);

impl StorageEnvironment for SlowRenames {
    fn now(&self) -> FileTime {
        self.0.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        if !matches!(operation.operation, StorageOperation::Rename { .. }) {
            return self.0.submit(operation, apply);
        }
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            apply();
        })
    }
}

/// Sends a rename, and directly after it a CREATE of the new name. Returns the status of the
/// CREATE.
async fn rename_and_open(client: &mut WireClient, file_id: FileId, name: &str) -> NtStatus {
    let opening = CreateRequest { share_access: SHARE_ALL, ..open_request(name) };
    for request in [Request::from(rename_request(file_id, name)), opening.into()] {
        let header = client.header(request.opcode());
        client.send(vec![(header, request)]).await;
    }
    let opened = client.next_id() - 1;
    loop {
        let (header, _) = client.receive().await.expect("a response");
        if header.message_id == opened && header.status != NtStatus::PENDING {
            return header.status;
        }
    }
}

#[tokio::test]
async fn a_create_finds_a_file_by_the_name_of_a_running_rename() {
    let world = Arc::new(SlowRenames::default());
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, world));
    let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "before").await;
    assert_eq!(rename_and_open(&mut client, file_id, "After").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn the_new_name_is_free_while_a_rename_waits_for_a_lease_break() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let lease = LeaseContext {
        lease_key: Guid([1; 16]),
        lease_state: LeaseState::RH,
        flags: LeaseFlags::NONE,
        v2: None,
    };
    let held = CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        desired_access: AccessMask::FILE_GENERIC_READ,
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..open_request("before")
    };
    let (header, _) = holder.call(held).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "before").await;
    let status = rename_and_open(&mut client, file_id, "after").await;
    assert_eq!(status, NtStatus::OBJECT_NAME_NOT_FOUND);
    let notification = timeout(Duration::from_millis(1), holder.receive()).await;
    let notification = notification.expect("a break before the response").expect("a message").1;
    assert!(matches!(notification, Response::OplockBreak(_)), "{notification:?}");
}
