//! Requests without the required signature or encryption are refused, or the connection is closed.

use bytes::BytesMut;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::frame::TRANSFORM_HEADER_SIZE;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::msg::session_setup::SessionFlags;
use holdfast_proto::msg::{
    EchoRequest, Request, SessionSetupRequest, TreeConnectRequest, TreeDisconnectRequest,
    WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::SessionId;

use crate::tests::helpers::node;
use crate::wire_client::WireClient;

#[tokio::test]
async fn encrypted_shares_require_encryption() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "vault").await;
    let (header, _) = client.call(TreeDisconnectRequest).await;
    assert_eq!(header.status, NtStatus::ACCESS_DENIED);
    client.encrypt = true;
    let (header, _) = client.call(TreeDisconnectRequest).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_cluster_that_demands_encryption_gets_it_from_every_session() {
    let (node, cluster) = node();
    let mut early = WireClient::on_share(&node, "data").await;
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    let mut client = WireClient::logged_on(&node).await;
    assert!(client.session_flags.contains(SessionFlags::ENCRYPT_DATA));
    let connect = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
    let (header, _) = client.call(connect.clone()).await;
    assert_eq!(header.status, NtStatus::ACCESS_DENIED);
    client.encrypt = true;
    let (header, _) = client.call(connect).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    // A client without a cipher is refused at once. An earlier session continues.
    let mut bare = WireClient::connect(&node);
    let mut offer = WireClient::negotiate_request();
    offer.contexts.encryption = None;
    bare.call(offer).await;
    assert_eq!(bare.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::ACCESS_DENIED);
    let (header, _) = early.call(TreeDisconnectRequest).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn forged_requests_are_refused_or_close_the_connection() {
    let (node, _) = node();
    // 3.3.5.2.4: a request with a wrong signature is refused, and its session continues.
    let mut client = WireClient::on_share(&node, "data").await;
    let header = client.header(Opcode::TREE_DISCONNECT);
    let request = Request::from(TreeDisconnectRequest);
    let mut forged = request.to_message(&header).to_bytes().to_vec();
    forged[16] |= HeaderFlags::SIGNED.0 as u8;
    client.send_raw(&forged).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::ACCESS_DENIED);
    assert_eq!(client.call(TreeDisconnectRequest).await.0.status, NtStatus::SUCCESS);
    // A message id is used twice.
    let mut client = WireClient::on_share(&node, "data").await;
    let header = client.header(Opcode::ECHO);
    client.send(vec![(header, EchoRequest.into())]).await;
    client.receive().await.unwrap();
    client.send(vec![(header, EchoRequest.into())]).await;
    assert!(client.receive().await.is_none());
    // A second NEGOTIATE.
    let mut client = WireClient::connect(&node);
    client.negotiate().await;
    let header = client.header(Opcode::NEGOTIATE);
    client.send(vec![(header, WireClient::negotiate_request().into())]).await;
    assert!(client.receive().await.is_none());
    // TREE_CONNECT without a signature.
    let mut client = WireClient::logged_on(&node).await;
    let header = client.header(Opcode::TREE_CONNECT);
    let request = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
    let plain = Request::from(request).to_message(&header).to_bytes();
    client.send_raw(&plain).await;
    assert!(client.receive().await.is_none());
}

/// The server must not sign a response for a session of another connection.
#[tokio::test]
async fn a_forged_binding_is_refused_without_a_signature() {
    let (node, _) = node();
    let victim = WireClient::logged_on(&node).await;
    let mut stranger = WireClient::connect(&node);
    stranger.negotiate().await;
    let mut header = stranger.header(Opcode::SESSION_SETUP);
    header.session_id = victim.session;
    header.flags |= HeaderFlags::SIGNED;
    let forged = Request::from(SessionSetupRequest::default()).to_message(&header).to_bytes();
    stranger.send_raw(&forged).await;
    let (header, _) = stranger.receive().await.unwrap();
    assert_eq!(header.status, NtStatus::ACCESS_DENIED);
    assert_eq!(header.signature, [0; 16]);
}

#[tokio::test]
async fn unsigned_requests_are_refused() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let header = client.header(Opcode::TREE_DISCONNECT);
    let plain = Request::from(TreeDisconnectRequest).to_message(&header).to_bytes();
    client.send_raw(&plain).await;
    let (header, _) = client.receive().await.unwrap();
    assert_eq!(header.status, NtStatus::ACCESS_DENIED);
}

/// [MS-SMB2] 3.3.5.17, 3.3.5.2.4, 3.3.5.2.9.
#[tokio::test]
async fn an_echo_of_a_session_is_protected_as_its_other_requests_are() {
    let (node, cluster) = node();
    let mut client = WireClient::logged_on(&node).await;
    let session = client.session;
    let plain = |header: &Header| Request::from(EchoRequest).to_message(header).to_bytes();
    for (session_id, expected) in [
        (session, NtStatus::ACCESS_DENIED),
        (SessionId(session.0 + 1), NtStatus::USER_SESSION_DELETED),
        (SessionId(0), NtStatus::SUCCESS),
    ] {
        let mut header = client.header(Opcode::ECHO);
        header.session_id = session_id;
        client.send_raw(&plain(&header)).await;
        assert_eq!(client.receive().await.unwrap().0.status, expected, "{session_id}");
        // A signed ECHO needs a session, and has to belong to it.
        let mut header = client.header(Opcode::ECHO);
        header.session_id = session_id;
        let mut signed = plain(&header).to_vec();
        client.sign(&mut signed);
        client.send_raw(&signed).await;
        let known = session_id == session;
        let expected = if known { NtStatus::SUCCESS } else { NtStatus::USER_SESSION_DELETED };
        assert_eq!(client.receive().await.unwrap().0.status, expected, "{session_id}");
    }
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    let mut client = WireClient::logged_on(&node).await;
    assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::ACCESS_DENIED);
    client.encrypt = true;
    assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
}

/// [MS-SMB2] 3.3.5.2.4.
#[tokio::test]
async fn a_negotiate_cannot_be_signed() {
    let (node, _) = node();
    let mut client = WireClient::connect(&node);
    let mut header = client.header(Opcode::NEGOTIATE);
    header.flags |= HeaderFlags::SIGNED;
    client.send(vec![(header, WireClient::negotiate_request().into())]).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::INVALID_PARAMETER);
}

/// [MS-SMB2] 3.3.5.2.4.
#[tokio::test]
async fn the_first_request_of_a_logon_cannot_be_signed() {
    let (node, _) = node();
    let mut client = WireClient::connect(&node);
    client.negotiate().await;
    let mut header = client.header(Opcode::SESSION_SETUP);
    header.flags |= HeaderFlags::SIGNED;
    client.send(vec![(header, SessionSetupRequest::default().into())]).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::USER_SESSION_DELETED);
}

/// [MS-SMB2] 3.3.5.2.1.1, 3.3.5.2.3.
#[tokio::test]
async fn changed_encrypted_frames_close_the_connection() {
    let (node, _) = node();
    let echo = |client: &mut WireClient, flags, session: Option<SessionId>| {
        let mut header = client.header(Opcode::ECHO);
        header.flags |= flags;
        header.session_id = session.unwrap_or(header.session_id);
        let message = Request::from(EchoRequest).to_message(&header).to_bytes();
        client.seal(BytesMut::from(&message[..])).to_vec()
    };
    // Signature, nonce, OriginalMessageSize, Flags, SessionId, and the message itself.
    let length = TRANSFORM_HEADER_SIZE + 68;
    for position in
        [4, 20, 36, 42, 44, TRANSFORM_HEADER_SIZE, TRANSFORM_HEADER_SIZE + 12, length - 1]
    {
        let mut client = WireClient::on_share(&node, "data").await;
        client.encrypt = true;
        let mut frame = echo(&mut client, HeaderFlags::NONE, None);
        assert_eq!(frame.len(), length);
        frame[position] ^= 1;
        client.send_raw(&frame).await;
        assert!(client.receive().await.is_none(), "{position}");
    }
    // An encrypted frame is sent again. Then the first message of a frame is a related one, or
    // names another session.
    let mut client = WireClient::on_share(&node, "data").await;
    client.encrypt = true;
    let frame = echo(&mut client, HeaderFlags::NONE, None);
    client.send_raw(&frame).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::SUCCESS);
    client.send_raw(&frame).await;
    assert!(client.receive().await.is_none());
    for (flags, session) in [
        (HeaderFlags::RELATED_OPERATIONS, None),
        (HeaderFlags::NONE, Some(SessionId(0))),
        (HeaderFlags::RELATED_OPERATIONS, Some(SessionId(u64::MAX))),
    ] {
        let mut client = WireClient::on_share(&node, "data").await;
        client.encrypt = true;
        let frame = echo(&mut client, flags, session);
        client.send_raw(&frame).await;
        assert!(client.receive().await.is_none(), "{flags:?}");
    }
}

/// Large messages take another path: they are verified in batches ([MS-SMB2] 3.3.5.2.4).
#[tokio::test]
async fn a_large_request_is_verified_to_its_last_byte() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for (flipped_bits, expected) in [(1, NtStatus::ACCESS_DENIED), (0, NtStatus::FILE_CLOSED)] {
        let mut header = client.header(Opcode::WRITE);
        header.credit_charge = 2;
        client.skip_ids(1);
        let write = WriteRequest { data: vec![7; 128 * 1024].into(), ..Default::default() };
        let mut message = Request::from(write).to_message(&header).to_bytes().to_vec();
        client.sign(&mut message);
        *message.last_mut().unwrap() ^= flipped_bits;
        client.send_raw(&message).await;
        assert_eq!(client.receive().await.unwrap().0.status, expected);
    }
}
