//! Creates with one commit (`docs/design/files.md`).

use std::time::Duration;

use futures::future::{join, try_join};
use holdfast_cluster::handle::Cluster;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::types::AccessMask;
use holdfast_vfs::VfsError;
use holdfast_vfs::memory::StorageOperation;
use tokio::time::sleep;

use super::{HANDLE_TIMEOUT, watch};
use crate::rules::client::{LogonRequest, RuleClient, SETTLE_TIME};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};
use crate::world::call_faults::CallFault;

/// More than a create makes.
const STORAGE_CALLS_MAX: usize = 10;
const CRASHES: usize = 2;

/// What another client does with the directory of the new file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DirectoryUse {
    Unused,
    Lease,
    Watch,
    TreeWatch,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use DirectoryUse::{Lease, TreeWatch, Unused, Watch};
    let node = run.any_node();
    let creator = run.client_on(node).await?;
    for observer in run.client_on_each_node().await? {
        for usage in [Unused, Lease, Watch, TreeWatch] {
            check_order_of_end(run, &creator, &observer, usage).await?;
        }
    }
    for spared_calls in 0..STORAGE_CALLS_MAX {
        check_failed_call(run, &creator, spared_calls).await?;
    }
    check_replay_after_rename(run, &creator).await?;
    check_directory(run, &creator).await?;
    for _ in 0..CRASHES {
        check_crash(run).await?;
    }
    Ok(())
}

/// The response precedes the end of the intent unless a client needs that end. The watch of a tree above the directory does not.
async fn check_order_of_end(
    run: &mut RuleRun,
    creator: &RuleClient,
    observer: &RuleClient,
    usage: DirectoryUse,
) -> RuleResult {
    run.begin_case(&(usage, creator.logon.node, observer.logon.node));
    let above = run.new_directory(creator).await?;
    let directory = format!("{above}\\d");
    creator.open_briefly(requests::create_directory(&directory)).await?;
    let request = match usage {
        DirectoryUse::Lease => run.leased_directory(&directory),
        DirectoryUse::Watch => requests::open(&directory, AccessMask::READ_DATA),
        DirectoryUse::Unused | DirectoryUse::TreeWatch => {
            requests::open(&above, AccessMask::READ_DATA)
        }
    };
    let observed = observer.open(request).await?.file_id;
    let observe = async {
        match usage {
            DirectoryUse::Unused | DirectoryUse::Lease => Ok(()),
            DirectoryUse::Watch | DirectoryUse::TreeWatch => {
                let status = watch(observer, observed, usage == DirectoryUse::TreeWatch).await?;
                expect("the status of the watch", status, NtStatus::SUCCESS)
            }
        }
    };
    let create = async {
        sleep(SETTLE_TIME).await;
        let request = requests::create(&format!("{directory}\\f"), requests::READ_WRITE);
        let open = creator.open(request).await?;
        let has_ended = run.cluster(creator.logon.node)?.state().intents().next().is_none();
        let needs_end = matches!(usage, DirectoryUse::Lease | DirectoryUse::Watch);
        expect("that the end precedes the response", has_ended, needs_end)?;
        creator.close(open.file_id).await
    };
    try_join(observe, create).await?;
    if usage == DirectoryUse::Lease {
        expect("that the lease breaks", observer.next_break().await?.is_some(), true)?;
    }
    observer.close(observed).await
}

/// A staged file gets no name if it could not be made or synced. The create fails, or begins anew with two commits.
async fn check_failed_call(run: &mut RuleRun, client: &RuleClient, spared: usize) -> RuleResult {
    run.begin_case(&("failed call", spared));
    let file = format!("{}\\f", run.new_directory(client).await?);
    let faults = &run.world.storages[0].call_faults;
    faults.lock().arm(CallFault::Fail(VfsError::NoSpace), spared);
    let created = client.try_open(requests::create(&file, requests::READ_WRITE)).await?;
    let failed_call = faults.lock().disarm();
    let is_staged = run.cluster(client.logon.node)?.state().intents().next().is_some();
    if let Ok(open) = &created {
        client.close(open.file_id).await?;
    }
    if matches!(failed_call, Some(StorageOperation::Stage { .. })) {
        expect("that the staged file has got its name", created.is_ok() && is_staged, false)?;
        expect("that the file exists", client.exists(&file).await?, created.is_ok())?;
    }
    Ok(())
}

/// A replay that finds its name free stages nothing: it gets the open of its first attempt.
async fn check_replay_after_rename(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"replay after a rename");
    let directory = run.new_directory(client).await?;
    let mut request = requests::create(&format!("{directory}\\f"), requests::READ_WRITE);
    request.contexts.durable_request_v2 =
        Some(requests::durable(run.new_guid(), true, HANDLE_TIMEOUT));
    let first = client.open(request.clone()).await?.file_id;
    let mover = client.open(requests::open(&request.name, AccessMask::DELETE)).await?.file_id;
    client.perform(requests::rename(mover, &format!("{directory}\\g"), false)).await?;
    client.close(mover).await?;
    let replayed = client.replay(request).await?;
    expect("the replayed open", replayed.map(|open| open.file_id), Ok(first))?;
    client.close(first).await
}

/// A directory takes two commits, because the log would take a staged one for a file.
async fn check_directory(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"directory");
    let mut request = requests::create_directory(&run.new_name());
    request.desired_access = AccessMask::READ_DATA;
    let directory = client.open(request).await?.file_id;
    client.perform(requests::list(directory, QueryDirectoryFlags::NONE)).await?;
    client.close(directory).await
}

/// A node is killed at any moment between a persistent create and its end. The replay gets the file.
async fn check_crash(run: &mut RuleRun) -> RuleResult {
    let node = run.any_node();
    let delay = Duration::from_micros(run.random.u64(..10_000));
    run.begin_case(&("crash", node, delay));
    let mut client = run.client_on(node).await?;
    let file = format!("{}\\f", run.new_directory(&client).await?);
    let mut request = requests::create(&file, requests::READ_WRITE);
    request.contexts.durable_request_v2 =
        Some(requests::durable(run.new_guid(), true, HANDLE_TIMEOUT));
    client.response_timeout = SETTLE_TIME;
    let crash = async {
        sleep(delay).await;
        run.restart(node);
    };
    let (first_attempt, ()) = join(client.try_open(request.clone()), crash).await;
    run.world.wait_until_all_serve().await;
    let logon = LogonRequest { node: run.pick(&[node, node % 3 + 1]), ..client.logon.clone() };
    let client = run.log_on(logon).await?;
    let replayed = client.replay(request).await?;
    let open = replayed.map_err(|status| RuleViolation(format!("a replay gets {status:?}")))?;
    if let Ok(Ok(first)) = first_attempt {
        expect("the replayed open", open.file_id.persistent, first.file_id.persistent)?;
    }
    client.perform(requests::write(open.file_id, 0, 1)).await?;
    client.close(open.file_id).await?;
    expect("that the file exists", client.exists(&file).await?, true)
}
