//! The watch of a tree in which nodes change names without the log (`docs/design/delegation.md`).

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join, select, try_join};
use holdfast_cluster::handle::Cluster;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::info::notify::{FileAction, decode_changes};
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateOptions, FileId};
use tokio::time::sleep;

use super::deferred_ends::END_DELAY;
use super::{HANDLE_TIMEOUT, separate};
use crate::rules::client::{RuleClient, SETTLE_TIME};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};

const CHANGES: usize = 60;
/// Longer than a watch takes to begin, and too short for an election or a fence.
const LAG: Duration = Duration::from_millis(250);
/// The files by which a client finds out that its watch has begun have this prefix.
const PROBE: &str = "probe";

/// An action, and a path from the top of the watched tree.
type ReportedChange = (FileAction, String);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LostNode {
    Leader,
    Holder,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    for node in 1..=run.world.plan.nodes {
        check_order(run, node).await?;
    }
    check_write_before_entry(run).await?;
    check_lagging_holder(run).await?;
    check_late_end_of_create(run).await?;
    for lost in [LostNode::Leader, LostNode::Holder] {
        check_loss(run, lost).await?;
    }
    Ok(())
}

/// Clients of all nodes change names in turn: under delegations, with one commit, and through the log.
async fn check_order(run: &mut RuleRun, node: u64) -> RuleResult {
    run.begin_case(&("the order of a watch on node", node));
    let observer = run.client_on(node).await?;
    let top = run.new_directory(&observer).await?;
    let mut writers = Vec::new();
    // The creator of the top comes last, or it would get all of it as a new tree.
    for node in run.other_nodes(node).into_iter().chain([node]) {
        writers.push(Writer::start(run, node, &top).await?);
    }
    let holders = async |run: &mut RuleRun| {
        let state = run.state_of(node).await?;
        let within =
            state.delegations().filter(|(_, it)| it.location.path.contains(&format!("{top}/")));
        Ok::<_, RuleViolation>(Vec::from_iter(within.map(|(dir, it)| (dir, it.holder))))
    };
    let holders_before = holders(run).await?;
    let watch = TreeWatch::begin(&observer, &top).await?;
    expect("the number of delegations", holders_before.len(), writers.len())?;
    expect("the delegations beneath a new watch", holders(run).await?, holders_before)?;
    let mut expected = Vec::new();
    for _ in 0..CHANGES {
        let writer = &mut writers[run.random.usize(..run.world.plan.nodes as usize)];
        let is_persistent = run.percent(25);
        expected.push(match writer.files.is_empty() || run.percent(60) {
            true => writer.create(run, is_persistent).await?,
            false => writer.delete(run, is_persistent).await?,
        });
        // An end that the node has deferred then comes after the next changes of other nodes.
        if is_persistent {
            run.world.freeze(writer.client.logon.node, END_DELAY);
        }
    }
    // The last name shows whether the end of a staged create has reported its name again.
    sleep(SETTLE_TIME).await;
    expected.push(writers[0].create(run, false).await?);
    expect("that the watch has reported every change", watch.follow(&expected).await?, true)
}

/// The only client of the cluster watches its own creates. A delegated one follows one whose end cannot commit yet.
pub async fn check_volume_holder(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&"the holder of a volume watches a tree");
    let top = run.new_directory(client).await?;
    client.open_briefly(requests::create_directory(&format!("{top}\\d"))).await?;
    let watch = TreeWatch::begin(client, &top).await?;
    let files = [(); 3].map(|()| format!("d\\{}", run.new_name()));
    let [first, second, delegated] = files
        .each_ref()
        .map(|file| requests::create(&format!("{top}\\{file}"), requests::READ_WRITE));
    let mut opens = vec![watch.file_id];
    // The leader proposes the first report at once, and holds the second back.
    for request in [first, second] {
        opens.push(client.open(with_persistence(run, request, true)).await?.file_id);
    }
    let node = client.logon.node;
    separate(&run.world, node, &run.other_nodes(node));
    let heal = async {
        sleep(SETTLE_TIME).await;
        run.world.network.heal();
    };
    opens.push(join(client.open(delegated), heal).await.0?.file_id);
    let expected = files.map(|file| (FileAction::ADDED, file));
    expect("that the watch has reported every change", watch.follow(&expected).await?, true)?;
    for file_id in opens {
        client.close(file_id).await?;
    }
    Ok(())
}

/// A holder learns late that a watch has begun.
async fn check_lagging_holder(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"a holder lags behind a new watch");
    let leader = run.leader().await?;
    let (observer, mut writer) = clients_on_followers(run, leader).await?;
    let world = run.world.clone();
    separate(&world, writer.client.logon.node, &[leader]);
    let heal = async {
        sleep(LAG).await;
        world.network.heal();
    };
    let observe = async {
        let watch = TreeWatch::begin(&observer, &writer.top).await?;
        let expected = [writer.create(run, false).await?];
        // An election would have the client list the directory.
        watch.follow(&expected).await.map(drop)
    };
    join(observe, heal).await.0
}

/// The end of a create with one commit cannot reach the leader, and another node makes the next change.
async fn check_late_end_of_create(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"the end of a staged create is late");
    let leader = run.leader().await?;
    let (observer, mut creator) = clients_on_followers(run, leader).await?;
    let mut successor = Writer::start(run, leader, &creator.top).await?;
    let watch = TreeWatch::begin(&observer, &creator.top).await?;
    let node = creator.client.logon.node;
    let world = run.world.clone();
    let cluster = run.cluster(node)?;
    let is_granted = || {
        let state = cluster.state();
        state.intents().any(|(_, it)| it.staged.is_some() && it.owner.node.0 == node)
    };
    let cut_off_after_grant = async {
        while !is_granted() {
            sleep(Duration::from_millis(1)).await;
        }
        separate(&world, node, &[leader]);
        sleep(LAG).await;
        world.network.heal();
        Ok::<_, RuleViolation>(())
    };
    let change =
        async { Ok([creator.create(run, true).await?, successor.create(run, false).await?]) };
    let (expected, ()) = try_join(change, cut_off_after_grant).await?;
    // An election would have the client list the directory.
    watch.follow(&expected).await.map(drop)
}

/// A node fails while the leader has changes that no entry carries yet.
async fn check_loss(run: &mut RuleRun, lost: LostNode) -> RuleResult {
    run.begin_case(&("the loss of forwarded changes", lost));
    let leader = run.leader().await?;
    let (observer, mut writer) = clients_on_followers(run, leader).await?;
    let watch = TreeWatch::begin(&observer, &writer.top).await?;
    let mut expected = Vec::new();
    for is_persistent in [false, false, run.percent(30)] {
        expected.push(writer.create(run, is_persistent).await?);
    }
    run.restart(if lost == LostNode::Leader { leader } else { writer.client.logon.node });
    watch.follow(&expected).await?;
    run.world.wait_until_all_serve().await;
    Ok(())
}

/// A delegated close does not wait for the report of its write. The holder's next entry does.
async fn check_write_before_entry(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"a delegated close precedes one through the log");
    let leader = run.leader().await?;
    let (observer, mut writer) = clients_on_followers(run, leader).await?;
    let watch = TreeWatch::begin(&observer, &writer.top).await?;
    let mut opens = Vec::new();
    for (file, is_persistent) in writer.files.iter().zip([false, true]) {
        let request = requests::open(&format!("{}\\{file}", writer.top), requests::READ_WRITE);
        let open = writer.client.open(with_persistence(run, request, is_persistent)).await?;
        writer.client.perform(requests::write(open.file_id, 0, 1)).await?;
        opens.push(open.file_id);
    }
    for file_id in opens {
        writer.client.close(file_id).await?;
    }
    let expected = Vec::from_iter(writer.files.drain(..).map(|file| (FileAction::MODIFIED, file)));
    expect("that the watch has reported both changes", watch.follow(&expected).await?, true)
}

/// A client of one follower, and a writer on the other.
async fn clients_on_followers(run: &mut RuleRun, leader: u64) -> RuleResult<(RuleClient, Writer)> {
    let followers = run.other_nodes(leader);
    let observer = run.client_on(followers[0]).await?;
    let top = run.new_directory(&observer).await?;
    Ok((observer, Writer::start(run, followers[1], &top).await?))
}

/// A client whose node holds a directory in the watched tree.
struct Writer {
    client: RuleClient,
    top: String,
    /// Paths from `top`.
    directory: String,
    files: Vec<String>,
}

impl Writer {
    async fn start(run: &mut RuleRun, node: u64, top: &str) -> RuleResult<Writer> {
        let client = run.client_on(node).await?;
        let directory = run.new_name();
        client.open_briefly(requests::create_directory(&format!("{top}\\{directory}"))).await?;
        let mut writer = Writer { client, top: top.to_owned(), directory, files: Vec::new() };
        // The second create at the latest asks for the delegation.
        for _ in 0..2 {
            writer.create(run, false).await?;
        }
        Ok(writer)
    }

    async fn create(
        &mut self,
        run: &mut RuleRun,
        is_persistent: bool,
    ) -> RuleResult<ReportedChange> {
        let file = format!("{}\\{}", self.directory, run.new_name());
        let request = requests::create(&format!("{}\\{file}", self.top), requests::READ_WRITE);
        let open = self.client.open(with_persistence(run, request, is_persistent)).await?;
        // A persistent open stays, because its close would carry the end of its create.
        if !is_persistent {
            self.client.close(open.file_id).await?;
            self.files.push(file.clone());
        }
        Ok((FileAction::ADDED, file))
    }

    async fn delete(
        &mut self,
        run: &mut RuleRun,
        is_persistent: bool,
    ) -> RuleResult<ReportedChange> {
        let file = self.files.remove(0);
        let request = CreateRequest {
            create_options: CreateOptions::DELETE_ON_CLOSE,
            ..requests::open(&format!("{}\\{file}", self.top), AccessMask::DELETE)
        };
        self.client.open_briefly(with_persistence(run, request, is_persistent)).await?;
        Ok((FileAction::REMOVED, file))
    }
}

fn with_persistence(
    run: &mut RuleRun,
    mut request: CreateRequest,
    is_persistent: bool,
) -> CreateRequest {
    request.contexts.durable_request_v2 =
        is_persistent.then(|| requests::durable(run.new_guid(), true, HANDLE_TIMEOUT));
    request
}

struct TreeWatch<'a> {
    client: &'a RuleClient,
    file_id: FileId,
}

impl<'a> TreeWatch<'a> {
    /// Returns once the watch has begun, which only a response shows.
    async fn begin(client: &'a RuleClient, top: &str) -> RuleResult<TreeWatch<'a>> {
        let file_id = client.open(requests::open(top, AccessMask::READ_DATA)).await?.file_id;
        let watch = TreeWatch { client, file_id };
        {
            let mut first_response = pin!(watch.next_changes());
            for number in 0.. {
                let probe =
                    requests::create(&format!("{top}\\{PROBE}{number}"), requests::READ_WRITE);
                let probing = pin!(client.open_briefly(probe));
                match select(first_response.as_mut(), probing).await {
                    Either::Left((response, probing)) => {
                        response.and(probing.await)?;
                        break;
                    }
                    Either::Right((probed, _)) => probed?,
                };
            }
        }
        Ok(watch)
    }

    /// Checks that the watch reports `expected` in order. False if it asks for a new listing before it has reported all.
    async fn follow(&self, expected: &[ReportedChange]) -> RuleResult<bool> {
        let mut reported = Vec::new();
        while reported.len() < expected.len() {
            let Some(changes) = self.next_changes().await? else { return Ok(false) };
            reported.extend(changes.into_iter().filter(|(_, path)| !path.starts_with(PROBE)));
            expect(
                "the reported changes",
                &reported[..],
                &expected[..reported.len().min(expected.len())],
            )?;
        }
        Ok(true)
    }

    /// None if the client has to list the directory.
    async fn next_changes(&self) -> RuleResult<Option<Vec<ReportedChange>>> {
        match self.client.request(requests::watch(self.file_id, true)).await? {
            (NtStatus::NOTIFY_ENUM_DIR, _) => Ok(None),
            (NtStatus::SUCCESS, Response::ChangeNotify(response)) => {
                let changes = decode_changes(&response.output)
                    .map_err(|error| RuleViolation(format!("a watch gets bad output: {error}")))?;
                Ok(Some(changes.into_iter().map(|change| (change.action, change.name)).collect()))
            }
            (status, _) => Err(RuleViolation(format!("a watch gets {status:?}"))),
        }
    }
}
