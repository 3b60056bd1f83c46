//! The deviations for Macs that depend on fields which histories lack (`docs/defects.md`). Each must apply to nothing else.

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::close::CloseFlags;
use holdfast_proto::msg::create::{AppleCapabilities, AppleQuery, AppleTopics};
use holdfast_proto::msg::{CloseRequest, CreateRequest};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileId, LeaseState, OplockLevel};

use super::client::{LogonRequest, RuleClient};
use super::{RuleResult, RuleRun, expect, requests};

const CASES: usize = 4;
/// Longer than a case, in milliseconds.
const HANDLE_TIMEOUT: u32 = 60_000;
/// Bytes that the first attempt of a compound has written.
const WRITTEN: usize = 100;

pub async fn check(run: &mut RuleRun) -> RuleResult {
    for _ in 0..CASES {
        check_close_by_old_file_id(run).await?;
        check_empty_lease(run).await?;
        check_write_without_data(run).await?;
    }
    Ok(())
}

/// Opens the root of the share with the context AAPL, as a Mac does after each logon.
pub async fn identify_as_mac(client: &RuleClient) -> RuleResult {
    let mut request = requests::open("", AccessMask::READ_ATTRIBUTES);
    request.contexts.apple = Some(AppleQuery {
        topics: AppleTopics::SERVER_CAPABILITIES,
        capabilities: AppleCapabilities::NONE,
    });
    client.open_briefly(request).await.map(drop)
}

async fn new_client(run: &mut RuleRun, is_mac: bool, is_available: bool) -> RuleResult<RuleClient> {
    let client = run.new_client(&RuleRun::share_name(is_available)).await?;
    if is_mac {
        identify_as_mac(&client).await?;
    }
    Ok(client)
}

/// The deviation `close-by-old-file-id`.
async fn check_close_by_old_file_id(run: &mut RuleRun) -> RuleResult {
    let has_read_control = run.percent(70);
    let asks_for_attributes = run.percent(30);
    run.begin_case(&("a CLOSE with an old FileId", has_read_control, asks_for_attributes));
    let first = new_client(run, true, true).await?;
    let mut request = requests::create(&run.new_name(), requests::READ_WRITE);
    if has_read_control {
        request.desired_access |= AccessMask::READ_CONTROL;
    }
    let create_guid = run.new_guid();
    request.contexts.durable_request_v2 =
        Some(requests::durable(create_guid, true, HANDLE_TIMEOUT));
    let old = first.open(request.clone()).await?.file_id;
    let previous_session = first.session.session;
    let logon = LogonRequest { node: run.any_node(), previous_session, ..first.logon.clone() };
    let mac = run.log_on(logon).await?;
    identify_as_mac(&mac).await?;
    request.create_disposition = CreateDisposition::OPEN;
    request.contexts.durable_request_v2 =
        Some(requests::durable(create_guid, false, HANDLE_TIMEOUT));
    let current = mac.open(request).await?.file_id;
    let flags = if asks_for_attributes { CloseFlags::POSTQUERY_ATTRIB } else { CloseFlags::NONE };
    mac.perform(CloseRequest { file_id: old, flags }).await?;
    // Each node counts its volatile ids by itself, so both FileIds can be equal.
    let stays_open = has_read_control && !asks_for_attributes && old != current;
    let refusal = mac.refusal(CloseRequest { file_id: current, flags }).await?;
    expect("the refusal of a second CLOSE", refusal, (!stays_open).then_some(NtStatus::FILE_CLOSED))
}

/// The deviation `empty-lease-unreported`.
async fn check_empty_lease(run: &mut RuleRun) -> RuleResult {
    let is_mac = run.percent(75);
    let is_available = run.percent(75);
    let state = run.pick(&[LeaseState::NONE, LeaseState::NONE, LeaseState::READ]);
    run.begin_case(&("a lease", state, is_mac, is_available));
    let client = new_client(run, is_mac, is_available).await?;
    let mut request = requests::create(&run.new_name(), requests::READ_WRITE);
    request.requested_oplock_level = OplockLevel::LEASE;
    request.contexts.lease = Some(requests::lease(run.new_guid(), state, true));
    let open = client.open_briefly(request).await?;
    let expected = if is_mac && is_available && state == LeaseState::NONE {
        (OplockLevel::NONE, None)
    } else {
        (OplockLevel::LEASE, Some(state))
    };
    let reported = (open.oplock_level, open.contexts.lease.map(|lease| lease.lease_state));
    expect("the oplock level and the lease", reported, expected)
}

/// The deviation `repeated-write-without-data`.
async fn check_write_without_data(run: &mut RuleRun) -> RuleResult {
    let is_mac = run.percent(75);
    let offset = run.pick(&[0, WRITTEN as u64, WRITTEN as u64]);
    run.begin_case(&("an empty WRITE in a compound", offset, is_mac));
    let is_available = run.percent(50);
    let client = new_client(run, is_mac, is_available).await?;
    let name = format!("{}:attribute", run.new_name());
    let compound = |offset, length| {
        let create = CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..requests::open(&name, requests::READ_WRITE)
        };
        let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
        [create.into(), requests::write(FileId::ANY, offset, length), close.into()]
    };
    client.perform_compound(&compound(0, WRITTEN)).await?;
    let status = client.compound_statuses(&compound(offset, 0)).await?[0];
    let size = client.open_briefly(requests::open(&name, AccessMask::READ_DATA)).await?.end_of_file;
    let expected = if is_mac && offset > 0 {
        (NtStatus::UNEXPECTED_IO_ERROR, WRITTEN as u64)
    } else {
        (NtStatus::SUCCESS, 0)
    };
    expect("the status of the CREATE, and the size", (status, size), expected)
}
