//! What requests may cost the log, and which directories a node may hold (`docs/design/delegation.md`).
//!
//! A node that delegates too little still gives right answers. One that holds too much blocks others when it is lost.

use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_cluster::delegated_machine::TreePolicy;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::state::limits;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::create::AppInstanceId;
use holdfast_proto::msg::{CloseRequest, CreateRequest, Request};
use holdfast_proto::types::{AccessMask, FileId, LeaseState, OpenId, OplockLevel, ShareAccess};
use tokio::time::sleep;

use super::client::{LogonRequest, RuleClient, SETTLE_TIME};
use super::file_work::FileWork;
use super::{RuleResult, RuleRun, expect, requests};

const LONE_CASES: usize = 14;
const SHARED_CASES: usize = 8;
/// A node returns a directory after 2 to 3 s without use.
const IDLE_MIN: Duration = Duration::from_secs(2);
const IDLE_MAX: Duration = Duration::from_secs(3);
const STRICT_SHARE: &str = "strict";
const NESTED_SHARE: &str = "nested";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ClientWork {
    /// A compound that opens, queries and closes.
    Stat,
    Plain(FileWork),
    /// With a lease and a durable handle.
    Durable(FileWork),
}

const READ: ClientWork = ClientWork::Plain(FileWork::Read);

impl ClientWork {
    fn draw(run: &mut RuleRun, is_allowed: impl Fn(FileWork) -> bool) -> ClientWork {
        let allowed: Vec<_> = FileWork::ALL.into_iter().filter(|work| is_allowed(*work)).collect();
        let work = run.pick(&allowed);
        run.vary(ClientWork::Plain(work), 40, &[ClientWork::Stat, ClientWork::Durable(work)])
    }
}

/// A directory with files that exist.
struct WorkDirectory {
    name: String,
    files: Vec<String>,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    // The shortcut `trees` has the budget of nodes that hold trees.
    if run.world.plan.delegation_policy().is_some_and(|policy| policy.trees != TreePolicy::Never) {
        return Ok(());
    }
    check_share_roots(run).await?;
    check_persistent_opens(run).await?;
    let is_available = run.percent(40);
    let share = RuleRun::share_name(is_available);
    let client = run.new_client(&share).await?;
    let mut directory = WorkDirectory::create(run, &client).await?;
    run.begin_case(&"a directory that was used some time ago");
    expect_holders(run, &directory, &[]).await?;
    expect_no_entry(run, &client, ClientWork::Stat, &mut directory).await?;
    if run.world.plan.options.delegation.is_none() {
        return expect_no_entry(run, &client, ClientWork::Stat, &mut directory).await;
    }
    expect_holders(run, &directory, &[]).await?;
    run.begin_case(&("a lone client", is_available));
    perform(run, &client, READ, &mut directory).await?;
    expect_holders(run, &directory, &[client.logon.node]).await?;
    for _ in 0..LONE_CASES {
        let work = ClientWork::draw(run, |work| !is_available || !work.changes_names());
        expect_no_entry(run, &client, work, &mut directory).await?;
    }
    if run.world.plan.nodes == 1 {
        return Ok(());
    }
    check_late_records(run, &client, &mut directory).await?;
    check_immediate_records(run, &client, &mut directory).await?;
    check_idle_return(run, &client, &mut directory).await?;
    check_claims(run, &client, &mut directory).await
}

impl WorkDirectory {
    /// Also waits until the node has returned the directory.
    async fn create(run: &mut RuleRun, client: &RuleClient) -> RuleResult<WorkDirectory> {
        let name = run.new_name();
        client.open_briefly(requests::create_directory(&name)).await?;
        let mut files = Vec::new();
        for _ in 0..LONE_CASES + SHARED_CASES + 24 {
            let file = format!("{name}\\{}", run.new_name());
            client.open_briefly(requests::create(&file, requests::READ_WRITE)).await?;
            files.push(file);
        }
        sleep(IDLE_MAX + SETTLE_TIME).await;
        Ok(WorkDirectory { name, files })
    }

    /// A file that nobody has used since its creation.
    fn unused_file(&mut self) -> String {
        self.files.pop().expect("there is a file for each step")
    }
}

fn durable_open(run: &mut RuleRun, file: &str, work: FileWork) -> CreateRequest {
    let mut request = work.open_request(file);
    request.requested_oplock_level = OplockLevel::LEASE;
    request.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true));
    request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), false, 0));
    request
}

async fn perform(
    run: &mut RuleRun,
    client: &RuleClient,
    work: ClientWork,
    directory: &mut WorkDirectory,
) -> RuleResult {
    run.record_step(&(work, client.logon.node));
    let file = directory.unused_file();
    let (request, work) = match work {
        ClientWork::Plain(work) => (work.open_request(&file), work),
        ClientWork::Durable(work) => (durable_open(run, &file, work), work),
        ClientWork::Stat => {
            let compound: [Request; 3] = [
                requests::open(&file, AccessMask::READ_ATTRIBUTES).into(),
                requests::query_all(FileId::ANY),
                CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() }.into(),
            ];
            return client.perform_compound(&compound).await;
        }
    };
    let file_id = client.open(request).await?.file_id;
    work.finish(client, &file, file_id).await
}

pub(super) async fn log_length(run: &RuleRun) -> RuleResult<u64> {
    run.state_of(1).await?;
    Ok(run.cluster(1)?.applied_index())
}

async fn expect_no_entry(
    run: &mut RuleRun,
    client: &RuleClient,
    work: ClientWork,
    directory: &mut WorkDirectory,
) -> RuleResult {
    let before = log_length(run).await?;
    perform(run, client, work, directory).await?;
    sleep(SETTLE_TIME).await;
    expect("the number of new log entries", log_length(run).await? - before, 0)
}

/// Checks which nodes hold a directory, alone or shared, once their requests have been decided.
async fn expect_holders(run: &mut RuleRun, directory: &WorkDirectory, nodes: &[u64]) -> RuleResult {
    sleep(SETTLE_TIME).await;
    let state = run.any_state().await?;
    let delegations = state.delegations().filter(|(_, it)| it.location.path == directory.name);
    let mut holders: Vec<u64> = delegations.map(|(_, it)| it.holder.node.0).collect();
    holders.sort();
    expect("the holders of the directory", &holders[..], nodes)
}

fn other_node(run: &RuleRun, client: &RuleClient) -> u64 {
    client.logon.node % run.world.plan.nodes + 1
}

/// The state of the client's own node also has the opens that it has not recorded.
async fn expect_recorded(
    run: &RuleRun,
    client: &RuleClient,
    file_id: FileId,
    is_recorded: bool,
) -> RuleResult {
    let state = run.state_of(other_node(run, client)).await?;
    expect(
        "that the log has the open",
        state.open(OpenId(file_id.persistent)).is_some(),
        is_recorded,
    )
}

/// Which opens of the holder reach the log, and when.
async fn check_late_records(
    run: &mut RuleRun,
    client: &RuleClient,
    directory: &mut WorkDirectory,
) -> RuleResult {
    run.begin_case(&"a durable open is recorded after 50 ms, and a plain one is not");
    let durable =
        client.open(durable_open(run, &directory.unused_file(), FileWork::Read)).await?.file_id;
    let request = requests::open(&directory.unused_file(), requests::READ_WRITE);
    let mut plain = vec![client.open(request.clone()).await?.file_id];
    sleep(SETTLE_TIME).await;
    expect_recorded(run, client, durable, true).await?;
    client.close(durable).await?;
    run.begin_case(&"a pending deletion is recorded after 50 ms");
    let deleted =
        client.open(requests::open(&directory.unused_file(), AccessMask::DELETE)).await?.file_id;
    client.perform(requests::delete(deleted)).await?;
    sleep(SETTLE_TIME).await;
    expect_recorded(run, client, deleted, true).await?;
    client.close(deleted).await?;
    run.begin_case(&"a file with too many opens is recorded");
    while plain.len() <= limits::DELEGATED_FILE_OPENS {
        expect_recorded(run, client, plain[0], false).await?;
        plain.push(client.open(request.clone()).await?.file_id);
    }
    expect_recorded(run, client, plain[0], true).await?;
    for file_id in plain {
        client.close(file_id).await?;
    }
    run.begin_case(&"a share records durable opens first");
    let settings = ShareSettings { record_durable_first: true, ..run.share_settings(STRICT_SHARE) };
    run.administer(Command::Cluster(ClusterCommand::PutShare { settings, replace: false })).await?;
    let logon = LogonRequest { node: client.logon.node, ..run.logon_request(STRICT_SHARE) };
    let strict = run.log_on(logon).await?;
    expect_no_entry(run, &strict, READ, directory).await?;
    let durable =
        strict.open(durable_open(run, &directory.unused_file(), FileWork::Read)).await?.file_id;
    expect_recorded(run, client, durable, true).await?;
    strict.close(durable).await
}

/// Opens that other nodes must know of, although their directory is delegated.
async fn check_immediate_records(
    run: &mut RuleRun,
    client: &RuleClient,
    directory: &mut WorkDirectory,
) -> RuleResult {
    let linked = requests::open(&directory.unused_file(), requests::READ_WRITE);
    let file_id = client.open(linked.clone()).await?.file_id;
    let second_name = requests::new_name(&run.new_name(), false);
    client.perform(requests::set_info(file_id, FileInformationClass::LINK, &second_name)).await?;
    client.close(file_id).await?;
    let stream_name = format!("{}:s", directory.unused_file());
    let stream = requests::create(&stream_name, requests::READ_WRITE | AccessMask::DELETE);
    let mut of_application = durable_open(run, &directory.unused_file(), FileWork::Read);
    of_application.contexts.app_instance_id =
        Some(AppInstanceId { app_instance_id: run.new_guid() });
    for request in [linked, stream, of_application] {
        run.begin_case(&request);
        let file_id = client.open(request).await?.file_id;
        expect_recorded(run, client, file_id, true).await?;
        client.close(file_id).await?;
    }
    Ok(())
}

/// A node keeps a directory while its clients use it, and no longer.
async fn check_idle_return(
    run: &mut RuleRun,
    client: &RuleClient,
    directory: &mut WorkDirectory,
) -> RuleResult {
    run.begin_case(&"a directory is used now and then");
    for work in [READ, ClientWork::Stat, ClientWork::Stat] {
        sleep(IDLE_MIN - 4 * SETTLE_TIME).await;
        expect_no_entry(run, client, work, directory).await?;
    }
    let kept_open =
        client.open(requests::open(&directory.unused_file(), requests::READ_WRITE)).await?.file_id;
    sleep(IDLE_MAX).await;
    expect_holders(run, directory, &[]).await?;
    expect_recorded(run, client, kept_open, true).await?;
    client.close(kept_open).await
}

/// Two nodes that read different files of one directory both get a shared delegation, and then need no log.
async fn check_claims(
    run: &mut RuleRun,
    first: &RuleClient,
    directory: &mut WorkDirectory,
) -> RuleResult {
    run.begin_case(&"two nodes use one directory");
    let node = other_node(run, first);
    let logon = LogonRequest { node, ..run.logon_request(&first.logon.share) };
    let second = run.log_on(logon).await?;
    let warm_up_files = [directory.unused_file(), directory.unused_file()];
    for _ in 0..6 {
        for (client, file) in [first, &second].into_iter().zip(&warm_up_files) {
            client.open_briefly(requests::open(file, requests::READ_WRITE)).await?;
            sleep(SETTLE_TIME / 4).await;
        }
    }
    let mut nodes = [first.logon.node, node];
    nodes.sort();
    expect_holders(run, directory, &nodes).await?;
    for _ in 0..SHARED_CASES {
        let client = run.pick(&[first, &second]);
        let work = ClientWork::draw(run, |work| !work.changes_storage());
        expect_no_entry(run, client, work, directory).await?;
    }
    run.begin_case(&"one node opens a file that the other one has claimed");
    let exclusive = CreateRequest {
        share_access: ShareAccess::NONE,
        ..requests::open(&warm_up_files[0], requests::READ_WRITE)
    };
    let claimed = first.open(exclusive.clone()).await?.file_id;
    expect(
        "the refusal of a second open",
        second.refusal(exclusive).await?,
        Some(NtStatus::SHARING_VIOLATION),
    )?;
    expect_holders(run, directory, &nodes).await?;
    directory.files.push(warm_up_files[0].clone());
    expect_no_entry(run, &second, ClientWork::Stat, directory).await?;
    first.close(claimed).await?;
    sleep(IDLE_MAX).await;
    expect_holders(run, directory, &[]).await
}

/// An open of a share's root for its attributes needs the log only if another share can delete that directory.
async fn check_share_roots(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"an open of the root of a share");
    let outer = run.new_client(&RuleRun::share_name(true)).await?;
    let open_root = requests::open("", AccessMask::READ_ATTRIBUTES);
    let before = log_length(run).await?;
    let root = outer.open(open_root.clone()).await?.file_id;
    outer.query_all(root).await?;
    outer.close(root).await?;
    expect("the number of new log entries", log_length(run).await? - before, 0)?;

    run.begin_case(&"an open of the root of a nested share delays its deletion");
    let path = run.new_name();
    outer.open_briefly(requests::create_directory(&path)).await?;
    let settings = ShareSettings { path: path.clone(), ..run.share_settings(NESTED_SHARE) };
    run.administer(Command::Cluster(ClusterCommand::PutShare { settings, replace: false })).await?;
    let inner = run.new_client(NESTED_SHARE).await?;
    let root = inner.open(open_root).await?.file_id;
    let open_to_delete = requests::open(&path, AccessMask::DELETE);
    let deleted = outer.open(open_to_delete.clone()).await?.file_id;
    outer.perform(requests::delete(deleted)).await?;
    outer.close(deleted).await?;
    let refusal = outer.refusal(open_to_delete).await?;
    expect("the refusal of another open", refusal, Some(NtStatus::DELETE_PENDING))?;
    inner.close(root).await?;
    expect("that the directory exists", outer.exists(&path).await?, false)?;
    run.administer(Command::Cluster(ClusterCommand::RemoveShare { name: NESTED_SHARE.to_owned() }))
        .await?;
    // The returns of delegations would count in the next case.
    sleep(IDLE_MAX + SETTLE_TIME).await;
    Ok(())
}

/// The CREATE of a new file waits for one entry (`docs/design/files.md`). Persistent opens ask for no delegation.
async fn check_persistent_opens(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"persistent opens of new files");
    let client = run.new_client(&RuleRun::share_name(true)).await?;
    let cluster = run.cluster(client.logon.node)?;
    let directory = WorkDirectory { name: run.new_name(), files: Vec::new() };
    client.open_briefly(requests::create_directory(&directory.name)).await?;
    for _ in 0..2 {
        let mut request = requests::create(
            &format!("{}\\{}", directory.name, run.new_name()),
            requests::READ_WRITE,
        );
        request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), true, 0));
        let before = log_length(run).await?;
        let file_id = client.open(request).await?.file_id;
        expect("the number of entries before the response", cluster.applied_index() - before, 1)?;
        client.close(file_id).await?;
        expect_holders(run, &directory, &[]).await?;
    }
    Ok(())
}
