//! Work on trees without the log: what it may cost, what a node holds for it, and what outlives that node
//! (`docs/design/delegation.md`).

use std::time::Duration;

use futures::future::{Either, select};
use holdfast_cluster::state::DelegationScope;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::FileDispositionInformation;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::types::{AccessMask, CreateOptions, FileId, ShareAccess};
use holdfast_vfs::VolumePath;
use tokio::time::sleep;

use super::tree_watches;
use crate::rules::client::{LogonRequest, RuleClient, SETTLE_TIME};
use crate::rules::log_budget::log_length;
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};

/// A tree has so many subdirectories in its top and in each of these, and so many files in each directory.
const SUBDIRECTORIES: usize = 4;
const FILES: usize = 8;
const DIRECTORIES: u64 = (1 + SUBDIRECTORIES + SUBDIRECTORIES * SUBDIRECTORIES) as u64;
const ITEMS: u64 = DIRECTORIES * (1 + FILES as u64);
/// A node has returned all that it holds after so long without use.
const DELEGATION_LIFETIME: Duration = Duration::from_millis(3_100);
const LOSS_CASES: usize = 4;
/// Shorter than a call to the storage.
const STORAGE_POLL_INTERVAL: Duration = Duration::from_micros(5);
const DOWNTIME: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TreeWork {
    Create,
    Read,
    Delete,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DeletionRequest {
    OnClose,
    Pending,
    Cancelled,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let is_available = run.percent(50);
    let client = run.new_client(&RuleRun::share_name(is_available)).await?;
    // The grant and the return of the volume.
    check_budget(run, &client, is_available, 2).await?;
    tree_watches::check_volume_holder(run, &client).await?;
    let colleague = check_return_of_volume(run, &client).await?;
    check_budget(run, &client, is_available, ITEMS / 5).await?;
    check_directory_moved_by_host(run, &client, &colleague).await?;
    drop((client, colleague));
    for _ in 0..LOSS_CASES {
        check_deletion_by_lost_node(run).await?;
        check_name_of_lost_node(run).await?;
    }
    Ok(())
}

async fn check_budget(
    run: &mut RuleRun,
    client: &RuleClient,
    is_available: bool,
    entries_max: u64,
) -> RuleResult {
    let top = run.new_name();
    for work in [TreeWork::Create, TreeWork::Read, TreeWork::Delete] {
        run.begin_case(&(work, is_available, entries_max));
        let before = log_length(run).await?;
        work_on(client, work, &top, 2).await?;
        sleep(DELEGATION_LIFETIME).await;
        let entries = log_length(run).await? - before;
        let promises = if is_available && work == TreeWork::Delete { ITEMS } else { 0 };
        if entries > entries_max + promises {
            return Err(RuleViolation(format!(
                "{ITEMS} files and directories take {entries} log entries"
            )));
        }
        expect("the number of delegations", run.any_state().await?.delegations().count(), 0)?;
    }
    Ok(())
}

/// Works on a directory with `depth` levels beneath it, and holds it open meanwhile.
async fn work_on(client: &RuleClient, work: TreeWork, directory: &str, depth: u32) -> RuleResult {
    let access = if work == TreeWork::Delete {
        AccessMask::READ_DATA | AccessMask::DELETE
    } else {
        AccessMask::READ_DATA
    };
    let finish = async |file_id| {
        if work == TreeWork::Delete {
            client.perform(requests::delete(file_id)).await?;
        }
        client.close(file_id).await
    };
    let file_id = match work {
        TreeWork::Create => client.open(requests::create_directory(directory)).await?.file_id,
        TreeWork::Read | TreeWork::Delete => list(client, directory).await?,
    };
    for name in (0..FILES).map(|number| format!("{directory}\\f{number}")) {
        let request = if work == TreeWork::Create {
            requests::create(&name, access)
        } else {
            requests::open(&name, access)
        };
        finish(client.open(request).await?.file_id).await?;
    }
    for number in (0..SUBDIRECTORIES).filter(|_| depth > 0) {
        Box::pin(work_on(client, work, &format!("{directory}\\d{number}"), depth - 1)).await?;
    }
    client.close(file_id).await?;
    if work == TreeWork::Delete {
        finish(client.open(requests::open(directory, access)).await?.file_id).await?;
    }
    Ok(())
}

async fn list(client: &RuleClient, directory: &str) -> RuleResult<FileId> {
    let file_id = client.open(requests::open(directory, AccessMask::READ_DATA)).await?.file_id;
    client.perform(requests::list(file_id, QueryDirectoryFlags::NONE)).await?;
    Ok(file_id)
}

/// A node gives its volume up as soon as another node has a client, which it returns.
async fn check_return_of_volume(run: &mut RuleRun, client: &RuleClient) -> RuleResult<RuleClient> {
    run.begin_case(&"another node gets a client");
    let holds_tree = async |run: &mut RuleRun| {
        sleep(SETTLE_TIME).await;
        Ok(run.any_state().await?.delegations().any(|(_, it)| it.scope == DelegationScope::Tree))
    };
    client.open_briefly(requests::create(&run.new_name(), requests::READ_WRITE)).await?;
    expect("that a node which is alone holds its volume", holds_tree(run).await?, true)?;
    let node = run.other_nodes(client.logon.node)[0];
    let logon = LogonRequest { node, ..run.logon_request(&client.logon.share) };
    let colleague = run.log_on(logon).await?;
    expect("that the node still holds its volume", holds_tree(run).await?, false)?;
    Ok(colleague)
}

/// A program on the host moves a directory out of a new tree, just after a file in it was opened.
async fn check_directory_moved_by_host(
    run: &mut RuleRun,
    client: &RuleClient,
    colleague: &RuleClient,
) -> RuleResult {
    run.begin_case(&"the host moves a directory out of a new tree");
    let top = run.new_directory(client).await?;
    let moved = run.new_name();
    client.open_briefly(requests::create_directory(&format!("{top}\\{moved}"))).await?;
    let create = requests::create(&format!("{top}\\{moved}\\file"), requests::READ_WRITE);
    let exclusive =
        client.open(CreateRequest { share_access: ShareAccess::NONE, ..create }).await?.file_id;
    let root = VolumePath::root();
    let result = run.world.storages[0].control.move_entry(&root.join(&top), &moved, &root);
    expect("the move on the host", result, Ok(()))?;
    let refusal =
        colleague.refusal(requests::open(&format!("{moved}\\file"), requests::READ_WRITE)).await?;
    expect("the refusal of another open", refusal, Some(NtStatus::SHARING_VIOLATION))?;
    client.close(exclusive).await
}

/// A client of a node that holds a directory which has the file `a`, and that directory.
async fn holder_of_new_directory(run: &mut RuleRun) -> RuleResult<(RuleClient, String)> {
    let node = run.any_node();
    let client = run.client_on(node).await?;
    let directory = run.new_directory(&client).await?;
    client.open_briefly(requests::create(&format!("{directory}\\a"), requests::READ_WRITE)).await?;
    Ok((client, directory))
}

/// A node fails just after the response to a request that changes whether a file is deleted at its close.
async fn check_deletion_by_lost_node(run: &mut RuleRun) -> RuleResult {
    let (client, directory) = holder_of_new_directory(run).await?;
    let deletion =
        run.pick(&[DeletionRequest::OnClose, DeletionRequest::Pending, DeletionRequest::Cancelled]);
    run.begin_case(&(deletion, client.logon.node));
    let name = format!("{directory}\\a");
    let open = requests::open(&name, AccessMask::DELETE);
    if deletion == DeletionRequest::OnClose {
        client
            .open(CreateRequest { create_options: CreateOptions::DELETE_ON_CLOSE, ..open })
            .await?;
    } else {
        let file_id = client.open(open).await?.file_id;
        client.perform(requests::delete(file_id)).await?;
        if deletion == DeletionRequest::Cancelled {
            let cancel = FileDispositionInformation { delete_pending: false };
            client
                .perform(requests::set_info(file_id, FileInformationClass::DISPOSITION, &cancel))
                .await?;
        }
    }
    let observer = restart_and_observe(run, client.logon.node).await?;
    sleep(SETTLE_TIME).await;
    expect(
        "that the file exists",
        observer.exists(&name).await?,
        deletion == DeletionRequest::Cancelled,
    )
}

/// A node fails between a create and its sync. A client of another node then writes to the file, and everything loses power.
async fn check_name_of_lost_node(run: &mut RuleRun) -> RuleResult {
    let (client, directory) = holder_of_new_directory(run).await?;
    run.begin_case(&("a name without its sync", client.logon.node));
    let name = format!("{directory}\\b");
    let world = run.world.clone();
    let path = format!("{directory}/b");
    let is_stored =
        || world.storages[0].control.tree().iter().any(|(stored, _)| stored.as_str() == path);
    let appearance = async {
        while !is_stored() {
            sleep(STORAGE_POLL_INTERVAL).await;
        }
    };
    let create = client.open(requests::create(&name, requests::READ_WRITE));
    if let Either::Left((created, _)) = select(Box::pin(create), Box::pin(appearance)).await {
        return created
            .and(Err(RuleViolation("a create is answered before its name is stored".to_owned())));
    }
    let observer = restart_and_observe(run, client.logon.node).await?;
    let file_id = observer.open(requests::open(&name, requests::READ_WRITE)).await?.file_id;
    observer.perform(requests::write(file_id, 0, 1)).await?;
    run.world.power_cut(DOWNTIME);
    run.world.wait_until_all_serve().await;
    expect("that the written file has its name", is_stored(), true)
}

/// Kills a node, and returns a client of another one once the first is back.
async fn restart_and_observe(run: &mut RuleRun, node: u64) -> RuleResult<RuleClient> {
    run.restart(node);
    run.world.wait_until_all_serve().await;
    run.client_on(run.other_nodes(node)[0]).await
}
