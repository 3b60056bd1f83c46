//! What the log contains about clients that are refused: who they are and why, but no secrets.

use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_node::testing::{LogCapture, PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::{
    CancelRequest, EchoRequest, FlushRequest, ReadRequest, Request, TreeDisconnectRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::SessionId;
use tracing::level_filters::LevelFilter;

use crate::tests::helpers::{node, open_file};
use crate::wire_client::{SESSION_KEY, WireClient};

/// Sends a request that is neither signed nor encrypted.
async fn send_plain(client: &mut WireClient, request: impl Into<Request>) {
    let request = request.into();
    let header = client.header(request.opcode());
    let plain = request.to_message(&header).to_bytes();
    client.send_raw(&plain).await;
}

#[tokio::test]
async fn refused_requests_are_logged_once_per_connection_and_reason() {
    let log = LogCapture::start(LevelFilter::INFO);
    let (node, _) = node();
    for _ in 0..2 {
        let mut client = WireClient::on_share(&node, "data").await;
        for _ in 0..3 {
            send_plain(&mut client, TreeDisconnectRequest).await;
            assert_eq!(client.receive().await.unwrap().0.status, NtStatus::ACCESS_DENIED);
            // READ's StructureSize is 49.
            let header = client.header(Opcode::READ);
            let mut message = Request::from(ReadRequest::default()).to_message(&header).to_bytes();
            let mut broken = message.split_off(0).to_vec();
            broken[64] = 48;
            client.sign(&mut broken);
            client.send_raw(&broken).await;
            assert_eq!(client.receive().await.unwrap().0.status, NtStatus::INVALID_PARAMETER);
            let unpaid = ReadRequest { length: 65_537, ..ReadRequest::default() };
            assert_eq!(client.call(unpaid).await.0.status, NtStatus::INVALID_PARAMETER);
            send_plain(&mut client, CancelRequest).await;
        }
        assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
        client.disconnect().await;
    }
    let who = |opcode| ["INFO", "peer=test", "client=", "user=alice", opcode];
    for (opcode, why) in [
        ("opcode=TREE_DISCONNECT", "it is not signed"),
        ("opcode=READ", "it is malformed: the structure size is 48 and not 49"),
        ("opcode=READ", "its credit charge is too low"),
        ("opcode=CANCEL", "neither signed nor encrypted"),
    ] {
        assert_eq!(log.lines_with(&[why]).len(), 2, "{why}\n{}", log.text());
        assert_eq!(log.lines_with(&[&who(opcode)[..], &[why]].concat()).len(), 2, "{why}");
    }
}

#[tokio::test]
async fn unencrypted_requests_are_logged_with_the_reason() {
    let log = LogCapture::start(LevelFilter::INFO);
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "vault").await;
    assert_eq!(client.call(FlushRequest::default()).await.0.status, NtStatus::ACCESS_DENIED);
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    let mut client = WireClient::logged_on(&node).await;
    assert_eq!(client.call(TreeDisconnectRequest).await.0.status, NtStatus::ACCESS_DENIED);
    let who = ["INFO", "peer=test", "user=alice"];
    for why in ["its share demands", "its session demands"] {
        assert_eq!(log.lines_with(&[&who[..], &[why]].concat()).len(), 1, "{}", log.text());
    }
}

#[tokio::test]
async fn closed_connections_are_logged_with_user_and_reason() {
    let log = LogCapture::start(LevelFilter::INFO);
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let header = client.header(Opcode::ECHO);
    let mut forged = Request::from(EchoRequest).to_message(&header).to_bytes().to_vec();
    forged[16] |= HeaderFlags::SIGNED.0 as u8;
    client.send_raw(&forged).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::ACCESS_DENIED);
    let who = ["INFO", "peer=test", "user=alice", "its signature is wrong"];
    assert_eq!(log.lines_with(&who).len(), 1, "{}", log.text());
    client.send(vec![(header, EchoRequest.into())]).await;
    assert!(client.receive().await.is_none());
    let who = ["WARN", "peer=test", "user=alice", "have been used"];
    assert_eq!(log.lines_with(&who).len(), 1, "{}", log.text());
    // Before the client has logged on.
    let mut client = WireClient::connect(&node);
    client.send_raw(&[0xFE; 100]).await;
    assert!(client.receive().await.is_none());
    assert_eq!(log.lines_with(&["WARN", "peer=test", "neither SMB2"]).len(), 1, "{}", log.text());
}

/// The forms in which bytes could appear in a log.
fn forms(bytes: &[u8]) -> Vec<String> {
    let each = |form: fn(&u8) -> String| bytes.iter().map(form).collect::<Vec<_>>();
    vec![
        each(|b| format!("{b:02x}")).concat(),
        each(|b| format!("{b:02X}")).concat(),
        each(|b| format!("{b}")).join(", "),
        each(|b| format!("{b:x}")).join(", "),
        each(|b| format!("{b:#04x}")).join(", "),
        bytes.escape_ascii().to_string(),
    ]
}

#[tokio::test]
async fn no_secret_is_in_the_log_of_a_logon() {
    const RIGHT: &str = "Correct-Horse-42";
    const WRONG: &str = "Battery-Staple-17";
    let log = LogCapture::start(LevelFilter::TRACE);
    let (node, cluster) = node();
    let settings = UserSettings {
        name: USER.to_owned(),
        nt_hash: *NtHash::of_password(RIGHT).expose(),
        disabled: false,
        ..UserSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: true }));
    let mut secrets: Vec<Vec<u8>> = vec![SESSION_KEY.to_vec()];
    for (password, expected) in [
        (RIGHT, NtStatus::SUCCESS),
        (WRONG, NtStatus::LOGON_FAILURE),
        (PASSWORD, NtStatus::LOGON_FAILURE),
    ] {
        let mut client = WireClient::connect(&node);
        client.negotiate().await;
        assert_eq!(client.log_on(USER, password, SessionId(0)).await, expected);
        if expected == NtStatus::SUCCESS {
            client.tree_connect("data").await;
            open_file(&mut client, "f").await;
            client.encrypt = true;
            assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
        }
        secrets.append(&mut client.derived_keys);
        secrets.push(NtHash::of_password(password).expose().to_vec());
        client.disconnect().await;
    }
    assert_eq!(secrets.len(), 1 + 3 * 5, "four keys and a hash each");
    let text = log.text();
    for message in ["logged on", "logon refused", "user=\"alice\""] {
        assert!(text.contains(message), "{message}\n{text}");
    }
    for password in [RIGHT, WRONG] {
        assert!(!text.contains(password));
        let wide: Vec<u8> = password.encode_utf16().flat_map(u16::to_le_bytes).collect();
        secrets.push(wide);
    }
    for form in secrets.iter().flat_map(|secret| forms(secret)) {
        assert!(!text.contains(&form), "{form}");
    }
}
