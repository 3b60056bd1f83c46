//! When requests get interim responses, and how these are protected.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_node::Node;
use holdfast_node::limits::OWN_WAIT_INTERIM_AFTER;
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::header::{HeaderFlags, HeaderForm};
use holdfast_proto::msg::create::AppleCapabilities;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{CreateRequest, EchoRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::CreateDisposition;
use tokio::time::{Instant, timeout};

use crate::tests::apple::negotiate;
use crate::tests::duties::begin_rename;
use crate::tests::helpers::{
    client_with_guid, expect_open, lock_request, node, open_file, shared_request, status_of,
    wait_until,
};
use crate::wire_client::WireClient;

/// Lets `waiter` send a LOCK that waits for as long as the returned client stays.
async fn wait_for_lock(node: &Arc<Node>, waiter: &mut WireClient) -> WireClient {
    let request =
        CreateRequest { create_disposition: CreateDisposition::OPEN_IF, ..shared_request("a") };
    let mut holder = client_with_guid(node, 9).await;
    let held = expect_open(&mut holder, request.clone()).await;
    assert_eq!(
        status_of(&mut holder, lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await,
        NtStatus::SUCCESS
    );
    let file_id = expect_open(waiter, request).await;
    let header = waiter.header(Opcode::LOCK);
    waiter.send(vec![(header, lock_request(file_id, LockFlags::EXCLUSIVE_LOCK).into())]).await;
    holder
}

#[tokio::test]
async fn a_signed_request_gets_one_signed_interim_response() {
    let (node, _) = node();
    let mut client = client_with_guid(&node, 1).await;
    let _holder = wait_for_lock(&node, &mut client).await;
    // The client verifies the signature of each response that has the flag.
    let (interim, _) = client.receive().await.unwrap();
    assert_eq!(interim.status, NtStatus::PENDING);
    assert!(interim.flags.contains(HeaderFlags::SIGNED));
    assert!(timeout(Duration::from_millis(100), client.receive()).await.is_err());
}

#[tokio::test]
async fn a_mac_gets_interim_responses_for_as_long_as_its_request_waits() {
    let (node, _) = node();
    let mut mac = client_with_guid(&node, 1).await;
    negotiate(&mut mac, AppleCapabilities::NONE).await;
    let _holder = wait_for_lock(&node, &mut mac).await;
    assert_eq!(mac.receive().await.unwrap().0.status, NtStatus::PENDING);
    for _ in 0..3 {
        let (interim, _) = timeout(Duration::from_secs(20), mac.receive())
            .await
            .expect("the Mac gives up")
            .unwrap();
        assert_eq!((interim.status, interim.credits), (NtStatus::PENDING, 0));
    }
}

#[tokio::test]
async fn a_short_wait_for_a_step_of_the_server_has_no_interim_response() {
    let (node, cluster) = node();
    let mut renamer = client_with_guid(&node, 1).await;
    open_file(&mut renamer, "old").await;
    let open = cluster.state().opens().next().unwrap().1.open_ref();
    let duty = begin_rename(&cluster, open, "new");
    let mut client = client_with_guid(&node, 2).await;
    let header = client.header(Opcode::CREATE);
    let started_at = Instant::now();
    client.send(vec![(header, shared_request("new").into())]).await;
    wait_until(|| cluster.state().waits().count() == 1).await;
    assert_eq!(client.call(EchoRequest).await.0.command, Opcode::ECHO);
    cluster.apply(Command::EndDuty { duty, done: false });
    let (response, _) = client.receive().await.unwrap();
    assert!(
        matches!(response.form, HeaderForm::Sync { .. })
            || started_at.elapsed() >= OWN_WAIT_INTERIM_AFTER
    );
}
