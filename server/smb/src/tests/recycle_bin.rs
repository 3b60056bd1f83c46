//! Which deletions a recycle bin keeps, and for how long. `tests/real_clients/share_settings.py` tests who can reach it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_auth::sid_of_user;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::recycle_bin::expiry::remove_expired;
use holdfast_node::testing::USER;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};

use crate::tests::helpers::{close, expect_open, node, shared_request, try_open};
use crate::wire_client::WireClient;

/// A node with the share "kept" for the directory of "data", and the path of today's deletions.
fn node_with_bin() -> (Arc<Node>, String) {
    let (node, cluster) = node();
    let state = cluster.state();
    let mut settings = state.share_by_name("data").unwrap().settings.clone();
    settings.name = "kept".to_owned();
    settings.policy.recycle_days = Some(7);
    settings.policy.recycle_exclude = vec!["*.TMP".to_owned()];
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let sid = sid_of_user(state.cluster().unwrap().cluster_id, state.user_by_name(USER).unwrap());
    (node, format!(r".holdfast-recycle\{USER} ({sid})\2023-11-14"))
}

async fn delete_on_close(client: &mut WireClient, name: &str) {
    let request = CreateRequest {
        desired_access: AccessMask::DELETE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..shared_request(name)
    };
    let file = expect_open(client, request).await;
    close(client, file).await;
}

async fn create_and_delete(client: &mut WireClient, name: &str) {
    let file = expect_open(client, shared_request(name)).await;
    close(client, file).await;
    delete_on_close(client, name).await;
}

async fn exists(client: &mut WireClient, name: &str) -> bool {
    let request =
        CreateRequest { create_disposition: CreateDisposition::OPEN, ..shared_request(name) };
    let Ok(file) = try_open(client, request).await else { return false };
    close(client, file).await;
    true
}

#[tokio::test]
async fn the_share_of_the_deletion_decides_and_not_that_of_the_last_close() {
    let (node, today) = node_with_bin();
    let mut other = WireClient::on_share(&node, "data").await;
    let last = expect_open(&mut other, shared_request("f")).await;
    delete_on_close(&mut WireClient::on_share(&node, "kept").await, "f").await;
    close(&mut other, last).await;
    assert!(!exists(&mut other, "f").await);
    assert!(exists(&mut other, &format!(r"{today}\f")).await);
}

#[tokio::test]
async fn temporary_and_excluded_files_are_not_kept() {
    let (node, today) = node_with_bin();
    let mut client = WireClient::on_share(&node, "kept").await;
    delete_on_close(&mut client, "temporary").await;
    create_and_delete(&mut client, "excluded.tmp").await;
    for name in ["temporary", "excluded.tmp"] {
        assert!(
            !exists(&mut client, name).await
                && !exists(&mut client, &format!(r"{today}\{name}")).await,
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_file_expires_after_its_retention_unless_it_is_open() {
    let (node, today) = node_with_bin();
    let mut client = WireClient::on_share(&node, "kept").await;
    create_and_delete(&mut client, "f").await;
    let path = format!(r"{today}\f");
    let after_days = |days: u64| node.clock.wall() + Duration::from_secs(days * 86_400);
    for days in 0..=7 {
        remove_expired(&node, after_days(days)).await;
    }
    let open = expect_open(&mut client, shared_request(&path)).await;
    remove_expired(&node, after_days(8)).await;
    close(&mut client, open).await;
    assert!(exists(&mut client, &path).await);
    remove_expired(&node, after_days(8)).await;
    assert!(!exists(&mut client, &path).await);
}

#[tokio::test]
async fn a_jump_of_the_clock_counts_as_one_day() {
    // The clock jumps ahead, or it was ahead during the deletion and is corrected.
    for jump in [1_000, -1_000] {
        let (node, today) = node_with_bin();
        let mut client = WireClient::on_share(&node, "kept").await;
        create_and_delete(&mut client, "f").await;
        let path = format!(r"{today}\f");
        let today = node.clock.wall().as_secs().cast_signed();
        let after_days = |days: i64| Duration::from_secs((today + days * 86_400).cast_unsigned());
        remove_expired(&node, after_days(0)).await;
        for days in 1..=8 {
            assert!(exists(&mut client, &path).await, "{jump}: gone before day {days}");
            remove_expired(&node, after_days(jump + days)).await;
        }
        assert!(!exists(&mut client, &path).await, "{jump}");
    }
}
