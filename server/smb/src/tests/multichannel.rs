//! Sessions on several connections, and reauthentication ([MS-SMB2] 3.3.5.5, 3.3.5.5.2, 3.3.7.1).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_node::Node;
use holdfast_node::limits;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, EchoRequest, LogoffRequest, ReadRequest, Response,
    TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::types::{Dialect, SessionId};

use crate::tests::helpers::{SHARE_ALL, lock_request, node, open_file, open_request};
use crate::wire_client::WireClient;

/// Binds another connection to the client's session.
async fn bind_channel(node: &Arc<Node>, first: &WireClient) -> WireClient {
    let mut client = WireClient::connect(node);
    client.dialects = first.dialects.clone();
    client.negotiate().await;
    assert_eq!(client.bind(first, USER, PASSWORD).await, NtStatus::SUCCESS);
    client
}

#[tokio::test]
async fn a_session_is_served_on_all_of_its_connections() {
    let (node, cluster) = node();
    for dialect in [Dialect::SMB_3_0, Dialect::SMB_3_1_1] {
        let mut first = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(first.tree_connect("data").await, NtStatus::SUCCESS);
        let file_id = open_file(&mut first, "f").await;
        let mut second = bind_channel(&node, &first).await;
        let data = Bytes::from_static(b"by way of another connection");
        for encrypt in [false, true] {
            second.encrypt = encrypt;
            let write = WriteRequest { file_id, data: data.clone(), ..Default::default() };
            assert_eq!(second.call(write).await.0.status, NtStatus::SUCCESS);
        }
        // The session outlives the connection on which it began.
        first.disconnect().await;
        let read = ReadRequest { file_id, length: 100, ..Default::default() };
        let (_, response) = second.call(read).await;
        assert!(matches!(response, Response::Read(read) if read.data == data));
        let session = second.session;
        second.disconnect().await;
        while cluster.state().session(session).is_some() {
            tokio::task::yield_now().await;
        }
    }
    assert!(node.sessions.is_empty());
}

/// [MS-SMB2] 3.3.5.6: the session is removed from each Channel.Connection.
#[tokio::test]
async fn a_logoff_ends_the_session_on_all_of_its_connections() {
    let (node, _) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut first, "f").await;
    let mut second = bind_channel(&node, &first).await;
    assert_eq!(second.call(LogoffRequest).await.0.status, NtStatus::SUCCESS);
    let close = CloseRequest { file_id, ..Default::default() };
    assert_eq!(first.call(close).await.0.status, NtStatus::USER_SESSION_DELETED);
    assert!(node.sessions.is_empty());
}

#[tokio::test]
async fn only_the_sessions_own_user_binds_a_connection_to_it() {
    let (node, cluster) = node();
    let settings = UserSettings {
        name: "bob".to_owned(),
        nt_hash: *NtHash::of_password("other").expose(),
        disabled: false,
        ..UserSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    let mut first = WireClient::logged_on(&node).await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    assert_eq!(second.bind(&first, "bob", "other").await, NtStatus::ACCESS_DENIED);
    assert_eq!(second.bind(&first, USER, "wrong").await, NtStatus::LOGON_FAILURE);
    // Neither attempt harms the session, or prevents its user from binding.
    assert_eq!(first.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
    assert_eq!(second.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    // The connection has joined the session with a key that a second binding does not have.
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::ACCESS_DENIED);
}

#[tokio::test]
async fn binding_to_an_unknown_session_is_refused() {
    let (node, _) = node();
    let mut first = WireClient::logged_on(&node).await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    let known = first.session;
    // A binding is signed, so [MS-SMB2] 3.3.5.2.4 looks its session up first.
    for session in [SessionId(0), SessionId(known.0 + 1)] {
        first.session = session;
        let status = second.bind(&first, USER, PASSWORD).await;
        assert_eq!(status, NtStatus::USER_SESSION_DELETED, "{session}");
    }
}

#[tokio::test]
async fn the_connections_of_a_session_are_limited() {
    let (node, _) = node();
    let first = WireClient::logged_on(&node).await;
    let mut others = Vec::new();
    for _ in 1..limits::CHANNELS_PER_SESSION_MAX {
        others.push(bind_channel(&node, &first).await);
    }
    let mut last = WireClient::connect(&node);
    last.negotiate().await;
    let status = last.bind(&first, USER, PASSWORD).await;
    assert_eq!(status, NtStatus::INSUFFICIENT_RESOURCES);
    // A connection that is closed makes room for another one.
    others.pop().unwrap().disconnect().await;
    assert_eq!(last.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
}

/// [MS-SMB2] 3.3.5.5.2, 3.3.5.5.3.
#[tokio::test]
async fn a_user_can_reauthenticate_and_a_failure_ends_the_session() {
    let (node, _) = node();
    for dialect in [Dialect::SMB_2_0_2, Dialect::SMB_3_0_2, Dialect::SMB_3_1_1] {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        let file_id = open_file(&mut client, "f").await;
        for _ in 0..2 {
            assert_eq!(client.reauthenticate(USER, PASSWORD).await, NtStatus::SUCCESS);
            let write = WriteRequest { file_id, data: "x".into(), ..Default::default() };
            assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
        }
        // A failed reauthentication ends the session and its opens.
        assert_eq!(client.reauthenticate(USER, "wrong").await, NtStatus::LOGON_FAILURE);
        let close = CloseRequest { file_id, ..Default::default() };
        assert_eq!(client.call(close).await.0.status, NtStatus::USER_SESSION_DELETED);
        assert_eq!(node.cluster.state().open_count(), 0);
    }
}

/// [MS-SMB2] 3.3.5.2.9: on an expired session, only requests that release something are served.
#[tokio::test]
async fn the_session_of_a_removed_user_expires() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let now = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
    assert_eq!(client.call(lock_request(file_id, now)).await.0.status, NtStatus::SUCCESS);
    let read = ReadRequest { file_id, length: 1, ..Default::default() };
    cluster.apply(Command::Cluster(ClusterCommand::RemoveUser { name: USER.to_owned() }));
    testing::advance_clocks(Duration::from_secs(1));
    let expired = NtStatus::NETWORK_SESSION_EXPIRED;
    assert_eq!(client.call(read).await.0.status, expired);
    assert_eq!(client.call(TreeDisconnectRequest).await.0.status, expired);
    assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    let mut further = WireClient::connect(&node);
    further.negotiate().await;
    assert_eq!(further.bind(&client, USER, PASSWORD).await, expired);
    let unlock = lock_request(file_id, LockFlags::UNLOCK);
    assert_eq!(client.call(unlock).await.0.status, NtStatus::SUCCESS);
    assert_eq!(client.call(lock_request(file_id, now)).await.0.status, expired);
    let close = CloseRequest { file_id, ..Default::default() };
    assert_eq!(client.call(close).await.0.status, NtStatus::SUCCESS);
    assert_eq!(client.reauthenticate(USER, PASSWORD).await, NtStatus::LOGON_FAILURE);
    assert!(node.sessions.is_empty());
}

/// Anonymous reauthentication: existing opens continue, and nothing new may begin.
#[tokio::test]
async fn after_anonymous_reauthentication_nothing_new_can_be_opened() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    assert_eq!(client.reauthenticate_anonymously().await, NtStatus::SUCCESS);
    let write = || WriteRequest { file_id, data: "x".into(), ..Default::default() };
    assert_eq!(client.call(write()).await.0.status, NtStatus::SUCCESS);
    let create = CreateRequest { share_access: SHARE_ALL, ..open_request("f") };
    assert_eq!(client.call(create.clone()).await.0.status, NtStatus::ACCESS_DENIED);
    let tree = client.tree;
    assert_eq!(client.tree_connect("data").await, NtStatus::ACCESS_DENIED);
    client.tree = tree;
    let mut further = WireClient::connect(&node);
    further.negotiate().await;
    assert_eq!(further.bind(&client, USER, PASSWORD).await, NtStatus::NOT_SUPPORTED);
    assert_eq!(client.reauthenticate(USER, PASSWORD).await, NtStatus::SUCCESS);
    assert_eq!(client.call(create).await.0.status, NtStatus::SUCCESS);
    // A new session cannot be anonymous.
    let mut stranger = WireClient::connect(&node);
    stranger.negotiate().await;
    assert_eq!(stranger.reauthenticate_anonymously().await, NtStatus::LOGON_FAILURE);
}
