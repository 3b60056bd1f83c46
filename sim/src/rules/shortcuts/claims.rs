//! Claims between whole nodes (`docs/design/delegation.md`).

use std::time::Duration;

use fastrand::Rng;
use futures::future::try_join_all;
use holdfast_cluster::command::Command;
use holdfast_cluster::handle::Cluster;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{OpenId, ShareAccess};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::rules::client::{RuleClient, SETTLE_TIME};
use crate::rules::{RuleResult, RuleRun, expect, requests};

const FILES: usize = 6;
/// The files that all clients contend for, and the opens of each client.
const CONTENDED_FILES: usize = 2;
const CONTENDING_OPENS: usize = 60;
/// Shorter than a node waits for a claim.
const REPLICA_LAG: Duration = Duration::from_millis(30);

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let clients = run.client_on_each_node().await?;
    let directory = run.new_directory(&clients[0]).await?;
    let files = Vec::from_iter((0..FILES).map(|number| format!("{directory}\\{number}")));
    share_directory(&clients, &directory, &files).await?;
    for file in &files {
        let client = &clients[run.random.usize(..clients.len())];
        check_first_open(run, client, file).await?;
    }
    run.begin_case(&"contention");
    let node = run.any_node();
    let lag = run.pick(&[REPLICA_LAG / 30, REPLICA_LAG / 6]);
    run.world.apply_late(node, lag, SETTLE_TIME * 10);
    let holders = Mutex::new([0; CONTENDED_FILES]);
    let contenders =
        clients.iter().map(|client| contend(client, &files, &holders, run.random.fork()));
    try_join_all(contenders).await.map(drop)
}

/// Creates the files. Each client keeps another one open, so that each node gets a shared delegation.
async fn share_directory(clients: &[RuleClient], directory: &str, files: &[String]) -> RuleResult {
    let kept = format!("{directory}\\kept");
    clients[0].open(requests::create(&kept, requests::READ_WRITE)).await?;
    for client in clients {
        client.open(requests::open(&kept, requests::READ_WRITE)).await?;
    }
    for file in files {
        clients[0].open_briefly(requests::create(file, requests::READ_WRITE)).await?;
    }
    for client in clients.iter().chain(clients) {
        client.open(requests::open(&kept, requests::READ_WRITE)).await?;
        sleep(SETTLE_TIME).await;
    }
    Ok(())
}

/// The first open of a file is decided under a claim, by a replica that has all that the others had.
async fn check_first_open(run: &mut RuleRun, client: &RuleClient, file: &str) -> RuleResult {
    let node = client.logon.node;
    run.begin_case(&(node, file));
    run.world.apply_late(node, REPLICA_LAG, SETTLE_TIME);
    let other = run.pick(&run.other_nodes(node));
    run.submit_through(other, Command::Tick).await?;
    let known_to_other = run.cluster(other)?.applied_index();
    let file_id = client.open(requests::open(file, requests::READ_WRITE)).await?.file_id;
    let cluster = run.cluster(node)?;
    let is_claimed = cluster.state().is_delegated_open(OpenId(file_id.persistent));
    expect("that the file is claimed", is_claimed, true)?;
    expect("that the claimant has caught up", cluster.applied_index() >= known_to_other, true)?;
    client.close(file_id).await?;
    sleep(SETTLE_TIME).await;
    Ok(())
}

/// Opens files without sharing them. No two clients may hold one at the same time.
async fn contend(
    client: &RuleClient,
    files: &[String],
    holders: &Mutex<[u32; CONTENDED_FILES]>,
    mut random: Rng,
) -> RuleResult {
    for _ in 0..CONTENDING_OPENS {
        sleep(Duration::from_millis(random.u64(..20))).await;
        let file = random.usize(..CONTENDED_FILES);
        let shared = requests::open(&files[file], requests::READ_WRITE);
        match client.try_open(CreateRequest { share_access: ShareAccess::NONE, ..shared }).await? {
            Ok(open) => {
                holders.lock()[file] += 1;
                expect("the number of exclusive opens", holders.lock()[file], 1)?;
                sleep(Duration::from_millis(random.u64(..6))).await;
                holders.lock()[file] -= 1;
                client.close(open.file_id).await?;
            }
            Err(status) => expect("the refusal of an open", status, NtStatus::SHARING_VIOLATION)?,
        }
    }
    Ok(())
}
