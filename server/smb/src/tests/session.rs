//! Logons that depend on earlier events ([MS-SMB2] 3.3.5.2.9, 3.3.5.5.3): existing sessions,
//! changed passwords, other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_node::Node;
use holdfast_node::ports::{Clock, Cluster, RandomSource, Vfs};
use holdfast_node::tasks::reconciler::WorkReconciler;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::{
    CreateContexts, CreateRequest, EchoRequest, LogoffRequest, NegotiateResponse, Response,
    TreeConnectRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, Dialect, FileTime, Guid, SessionId, VolumeId,
};
use holdfast_vfs::memory::MemoryVolume;

use crate::tests::helpers::{node, open_request};
use crate::wire_client::WireClient;

fn put_user(cluster: &SingleNodeCluster, name: &str, password: &str, disabled: bool) {
    let nt_hash = *NtHash::of_password(password).expose();
    let settings =
        UserSettings { name: name.to_owned(), nt_hash, disabled, ..UserSettings::default() };
    let replace = cluster.state().user_by_name(name).is_some();
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace }));
}

async fn log_on(
    node: &Arc<Node>,
    user: &str,
    password: &str,
    previous: SessionId,
) -> (WireClient, NtStatus) {
    let mut client = WireClient::connect(node);
    client.negotiate().await;
    let status = client.log_on(user, password, previous).await;
    (client, status)
}

#[tokio::test]
async fn a_session_is_replaced_by_its_own_user_alone() {
    let (node, cluster) = node();
    put_user(&cluster, "bob", "other", false);
    let mut alice = WireClient::logged_on(&node).await;
    let unknown = SessionId(alice.session.0 + 1_000);
    for previous in [alice.session, unknown] {
        let (bob, status) = log_on(&node, "bob", "other", previous).await;
        assert_eq!(status, NtStatus::SUCCESS);
        bob.disconnect().await;
        assert_eq!(alice.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    }
    let (_again, status) = log_on(&node, USER, PASSWORD, alice.session).await;
    assert_eq!(status, NtStatus::SUCCESS);
    assert!(cluster.state().session(alice.session).is_none());
}

#[tokio::test]
async fn an_expired_session_can_still_log_off() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    cluster.apply(Command::Cluster(ClusterCommand::RemoveUser { name: USER.to_owned() }));
    testing::advance_clocks(Duration::from_secs(1));
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::NETWORK_SESSION_EXPIRED);
    assert_eq!(client.call(LogoffRequest).await.0.status, NtStatus::SUCCESS);
    assert!(node.sessions.is_empty());
}

#[tokio::test]
async fn sessions_of_a_disabled_user_end_with_everything_that_they_have_open() {
    let (node, cluster) = node();
    put_user(&cluster, "bob", "other", false);
    let mut client = WireClient::on_share(&node, "data").await;
    let create_disposition = CreateDisposition::CREATE;
    let created = client.call(CreateRequest { create_disposition, ..open_request("f") }).await;
    assert_eq!(created.0.status, NtStatus::SUCCESS);
    let (_bob, status) = log_on(&node, "bob", "other", SessionId(0)).await;
    assert_eq!(status, NtStatus::SUCCESS);

    let session = node.sessions.get(client.session).expect("a session");
    put_user(&cluster, USER, PASSWORD, true);
    WorkReconciler::default().scan(&node);
    session.wait_ended().await;
    assert_eq!((node.sessions.len(), cluster.state().open_count()), (1, 0));
}

/// 3.3.5.2.9: Connection.ConstrainedConnection, if there is no anonymous access.
#[tokio::test]
async fn a_session_request_before_any_logon_closes_the_connection() {
    let (node, _) = node();
    let other = WireClient::logged_on(&node).await;
    for session in [other.session, SessionId(0)] {
        let mut client = WireClient::connect(&node);
        client.negotiate().await;
        client.session = session;
        let request = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
        let header = client.header(Opcode::TREE_CONNECT);
        client.send(vec![(header, request.into())]).await;
        assert!(client.receive().await.is_none(), "{session}");
    }
}

/// A client comes back after its node was lost. What counts is what its user may do now.
#[tokio::test]
async fn a_user_whose_password_was_changed_meanwhile_finds_its_open_with_the_new_one() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("f")
    };
    let (_, response) = client.call(request.clone()).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    client.disconnect().await;
    let refused = async |password| {
        let (client, status) = log_on(&node, USER, password, SessionId(0)).await;
        assert_eq!(status, NtStatus::LOGON_FAILURE);
        client.disconnect().await;
    };
    put_user(&cluster, USER, "changed", true);
    refused("changed").await;
    put_user(&cluster, USER, "changed", false);
    refused(PASSWORD).await;
    assert_eq!(cluster.state().open_count(), 1);
    let again = DurableHandleReconnectV2 { file_id: created.file_id, create_guid, flags };
    let contexts = CreateContexts { durable_reconnect_v2: Some(again), ..Default::default() };
    let request = CreateRequest { contexts, ..request };
    // A new user with the name of a removed one is another user.
    put_user(&cluster, "bob", "other", false);
    for (user, password, expected) in
        [("bob", "other", NtStatus::ACCESS_DENIED), (USER, "changed", NtStatus::SUCCESS)]
    {
        let (mut client, status) = log_on(&node, user, password, SessionId(0)).await;
        assert_eq!(status, NtStatus::SUCCESS);
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        assert_eq!(client.call(request.clone()).await.0.status, expected);
        client.disconnect().await;
    }
}

/// 3.3.5.9: a CREATE is repeated on another session than the one that has its open.
#[tokio::test]
async fn a_replay_does_not_take_an_open_from_a_live_session() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let durable = DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::NONE,
        create_guid: Guid([9; 16]),
    };
    let request = CreateRequest {
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("f")
    };
    assert_eq!(client.call(request.clone()).await.0.status, NtStatus::SUCCESS);
    let mut other = WireClient::on_share(&node, "data").await;
    let mut header = other.header(Opcode::CREATE);
    header.flags |= HeaderFlags::REPLAY_OPERATION;
    other.send(vec![(header, request.into())]).await;
    let (header, _) = other.receive().await.expect("a response");
    assert_eq!(header.status, NtStatus::DUPLICATE_OBJECTID);
}

/// Clock and random numbers of another node.
struct OtherNodeEnvironment;

impl Clock for OtherNodeEnvironment {
    fn boot(&self) -> Duration {
        Duration::from_secs(7)
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_800_000_000)
    }
}

impl RandomSource for OtherNodeEnvironment {
    fn fill(&self, out: &mut [u8]) {
        out.fill(0x5A);
    }
}

/// Clients with 3.x disconnect if a server differs from the one that they saw first.
#[tokio::test]
async fn all_nodes_negotiate_alike() {
    let (first, _cluster) = node();
    // This cluster is created like the first one, so that it has the same state as a replica.
    let cluster = Arc::new(SingleNodeCluster::new());
    let volume = |id| (VolumeId(id), Arc::new(MemoryVolume::new(VolumeId(id))) as Arc<dyn Vfs>);
    let volumes = BTreeMap::from([volume(1), volume(2)]);
    let second = Node::new(
        cluster,
        volumes,
        Arc::new(OtherNodeEnvironment),
        Arc::new(OtherNodeEnvironment),
        1,
    );
    let second = Arc::new(second);
    let negotiated = async |node: &Arc<Node>, dialect| {
        let mut client = WireClient::connect(node);
        client.dialects = vec![dialect];
        let mut negotiated: NegotiateResponse = client.negotiate().await;
        negotiated.system_time = FileTime(0);
        negotiated.server_start_time = FileTime(0);
        if let Some(preauth) = &mut negotiated.contexts.preauth {
            preauth.salt.clear();
        }
        client.disconnect().await;
        negotiated
    };
    for dialect in [
        Dialect::SMB_2_0_2,
        Dialect::SMB_2_1,
        Dialect::SMB_3_0,
        Dialect::SMB_3_0_2,
        Dialect::SMB_3_1_1,
    ] {
        assert_eq!(
            negotiated(&first, dialect).await,
            negotiated(&second, dialect).await,
            "{dialect}"
        );
    }
}
