//! Differences between dialects: negotiation, signing, encryption, credits ([MS-SMB2] 3.3.5.3,
//! 3.3.5.4, 3.3.5.2.3, 3.3.5.15.12).

use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::limits;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::frame::Smb1Negotiate;
use holdfast_proto::frame::smb1_negotiate::SMB_2_002;
use holdfast_proto::fsctl::{
    CtlCode, FsctlPayload, ValidateNegotiateInfoRequest, ValidateNegotiateInfoResponse,
};
use holdfast_proto::header::Header;
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::tree_connect::{ShareCapabilities, ShareFlags};
use holdfast_proto::msg::{
    EchoRequest, FileId, QueryInfoRequest, ReadRequest, Request, Response, TreeConnectRequest,
    TreeDisconnectRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, SessionId};

use crate::tests::helpers::{node, open_file};
use crate::wire_client::WireClient;

const ALL: [Dialect; 5] = [
    Dialect::SMB_2_0_2,
    Dialect::SMB_2_1,
    Dialect::SMB_3_0,
    Dialect::SMB_3_0_2,
    Dialect::SMB_3_1_1,
];

#[tokio::test]
async fn each_dialect_can_sign_and_new_ones_can_encrypt() {
    let (node, cluster) = node();
    for dialect in ALL {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(cluster.state().session(client.session).unwrap().dialect, dialect.0);
        for encrypt in [false, true] {
            if encrypt && dialect < Dialect::SMB_3_0 {
                continue;
            }
            client.encrypt = encrypt;
            assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
            let file_id = open_file(&mut client, "f").await;
            let data = Bytes::copy_from_slice(&[dialect.0 as u8, u8::from(encrypt)]);
            let write = WriteRequest { file_id, data: data.clone(), ..Default::default() };
            assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS, "{dialect}");
            let read = ReadRequest { file_id, length: 100, ..Default::default() };
            let (_, response) = client.call(read).await;
            assert!(matches!(response, Response::Read(read) if read.data == data), "{dialect}");
        }
        client.disconnect().await;
    }
}

/// [MS-SMB2] 2.2.10, 3.3.5.7.
#[tokio::test]
async fn older_dialects_get_no_new_share_flags() {
    let (node, cluster) = node();
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: false,
        accept_unencrypted: true,
        marked_shares_only: true,
    }));
    for dialect in ALL {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        for (share, encrypted) in [("data", false), ("vault", true)] {
            let connect =
                TreeConnectRequest { path: format!(r"\\h\{share}"), ..Default::default() };
            let (header, response) = client.call(connect).await;
            let Response::TreeConnect(tree) = response else { panic!("{:?}", header.status) };
            let new = dialect >= Dialect::SMB_3_0;
            let available = tree.capabilities == ShareCapabilities::CONTINUOUS_AVAILABILITY;
            assert_eq!(available, new, "{dialect}");
            let encrypt = tree.share_flags.contains(ShareFlags::ENCRYPT_DATA);
            assert_eq!(encrypt, new && encrypted, "{dialect}");
        }
        client.disconnect().await;
    }
}

/// [MS-SMB2] 3.2.5.5: with this flag, clients register for the loss of their node.
#[tokio::test]
async fn shares_name_the_witness_service_while_it_is_on() {
    let (node, _) = node();
    let mut client = WireClient::logged_on(&node).await;
    let mut capabilities = async || {
        let connect = TreeConnectRequest { path: r"\\h\data".to_owned(), ..Default::default() };
        let (header, response) = client.call(connect).await;
        let Response::TreeConnect(tree) = response else { panic!("{:?}", header.status) };
        tree.capabilities
    };
    let available = ShareCapabilities::CONTINUOUS_AVAILABILITY;
    assert_eq!(capabilities().await, available);
    let listening = node.witness.register_listener();
    assert_eq!(capabilities().await, available | ShareCapabilities::CLUSTER);
    drop(listening);
    assert_eq!(capabilities().await, available);
}

/// [MS-SMB2] 3.3.5.4: each ClientGuid has one dialect, and 2.0.2 has no ClientGuid.
#[tokio::test]
async fn a_client_uses_one_dialect_at_a_time() {
    let (node, _) = node();
    let attempt = async |dialect| {
        let mut client = WireClient::connect(&node);
        client.dialects = vec![dialect];
        client.negotiate().await;
        let status = client.log_on(USER, PASSWORD, SessionId(0)).await;
        (client, status)
    };
    let (first, status) = attempt(Dialect::SMB_3_0).await;
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!(attempt(Dialect::SMB_3_1_1).await.1, NtStatus::USER_SESSION_DELETED);
    let (old, status) = attempt(Dialect::SMB_2_0_2).await;
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!(attempt(Dialect::SMB_3_0).await.1, NtStatus::SUCCESS);
    first.disconnect().await;
    old.disconnect().await;
}

/// [MS-SMB2] 3.3.5.5.3: the dialect is verified before PreviousSessionId is acted on.
#[tokio::test]
async fn a_logon_with_another_dialect_does_not_replace_the_previous_session() {
    let (node, _) = node();
    let mut first = WireClient::logged_on(&node).await;
    let mut second = WireClient::connect(&node);
    second.dialects = vec![Dialect::SMB_3_0_2];
    second.negotiate().await;
    let status = second.log_on(USER, PASSWORD, first.session).await;
    assert_eq!(status, NtStatus::USER_SESSION_DELETED);
    assert_eq!(first.tree_connect("data").await, NtStatus::SUCCESS);
}

/// [MS-SMB2] 3.3.5.3.2.
#[tokio::test]
async fn the_old_protocols_negotiate_may_end_with_2_0_2() {
    let (node, _) = node();
    let old = Smb1Negotiate { dialects: vec![Bytes::from_static(SMB_2_002)] };
    let negotiated = async || {
        let mut client = WireClient::connect(&node);
        client.send_raw(&old.to_bytes()).await;
        let (header, response) = client.receive().await.unwrap();
        let Response::Negotiate(response) = response else { panic!("{header:?}") };
        assert_eq!(response.dialect_revision, Dialect::SMB_2_0_2);
        assert_eq!((response.max_read_size, response.capabilities.0), (limits::CREDIT_UNIT, 0));
        // The NEGOTIATE of SMB 1 counts as message 0.
        client.header(Opcode::NEGOTIATE);
        client
    };
    let mut client = negotiated().await;
    assert_eq!(client.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    // 3.3.5.4: the negotiation is complete.
    let mut client = negotiated().await;
    let header = client.header(Opcode::NEGOTIATE);
    client.send(vec![(header, WireClient::negotiate_request().into())]).await;
    assert!(client.receive().await.is_none());
}

#[tokio::test]
async fn by_default_each_dialect_with_a_cipher_encrypts_and_the_others_get_ordinary_shares() {
    let (node, cluster) = node();
    let mut early = WireClient::on_share(&node, "data").await;
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: false,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    assert_eq!(early.call(TreeDisconnectRequest).await.0.status, NtStatus::SUCCESS);
    early.disconnect().await;
    for dialect in ALL {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        let has_cipher = dialect >= Dialect::SMB_3_0;
        let status =
            |is_allowed| if is_allowed { NtStatus::SUCCESS } else { NtStatus::ACCESS_DENIED };
        assert_eq!(client.tree_connect("data").await, status(!has_cipher), "{dialect}");
        client.encrypt = has_cipher;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS, "{dialect}");
        assert_eq!(client.tree_connect("vault").await, status(has_cipher), "{dialect}");
        client.disconnect().await;
    }
}

/// [MS-SMB2] 3.3.5.5: where encryption is demanded, dialects without it are refused.
#[tokio::test]
async fn old_dialects_are_refused_where_encryption_is_required() {
    let (node, cluster) = node();
    let mut early = WireClient::logged_on_with_dialect(&node, Dialect::SMB_2_1).await;
    assert_eq!(early.tree_connect("vault").await, NtStatus::ACCESS_DENIED);
    early.disconnect().await;
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: false,
        marked_shares_only: false,
    }));
    for dialect in ALL {
        let mut client = WireClient::negotiated(&node, dialect).await;
        let status = client.log_on(USER, PASSWORD, SessionId(0)).await;
        let can = dialect >= Dialect::SMB_3_0;
        assert_eq!(status, if can { NtStatus::SUCCESS } else { NtStatus::ACCESS_DENIED });
        if can {
            // 3.3.5.2.9, 3.3.5.2.11.
            client.encrypt = true;
            assert_eq!(client.tree_connect("vault").await, NtStatus::SUCCESS);
            client.encrypt = false;
            let (header, _) = client.call(TreeDisconnectRequest).await;
            assert_eq!(header.status, NtStatus::ACCESS_DENIED, "{dialect}");
        }
        client.disconnect().await;
    }
}

/// [MS-SMB2] 3.3.5.2.9, 3.3.5.2.11, 3.3.5.5, 3.3.5.7 without RejectUnencryptedAccess: clients that
/// cannot encrypt are accepted, and all others have to encrypt.
#[tokio::test]
async fn clients_that_cannot_encrypt_can_be_accepted() {
    let (node, cluster) = node();
    cluster.apply(Command::Cluster(ClusterCommand::SetEncryption {
        required: true,
        accept_unencrypted: true,
        marked_shares_only: false,
    }));
    for dialect in ALL {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        client.encrypt = dialect >= Dialect::SMB_3_0;
        assert_eq!(client.tree_connect("vault").await, NtStatus::SUCCESS, "{dialect}");
        client.encrypt = false;
        let (header, _) = client.call(TreeDisconnectRequest).await;
        let must = dialect >= Dialect::SMB_3_0;
        let expected = if must { NtStatus::ACCESS_DENIED } else { NtStatus::SUCCESS };
        assert_eq!(header.status, expected, "{dialect}");
        client.disconnect().await;
    }
}

/// [MS-SMB2] 3.3.5.2.3, 3.3.5.2.5: in 2.0.2 every request costs one credit, whatever its
/// CreditCharge is.
#[tokio::test]
async fn two_point_zero_two_has_no_credit_charge() {
    let (node, _) = node();
    let echo = async |dialect| {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        let header = Header { credit_charge: 3, ..client.header(Opcode::ECHO) };
        client.send(vec![(header, EchoRequest.into())]).await;
        assert_eq!(client.receive().await.unwrap().0.status, NtStatus::SUCCESS);
        // In 2.0.2 the next id belongs to another request. In 2.1 the first one has used it up.
        let header = client.header(Opcode::ECHO);
        client.send(vec![(header, EchoRequest.into())]).await;
        let answer = client.receive().await.map(|(header, _)| header.status);
        client.disconnect().await;
        answer
    };
    assert_eq!(echo(Dialect::SMB_2_0_2).await, Some(NtStatus::SUCCESS));
    assert_eq!(echo(Dialect::SMB_2_1).await, None);

    let mut client = WireClient::logged_on_with_dialect(&node, Dialect::SMB_2_0_2).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    let file_id = open_file(&mut client, "f").await;
    let unit = limits::CREDIT_UNIT;
    let write =
        |length| WriteRequest { file_id, data: vec![7; length].into(), ..Default::default() };
    assert_eq!(client.call(write(unit as usize)).await.0.status, NtStatus::SUCCESS);
    let read = ReadRequest { file_id, length: unit, ..Default::default() };
    assert_eq!(client.call(read.clone()).await.0.status, NtStatus::SUCCESS);
    let read = ReadRequest { length: unit + 1, ..read };
    assert_eq!(client.call(read).await.0.status, NtStatus::INVALID_PARAMETER);
    // 3.3.5.2: a longer message ends the connection.
    let request = Request::from(write(limits::MESSAGE_MAX_WITHOUT_DATA));
    let header = client.header(Opcode::WRITE);
    client.send(vec![(header, request)]).await;
    assert!(client.receive().await.is_none());
}

/// [MS-SMB2] 3.3.4.4: only 3.1.1 has error contexts.
#[tokio::test]
async fn error_data_has_the_form_of_the_dialect() {
    let (node, _) = node();
    for dialect in ALL {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        client.tree_connect("data").await;
        let file_id = open_file(&mut client, "f").await;
        let query = QueryInfoRequest {
            info_type: InfoType::SECURITY,
            additional_information: 7,
            output_buffer_length: 1,
            file_id,
            ..Default::default()
        };
        let (header, response) = client.call(query).await;
        assert_eq!(header.status, NtStatus::BUFFER_TOO_SMALL);
        let Response::Error(error) = response else { panic!("{response:?}") };
        assert_eq!(error.error_data().len(), 4, "{dialect}");
        assert_eq!(error.contexts.is_empty(), dialect != Dialect::SMB_3_1_1, "{dialect}");
        client.disconnect().await;
    }
}

fn validate(offered: &ValidateNegotiateInfoRequest, capacity: u32) -> IoctlRequest {
    IoctlRequest {
        ctl_code: CtlCode::VALIDATE_NEGOTIATE_INFO,
        file_id: FileId::ANY,
        input: offered.to_bytes(),
        max_output_response: capacity,
        flags: IoctlFlags::IS_FSCTL,
        ..Default::default()
    }
}

/// [MS-SMB2] 3.3.5.15.12.
#[tokio::test]
async fn a_negotiation_is_confirmed_or_ends_the_connection() {
    let (node, _) = node();
    let offer = WireClient::negotiate_request();
    let offered = |client: &WireClient| ValidateNegotiateInfoRequest {
        capabilities: offer.capabilities,
        guid: client.client_guid,
        security_mode: offer.security_mode,
        dialects: client.dialects.clone(),
    };
    for dialect in ALL {
        for share in ["IPC$", "data"] {
            let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
            client.tree_connect(share).await;
            let request = validate(&offered(&client), 24);
            let header = client.header(Opcode::IOCTL);
            client.send(vec![(header, request.into())]).await;
            let answer = client.receive().await;
            if dialect == Dialect::SMB_3_1_1 {
                assert!(answer.is_none());
                continue;
            }
            let Some((_, Response::Ioctl(response))) = answer else { panic!("{answer:?}") };
            let confirmed = ValidateNegotiateInfoResponse::decode(&response.output).unwrap();
            assert_eq!(confirmed.dialect, dialect);
            assert_eq!(confirmed.security_mode.0, 3);
            client.disconnect().await;
        }
    }
    let changes: [fn(&mut ValidateNegotiateInfoRequest); 4] = [
        |offered| offered.capabilities.0 ^= 1,
        |offered| offered.guid.0[0] ^= 1,
        |offered| offered.security_mode.0 ^= 1,
        |offered| offered.dialects.push(Dialect::SMB_3_1_1),
    ];
    for change in changes {
        let mut client = WireClient::logged_on_with_dialect(&node, Dialect::SMB_3_0_2).await;
        let mut changed = offered(&client);
        change(&mut changed);
        client.tree_connect("IPC$").await;
        let header = client.header(Opcode::IOCTL);
        client.send(vec![(header, validate(&changed, 24).into())]).await;
        assert!(client.receive().await.is_none(), "{changed:?}");
    }
    let mut client = WireClient::logged_on_with_dialect(&node, Dialect::SMB_3_0).await;
    client.tree_connect("IPC$").await;
    let header = client.header(Opcode::IOCTL);
    client.send(vec![(header, validate(&offered(&client), 23).into())]).await;
    assert!(client.receive().await.is_none(), "no room for the answer");
}
