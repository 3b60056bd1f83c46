//! The end of a session or tree connect reaches the log, and its response waits for what its requests have begun.

use std::collections::BTreeMap;

use holdfast_cluster::command::{Command, SessionEndReason};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::active_work::WorkItem;
use holdfast_node::opens::end::end_session;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CreateRequest, LogoffRequest, Request, TreeDisconnectRequest};
use holdfast_proto::types::{CreateDisposition, CreateOptions};

use crate::tests::duties::{create_terms, node_with_deletion_duty};
use crate::tests::helpers::{
    assert_waits_for, expect_open, node, open_file, shared_request, status_of,
};
use crate::wire_client::WireClient;

#[tokio::test]
async fn a_forgotten_end_of_a_session_is_submitted_again() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let client = WireClient::logged_on(&node).await;
    let session = node.sessions.get(client.session).expect("a session");
    cluster.forget_next_outcome();
    end_session(&node, &session, SessionEndReason::ConnectionLost).await;
    assert!(cluster.state().session(session.id).is_none(), "it stays bound to this node");
}

fn departures() -> [Request; 2] {
    [LogoffRequest.into(), TreeDisconnectRequest.into()]
}

#[tokio::test]
async fn a_logoff_or_tree_disconnect_waits_for_an_overwrite() {
    for request in departures() {
        let (node, cluster) = node();
        let mut client = WireClient::on_share(&node, "data").await;
        open_file(&mut client, "f").await;
        let state = cluster.state();
        let (file, open) = state.opens().next().expect("an open");
        let mut terms = create_terms(client.session, open.client_guid, open.share);
        terms.disposition = CreateDisposition::OVERWRITE;
        let outcome = cluster.apply(Command::BeginCreate {
            terms,
            location: open.location.clone(),
            target: Some(file),
            directory: false,
            staged: None,
        });
        let Outcome::Intent { intent, .. } = outcome else { panic!("{outcome:?}") };
        let end_intent = || drop(cluster.apply(Command::FailCreate { intent, untouched: false }));
        assert_waits_for(client, request, end_intent).await;
    }
}

#[tokio::test]
async fn a_logoff_or_tree_disconnect_waits_for_a_deletion() {
    for request in departures() {
        let (_node, cluster, duty, client) = node_with_deletion_duty().await;
        let end_duty = || drop(cluster.apply(Command::EndDuty { duty: duty.id, done: true }));
        assert_waits_for(client, request, end_duty).await;
    }
}

#[tokio::test]
async fn a_tree_disconnect_waits_for_a_close() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    // This is how a CLOSE leaves its open while it submits its command.
    let open = cluster.state().opens().next().expect("an open").1.open_ref();
    let claim = node.active_work.claim(WorkItem::Open(open)).await;
    let session = node.sessions.get(client.session).expect("a session");
    assert!(session.remove_open(file_id.volatile).is_some());
    assert_waits_for(client, TreeDisconnectRequest.into(), || drop(claim)).await;
}

#[tokio::test]
async fn the_end_of_a_session_does_not_mark_a_full_directory_for_deletion() {
    let (node, _) = node();
    let directory = |options| CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE | options,
        ..shared_request("d")
    };
    let mut other = WireClient::on_share(&node, "data").await;
    expect_open(&mut other, directory(CreateOptions::NONE)).await;
    open_file(&mut other, "d\\f").await;
    let mut client = WireClient::on_share(&node, "data").await;
    expect_open(&mut client, directory(CreateOptions::DELETE_ON_CLOSE)).await;
    let session = node.sessions.get(client.session).unwrap();
    client.disconnect().await;
    session.wait_ended().await;
    assert_eq!(status_of(&mut other, shared_request("d\\g")).await, NtStatus::SUCCESS);
}
