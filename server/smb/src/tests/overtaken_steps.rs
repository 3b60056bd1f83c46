//! A request that would have made a rename fail is answered only when the storage shows that rename.

use holdfast_cluster::command::Command;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, FileId, LogoffRequest, Request, TreeDisconnectRequest,
};
use holdfast_proto::types::{AccessMask, CreateOptions};

use crate::tests::duties::begin_rename;
use crate::tests::helpers::{
    assert_waits_for, client_with_guid, expect_open, node, open_file, shared_request,
};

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
    let endings: [fn(FileId) -> Request; 3] = [
        |file_id| CloseRequest { file_id, ..Default::default() }.into(),
        |_| TreeDisconnectRequest.into(),
        |_| LogoffRequest.into(),
    ];
    for ending in endings {
        let (node, cluster) = node();
        let mut renamer = client_with_guid(&node, 1).await;
        open_file(&mut renamer, "old").await;
        let mut deleter = client_with_guid(&node, 2).await;
        let create_options = CreateOptions::DELETE_ON_CLOSE;
        let request = CreateRequest { create_options, ..shared_request("old") };
        let file_id = expect_open(&mut deleter, request).await;
        assert_waits_for(deleter, ending(file_id), rename_slowly(&cluster)).await;
    }
}

#[tokio::test]
async fn an_open_of_a_directory_waits_for_a_rename_into_it_only_if_it_excludes_that() {
    let (node, cluster) = node();
    let mut renamer = client_with_guid(&node, 1).await;
    open_file(&mut renamer, "old").await;
    let end_rename = rename_slowly(&cluster);

    let mut client = client_with_guid(&node, 2).await;
    let reader = CreateRequest { desired_access: AccessMask::READ_DATA, ..shared_request("") };
    expect_open(&mut client, reader).await;
    assert_waits_for(client, shared_request("").into(), end_rename).await;
}
