//! A client over a connection in memory, which signs or encrypts its calls with NTLM.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{self, PASSWORD, USER};
use holdfast_proto::auth::ntlmssp::{Negotiate, NegotiateFlags};
use holdfast_proto::auth::ntlmv2::{ClientLogon, ClientRandom, Direction, NtHash, SessionSecurity};
use holdfast_proto::crypto::Key128;
use holdfast_proto::rpc::pdu::{
    AuthLevel, AuthType, Bind, FaultStatus, PduType, PresentationContext, Request, SecTrailer,
    Verifier,
};
use holdfast_proto::rpc::{NetStatus, Pdu, PduBody, SyntaxId, witness};
use holdfast_proto::types::FileTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;

use super::connection::{ConnectionCloseReason, ConnectionEndpoints, serve};

/// UNICODE, NTLM, SIGN, SEAL, KEY_EXCH, KEY_128 and EXTENDED_SESSION_SECURITY.
const FLAGS: NegotiateFlags = NegotiateFlags(0x6008_0231);
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct RpcTestClient {
    stream: DuplexStream,
    server_task: JoinHandle<ConnectionCloseReason>,
    trailer: SecTrailer,
    keys: Option<(SessionSecurity, SessionSecurity)>,
}

impl RpcTestClient {
    fn connect(node: &Arc<Node>, level: AuthLevel) -> RpcTestClient {
        let (stream, server) = duplex(1 << 16);
        let node = Arc::clone(node);
        let endpoints = ConnectionEndpoints { client: LOCALHOST, local: LOCALHOST, port: 14_452 };
        let server_task = tokio::spawn(async move { serve(&node, server, endpoints).await });
        let trailer = SecTrailer { auth_type: AuthType::WINNT, level, context_id: 7 };
        RpcTestClient { stream, server_task, trailer, keys: None }
    }

    async fn send(&mut self, packet: &[u8]) {
        self.stream.write_all(packet).await.unwrap();
    }

    async fn receive(&mut self) -> Vec<u8> {
        let mut packet = vec![0; 16];
        self.stream.read_exact(&mut packet).await.unwrap();
        let length = Pdu::length(&packet).unwrap();
        packet.resize(length, 0);
        self.stream.read_exact(&mut packet[16..]).await.unwrap();
        packet
    }

    fn with_token(&self, body: PduBody<'_>, token: &[u8]) -> Vec<u8> {
        let mut packet = Pdu::whole(1, body).encode();
        Verifier::append(&mut packet, self.trailer, token.len());
        packet.extend(token);
        packet
    }

    /// Binds the witness interface, and logs on as the user of the tests.
    async fn log_on(&mut self, password: &str) {
        let negotiate = Negotiate { flags: FLAGS, version: None }.encode();
        let bind = PduBody::Bind(bind());
        self.send(&self.with_token(bind, &negotiate)).await;
        let ack = self.receive().await;
        let challenge = &ack[Verifier::of(&ack).unwrap().expect("a challenge").value..];
        let logon = ClientLogon {
            user: USER,
            domain: "",
            workstation: "CLIENT",
            target_name: "",
            hash: NtHash::of_password(password),
        };
        let random = ClientRandom { challenge: [3; 8], session_key: Key128::new([5; 16]) };
        let now = FileTime::from_unix(1_700_000_000, 0);
        let answer = logon.answer(FLAGS, &negotiate, challenge, now, &random).unwrap();
        let key =
            |direction| SessionSecurity::new(&answer.session_key, answer.flags, direction).unwrap();
        self.keys = Some((key(Direction::ClientToServer), key(Direction::ServerToClient)));
        // AUTH3 has four bytes before the trailer.
        let mut last = Pdu::whole(1, PduBody::Other(PduType::AUTH3)).encode();
        last.extend([0; 4]);
        Verifier::append(&mut last, self.trailer, answer.message.len());
        last.extend(&answer.message);
        self.send(&last).await;
    }

    fn request(&mut self, opnum: u16, stub: &[u8]) -> Vec<u8> {
        let request = Request { alloc_hint: 0, context_id: 0, opnum, object: None, stub };
        let mut packet = Pdu::whole(2, PduBody::Request(request)).encode();
        if let Some((client, _)) = &mut self.keys {
            let verifier = Verifier::append(&mut packet, self.trailer, 16);
            let signature = match self.trailer.level {
                AuthLevel::PACKET_PRIVACY => client.seal(&mut packet, verifier.stub).unwrap(),
                _ => client.sign(&packet),
            };
            packet.extend(signature);
        }
        packet
    }

    /// The results of a call, after their signature was checked.
    async fn call(&mut self, opnum: u16, stub: &[u8]) -> Result<Vec<u8>, FaultStatus> {
        let packet = self.request(opnum, stub);
        self.send(&packet).await;
        self.results().await
    }

    async fn results(&mut self) -> Result<Vec<u8>, FaultStatus> {
        let mut packet = self.receive().await;
        if let (Some((_, server)), Some(verifier)) =
            (&mut self.keys, Verifier::of(&packet).unwrap())
        {
            let (message, signature) = packet.split_at_mut(verifier.value);
            assert!(match self.trailer.level {
                AuthLevel::PACKET_PRIVACY => server.unseal(message, verifier.stub, signature),
                _ => server.verify(message, signature),
            });
        }
        match Pdu::decode(&packet).unwrap().body {
            PduBody::Response(response) => Ok(response.stub.to_vec()),
            PduBody::Fault(fault) => Err(fault.status),
            other => panic!("{other:?}"),
        }
    }
}

fn bind() -> Bind {
    Bind {
        max_xmit_frag: 4280,
        max_recv_frag: 4280,
        assoc_group: 0,
        contexts: vec![PresentationContext {
            id: 0,
            interface: witness::INTERFACE,
            transfer_syntaxes: vec![SyntaxId::NDR32],
        }],
    }
}

#[tokio::test]
async fn users_call_signed_or_encrypted() {
    let (node, _cluster) = testing::node(BTreeMap::new());
    for level in [AuthLevel::PACKET_INTEGRITY, AuthLevel::PACKET_PRIVACY] {
        let mut client = RpcTestClient::connect(&node, level);
        client.log_on(PASSWORD).await;
        for _ in 0..3 {
            let list = client.call(0, &[]).await.unwrap();
            assert_eq!(list[4], 1, "this node is the only one");
        }
        assert_eq!(client.call(9, &[]).await, Err(FaultStatus::OP_RANGE_ERROR));
        assert_eq!(client.call(1, &[1]).await, Err(FaultStatus::BAD_STUB_DATA));
        let mut forged = client.request(0, &[]);
        forged[22] ^= 1;
        client.send(&forged).await;
        assert!(client.server_task.await.unwrap().to_string().contains("signature"));
    }
}

/// Arguments of WitnessrRegister.
fn registration(address: &str) -> Vec<u8> {
    version_and_texts(witness::VERSION_1, &["files", address, "client"])
}

/// The arguments with which WitnessrRegister and WitnessrRegisterEx begin.
fn version_and_texts(version: u32, texts: &[&str]) -> Vec<u8> {
    let mut stub = version.to_le_bytes().to_vec();
    for text in texts {
        let units: Vec<u8> = text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect();
        let count = units.len() as u32 / 2;
        stub.extend([1, count, 0, count].into_iter().flat_map(u32::to_le_bytes));
        stub.extend(units);
        stub.resize(stub.len().next_multiple_of(4), 0);
    }
    stub
}

#[tokio::test]
async fn a_cancelled_call_takes_no_notification() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let mut client = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
    client.log_on(PASSWORD).await;
    let refused = client.call(1, &registration("no address")).await.unwrap();
    assert_eq!(refused[20..], NetStatus::INVALID_STATE.0.to_le_bytes());
    let registered = client.call(1, &registration("127.0.0.1")).await.unwrap();
    assert_eq!(registered[20..], [0; 4]);
    let waiting = client.request(3, &registered[..20]);
    client.send(&waiting).await;
    client.send(&Pdu::whole(2, PduBody::Other(PduType::CO_CANCEL)).encode()).await;
    assert_eq!(client.results().await, Err(FaultStatus::CANCEL));
    let state = cluster.state();
    let own = cluster.incarnation().node;
    assert_eq!(node.witness.move_client(&state, LOCALHOST, own, own), 1);
    let notification = client.call(3, &registered[..20]).await.unwrap();
    assert_eq!(notification[4], 2, "CLIENT_MOVE_NOTIFICATION");
    client.stream.shutdown().await.unwrap();
    assert!(matches!(client.server_task.await, Ok(ConnectionCloseReason::Eof)));
    assert!(node.witness.registrants().is_empty());
}

#[tokio::test]
async fn strangers_get_nothing_from_the_witness() {
    let (node, _cluster) = testing::node(BTreeMap::new());
    let mut client = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
    client.send(&Pdu::whole(1, PduBody::Bind(bind())).encode()).await;
    client.receive().await;
    for opnum in 0..6 {
        assert_eq!(client.call(opnum, &[0; 64]).await, Err(FaultStatus::ACCESS_DENIED));
    }
    let mut guesser = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
    guesser.log_on("guess").await;
    assert!(guesser.server_task.await.unwrap().to_string().contains("logon refused"));
    let mut plain = RpcTestClient::connect(&node, AuthLevel::CONNECT);
    let negotiate = Negotiate { flags: FLAGS, version: None }.encode();
    plain.send(&plain.with_token(PduBody::Bind(bind()), &negotiate)).await;
    assert!(plain.server_task.await.unwrap().to_string().contains("logon refused"));
}

/// Each byte of a conversation is changed in turn. The server answers, or closes the connection.
#[tokio::test]
async fn malformed_packets_end_only_their_connection() {
    let (node, _cluster) = testing::node(BTreeMap::new());
    let mut client = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
    let negotiate = Negotiate { flags: FLAGS, version: None }.encode();
    let first = client.with_token(PduBody::Bind(bind()), &negotiate);
    let call = client.request(0, &[0; 8]);
    let good = [first, call].concat();
    let mut server_task = Vec::new();
    for (at, value) in (0..good.len()).flat_map(|at| [0, 0x7F, 0xFF].map(|value| (at, value))) {
        let mut bytes = good.clone();
        bytes[at] = value;
        let mut client = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
        client.send(&bytes).await;
        client.stream.shutdown().await.unwrap();
        server_task.push(client.server_task);
    }
    // A refused logon is answered late. All connections wait for that at the same time.
    for connection in server_task {
        connection.await.expect("the server does not panic");
    }
}

#[tokio::test]
async fn clients_register_for_unknown_addresses_and_shares() {
    let (node, _cluster) = testing::node(BTreeMap::new());
    let mut client = RpcTestClient::connect(&node, AuthLevel::PACKET_INTEGRITY);
    client.log_on(PASSWORD).await;
    let registered = client.call(1, &registration("192.0.2.1")).await.unwrap();
    assert_eq!(registered[20..], [0; 4]);
    for (share, address) in [("no such share", "127.0.0.1"), ("data", "192.0.2.1")] {
        let mut stub = version_and_texts(witness::VERSION_2, &["files", share, address, "client"]);
        // No flags, and no limit for the wait.
        stub.extend([0; 8]);
        let registered = client.call(4, &stub).await.unwrap();
        assert_eq!(registered[20..], [0; 4], "{share} at {address}");
    }
    assert_eq!(node.witness.registrants().len(), 3);
}
