//! Creates and deletions that are answered before their end is in the log. A client that comes after the response must not
//! see that end (`docs/design/delegation.md`).

use std::time::Duration;

use futures::future::try_join;
use holdfast_cluster::handle::Cluster;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateOptions};
use tokio::time::sleep;

use super::{separate, watch};
use crate::rules::client::{RuleClient, SETTLE_TIME};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, requests};

const CASES: usize = 36;
/// Long enough for another node to serve several requests before the end.
pub const END_DELAY: Duration = Duration::from_millis(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameChange {
    Create,
    Delete,
}

/// What a client does as soon as the change is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NextRequest {
    Lease,
    Watch,
    TreeWatch,
    CreateSameName,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use NextRequest::{CreateSameName, Lease, TreeWatch, Watch};
    let clients = run.client_on_each_node().await?;
    let observers = run.client_on_each_node().await?;
    for _ in 0..CASES {
        let client = &clients[run.random.usize(..clients.len())];
        let observer = &observers[run.random.usize(..observers.len())];
        let change = run.pick(&[NameChange::Create, NameChange::Delete]);
        let next = run.pick(&[Lease, Lease, Watch, TreeWatch, TreeWatch, CreateSameName]);
        run.begin_case(&(change, client.logon.node, next, observer.logon.node));
        let above = make_change(run, client, change).await?;
        if observer.logon.node != client.logon.node && run.percent(70) {
            run.world.freeze(client.logon.node, END_DELAY);
        }
        check_next_request(run, observer, &above, change, next).await?;
    }
    let leader = run.leader().await?;
    for client in &clients {
        check_return(run, client).await?;
        if client.logon.node != leader {
            check_watch_before_end(run, client, &observers[leader as usize - 1]).await?;
        }
    }
    let node = run.any_node();
    let change = run.pick(&[NameChange::Create, NameChange::Delete]);
    run.begin_case(&("crash", change, node));
    let above = make_change(run, &clients[node as usize - 1], change).await?;
    run.restart(node);
    run.world.wait_until_all_serve().await;
    let observer = run.client_on(node % 3 + 1).await?;
    check_next_request(run, &observer, &above, change, CreateSameName).await
}

/// The end of a create reaches the log only after a watch of the tree above it has begun.
async fn check_watch_before_end(
    run: &mut RuleRun,
    client: &RuleClient,
    observer: &RuleClient,
) -> RuleResult {
    run.begin_case(&("watch before the end", client.logon.node));
    let node = client.logon.node;
    let world = run.world.clone();
    let cluster = run.cluster(node)?;
    let others = run.other_nodes(node);
    let cut_off_after_grant = async {
        while !cluster.state().intents().any(|(_, intent)| intent.staged.is_some()) {
            sleep(Duration::from_millis(1)).await;
        }
        separate(&world, node, &others);
        Ok(())
    };
    let change = NameChange::Create;
    let (above, ()) = try_join(make_change(run, client, change), cut_off_after_grant).await?;
    let heal = async {
        sleep(END_DELAY / 2).await;
        world.network.heal();
        Ok(())
    };
    let watch_tree = check_next_request(run, observer, &above, change, NextRequest::TreeWatch);
    try_join(watch_tree, heal).await.map(drop)
}

/// The end of a deletion precedes the return of its directory, after which others may cache the listing.
async fn check_return(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    run.begin_case(&("return", client.logon.node));
    make_change(run, client, NameChange::Delete).await?;
    let cluster = run.cluster(client.logon.node)?;
    let state = cluster.state();
    for dir in state.duties().flat_map(|record| record.locations()).map(|name| name.parent) {
        let returned = cluster.return_delegation(dir).await;
        returned.map_err(|error| RuleViolation(format!("a directory is not returned: {error}")))?;
    }
    expect("the number of deletions after the return", cluster.state().duties().count(), 0)
}

/// Changes the name `d\f` beneath a new directory, which it returns.
async fn make_change(
    run: &mut RuleRun,
    client: &RuleClient,
    change: NameChange,
) -> RuleResult<String> {
    let above = run.new_directory(client).await?;
    client.open_briefly(requests::create_directory(&format!("{above}\\d"))).await?;
    let create = requests::create(&format!("{above}\\d\\f"), AccessMask::DELETE);
    match change {
        NameChange::Create => drop(client.open(create).await?),
        NameChange::Delete => {
            let temporary =
                CreateRequest { create_options: CreateOptions::DELETE_ON_CLOSE, ..create };
            // The second create asks for the delegation.
            for _ in 0..3 {
                sleep(SETTLE_TIME / 5).await;
                client.open_briefly(temporary.clone()).await?;
            }
        }
    }
    let state = run.cluster(client.logon.node)?.state();
    let steps = state.intents().count() + state.duties().count();
    expect("the number of deferred ends", steps, 1)?;
    Ok(above)
}

async fn check_next_request(
    run: &mut RuleRun,
    client: &RuleClient,
    above: &str,
    change: NameChange,
    next: NextRequest,
) -> RuleResult {
    let directory = format!("{above}\\d");
    match next {
        NextRequest::Lease => {
            let open = client.open(run.leased_directory(&directory)).await?;
            expect("the break of a new lease", client.next_break().await?, None)?;
            client.close(open.file_id).await
        }
        NextRequest::Watch | NextRequest::TreeWatch => {
            let is_tree = next == NextRequest::TreeWatch;
            let watched = if is_tree { above } else { &directory };
            let file_id =
                client.open(requests::open(watched, AccessMask::READ_DATA)).await?.file_id;
            let observe = async {
                let status = watch(client, file_id, is_tree).await?;
                expect("the status of a new watch", status, NtStatus::NOTIFY_CLEANUP)
            };
            let close = async {
                sleep(SETTLE_TIME).await;
                client.close(file_id).await
            };
            try_join(observe, close).await.map(drop)
        }
        NextRequest::CreateSameName => {
            let request = requests::create(&format!("{directory}\\f"), AccessMask::DELETE);
            let refusal = client.try_briefly(request).await?.err();
            let collision = NtStatus::OBJECT_NAME_COLLISION;
            expect(
                "the refusal of a create",
                refusal,
                (change == NameChange::Create).then_some(collision),
            )
        }
    }
}
