//! Lease and oplock breaks ([MS-SMB2] 3.3.4.6, 3.3.4.7): their content, the connection on which
//! they are sent, and the responses to their acknowledgements (3.3.5.22).

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_cluster::state::limits::FILE_WAITS;
use holdfast_cluster::state::{FileState, LeaseId};
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags, UNSOLICITED};
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2, LeaseContext, LeaseFlags,
    LeaseV2,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, LeaseBreakFlags, LeaseBreakNotification, OplockBreak, OplockBreakAcknowledgment,
    OplockBreakResponse,
};
use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, EchoRequest, FileId, ReadRequest, Response,
    WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    CreateOptions, Dialect, Guid, LeaseState, OplockLevel, SessionId, ShareAccess,
};

use super::security_descriptors::{descriptor_with, set_security_request};
use crate::tests::duties::begin_rename;
use crate::tests::helpers::{
    client_with_guid, expect_created, final_response, lock_request, node, read, shared_request,
    status_of, write,
};
use crate::wire_client::WireClient;

/// Opens or creates a file that all others may open, too.
fn shared(name: &str, requested_oplock_level: OplockLevel) -> CreateRequest {
    CreateRequest { requested_oplock_level, ..shared_request(name) }
}

pub(super) fn leased(name: &str, lease_state: LeaseState, v2: bool) -> CreateRequest {
    let lease = LeaseContext {
        lease_key: Guid([7; 16]),
        lease_state,
        flags: LeaseFlags::NONE,
        v2: v2.then(LeaseV2::default),
    };
    let contexts = CreateContexts { lease: Some(lease), ..CreateContexts::default() };
    CreateRequest { contexts, ..shared(name, OplockLevel::LEASE) }
}

/// Sends a CREATE that will have to wait.
async fn contend(client: &mut WireClient, request: CreateRequest) {
    let header = client.header(Opcode::CREATE);
    client.send(vec![(header, request.into())]).await;
}

/// Receives the next message, which has to be a notification.
async fn next_notification(client: &mut WireClient) -> (Header, OplockBreakResponse) {
    let (header, response) = client.receive().await.expect("a notification");
    assert_eq!((header.command, header.message_id), (Opcode::OPLOCK_BREAK, UNSOLICITED));
    assert_eq!(header.tree_id(), Some(0));
    let Response::OplockBreak(lease_break) = response else { panic!("{response:?}") };
    (header, lease_break)
}

/// The holder of a lease and a writer. The holder has received a break, which the log cannot record without a leader.
async fn with_unrecorded_break(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
    state: LeaseState,
) -> (WireClient, WireClient) {
    let mut holder = WireClient::on_share(node, "data").await;
    expect_created(&mut holder, leased("f", state, true)).await;
    let writer = cause_unrecorded_break(node, cluster, &mut holder).await;
    (holder, writer)
}

/// Returns the writer.
async fn cause_unrecorded_break(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
    holder: &mut WireClient,
) -> WireClient {
    let mut writer = client_with_guid(node, 0xC2).await;
    expect_created(&mut writer, shared("f", OplockLevel::NONE)).await;
    let open = node.sessions.get(writer.session).unwrap().file_opens()[0].open_ref;
    cluster.set_leaderless(true);
    cluster.apply(Command::BreakForIo { open });
    next_notification(holder).await;
    writer
}

/// Leaves a persistent open with a lease disconnected. Returns a new session of its client, and the request that reclaims it.
async fn with_disconnected_open(
    node: &Arc<Node>,
    state: LeaseState,
) -> (WireClient, CreateRequest) {
    let mut first = WireClient::on_share(node, "data").await;
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let mut request = leased("f", state, true);
    request.contexts.durable_request_v2 =
        Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid });
    let file_id = expect_created(&mut first, request).await.file_id;
    let second = WireClient::on_share(node, "data").await;
    first.disconnect().await;
    while node.cluster.state().opens().any(|(_, open)| open.bound_to().is_some()) {
        tokio::task::yield_now().await;
    }
    let mut reconnect = leased("f", state, true);
    reconnect.contexts.durable_reconnect_v2 =
        Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
    (second, reconnect)
}

async fn assert_break_is_not_repeated(node: &Arc<Node>, holder: &mut WireClient) {
    holdfast_node::tasks::effects::start_due(node);
    let repeated = tokio::time::timeout(Duration::from_millis(200), holder.receive()).await;
    assert!(repeated.is_err(), "{repeated:?}");
}

/// [MS-FSA] 2.1.5.4.
#[tokio::test]
async fn a_write_of_no_bytes_breaks_no_lease() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    expect_created(&mut holder, leased("f", LeaseState::RH, true)).await;
    let mut writer = client_with_guid(&node, 0xC2).await;
    let file_id = expect_created(&mut writer, shared("f", OplockLevel::NONE)).await.file_id;
    for offset in [0, 100, u64::MAX] {
        assert_eq!(write(&mut writer, file_id, offset, b"").await, NtStatus::SUCCESS);
    }
    // A notification would have been sent before the response to the WRITE, and so would precede this one.
    let echo = holder.header(Opcode::ECHO);
    holder.send(vec![(echo, EchoRequest.into())]).await;
    assert_eq!(holder.receive().await.unwrap().0.command, Opcode::ECHO);
    assert_eq!(write(&mut writer, file_id, 0, b"x").await, NtStatus::SUCCESS);
    next_notification(&mut holder).await;
}

#[tokio::test]
async fn a_break_whose_record_is_late_is_not_sent_again_when_effects_are_repeated() {
    let (node, cluster) = node();
    let (mut holder, _writer) = with_unrecorded_break(&node, &cluster, LeaseState::RH).await;
    assert_break_is_not_repeated(&node, &mut holder).await;
}

#[tokio::test]
async fn a_break_that_begins_after_a_reclaim_is_not_repeated() {
    for state in [LeaseState::READ, LeaseState::RH] {
        let (node, cluster) = node();
        let (mut holder, reconnect) = with_disconnected_open(&node, state).await;
        expect_created(&mut holder, reconnect).await;
        let _writer = cause_unrecorded_break(&node, &cluster, &mut holder).await;
        assert_break_is_not_repeated(&node, &mut holder).await;
    }
}

#[tokio::test]
async fn a_lease_is_upgraded_after_its_break_although_the_record_of_that_is_late() {
    let (node, cluster) = node();
    let (mut holder, _writer) = with_unrecorded_break(&node, &cluster, LeaseState::READ).await;
    cluster.set_leaderless(false);
    let upgraded = expect_created(&mut holder, leased("f", LeaseState::RH, true)).await;
    assert_eq!(upgraded.contexts.lease.expect("a lease").lease_state, LeaseState::RH);
}

/// The log has room for a limited number of requests that wait for one file. Further requests wait
/// for that room.
#[tokio::test]
async fn many_requests_can_wait_for_the_same_file() {
    const MANY: usize = FILE_WAITS + 20;
    let (node, cluster) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let file_id = expect_created(&mut holder, shared("f", OplockLevel::BATCH)).await.file_id;
    let mut others = client_with_guid(&node, 0xC2).await;
    while others.credits < others.next_id() + MANY as u64 {
        others.call(EchoRequest).await;
    }
    for _ in 0..MANY {
        contend(&mut others, shared("f", OplockLevel::NONE)).await;
    }
    next_notification(&mut holder).await;
    let file = node.sessions.get(holder.session).unwrap().file_opens()[0].file;
    while !cluster.state().file(file).is_some_and(FileState::has_max_waiters) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    holder.call(CloseRequest { file_id, ..CloseRequest::default() }).await;
    for _ in 0..MANY {
        assert_eq!(final_response(&mut others).await.0.status, NtStatus::SUCCESS);
    }
}

/// While a directory is being renamed, every CREATE below it waits. Here, too, the log has room for
/// a limited number.
#[tokio::test]
async fn many_requests_can_wait_for_the_rename_of_a_directory() {
    const MANY: usize = FILE_WAITS + 20;
    let (node, cluster) = node();
    let mut renaming = WireClient::on_share(&node, "data").await;
    let create_options = CreateOptions::DIRECTORY_FILE;
    expect_created(
        &mut renaming,
        CreateRequest { create_options, ..shared("d", OplockLevel::NONE) },
    )
    .await;
    let local = node.sessions.get(renaming.session).unwrap().file_opens().pop().unwrap();
    let duty = begin_rename(&cluster, local.open_ref, "e");
    let mut others = client_with_guid(&node, 0xC2).await;
    while others.credits < others.next_id() + MANY as u64 {
        others.call(EchoRequest).await;
    }
    for number in 0..MANY {
        contend(&mut others, shared(&format!(r"d\{number}"), OplockLevel::NONE)).await;
    }
    for _ in 0..MANY {
        let (header, _) = others.receive().await.expect("an interim response");
        assert_eq!(header.status, NtStatus::PENDING);
    }
    cluster.apply(Command::EndDuty { duty, done: false });
    for _ in 0..MANY {
        assert_eq!(final_response(&mut others).await.0.status, NtStatus::SUCCESS);
    }
}

/// On this share the break is encrypted, although it answers no request.
#[tokio::test]
async fn an_oplock_break_reaches_a_client_that_encrypts() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "vault").await;
    holder.encrypt = true;
    let file_id = expect_created(&mut holder, shared("f", OplockLevel::BATCH)).await.file_id;
    let mut contender = client_with_guid(&node, 0xC2).await;
    contend(&mut contender, shared("f", OplockLevel::NONE)).await;
    let (header, notification) = next_notification(&mut holder).await;
    assert_eq!(header.session_id, holder.session);
    let lower = OplockBreak { oplock_level: OplockLevel::LEVEL_II, file_id };
    assert_eq!(notification, OplockBreakResponse::Oplock(lower));
    let (header, _) = holder.call(OplockBreakAcknowledgment::Oplock(lower)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    assert_eq!(final_response(&mut contender).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn an_oplock_break_names_its_open_and_uses_a_live_connection() {
    let (node, _) = node();
    for dialect in [Dialect::SMB_2_1, Dialect::SMB_3_0, Dialect::SMB_3_1_1] {
        let mut holder = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(holder.tree_connect("data").await, NtStatus::SUCCESS);
        let file_id = expect_created(&mut holder, shared("f", OplockLevel::BATCH)).await.file_id;
        if dialect > Dialect::SMB_2_1 {
            let mut second = WireClient::connect(&node);
            second.dialects = vec![dialect];
            second.client_guid = holder.client_guid;
            second.negotiate().await;
            assert_eq!(second.bind(&holder, USER, PASSWORD).await, NtStatus::SUCCESS);
            holder.disconnect().await;
            holder = second;
        }
        let mut contender = client_with_guid(&node, 0xC2).await;
        contend(&mut contender, shared("f", OplockLevel::NONE)).await;
        let (header, notification) = next_notification(&mut holder).await;
        assert_eq!(header.session_id, holder.session);
        let lower = OplockBreak { oplock_level: OplockLevel::LEVEL_II, file_id };
        assert_eq!(notification, OplockBreakResponse::Oplock(lower));
        let other = FileId { persistent: file_id.persistent + 1, ..file_id };
        for named in [other, FileId::ANY] {
            let wrong = OplockBreak { file_id: named, ..lower };
            let (header, _) = holder.call(OplockBreakAcknowledgment::Oplock(wrong)).await;
            assert_eq!(header.status, NtStatus::FILE_CLOSED);
        }
        let (_, response) = holder.call(OplockBreakAcknowledgment::Oplock(lower)).await;
        assert_eq!(response, Response::OplockBreak(OplockBreakResponse::Oplock(lower)));
        assert_eq!(final_response(&mut contender).await.0.status, NtStatus::SUCCESS);
        holder.disconnect().await;
        contender.disconnect().await;
    }
}

#[tokio::test]
async fn a_lease_break_has_the_new_state_and_the_acknowledgement_flag() {
    let (node, _) = node();
    for v2 in [true, false] {
        let mut holder = WireClient::on_share(&node, "data").await;
        let created = expect_created(&mut holder, leased("f", LeaseState::RWH, v2)).await;
        let granted = created.contexts.lease.expect("a lease");
        assert_eq!(granted.v2.is_some(), v2);
        let epoch = granted.v2.map_or(0, |v2| v2.epoch);
        let mut contender = client_with_guid(&node, 0xC2).await;
        contend(&mut contender, shared("f", OplockLevel::NONE)).await;
        let (header, notification) = next_notification(&mut holder).await;
        assert_eq!(header.session_id, SessionId(0));
        let expected = LeaseBreakNotification {
            new_epoch: if v2 { epoch + 1 } else { 0 },
            flags: LeaseBreakFlags::ACK_REQUIRED,
            lease_key: granted.lease_key,
            current_lease_state: LeaseState::RWH,
            new_lease_state: LeaseState::RH,
            ..Default::default()
        };
        assert_eq!(notification, OplockBreakResponse::LeaseNotification(expected));
        let answer = |lease_state| {
            let lease = LeaseBreak { flags: 0, lease_key: granted.lease_key, lease_state };
            (OplockBreakAcknowledgment::Lease(lease), OplockBreakResponse::Lease(lease))
        };
        let too_much = holder.call(answer(LeaseState::RWH).0).await.0.status;
        assert_eq!(too_much, NtStatus::REQUEST_NOT_ACCEPTED);
        let (kept, confirmed) = answer(LeaseState::READ);
        assert_eq!(holder.call(kept).await.1, Response::OplockBreak(confirmed));
        assert_eq!(holder.call(kept).await.0.status, NtStatus::UNSUCCESSFUL);
        let (_, response) = final_response(&mut contender).await;
        let Response::Create(other) = response else { panic!("{response:?}") };

        // A lease with READ alone is broken without an acknowledgement.
        let write = WriteRequest { file_id: other.file_id, data: "x".into(), ..Default::default() };
        assert_eq!(contender.call(write).await.0.status, NtStatus::SUCCESS);
        let (_, notification) = next_notification(&mut holder).await;
        let expected = LeaseBreakNotification {
            new_epoch: if v2 { epoch + 2 } else { 0 },
            flags: LeaseBreakFlags::NONE,
            current_lease_state: LeaseState::READ,
            new_lease_state: LeaseState::NONE,
            ..expected
        };
        assert_eq!(notification, OplockBreakResponse::LeaseNotification(expected));
        holder.disconnect().await;
        contender.disconnect().await;
    }
}

/// [MS-FSA] 2.1.5.17.
#[tokio::test]
async fn a_change_of_permissions_waits_for_the_break_of_cached_handles() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    expect_created(&mut holder, leased("f", LeaseState::RH, true)).await;
    let mut owner = client_with_guid(&node, 0xC2).await;
    let file_id = expect_created(&mut owner, shared("f", OplockLevel::NONE)).await.file_id;
    let nobody = descriptor_with(Vec::new());
    let header = owner.header(Opcode::SET_INFO);
    let request = set_security_request(file_id, SecurityInformation::DACL, &nobody);
    owner.send(vec![(header, request.into())]).await;

    let (_, notification) = next_notification(&mut holder).await;
    let OplockBreakResponse::LeaseNotification(lease) = notification else { panic!("no lease") };
    assert_eq!(lease.new_lease_state, LeaseState::READ);
    // Until the acknowledgement, the old permissions hold.
    expect_created(&mut holder, shared("f", OplockLevel::NONE)).await;
    let kept = LeaseBreak { flags: 0, lease_key: lease.lease_key, lease_state: LeaseState::READ };
    holder.call(OplockBreakAcknowledgment::Lease(kept)).await;
    assert_eq!(final_response(&mut owner).await.0.status, NtStatus::SUCCESS);
    assert_eq!(holder.call(shared("f", OplockLevel::NONE)).await.0.status, NtStatus::ACCESS_DENIED);
}

#[tokio::test]
async fn an_append_that_waits_for_a_break_ignores_locks_at_the_former_end() {
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let held = expect_created(&mut holder, leased("f", LeaseState::RH, true)).await.file_id;
    let mut contender = client_with_guid(&node, 0xC3).await;
    let share_access = ShareAccess::NONE;
    contend(&mut contender, CreateRequest { share_access, ..shared("f", OplockLevel::NONE) }).await;
    let (_, notification) = next_notification(&mut holder).await;
    let OplockBreakResponse::LeaseNotification(lease) = notification else { panic!("no lease") };

    let mut appender = client_with_guid(&node, 0xC2).await;
    let file_id = expect_created(&mut appender, shared("f", OplockLevel::NONE)).await.file_id;
    let append = WriteRequest { file_id, offset: u64::MAX, data: "!".into(), ..Default::default() };
    let header = appender.header(Opcode::WRITE);
    appender.send(vec![(header, append.into())]).await;
    assert_eq!(appender.receive().await.expect("an interim response").0.status, NtStatus::PENDING);
    assert_eq!(write(&mut holder, held, 0, b"0123456789").await, NtStatus::SUCCESS);
    let lock = lock_request(held, LockFlags::EXCLUSIVE_LOCK);
    assert_eq!(status_of(&mut holder, lock).await, NtStatus::SUCCESS);
    let none = LeaseBreak { flags: 0, lease_key: lease.lease_key, lease_state: LeaseState::NONE };
    holder.call(OplockBreakAcknowledgment::Lease(none)).await;
    assert_eq!(final_response(&mut appender).await.0.status, NtStatus::SUCCESS);
    assert_eq!(read(&mut holder, held).await, "0123456789!");
}

#[tokio::test]
async fn a_lease_break_comes_on_any_connection_of_its_client() {
    let (node, _) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let mut request = leased("f", LeaseState::RWH, true);
    request.contexts.durable_request_v2 = Some(DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: Guid([9; 16]),
    });
    expect_created(&mut first, request).await;
    // Another session of the client, which does not have the file open.
    let mut second = WireClient::logged_on(&node).await;
    first.disconnect().await;
    let mut contender = client_with_guid(&node, 0xC2).await;
    contend(&mut contender, shared("f", OplockLevel::NONE)).await;
    let (_, notification) = next_notification(&mut second).await;
    let OplockBreakResponse::LeaseNotification(lease_break) = notification else {
        panic!("{notification:?}")
    };
    assert_eq!(
        (lease_break.lease_key, lease_break.new_lease_state),
        (Guid([7; 16]), LeaseState::RH)
    );
}

#[tokio::test]
async fn a_break_follows_a_reconnect_although_an_earlier_copy_is_recorded_late() {
    let (node, cluster) = node();
    let (mut second, reconnect) = with_disconnected_open(&node, LeaseState::RWH).await;
    let mut contender = client_with_guid(&node, 0xC2).await;
    contend(&mut contender, shared("f", OplockLevel::NONE)).await;
    let (_, earlier) = next_notification(&mut second).await;

    let client_guid = second.client_guid;
    let key = Guid([7; 16]).into();
    node.break_sender.wait_until_sent(&node, client_guid, key, 2).await;

    // The record of the earlier copy follows the reconnect in the log, and precedes its response.
    let outcome = cluster.delay_next_outcome();
    let header = second.header(Opcode::CREATE);
    second.send(vec![(header, reconnect.into())]).await;
    while cluster.state().opens().all(|(_, open)| open.bound_to().is_none()) {
        tokio::task::yield_now().await;
    }
    let incarnation = cluster.incarnation();
    let instance = cluster.state().lease(LeaseId { client_guid, key }).expect("a lease").1.instance;
    cluster.apply(Command::BreakSent { incarnation, client_guid, key, instance, epoch: 2 });
    outcome.raise();
    assert_eq!(final_response(&mut second).await.0.command, Opcode::CREATE);
    let again = tokio::time::timeout(Duration::from_secs(5), next_notification(&mut second)).await;
    assert_eq!(again.expect("the break is sent again").1, earlier);
}

/// Makes the client's socket take nothing more: asks for much data, and does not receive it.
async fn fill_socket(client: &mut WireClient) {
    const READS: u64 = 200;
    const LENGTH: u32 = 64 << 10;
    let file_id = expect_created(client, shared("large", OplockLevel::NONE)).await.file_id;
    let data = vec![0; LENGTH as usize].into();
    client.call(WriteRequest { file_id, data, ..Default::default() }).await;
    while client.credits < client.next_id() + READS {
        client.call(EchoRequest).await;
    }
    for _ in 0..READS {
        let read = ReadRequest { file_id, length: LENGTH, ..Default::default() };
        let header = client.header(Opcode::READ);
        client.send(vec![(header, read.into())]).await;
    }
}

#[tokio::test]
async fn a_replayed_create_waits_until_the_lease_on_its_directory_is_broken() {
    const SILENCE: Duration = Duration::from_millis(300);
    let (node, _) = node();
    let mut holder = WireClient::on_share(&node, "data").await;
    let create_options = CreateOptions::DIRECTORY_FILE;
    expect_created(
        &mut holder,
        CreateRequest { create_options, ..leased("d", LeaseState::READ, true) },
    )
    .await;
    fill_socket(&mut holder).await;
    let mut creator = client_with_guid(&node, 0xC2).await;
    let mut create = shared(r"d\f", OplockLevel::NONE);
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    create.contexts.durable_request_v2 =
        Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid });
    for flags in [HeaderFlags::NONE, HeaderFlags::REPLAY_OPERATION] {
        let mut header = creator.header(Opcode::CREATE);
        header.flags |= flags;
        creator.send(vec![(header, create.clone().into())]).await;
        let early = tokio::time::timeout(SILENCE, final_response(&mut creator)).await;
        assert!(early.is_err(), "{flags:?} is answered before the break is sent: {early:?}");
    }
    while holder.receive().await.expect("a message").0.command != Opcode::OPLOCK_BREAK {}
    for _ in 0..2 {
        assert_eq!(final_response(&mut creator).await.0.status, NtStatus::SUCCESS);
    }
}
