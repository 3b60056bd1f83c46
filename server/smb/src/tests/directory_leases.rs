//! Directory leases: a request that changes a listing is answered only after clients that cache the
//! listing were notified ([MS-FSA] 2.1.4.12, PARENT_OBJECT).

use std::time::Duration;

use holdfast_node::opens::end::end_open;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::{
    FileBasicInformation, FileDispositionInformation, FileEndOfFileInformation,
};
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, LeaseBreakNotification, OplockBreakAcknowledgment, OplockBreakResponse,
};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, FileId, Response, SetInfoRequest, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileAttributes, Guid,
    LeaseState, OplockLevel,
};
use tokio::time::timeout;

use crate::tests::helpers::{
    SHARE_ALL, client_with_guid, encoded, node, open_request, rename_request, set_info_request,
    wait_until,
};
use crate::wire_client::WireClient;

const DIRECTORY: Guid = Guid([1; 16]);
const FILE: Guid = Guid([2; 16]);

fn leased(name: &str, lease_key: Guid, parent: Option<Guid>) -> CreateRequest {
    let flags = if parent.is_some() { LeaseFlags::PARENT_LEASE_KEY_SET } else { LeaseFlags::NONE };
    let parent_lease_key = parent.unwrap_or_default();
    let lease = LeaseContext {
        lease_key,
        lease_state: LeaseState::RWH,
        flags,
        v2: Some(LeaseV2 { parent_lease_key, epoch: 0 }),
    };
    CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        desired_access: AccessMask::FILE_ALL,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..open_request(name)
    }
}

async fn open_leased(
    client: &mut WireClient,
    request: CreateRequest,
) -> (FileId, Option<LeaseState>) {
    let (header, response) = client.call(request).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    (created.file_id, created.contexts.lease.map(|lease| lease.lease_state))
}

/// Opens the directory with its lease, or once more if the lease was broken.
async fn lease_directory(client: &mut WireClient) {
    let create_options = CreateOptions::DIRECTORY_FILE;
    let request = CreateRequest { create_options, ..leased("d", DIRECTORY, None) };
    // The open has no DELETE access: otherwise a rename would have to break HANDLE first.
    let desired_access = AccessMask::FILE_GENERIC_READ;
    let (_, state) = open_leased(client, CreateRequest { desired_access, ..request }).await;
    assert_eq!(state, Some(LeaseState::RH));
}

/// Returns the notification that has arrived by now, and acknowledges it.
async fn acknowledge_break(client: &mut WireClient) -> LeaseBreakNotification {
    let arrived = timeout(Duration::from_millis(1), client.receive()).await;
    let (_, response) = arrived.expect("a break before the response").expect("a message");
    let Response::OplockBreak(OplockBreakResponse::LeaseNotification(notification)) = response
    else {
        panic!("{response:?}")
    };
    let acknowledgment = LeaseBreak { lease_key: notification.lease_key, ..Default::default() };
    let (header, _) = client.call(OplockBreakAcknowledgment::Lease(acknowledgment)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    notification
}

async fn expect_success(client: &mut WireClient, request: SetInfoRequest) {
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}

/// Makes every kind of change to a listing, one after the other, and calls `after` with each.
async fn change_all(
    changer: &mut WireClient,
    parent: Option<Guid>,
    mut after: impl AsyncFnMut(&str, &mut WireClient),
) {
    let (file_id, _) = open_leased(changer, leased(r"d\f", FILE, parent)).await;
    after("create", changer).await;
    let hidden = FileBasicInformation { attributes: FileAttributes::HIDDEN, ..Default::default() };
    expect_success(changer, set_info_request(file_id, Class::BASIC, encoded(&hidden))).await;
    after("attributes", changer).await;
    let longer = FileEndOfFileInformation { end_of_file: 10 };
    expect_success(changer, set_info_request(file_id, Class::END_OF_FILE, encoded(&longer))).await;
    after("size", changer).await;
    expect_success(changer, rename_request(file_id, r"d\g")).await;
    after("rename", changer).await;
    let write = WriteRequest { file_id, data: "data".into(), ..Default::default() };
    assert_eq!(changer.call(write).await.0.status, NtStatus::SUCCESS);
    let close = |file_id| CloseRequest { file_id, ..Default::default() };
    assert_eq!(changer.call(close(file_id)).await.0.status, NtStatus::SUCCESS);
    after("write and close", changer).await;
    let (file_id, _) = open_leased(changer, leased(r"d\g", FILE, parent)).await;
    let gone = FileDispositionInformation { delete_pending: true };
    expect_success(changer, set_info_request(file_id, Class::DISPOSITION, encoded(&gone))).await;
    assert_eq!(changer.call(close(file_id)).await.0.status, NtStatus::SUCCESS);
    after("delete", changer).await;
}

#[tokio::test]
async fn a_cached_listing_is_broken_before_a_change_is_answered() {
    let (node, _) = node();
    let mut holder = client_with_guid(&node, 1).await;
    let mut changer = client_with_guid(&node, 2).await;
    lease_directory(&mut holder).await;
    change_all(&mut changer, None, async |change: &str, _: &mut WireClient| {
        let notification = acknowledge_break(&mut holder).await;
        assert_eq!(
            (notification.lease_key, notification.new_lease_state),
            (DIRECTORY, LeaseState::NONE),
            "{change}"
        );
        lease_directory(&mut holder).await;
    })
    .await;
}

/// A client knows its own changes. It declares them as its own by the directory's lease key.
#[tokio::test]
async fn a_client_keeps_its_cached_listing_after_its_own_changes() {
    let (node, _) = node();
    let mut client = client_with_guid(&node, 1).await;
    lease_directory(&mut client).await;
    change_all(&mut client, Some(DIRECTORY), async |change: &str, client: &mut WireClient| {
        let notification = timeout(Duration::from_millis(1), client.receive()).await;
        assert!(notification.is_err(), "{change}: {notification:?}");
    })
    .await;
    // The lease key of another client does not count.
    let mut other = self::client_with_guid(&node, 2).await;
    open_leased(&mut other, leased(r"d\h", FILE, Some(DIRECTORY))).await;
    assert_eq!(acknowledge_break(&mut client).await.lease_key, DIRECTORY);
}

#[tokio::test]
async fn a_change_breaks_a_cached_listing_although_its_open_is_closed_meanwhile() {
    let (node, cluster) = node();
    let mut holder = client_with_guid(&node, 1).await;
    let mut changer = client_with_guid(&node, 2).await;
    lease_directory(&mut holder).await;
    let (file_id, _) = open_leased(&mut changer, leased(r"d\f", FILE, None)).await;
    acknowledge_break(&mut holder).await;
    lease_directory(&mut holder).await;
    let session = node.sessions.get(changer.session).expect("a session");
    let open = session.file_opens()[0].clone();
    let delayed_break = cluster.delay_next_submit();
    let force_close = async {
        let is_resized = || open.descriptor.changes().contains(CompletionFilter::SIZE);
        wait_until(|| is_resized() && !open.descriptor.is_listing_stale()).await;
        end_open(&node, Some(&session), open.open_ref).await;
        delayed_break.raise();
    };
    let longer = FileEndOfFileInformation { end_of_file: 10 };
    let resize = set_info_request(file_id, Class::END_OF_FILE, encoded(&longer));
    tokio::join!(expect_success(&mut changer, resize), force_close);
    assert_eq!(acknowledge_break(&mut holder).await.lease_key, DIRECTORY);
}
