//! One call to the storage fails or is very slow, at a random point of a request.
//!
//! A request that fails leaves nothing behind that keeps others out. A slow call only makes requests wait.

use std::time::Duration;

use futures::future::join;
use holdfast_cluster::handle::Cluster;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CloseRequest, CreateRequest};
use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, OplockLevel, ShareAccess};
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use holdfast_vfs::{FileKind, VfsError};
use tokio::time::sleep;

use super::client::{LogonRequest, RuleClient, SETTLE_TIME};
use super::file_work::{FileWork, sibling_of};
use super::{RuleResult, RuleRun, expect, expect_one_of, requests};
use crate::world::call_faults::CallFault;

const FAILURE_CASES: usize = 30;
/// About as many as one piece of work makes.
const CALLS_MAX: usize = 7;
/// Longer than a submit or a recall may go without a reply.
const SLOW_CALL: Duration = Duration::from_secs(12);
/// The wait for a response that the slow call delays.
const SLOW_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const ERRORS: [(VfsError, NtStatus); 3] = [
    (VfsError::NoSpace, NtStatus::DISK_FULL),
    (VfsError::AccessDenied, NtStatus::ACCESS_DENIED),
    (VfsError::TooManyOpenFiles, NtStatus::INSUFFICIENT_RESOURCES),
];

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let share = RuleRun::share_name(run.percent(40));
    let mut client = run.new_client(&share).await?;
    let mut observer = run.new_client(&share).await?;
    for _ in 0..FAILURE_CASES {
        check_failed_call(run, &client, &observer).await?;
    }
    client.response_timeout = SLOW_RESPONSE_TIMEOUT;
    observer.response_timeout = SLOW_RESPONSE_TIMEOUT;
    check_slow_call(run, &client, &observer).await
}

/// A file in a new directory, which the node of the client often holds. Returns both.
async fn new_file(run: &mut RuleRun, client: &RuleClient) -> RuleResult<(String, String)> {
    let directory = run.new_name();
    let file = format!("{directory}\\file");
    client.open_briefly(requests::create_directory(&directory)).await?;
    client.open_briefly(requests::create(&file, requests::READ_WRITE)).await?;
    if run.percent(60) {
        client.open_briefly(requests::open(&file, requests::READ_WRITE)).await?;
    }
    sleep(SETTLE_TIME / 4).await;
    Ok((directory, file))
}

/// Files that no client can reach.
fn hidden_files(run: &RuleRun) -> usize {
    let tree = run.world.storages[0].control.tree();
    tree.iter()
        .filter(|(path, stat)| {
            stat.kind == FileKind::File && path.to_string().contains(STAGING_DIRECTORY)
        })
        .count()
}

async fn check_failed_call(
    run: &mut RuleRun,
    client: &RuleClient,
    observer: &RuleClient,
) -> RuleResult {
    let work = run.vary(FileWork::Create, 65, &FileWork::ALL);
    let (error, status) = run.pick(&ERRORS);
    let (directory, file) = new_file(run, client).await?;
    let mut request = work.open_request(&file);
    request.contexts.durable_request_v2 =
        run.percent(40).then(|| requests::durable(run.new_guid(), true, 0));
    if work == FileWork::Create && run.percent(30) {
        request.name += ":stream";
    }
    run.begin_case(&(work, &error, &request));
    let hidden_before = hidden_files(run);
    let injector = run.world.storages[0].call_faults.clone();
    injector.lock().arm(CallFault::Fail(error), run.random.usize(..CALLS_MAX));
    let refusal = try_work(client, work, &file, request).await?;
    let failed_call = injector.lock().disarm();
    run.record_step(&failed_call);
    expect_one_of("the refusal", refusal, &[None, failed_call.map(|_| status)])?;
    sleep(SETTLE_TIME).await;
    let state = run.state_of(client.logon.node).await?;
    let mut in_use = (state.opens().map(|(_, open)| &open.location))
        .chain(state.intents().map(|(_, intent)| &intent.location))
        .chain(state.duties().flat_map(|record| record.locations()));
    expect(
        "what is left in use",
        in_use.find(|location| location.path.starts_with(&directory)),
        None,
    )?;
    expect("the number of staged files", hidden_files(run), hidden_before)?;
    let names = (observer.exists(&file).await?, observer.exists(&sibling_of(&file)).await?);
    let allowed: &[_] = match (work, refusal) {
        (FileWork::Rename, None) => &[(false, true)],
        (FileWork::Rename, Some(_)) => &[(true, false), (false, true)],
        (FileWork::Create, None) => &[(true, true)],
        (FileWork::Create, Some(_)) => &[(true, false), (true, true)],
        // A CLOSE does not report whether the name was removed.
        (FileWork::Delete | FileWork::DeleteOnClose, None) => &[(true, false), (false, false)],
        _ => &[(true, false)],
    };
    expect_one_of("the existence of the old and the new name", names, allowed)
}

/// Returns the first refusal.
async fn try_work(
    client: &RuleClient,
    work: FileWork,
    file: &str,
    request: CreateRequest,
) -> RuleResult<Option<NtStatus>> {
    let file_id = match client.try_open(request).await? {
        Ok(open) => open.file_id,
        Err(status) => return Ok(Some(status)),
    };
    let refusal = match work.request(file, file_id) {
        Some(request) => client.refusal(request).await?,
        None => None,
    };
    Ok(refusal.or(client.refusal(CloseRequest { file_id, ..CloseRequest::default() }).await?))
}

/// Meanwhile clients of the same and of any other node need the directory.
async fn check_slow_call(
    run: &mut RuleRun,
    client: &RuleClient,
    observer: &RuleClient,
) -> RuleResult {
    let work =
        run.pick(&[FileWork::Overwrite, FileWork::Create, FileWork::Rename, FileWork::Delete]);
    run.begin_case(&("a slow call", work));
    let (directory, file) = new_file(run, client).await?;
    let logon = LogonRequest { node: client.logon.node, ..run.logon_request(&client.logon.share) };
    let mut neighbour = run.log_on(logon).await?;
    neighbour.response_timeout = SLOW_RESPONSE_TIMEOUT;
    let mut listing = requests::open(&directory, AccessMask::READ_DATA);
    listing.requested_oplock_level = OplockLevel::LEASE;
    listing.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::READ, true));
    let other_file = CreateRequest {
        share_access: ShareAccess::NONE,
        create_disposition: CreateDisposition::OPEN_IF,
        ..requests::open(&format!("{directory}\\other"), requests::READ_WRITE)
    };
    let incarnation = run.cluster(client.logon.node)?.incarnation();
    let injector = run.world.storages[0].call_faults.clone();
    injector.lock().arm(CallFault::Delay(SLOW_CALL), run.random.usize(1..CALLS_MAX));
    let others = async {
        sleep(SETTLE_TIME).await;
        let slow_call = injector.lock().disarm();
        (slow_call, join(neighbour.try_briefly(listing), observer.open_briefly(other_file)).await)
    };
    let (refusal, (slow_call, (listed, opened))) =
        join(try_work(client, work, &file, work.open_request(&file)), others).await;
    run.record_step(&slow_call);
    expect("the refusal of the slow request", refusal?, None)?;
    opened?;
    // A request that waits in the log has the short timeout of this plan.
    expect_one_of(
        "the refusal of the directory",
        listed?.err(),
        &[None, Some(NtStatus::FILE_NOT_AVAILABLE)],
    )?;
    expect("that the slow node is active", run.any_state().await?.is_active(incarnation), true)
}
