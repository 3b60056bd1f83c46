//! Services behind IPC$, in situations that real clients cannot arrange.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::Node;
use holdfast_node::session::TreeConnect;
use holdfast_node::testing::{self, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{FileId, ReadRequest, Response, WriteRequest};
use holdfast_proto::rpc::pdu::{Bind, PresentationContext, Request};
use holdfast_proto::rpc::{NetStatus, Pdu, PduBody, SyntaxId, samr, srvsvc};
use holdfast_proto::types::{NodeId, Sid};
use holdfast_rpc::cluster_sessions;

use super::helpers::{expect_open, node, open_request, status_of};
use crate::wire_client::WireClient;

struct PipeClient {
    client: WireClient,
    file_id: FileId,
}

impl PipeClient {
    async fn bind(node: &Arc<Node>, name: &str, interface: SyntaxId) -> PipeClient {
        let mut client = WireClient::on_share(node, "IPC$").await;
        let file_id = expect_open(&mut client, open_request(name)).await;
        let mut pipe = PipeClient { client, file_id };
        let contexts = vec![PresentationContext {
            id: 0,
            interface,
            transfer_syntaxes: vec![SyntaxId::NDR32],
        }];
        let bind = Bind { max_xmit_frag: 4280, max_recv_frag: 4280, assoc_group: 0, contexts };
        pipe.exchange(PduBody::Bind(bind)).await;
        pipe
    }

    /// Returns the last number of the response, which is the status of a call.
    async fn exchange(&mut self, body: PduBody<'_>) -> u32 {
        let file_id = self.file_id;
        let data = Pdu::whole(1, body).encode().into();
        let write = WriteRequest { file_id, data, ..Default::default() };
        assert_eq!(status_of(&mut self.client, write).await, NtStatus::SUCCESS);
        let read = ReadRequest { file_id, length: 4280, ..Default::default() };
        let (_, Response::Read(read)) = self.client.call(read).await else { panic!("no packet") };
        assert!(!matches!(Pdu::decode(&read.data).unwrap().body, PduBody::Fault(_)));
        u32::from_le_bytes(*read.data.last_chunk().unwrap())
    }

    async fn call(&mut self, opnum: u16, stub: &[u8]) -> u32 {
        let request = Request { alloc_hint: 0, context_id: 0, opnum, object: None, stub };
        self.exchange(PduBody::Request(request)).await
    }
}

fn numbers(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

#[tokio::test]
async fn a_list_of_sessions_fails_rather_than_leaving_out_a_silent_node() {
    let (node, cluster) = node();
    let mut settings = node.cluster.state().user_by_name(USER).unwrap().settings.clone();
    settings.sid = Some(Sid::new(5, &[21, 1, 2, 3, 1000]));
    settings.groups = vec![Sid::administrators()];
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: true }));
    let mut pipe = PipeClient::bind(&node, "srvsvc", srvsvc::INTERFACE).await;
    let opnum = srvsvc::Opnum::NETR_SESSION_ENUM.0;
    let all_at_level_1 = numbers(&[0, 0, 0, 1, 1, 0, u32::MAX, 0]);
    assert_eq!(NetStatus(pipe.call(opnum, &all_at_level_1).await), NetStatus::SUCCESS);
    cluster.join(NodeId(2));
    assert_eq!(NetStatus(pipe.call(opnum, &all_at_level_1).await), NetStatus::TIMEOUT);
}

#[tokio::test]
async fn no_password_is_checked_unless_every_live_node_has_counted_the_attempt() {
    let (node, cluster) = node();
    let mut pipe = PipeClient::bind(&node, "samr", samr::INTERFACE).await;
    let length = USER.len() as u32;
    let mut stub = numbers(&[0, length * 0x0002_0002, 1, length, 0, length]);
    stub.extend(USER.encode_utf16().flat_map(u16::to_le_bytes));
    // Pointers that are not null, and a ciphertext without a meaning.
    stub.resize(stub.len() + 600, 1);
    let opnum = samr::Opnum::UNICODE_CHANGE_PASSWORD_USER2.0;
    assert_eq!(NtStatus(pipe.call(opnum, &stub).await), NtStatus::WRONG_PASSWORD);
    cluster.join(NodeId(2));
    assert_eq!(NtStatus(pipe.call(opnum, &stub).await), NtStatus::IO_TIMEOUT);
}

#[tokio::test]
async fn pages_for_other_nodes_have_each_session_once() {
    let (node, _cluster) = node();
    let mut clients = Vec::new();
    for _ in 0..10 {
        let client = WireClient::logged_on(&node).await;
        let session = node.sessions.get(client.session).unwrap();
        while session.insert_tree(TreeConnect::Ipc).is_ok() {}
        clients.push(client);
    }
    let mut listed = Vec::new();
    let mut next = Some(0);
    while let Some(start) = next {
        let page = cluster_sessions::local_page(&node, start);
        assert!(page.sessions.len() < clients.len());
        listed.extend(page.sessions.iter().map(|session| session.session));
        next = page.next;
    }
    assert_eq!(listed, clients.iter().map(|client| client.session.0).collect::<Vec<_>>());
}

#[tokio::test]
async fn sessions_report_their_age_and_idle_time() {
    let (node, _cluster) = node();
    let mut client = WireClient::logged_on(&node).await;
    testing::advance_clocks(Duration::from_secs(20));
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    testing::advance_clocks(Duration::from_secs(7));
    let page = cluster_sessions::local_page(&node, 0);
    let session = &page.sessions[0];
    assert_eq!((session.connected_seconds, session.idle_seconds), (27, 7));
    assert_eq!(session.trees[0].connected_seconds, 7);
}
