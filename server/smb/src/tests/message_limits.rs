//! Limits for what a client can make the node store. No message may be longer than its opcode
//! needs, and a waiting request keeps only what it needs ([MS-SMB2] 3.3.5.2, 3.3.5.2.5).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::framing::{InboundProtection, InboundRequest};
use holdfast_node::limits;
use holdfast_proto::NtStatus;
use holdfast_proto::header::Header;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{EchoRequest, FileId, ReadRequest, Request, WriteRequest};
use holdfast_proto::opcode::Opcode;

use crate::dispatch::run_compound;
use crate::tests::helpers::{lock_request, node, open_file};
use crate::wire_client::WireClient;

/// Sends a request that is padded to a message of `length` bytes.
async fn send_long(client: &mut WireClient, request: impl Into<Request>, length: usize) {
    let request = request.into();
    let header = client.header(request.opcode());
    let mut message = request.to_message(&header).to_bytes().to_vec();
    message.resize(length, 0);
    client.sign(&mut message);
    client.send_raw(&message).await;
}

#[tokio::test]
async fn a_lock_request_above_the_limit_ends_the_connection() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let most = limits::MESSAGE_MAX_WITHOUT_DATA;
    send_long(&mut client, lock_request(file_id, LockFlags::EXCLUSIVE_LOCK), most).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::SUCCESS);
    send_long(&mut client, lock_request(file_id, LockFlags::UNLOCK), most + 1).await;
    assert!(client.receive().await.is_none());
}

#[tokio::test]
async fn a_write_above_the_negotiated_size_ends_the_connection() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let write = |file_id: FileId| WriteRequest { file_id, ..Default::default() };
    let file_id = open_file(&mut client, "f").await;
    send_long(&mut client, write(file_id), limits::MESSAGE_MAX).await;
    assert_eq!(client.receive().await.unwrap().0.status, NtStatus::SUCCESS);
    send_long(&mut client, write(file_id), limits::MESSAGE_MAX + 1).await;
    assert!(client.receive().await.is_none());
}

#[tokio::test]
async fn a_frame_above_the_limit_ends_the_connection() {
    let (node, _) = node();
    for logged_on in [false, true] {
        let mut client = match logged_on {
            false => WireClient::connect(&node),
            true => WireClient::logged_on(&node).await,
        };
        let limit = if logged_on { limits::FRAME_MAX } else { limits::FRAME_MAX_UNAUTHENTICATED };
        // The prefix is enough to close the connection.
        client.send_prefix(limit + 1).await;
        assert!(client.receive().await.is_none());
    }
}

#[tokio::test]
async fn a_compound_above_the_charge_limit_ends_the_connection() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let half = limits::CHARGES_IN_FLIGHT_MAX as u16 / 2;
    for (further, answered) in [(0, true), (1, false)] {
        while client.credits < client.next_id() + 2 * u64::from(half) + 1 {
            client.call(EchoRequest).await;
        }
        let read = ReadRequest { file_id, ..Default::default() };
        let members = [half, half + further].map(|charge| {
            let mut header = client.header(Opcode::READ);
            header.credit_charge = charge;
            client.skip_ids(charge - 1);
            (header, read.clone().into())
        });
        client.send(members.into()).await;
        assert_eq!(client.receive().await.is_some(), answered);
        if answered {
            client.receive().await.unwrap();
        }
    }
}

/// A message whose reference count shows whether any task keeps it.
struct TrackedMessage(Vec<u8>, #[expect(dead_code)] Arc<()>);

impl AsRef<[u8]> for TrackedMessage {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[tokio::test]
async fn a_waiting_lock_does_not_keep_its_message_in_memory() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let mut waiter = WireClient::on_share(&node, "data").await;
    let connection = node.connections().pop().expect("the newest is the waiter's");
    let held = open_file(&mut holder, "f").await;
    let contending = open_file(&mut waiter, "f").await;
    holder.call(lock_request(held, LockFlags::EXCLUSIVE_LOCK)).await;

    let header = waiter.header(Opcode::LOCK);
    let request = Request::from(lock_request(contending, LockFlags::EXCLUSIVE_LOCK));
    let mut message = request.to_message(&header).to_bytes().to_vec();
    waiter.sign(&mut message);
    let header = Header::decode(&message).unwrap();
    let kept = Arc::new(());
    let message = Bytes::from_owner(TrackedMessage(message, kept.clone()));
    let mut request = InboundRequest::new(header, message, InboundProtection::Clear);
    let pending = connection.register_request(&mut request).unwrap();
    let kind = holdfast_node::connection::FrameKind::Other;
    assert!(connection.intake.try_begin_frame(kind));
    tokio::spawn(run_compound(node.clone(), connection, vec![(request, pending)], kind));
    assert_eq!(waiter.receive().await.unwrap().0.status, NtStatus::PENDING);
    assert_eq!(Arc::strong_count(&kept), 1);

    holder.call(lock_request(held, LockFlags::UNLOCK)).await;
    assert_eq!(waiter.receive().await.unwrap().0.status, NtStatus::SUCCESS);
    assert_eq!(waiter.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
}
