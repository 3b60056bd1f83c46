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
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::{CreateRequest, Request, TreeConnectRequest, WriteRequest};
use holdfast_proto::types::{
    CreateDisposition, FileKey, Guid, LeaseState, NodeId, SessionId, VolumeId,
};
use tokio::time::timeout;

use super::barrier::{send_and_cancel, send_until_pending};
use super::duties::create_terms;
use super::helpers::{
    assert_waits_for, client_with_guid, close, expect_open, final_response, log_on_at_new_node,
    node, open_file, shared_request, wait_until,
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

    /// Opens a file through this node, and loses that connection. Returns the request that reclaims the open.
    async fn leave_persistent_open(&self, name: &str) -> CreateRequest {
        let mut client = client_with_guid(&self.node, CLIENT.0[0]).await;
        let flags = DurableHandleFlags::PERSISTENT;
        let create_guid = Guid([2; 16]);
        let mut request = shared_request(name);
        request.contexts.durable_request_v2 =
            Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid });
        let file_id = expect_open(&mut client, request).await;
        client.disconnect().await;
        wait_until(|| self.cluster.state().disconnected_opens(CLIENT).next().is_some()).await;
        let mut reconnect = shared_request(name);
        reconnect.contexts.durable_reconnect_v2 =
            Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
        reconnect
    }

    /// Connects to the share `data`, whose volume is still in use at the lost node.
    async fn connect_during_the_fence(&mut self) -> WireClient {
        self.open(FileKey { file: 77, ..self.file }, self.terms.clone());
        self.open_persistently_on_other_volume();
        self.fence(OTHER_VOLUME);
        let mut client = self.log_on_again().await;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        client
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
async fn while_a_fence_hangs_the_requests_wait_in_place_of_the_tree_connect() {
    let mut test = PartialFenceTest::with_unfenced_open().await;
    let mut client = test.log_on_again().await;
    advance_clocks(Duration::from_secs(15));
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    assert_waits_for(client, shared_request("unused").into(), || test.fence(DATA_VOLUME)).await;
}

#[tokio::test]
async fn a_client_with_opens_to_reclaim_elsewhere_connects_at_once_and_its_creates_wait() {
    let mut test = PartialFenceTest::new().await;
    test.open(test.file, test.terms.clone());
    test.open_persistently_on_other_volume();
    test.fence(OTHER_VOLUME);
    let mut client = test.log_on_again().await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);

    send_and_cancel(&mut client, shared_request("unused")).await;
    assert_eq!(final_response(&mut client).await.0.status, NtStatus::CANCELLED);
    assert_waits_for(client, shared_request("unused").into(), || test.fence(DATA_VOLUME)).await;
}

#[tokio::test]
async fn a_reclaim_passes_but_requests_on_its_open_wait() {
    let mut test = PartialFenceTest::new().await;
    let reconnect = test.leave_persistent_open("kept").await;
    let mut client = test.connect_during_the_fence().await;
    let file_id = expect_open(&mut client, reconnect).await;
    let write = WriteRequest { file_id, data: "x".into(), ..Default::default() };
    assert_waits_for(client, write.into(), || test.fence(DATA_VOLUME)).await;
}

#[tokio::test]
async fn a_reclaim_waits_if_the_previous_session_has_the_same_file_open() {
    let mut test = PartialFenceTest::new().await;
    test.open(test.file, test.terms.clone());
    let reconnect = test.leave_persistent_open("f").await;
    let client = test.connect_during_the_fence().await;
    assert_waits_for(client, reconnect.into(), || test.fence(DATA_VOLUME)).await;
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
