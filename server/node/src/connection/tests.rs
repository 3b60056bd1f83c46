//! Limits of a connection: bytes in its outbox, running requests, waiting requests, its share of an
//! overloaded node.

use std::time::Duration;

use futures::FutureExt;
use holdfast_auth::AuthAcceptor;
use holdfast_proto::crypto::SigningAlgorithm;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::types::Dialect;

use super::*;
use crate::framing::InboundProtection;

fn negotiated() -> ConnectionParameters {
    ConnectionParameters {
        dialect: Dialect::SMB_3_1_1,
        client_guid: ClientGuid::default(),
        signing: SigningAlgorithm::AesCmac,
        cipher: None,
        capabilities: GlobalCapabilities::NONE,
        leasing: true,
        persistent_handles: true,
        offers_posix_extensions: false,
    }
}

fn accepted(load: &Arc<NodeLoad>) -> Connection {
    Connection::new(ConnectionId(1), "test".to_owned(), None, Arc::clone(load))
}

/// A connection whose client has all the credits that it can get.
fn logged_on(load: &Arc<NodeLoad>) -> Connection {
    let connection = accepted(load);
    connection.core(|core| {
        core.set_negotiated(negotiated(), None, &[]);
        core.set_authenticated();
    });
    while connection.grant_credits(64) > 0 {}
    connection
}

/// A request that a connection has begun.
type StartedRequest = (Header, Arc<PendingRequest>);

/// Begins a READ of 1 MiB, the client's request with this number.
fn begin_read(connection: &Connection, number: u64) -> StartedRequest {
    let header = Header { credit_charge: 16, ..Header::request(Opcode::READ, number * 16) };
    let mut request = InboundRequest::new(header, Bytes::new(), InboundProtection::Clear);
    (header, connection.register_request(&mut request).unwrap())
}

fn has_room(connection: &Connection) -> bool {
    connection.wait_for_capacity().now_or_never().is_some()
}

/// Two connections that together overload their node, with their requests.
fn overload(load: &Arc<NodeLoad>) -> [(Connection, Vec<StartedRequest>); 2] {
    [(); 2].map(|()| {
        let connection = logged_on(load);
        let reads = u64::from(limits::NODE_CHARGES_MAX / 32);
        let reads = (0..reads).map(|number| begin_read(&connection, number)).collect();
        (connection, reads)
    })
}

fn frame(bytes: usize) -> OutboundFrame {
    let pieces = vec![Bytes::from(vec![0; bytes])];
    OutboundFrame { pieces, ..OutboundFrame::default() }
}

#[tokio::test]
async fn a_client_that_does_not_read_loses_its_connection() {
    let connection = accepted(&Arc::default());
    let mut queued = 0;
    while connection.enqueue(frame(limits::FRAME_MAX)).is_ok() {
        queued += limits::FRAME_MAX;
        assert!(queued <= limits::OUTBOX_MAX);
    }
    assert!(connection.is_closed());
    assert_eq!(connection.enqueue(frame(1)), Err(ConnectionGone));
    assert!(connection.next_frames().await.is_none());
}

#[tokio::test]
async fn the_writer_gets_the_waiting_frames_together_up_to_a_limit() {
    let connection = accepted(&Arc::default());
    let small = std::iter::repeat_n(10, FRAMES_PER_WRITE_MAX + 1);
    for bytes in small.chain([BYTES_PER_WRITE_MAX, 10]) {
        connection.enqueue(frame(bytes)).unwrap();
    }
    for expected in [FRAMES_PER_WRITE_MAX, 1, 1, 1] {
        assert_eq!(connection.next_frames().await.unwrap().len(), expected);
    }
}

#[tokio::test]
async fn reading_pauses_while_the_outbox_is_full() {
    let connection = accepted(&Arc::default());
    connection.wait_for_capacity().await;
    connection.enqueue(frame(limits::OUTBOX_PAUSE + 1)).unwrap();
    let waited = tokio::time::timeout(Duration::from_millis(10), connection.wait_for_capacity());
    assert!(waited.await.is_err());
    let written = connection.next_frames().await.unwrap();
    connection.record_written(written[0].len());
    connection.wait_for_capacity().await;
}

#[test]
fn requests_with_interim_responses_are_limited_by_their_charges() {
    let connection = accepted(&Arc::default());
    let header = Header::request(Opcode::WRITE, 0);
    let large = PendingRequest::new(128);
    connection.requests.lock().sync_charges = 9 * 128;
    connection.requests.lock().set_load_charges(9 * 128, &connection.load);
    let mut waiting = 0;
    while connection.try_mark_async(&header, &large) {
        waiting += 128;
    }
    assert_eq!(waiting, limits::ASYNC_CHARGES_MAX);
    assert_eq!(connection.requests.lock().sync_charges, 128, "it runs on as it did");
    connection.finish_request(&header, &large, true);
    assert!(connection.try_mark_async(&header, &large));
}

#[tokio::test]
async fn reading_is_limited_by_the_size_of_running_requests() {
    let connection = logged_on(&Arc::default());
    let mut running = Vec::new();
    // Each has CreditCharge 1 and eight times the bytes that it pays for.
    for id in 0..u64::from(limits::CHARGES_IN_FLIGHT_MAX / 8) {
        connection.wait_for_capacity().await;
        let header = Header::request(Opcode::WRITE, id);
        let message = Bytes::from(vec![0; 8 * limits::CREDIT_UNIT as usize]);
        let mut request = InboundRequest::new(header, message, InboundProtection::Clear);
        running.push((connection.register_request(&mut request).unwrap(), request));
    }
    let waited = tokio::time::timeout(Duration::from_millis(10), connection.wait_for_capacity());
    assert!(waited.await.is_err());
    let (pending, request) = running.pop().unwrap();
    connection.finish_request(&request.header, &pending, false);
    connection.wait_for_capacity().await;
}

#[test]
fn unfinished_authentications_are_limited_and_expire() {
    let connection = accepted(&Arc::default());
    for id in 0..limits::PENDING_AUTHS_PER_CONNECTION_MAX as u64 {
        assert!(!connection.has_reached_session_limit());
        let last_token_at = Duration::from_secs(id);
        let auth =
            PendingAuth { acceptor: AuthAcceptor::default(), is_binding: false, last_token_at };
        connection.store_pending_auth(SessionId(id), auth);
    }
    assert!(connection.has_reached_session_limit());
    connection.expire_pending_auths(limits::LOGON_TIME_MAX - Duration::from_secs(1));
    assert!(connection.has_reached_session_limit());
    connection.expire_pending_auths(limits::LOGON_TIME_MAX);
    assert!(!connection.has_reached_session_limit());
    assert!(connection.take_pending_auth(SessionId(0)).is_none());
    assert!(connection.take_pending_auth(SessionId(1)).is_some());
}

#[tokio::test]
async fn a_notification_on_a_closed_connection_is_not_sent() {
    let connection = accepted(&Arc::default());
    let sending = connection.send_unsolicited(Bytes::from_static(b"break"));
    let closing = async { connection.close("test") };
    let (sent, ()) = tokio::join!(sending, closing);
    assert_eq!(sent, Err(ConnectionGone));
    assert_eq!(connection.send_unsolicited(Bytes::new()).await, Err(ConnectionGone));
}

#[test]
fn an_overloaded_node_reads_no_more_than_its_share_from_each_connection() {
    let load = Arc::default();
    let third = logged_on(&load);
    let modest = logged_on(&load);
    let others = overload(&load);
    let mut reads = 0;
    while has_room(&third) {
        begin_read(&third, reads);
        reads += 1;
    }
    assert_eq!(reads, u64::from(limits::NODE_CHARGES_MAX.div_ceil(3 * 16)));
    assert!(has_room(&modest));
    drop(others);
    assert!(has_room(&third), "the node is not overloaded any more");
}

#[test]
fn an_overloaded_node_withholds_credits_down_to_the_share_of_a_client() {
    let load = Arc::default();
    let client = logged_on(&load);
    let others = overload(&load);
    let mut credits = u32::from(limits::CREDITS_MAX);
    for number in 0..1000 {
        let (header, pending) = begin_read(&client, number);
        client.finish_request(&header, &pending, false);
        credits = credits - 16 + u32::from(client.grant_credits(64));
    }
    assert_eq!(credits, limits::NODE_CHARGES_MAX / 2);
    assert_eq!(client.grant_credits(64), 0);
    drop(others);
    assert_eq!(client.grant_credits(64), 64);
}

#[test]
fn slow_requests_count_as_load_but_those_that_wait_for_other_clients_do_not() {
    let load = Arc::default();
    let [(connection, reads), _other] = overload(&load);
    let [(slow, is_slow), (waiting, is_waiting)] = [&reads[0], &reads[1]];
    assert!(connection.try_mark_async(slow, is_slow) && load.fair_share().is_some());
    is_waiting.announce_wait();
    assert!(connection.try_mark_async(waiting, is_waiting) && load.fair_share().is_none());
    begin_read(&connection, reads.len() as u64);
    connection.finish_request(waiting, is_waiting, true);
    assert!(load.fair_share().is_some());
    connection.finish_request(slow, is_slow, true);
    assert!(load.fair_share().is_none());
}
