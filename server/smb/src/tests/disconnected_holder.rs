//! Opens of a file whose persistent holder is away, and what the holder finds when it comes back.
//! The table has all rows that were seen with Windows (smb2.persistent-open-reconnect-contended).

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2, LeaseContext, LeaseFlags,
    LeaseV2,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, OplockBreakAcknowledgment, OplockBreakResponse,
};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, CreateResponse, EchoRequest, Response,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileId, Guid, LeaseState, OplockLevel, SessionId, ShareAccess,
};

use crate::tests::helpers::{
    SHARE_ALL, expect_created, final_response, lock_request, node, open_request,
};
use crate::wire_client::WireClient;

/// What another client does while the holder is away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ContendingOpen {
    /// Open the file for reading, which the holder shares.
    Read,
    /// Open the file for reading, which the holder does not share.
    ReadUnshared,
    /// Overwrite the file, which the holder shares.
    Overwrite,
}

const CONTENDING_OPENS: [ContendingOpen; 3] =
    [ContendingOpen::Read, ContendingOpen::ReadUnshared, ContendingOpen::Overwrite];

/// What the other client gets, and what the holder is left with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpectedResult {
    /// The CREATE fails at once with FILE_NOT_AVAILABLE.
    Refused,
    /// The CREATE succeeds at once.
    Granted(LeaseState),
    /// The CREATE is answered once the holder has given up a part of its lease.
    Waits(LeaseState, NtStatus),
}

use ExpectedResult::{Granted, Refused, Waits};

const NONE: LeaseState = LeaseState::NONE;
const R: LeaseState = LeaseState::READ;
const RH: LeaseState = LeaseState::RH;
const RW: LeaseState = LeaseState::RW;
const RWH: LeaseState = LeaseState::RWH;

const AFTER_BREAK: [ExpectedResult; 3] = [
    Waits(RH, NtStatus::SUCCESS),
    Waits(RW, NtStatus::SHARING_VIOLATION),
    Waits(NONE, NtStatus::SUCCESS),
];

/// The holder's lease, whether it has locked a range, and the outcome of each wish.
const TABLE: [(LeaseState, bool, [ExpectedResult; 3]); 10] = [
    (NONE, false, [Refused; 3]),
    (R, false, [Refused; 3]),
    (RW, false, [Refused; 3]),
    (RH, false, [Granted(RH), Waits(R, NtStatus::SHARING_VIOLATION), Granted(NONE)]),
    (RWH, false, AFTER_BREAK),
    (NONE, true, [Refused; 3]),
    (R, true, [Refused; 3]),
    (RW, true, [Refused; 3]),
    (RH, true, [Refused; 3]),
    (RWH, true, AFTER_BREAK),
];

fn leased(lease_key: Guid, lease_state: LeaseState) -> CreateRequest {
    let v2 = Some(LeaseV2::default());
    let lease = LeaseContext { lease_key, lease_state, flags: LeaseFlags::NONE, v2 };
    let contexts = CreateContexts { lease: Some(lease), ..CreateContexts::default() };
    CreateRequest { requested_oplock_level: OplockLevel::LEASE, contexts, ..open_request("") }
}

async fn client(node: &Arc<Node>, number: u8) -> WireClient {
    let mut client = WireClient::connect(node);
    client.client_guid = Guid([number; 16]);
    client.notifications = Some(Vec::new());
    client.negotiate().await;
    assert_eq!(client.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    client
}

fn lease_of(created: &CreateResponse) -> LeaseState {
    created.contexts.lease.map_or(NONE, |lease| lease.lease_state)
}

/// The change of the holder's lease, as a notification reports it.
async fn next_lease_break(holder: &mut WireClient) -> (LeaseState, LeaseState) {
    loop {
        if let Some(Response::OplockBreak(notification)) =
            holder.notifications.as_mut().and_then(Vec::pop)
        {
            let OplockBreakResponse::LeaseNotification(notification) = notification else {
                panic!("{notification:?}")
            };
            return (notification.current_lease_state, notification.new_lease_state);
        }
        // Notifications that arrive before this response are collected.
        assert_eq!(holder.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    }
}

const HOLDERS_KEY: Guid = Guid([0xA1; 16]);
const HOLDERS_CREATE: Guid = Guid([0xA2; 16]);

/// The CREATE of the client that will be away.
fn persistent_open(
    name: &str,
    lease: LeaseState,
    contending_open: ContendingOpen,
) -> CreateRequest {
    let mut request = match lease {
        NONE => open_request(name),
        lease => CreateRequest { name: name.to_owned(), ..leased(HOLDERS_KEY, lease) },
    };
    request.contexts.durable_request_v2 = Some(DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: HOLDERS_CREATE,
    });
    request.desired_access = AccessMask::FILE_ALL;
    request.create_disposition = CreateDisposition::OPEN_IF;
    request.share_access =
        ShareAccess(if contending_open == ContendingOpen::ReadUnshared { 0 } else { 7 });
    request
}

/// Opens the file as the holder, locks a range if `locked`, and waits until its session has ended.
async fn open_and_disconnect(node: &Arc<Node>, request: CreateRequest, locked: bool) -> FileId {
    let mut holder = client(node, 1).await;
    let file_id = expect_created(&mut holder, request).await.file_id;
    if locked {
        let exclusive =
            lock_request(file_id, LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY);
        assert_eq!(holder.call(exclusive).await.0.status, NtStatus::SUCCESS);
    }
    holder.disconnect().await;
    while !node.sessions.is_empty() {
        tokio::task::yield_now().await;
    }
    file_id
}

async fn check_case(
    node: &Arc<Node>,
    name: &str,
    held: (LeaseState, bool),
    contending_open: ContendingOpen,
    expected: ExpectedResult,
) {
    let (lease, locked) = held;
    let case = format!("{lease:?}, locked: {locked}, {contending_open:?}");
    let flags = DurableHandleFlags::PERSISTENT;
    let mut request = persistent_open(name, lease, contending_open);

    let file_id = open_and_disconnect(node, request.clone(), locked).await;

    let mut other = client(node, 2).await;
    let contending = CreateRequest {
        name: name.to_owned(),
        share_access: SHARE_ALL,
        create_disposition: match contending_open {
            ContendingOpen::Overwrite => CreateDisposition::OVERWRITE,
            ContendingOpen::Read | ContendingOpen::ReadUnshared => CreateDisposition::OPEN,
        },
        ..leased(Guid([0xB1; 16]), RWH)
    };
    let header = other.header(Opcode::CREATE);
    other.send(vec![(header, contending.into())]).await;
    let immediate = match expected {
        Refused | Granted(_) => Some(final_response(&mut other).await),
        Waits(..) => {
            while node.cluster.state().waits().count() == 0 {
                tokio::task::yield_now().await;
            }
            None
        }
    };

    let mut holder = client(node, 1).await;
    assert_eq!(holder.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    assert!(
        holder.notifications.as_ref().is_some_and(Vec::is_empty),
        "{case}: a break precedes the reclaim"
    );
    request.contexts.durable_request_v2 = None;
    request.contexts.durable_reconnect_v2 =
        Some(DurableHandleReconnectV2 { file_id, create_guid: HOLDERS_CREATE, flags });
    let back = expect_created(&mut holder, request).await;
    // The lock has cost the holder what other clients could have cached, too.
    let shared = lease == R || lease == RH;
    let found = if locked && shared { NONE } else { lease };
    assert_eq!(lease_of(&back), found, "{case}");
    let (remaining, status) = match expected {
        Refused => (found, NtStatus::FILE_NOT_AVAILABLE),
        Granted(remaining) => (remaining, NtStatus::SUCCESS),
        Waits(remaining, status) => (remaining, status),
    };
    if remaining != found {
        assert_eq!(next_lease_break(&mut holder).await, (found, remaining), "{case}");
        let kept = LeaseBreak { flags: 0, lease_key: HOLDERS_KEY, lease_state: remaining };
        let (header, _) = holder.call(OplockBreakAcknowledgment::Lease(kept)).await;
        assert_eq!(header.status, NtStatus::SUCCESS, "{case}");
    }

    let (header, response) = match immediate {
        Some(answer) => answer,
        None => final_response(&mut other).await,
    };
    assert_eq!(header.status, status, "{case}");
    if let Response::Create(created) = response {
        assert_eq!(lease_of(&created), if locked { NONE } else { RH }, "{case}");
    }
    let (header, _) =
        holder.call(CloseRequest { file_id: back.file_id, ..Default::default() }).await;
    assert_eq!(header.status, NtStatus::SUCCESS, "{case}");
    assert!(
        holder.notifications.is_some_and(|aside| remaining != found || aside.is_empty()),
        "{case}"
    );
    other.disconnect().await;
}

#[tokio::test]
async fn an_absent_holder_affects_requests_as_in_the_table() {
    let (node, _) = node();
    for (row, (lease, locked, expected)) in TABLE.into_iter().enumerate() {
        for (column, (contending_open, expected)) in
            CONTENDING_OPENS.into_iter().zip(expected).enumerate()
        {
            check_case(
                &node,
                &format!("{row}-{column}"),
                (lease, locked),
                contending_open,
                expected,
            )
            .await;
        }
    }
}

#[tokio::test]
async fn a_create_cannot_be_replayed_after_its_open_was_reconnected() {
    let (node, _) = node();
    let original = persistent_open("a", R, ContendingOpen::Read);
    let file_id = open_and_disconnect(&node, original.clone(), false).await;
    let mut holder = client(&node, 1).await;
    let mut reconnect = original.clone();
    reconnect.contexts.durable_request_v2 = None;
    reconnect.contexts.durable_reconnect_v2 = Some(DurableHandleReconnectV2 {
        file_id,
        create_guid: HOLDERS_CREATE,
        flags: DurableHandleFlags::PERSISTENT,
    });
    expect_created(&mut holder, reconnect).await;
    let mut header = holder.header(Opcode::CREATE);
    header.flags |= HeaderFlags::REPLAY_OPERATION;
    holder.send(vec![(header, original.into())]).await;
    assert_eq!(final_response(&mut holder).await.0.status, NtStatus::FILE_NOT_AVAILABLE);
}

#[tokio::test]
async fn a_lease_without_caching_keeps_the_epoch_of_its_request() {
    let (node, _) = node();
    let mut holder = client(&node, 1).await;
    let locked =
        expect_created(&mut holder, persistent_open("a", NONE, ContendingOpen::Read)).await;
    let lock =
        lock_request(locked.file_id, LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY);
    assert_eq!(holder.call(lock).await.0.status, NtStatus::SUCCESS);
    let request =
        CreateRequest { name: "a".to_owned(), share_access: SHARE_ALL, ..leased(HOLDERS_KEY, R) };
    let lease = expect_created(&mut holder, request).await.contexts.lease.unwrap();
    assert_eq!((lease.lease_state, lease.v2.unwrap().epoch), (NONE, 0));
}
