//! At a planned stop, every request is either carried out and answered, or not carried out (`docs/design/planned-stops.md`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join, join_all};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, OplockLevel};
use tokio::time::{Instant, sleep};

use super::client::{LogonRequest, RuleClient, SETTLE_TIME};
use super::{RuleResult, RuleRun, RuleViolation, expect, requests};

const CLIENTS: usize = 4;
/// The grace period, both later phases, and some slack.
const STOP_TIME_MAX: Duration = Duration::from_secs(9);
/// A client that pauses for less never counts as silent.
const PAUSE_MICROS_MAX: u64 = 30_000;
const DOWNTIME: Duration = Duration::from_millis(50);

pub async fn check(run: &mut RuleRun) -> RuleResult {
    if run.world.plan.nodes < 3 {
        return Ok(());
    }
    check_busy_clients(run).await?;
    check_waiting_request(run).await
}

/// Clients that never fall silent create one directory after the other.
async fn check_busy_clients(run: &mut RuleRun) -> RuleResult {
    let (node, has_linux) = (run.any_node(), run.percent(25));
    run.begin_case(&("busy clients", node, has_linux));
    let root = run.new_name();
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let mut logon = LogonRequest { node, ..run.logon_request(&RuleRun::share_name(true)) };
        logon.offer.offers_posix_extensions = has_linux && number == 0;
        let pause = Duration::from_micros(if has_linux {
            PAUSE_MICROS_MAX
        } else {
            run.random.u64(..PAUSE_MICROS_MAX / 10)
        });
        clients.push((run.log_on(logon).await?, pause));
    }
    clients[0].0.open_briefly(requests::create_directory(&root)).await?;
    let deadline = Instant::now() + STOP_TIME_MAX;
    let working = clients.iter().enumerate().map(|(number, (client, pause))| {
        create_until_cut(client, format!("{root}\\{number}-"), *pause, deadline)
    });
    run.world.stop_gracefully(node, DOWNTIME);
    let mut answered = BTreeSet::new();
    for names in join_all(working).await {
        answered.extend(names?);
    }
    sleep(SETTLE_TIME).await;
    run.world.wait_until_all_serve().await;
    let paths = run.world.storages[0]
        .control
        .tree()
        .into_iter()
        .map(|(path, _)| path.as_str().replace('/', "\\"));
    let stored = BTreeSet::from_iter(paths.filter(|path| path.starts_with(&format!("{root}\\"))));
    expect("that clients were at work", stored.is_empty(), false)?;
    expect(
        "what was only created, or only answered",
        Vec::from_iter(stored.symmetric_difference(&answered)),
        Vec::new(),
    )
}

/// Returns the names whose creation was answered.
async fn create_until_cut(
    client: &RuleClient,
    prefix: String,
    pause: Duration,
    deadline: Instant,
) -> RuleResult<Vec<String>> {
    let mut names = Vec::new();
    while Instant::now() < deadline {
        let name = format!("{prefix}{}", names.len());
        let Ok((status, _)) = client.request(requests::create_directory(&name)).await else {
            return Ok(names);
        };
        expect("the status of a CREATE during a stop", status, NtStatus::SUCCESS)?;
        names.push(name);
        sleep(pause).await;
    }
    Err(RuleViolation(format!("a stop takes longer than {STOP_TIME_MAX:?}")))
}

/// An overwrite waits for a break that the client of another node does not acknowledge.
async fn check_waiting_request(run: &mut RuleRun) -> RuleResult {
    let share = RuleRun::share_name(true);
    let holder = run.new_client(&share).await?;
    let node = holder.logon.node % run.world.plan.nodes + 1;
    run.begin_case(&("a request that waits", node));
    let logon = LogonRequest { node, ..run.logon_request(&share) };
    let waiter = run.log_on(logon).await?;
    let name = run.new_name();
    let mut leased = CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        ..requests::create(&name, requests::READ_WRITE)
    };
    leased.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true));
    let file_id = holder.open(leased).await?.file_id;
    holder.perform(requests::write(file_id, 0, 1)).await?;
    let overwrite = CreateRequest {
        create_disposition: CreateDisposition::OVERWRITE,
        ..requests::open(&name, AccessMask::WRITE_DATA)
    };
    let stop = async {
        sleep(SETTLE_TIME).await;
        run.world.stop_gracefully(node, DOWNTIME);
    };
    let (response, ()) = join(waiter.refusal(overwrite), stop).await;
    holder.close(file_id).await?;
    sleep(SETTLE_TIME).await;
    run.world.wait_until_all_serve().await;
    let size = holder.open_briefly(requests::open(&name, AccessMask::READ_DATA)).await?.end_of_file;
    match response {
        Ok(refusal) => {
            expect("the refusal of the overwrite, and the size", (refusal, size), (None, 0))
        }
        Err(_) => expect("the size after an overwrite without a response", size, 1),
    }
}
