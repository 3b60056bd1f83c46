//! A client that logs on again while its node is fenced on only some volumes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{
    ClusterCommand, Command, FenceProof, FileLocation, LeaseRequest, NodeIncarnation,
    OpenDurability, OpenTerms, ShareSettings,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::limits::LOST_OPENS_PER_ENTRY;
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER, advance_clocks};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{Request, TreeConnectRequest};
use holdfast_proto::types::{
    CreateDisposition, FileKey, Guid, LeaseState, NodeId, SessionId, VolumeId,
};
use tokio::time::timeout;

use super::barrier::{send_and_cancel, send_until_pending};
use super::duties::create_terms;
use super::helpers::{
    assert_status_after, assert_waits_for, close, final_response, log_on_at_new_node, node,
    open_file, shared_request,
};
use crate::wire_client::WireClient;

const LOST_NODE: NodeId = NodeId(2);
const CLIENT: Guid = Guid([0xC2; 16]);
/// The volume of the share `data`.
const DATA_VOLUME: VolumeId = VolumeId(1);
const OTHER_VOLUME: VolumeId = VolumeId(2);

/// A client with a session on another node, which never replies.
struct PartialFenceTest {
    node: Arc<Node>,
    cluster: Arc<SingleNodeCluster>,
    lost_incarnation: NodeIncarnation,
    latest_session: SessionId,
    terms: OpenTerms,
    /// The file `f` of the share `data`.
    file: FileKey,
    location: FileLocation,
}

impl PartialFenceTest {
    async fn new() -> PartialFenceTest {
        let (node, cluster) = node();
        let mut creator = WireClient::on_share(&node, "data").await;
        let file_id = open_file(&mut creator, "f").await;
        let state = cluster.state();
        close(&mut creator, file_id).await;
        let (file, open) = state.opens().next().expect("an open");
        let (lost_incarnation, latest_session) = log_on_at_new_node(&cluster, LOST_NODE, CLIENT);
        let terms = OpenTerms {
            disposition: CreateDisposition::OPEN,
            ..create_terms(latest_session, CLIENT, open.share)
        };
        let location = open.location.clone();
        PartialFenceTest { node, cluster, lost_incarnation, latest_session, terms, file, location }
    }

    /// The lost node has `f` open, and is fenced only on the other volume.
    async fn with_unfenced_open() -> PartialFenceTest {
        let test = PartialFenceTest::new().await;
        test.open(test.file, test.terms.clone());
        test.fence(OTHER_VOLUME);
        test
    }

    fn open(&self, file: FileKey, terms: OpenTerms) {
        let parent = FileKey { volume: file.volume, ..self.location.parent };
        let location = FileLocation { parent, ..self.location.clone() };
        let command = Command::OpenFile { terms, file, location, directory: false };
        let outcome = self.cluster.apply_as(LOST_NODE, command);
        assert!(matches!(outcome, Outcome::Granted(_)), "{outcome:?}");
    }

    fn open_persistently_on_other_volume(&self) {
        let settings = ShareSettings {
            name: "other".to_owned(),
            volume: OTHER_VOLUME,
            continuously_available: true,
            ..ShareSettings::default()
        };
        self.cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
        let terms = OpenTerms {
            share: self.cluster.state().share_by_name("other").expect("a share").id,
            durability: OpenDurability::Persistent { timeout_millis: 60_000 },
            create_guid: Some(Guid([1; 16])),
            ..self.terms.clone()
        };
        self.open(FileKey { volume: OTHER_VOLUME, ..self.file }, terms);
    }

    fn fence(&self, volume: VolumeId) {
        let command = Command::Cluster(ClusterCommand::FenceNode {
            incarnation: self.lost_incarnation,
            proof: FenceProof::Command { exit_status: 0 },
            volumes: vec![volume],
        });
        assert_eq!(self.cluster.apply(command), Outcome::Done);
    }

    async fn log_on_again(&mut self) -> WireClient {
        let mut client = WireClient::connect(&self.node);
        client.client_guid = CLIENT;
        client.negotiate().await;
        assert_eq!(client.log_on(USER, PASSWORD, self.latest_session).await, NtStatus::SUCCESS);
        self.latest_session = client.session;
        client
    }
}

fn tree_connect_request() -> Request {
    TreeConnectRequest { path: r"\\holdfast\data".to_owned(), ..Default::default() }.into()
}

#[tokio::test]
async fn a_tree_connect_waits_for_the_fence_of_its_volume_even_after_a_further_logon() {
    let mut test = PartialFenceTest::with_unfenced_open().await;
    test.log_on_again().await;
    let client = test.log_on_again().await;
    assert_waits_for(client, tree_connect_request(), || test.fence(DATA_VOLUME)).await;
    assert_eq!(test.cluster.state().open_count(), 0);
}

#[tokio::test]
async fn a_tree_connect_does_not_wait_for_the_fence_of_another_volume() {
    let mut test = PartialFenceTest::new().await;
    test.open_persistently_on_other_volume();
    test.fence(DATA_VOLUME);
    assert_eq!(test.log_on_again().await.tree_connect("data").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_share_is_unavailable_while_its_fence_hangs() {
    let mut test = PartialFenceTest::with_unfenced_open().await;
    let client = test.log_on_again().await;
    let let_time_pass = || advance_clocks(Duration::from_secs(15));
    assert_status_after(client, tree_connect_request(), NtStatus::SHARE_UNAVAILABLE, let_time_pass)
        .await;
}

#[tokio::test]
async fn a_client_with_opens_to_reclaim_elsewhere_waits_only_for_the_files_that_it_had_open() {
    let mut test = PartialFenceTest::new().await;
    test.open(test.file, test.terms.clone());
    test.open_persistently_on_other_volume();
    test.fence(OTHER_VOLUME);
    let mut client = test.log_on_again().await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    open_file(&mut client, "unused").await;

    send_and_cancel(&mut client, shared_request("f")).await;
    assert_eq!(final_response(&mut client).await.0.status, NtStatus::CANCELLED);
    assert_waits_for(client, shared_request("f").into(), || test.fence(DATA_VOLUME)).await;
}

#[tokio::test]
async fn a_new_session_gets_no_break_of_a_lease_that_ends_with_the_previous_one() {
    let mut test = PartialFenceTest::new().await;
    let key = Guid([7; 16]);
    let lease =
        LeaseRequest { key, state: LeaseState::RWH, parent_key: None, epoch: 0, version: 2 };
    // With this many opens, the session outlasts the last fence.
    for _ in 0..=LOST_OPENS_PER_ENTRY {
        test.open(test.file, OpenTerms { lease: Some(lease), ..test.terms.clone() });
    }
    test.fence(OTHER_VOLUME);
    let mut client = test.log_on_again().await;
    let mut contender = WireClient::on_share(&test.node, "data").await;
    send_until_pending(&mut contender, shared_request("f")).await;
    test.fence(DATA_VOLUME);
    assert!(test.cluster.state().has_lost_sessions());

    let message = timeout(Duration::from_millis(200), client.receive()).await;
    assert!(message.is_err(), "{message:?}");
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(final_response(&mut contender).await.0.status, NtStatus::SUCCESS);
}
