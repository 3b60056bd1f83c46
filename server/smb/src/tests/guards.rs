//! A request that would have made a storage step fail waits for the guards of that step.

use std::sync::Arc;

use holdfast_cluster::command::Command;
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, FileId, LogoffRequest, Request, TreeDisconnectRequest,
};
use holdfast_proto::types::{AccessMask, CreateOptions};

use crate::tests::duties::begin_rename;
use crate::tests::helpers::{
    assert_status_after, assert_waits_for, client_with_guid, expect_open, node, open_file,
    set_info_request, shared_request, status_of, wait_until,
};
use crate::wire_client::WireClient;

/// Requests that end an open.
const ENDINGS: [fn(FileId) -> Request; 3] = [
    |file_id| CloseRequest { file_id, ..Default::default() }.into(),
    |_| TreeDisconnectRequest.into(),
    |_| LogoffRequest.into(),
];

async fn open_with_delete_on_close(node: &Arc<Node>) -> (WireClient, FileId) {
    let mut deleter = client_with_guid(node, 2).await;
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let request = CreateRequest { create_options, ..shared_request("old") };
    let file_id = expect_open(&mut deleter, request).await;
    (deleter, file_id)
}

/// Lets another client begin to create the stream `old:s`. The result lets it go on.
async fn create_stream_slowly(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
) -> impl FnOnce() + use<> {
    let mut creator = client_with_guid(node, 1).await;
    wait_until(|| cluster.state().intents().count() == 0).await;
    let turn = cluster.delay_next_outcome();
    tokio::spawn(async move { open_file(&mut creator, "old:s").await });
    wait_until(|| cluster.state().intents().count() == 1).await;
    move || assert!(turn.raise())
}

/// Lets the open without delete-on-close begin to rename its file to `new`, as another node would. The result ends that rename.
fn rename_slowly(cluster: &SingleNodeCluster) -> impl FnOnce() {
    let state = cluster.state();
    let mut opens = state.opens().map(|(_, open)| open);
    let open = opens.find(|open| !open.deletes_on_close()).expect("an open");
    let duty = begin_rename(cluster, open.open_ref(), "new");
    move || drop(cluster.apply(Command::EndDuty { duty, done: true }))
}

#[tokio::test]
async fn the_end_of_an_open_with_delete_on_close_waits_for_a_rename_of_its_file() {
    for ending in ENDINGS {
        let (node, cluster) = node();
        let mut renamer = client_with_guid(&node, 1).await;
        open_file(&mut renamer, "old").await;
        let (deleter, file_id) = open_with_delete_on_close(&node).await;
        assert_waits_for(deleter, ending(file_id), rename_slowly(&cluster)).await;
    }
}

#[tokio::test]
async fn an_open_of_a_directory_waits_for_a_rename_into_it_unless_it_only_reads_attributes() {
    let (node, cluster) = node();
    let mut renamer = client_with_guid(&node, 1).await;
    open_file(&mut renamer, "old").await;
    let end_rename = rename_slowly(&cluster);

    let mut client = client_with_guid(&node, 2).await;
    let stat = CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..shared_request("") };
    expect_open(&mut client, stat).await;
    assert_waits_for(client, shared_request("").into(), end_rename).await;
}

fn delete_request(file_id: FileId) -> Request {
    set_info_request(file_id, FileInformationClass::DISPOSITION, vec![1]).into()
}

#[tokio::test]
async fn the_deletion_of_a_file_waits_for_the_creation_of_its_stream() {
    for deletion in ENDINGS.into_iter().chain([delete_request as fn(FileId) -> Request]) {
        let (node, cluster) = node();
        let (deleter, file_id) = open_with_delete_on_close(&node).await;
        let mut holder = client_with_guid(&node, 3).await;
        open_file(&mut holder, "old").await;
        let end_creation = create_stream_slowly(&node, &cluster).await;
        assert_waits_for(deleter, deletion(file_id), end_creation).await;
    }
}

#[tokio::test]
async fn a_third_client_does_not_overtake_a_deletion_that_waits_for_a_creation() {
    let requests: [fn(FileId) -> (Request, NtStatus); 2] = [
        |_| (shared_request("old").into(), NtStatus::DELETE_PENDING),
        |_| (shared_request("old:t").into(), NtStatus::DELETE_PENDING),
    ];
    for request in requests {
        let (node, cluster) = node();
        let (mut deleter, deleter_id) = open_with_delete_on_close(&node).await;
        let mut third = client_with_guid(&node, 3).await;
        let (request, status) = request(open_file(&mut third, "old").await);
        let end_creation = create_stream_slowly(&node, &cluster).await;
        tokio::spawn(async move { status_of(&mut deleter, delete_request(deleter_id)).await });
        wait_until(|| cluster.state().waits().count() == 1).await;
        assert_status_after(third, request, status, end_creation).await;
    }
}
