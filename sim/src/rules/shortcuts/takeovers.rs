//! Takeover by client: whatever ends it, each open stays its client's, and no other client waits long
//! (`docs/design/takeover.md`).

use std::time::Duration;

use futures::future::try_join;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::log_time::LogTime;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::DurableHandleReconnectV2;
use holdfast_proto::msg::{CreateRequest, LogoffRequest};
use holdfast_proto::types::{FileId, OpenId, ShareAccess};
use tokio::time::sleep;

use super::{HANDLE_TIMEOUT, expect_within};
use crate::rules::client::{LogonRequest, RuleClient, SETTLE_TIME, TIMER_SLACK};
use crate::rules::{RuleResult, RuleRun, expect, expect_one_of, requests};

const OPENS: usize = 4;
/// After this time without a reconnect, a takeover ends.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// What happens when a client has reclaimed two of its opens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Interruption {
    Idleness,
    SecondReconnect,
    WrongCreateGuid,
    Logoff,
    NodeLoss,
    /// Another client wants a file whose open is reclaimed.
    ContenderForReclaimed,
    /// Another client wants a file while its open is being reclaimed.
    ContenderDuringReconnect,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use Interruption::*;
    let slow = run.pick(&[Idleness, NodeLoss]);
    for interruption in [SecondReconnect, WrongCreateGuid, Logoff, ContenderForReclaimed, slow] {
        check_case(run, interruption).await?;
    }
    for _ in 0..8 {
        check_case(run, ContenderDuringReconnect).await?;
    }
    Ok(())
}

async fn check_case(run: &mut RuleRun, interruption: Interruption) -> RuleResult {
    run.begin_case(&interruption);
    let node = run.any_node();
    let first = run.client_on(node).await?;
    // A directory that earlier contenders have used may be delegated, and then a reconnect takes an entry.
    let directory = run.new_directory(&first).await?;
    let mut reconnects = Vec::new();
    for _ in 0..OPENS {
        reconnects.push(open_persistent(run, &first, &directory).await?);
    }
    let mut client = move_to_any_node(run, first).await?;
    let expiry = expiry_of(run, &reconnects[OPENS - 1]).await?;
    let mut reclaimed = Vec::new();
    for reconnect in &reconnects[..2] {
        reclaimed.push(client.open(reconnect.clone()).await?.file_id);
    }
    let cluster = run.cluster(client.logon.node)?;
    let session = client.session.session;
    let provisional_opens = || cluster.state().provisional_opens(session).count();
    expect("the number of provisional opens", provisional_opens(), OPENS)?;
    match interruption {
        Interruption::SecondReconnect => expect_not_found(&client, reconnects[1].clone()).await?,
        Interruption::WrongCreateGuid => {
            let mut wrong = reconnects[2].clone();
            if let Some(context) = &mut wrong.contexts.durable_reconnect_v2 {
                context.create_guid = run.new_guid();
            }
            expect_not_found(&client, wrong).await?
        }
        Interruption::Idleness => {
            let limit = IDLE_MAX + TIMER_SLACK;
            expect_within("the end of a takeover", limit, || provisional_opens() == 0).await?
        }
        Interruption::Logoff => {
            client.perform(LogoffRequest::default()).await?;
            reclaimed.clear();
            client = move_to_any_node(run, client).await?;
            let after_logoff = expiry_of(run, &reconnects[OPENS - 1]).await?;
            expect("the expiry of an open that was not reclaimed", after_logoff, expiry)?;
            // The client has given up the opens that its session had.
            reconnects.drain(..2);
        }
        Interruption::NodeLoss => {
            run.restart(client.logon.node);
            run.world.wait_until_all_serve().await;
            reclaimed.clear();
            client = move_to_any_node(run, client).await?;
        }
        Interruption::ContenderForReclaimed => {
            let refusal = contend(&new_contender(run).await?, &reconnects[1]).await?;
            expect("the refusal of a contender", refusal, Some(NtStatus::SHARING_VIOLATION))?
        }
        Interruption::ContenderDuringReconnect => {
            reclaimed.push(reclaim_beside_contender(run, &client, &reconnects[2]).await?)
        }
    }
    for reconnect in &reconnects[reclaimed.len()..] {
        reclaimed.push(client.open(reconnect.clone()).await?.file_id);
    }
    for file_id in reclaimed {
        client.perform(requests::write(file_id, 0, 1)).await?;
        client.close(file_id).await?;
    }
    Ok(())
}

/// Creates a file that is shared with nobody. Returns the request that reclaims its open.
async fn open_persistent(
    run: &mut RuleRun,
    client: &RuleClient,
    directory: &str,
) -> RuleResult<CreateRequest> {
    let mut request =
        requests::create(&format!("{directory}\\{}", run.new_name()), requests::READ_WRITE);
    request.share_access = ShareAccess::NONE;
    let create_guid = run.new_guid();
    let mut reconnect = request.clone();
    request.contexts.durable_request_v2 =
        Some(requests::durable(create_guid, true, HANDLE_TIMEOUT));
    let file_id = client.open(request).await?.file_id;
    let flags = requests::durable_flags(true);
    reconnect.contexts.durable_reconnect_v2 =
        Some(DurableHandleReconnectV2 { file_id, create_guid, flags });
    Ok(reconnect)
}

/// When the open expires. None if it is connected, or gone.
async fn expiry_of(run: &mut RuleRun, reconnect: &CreateRequest) -> RuleResult<Option<LogTime>> {
    let state = run.any_state().await?;
    let context = reconnect.contexts.durable_reconnect_v2.as_ref();
    let open = context.and_then(|context| state.open(OpenId(context.file_id.persistent)));
    Ok(open.and_then(|open| state.expiry_of(open)))
}

async fn expect_not_found(client: &RuleClient, reconnect: CreateRequest) -> RuleResult {
    let refusal = client.try_open(reconnect).await?.err();
    expect("the refusal of a reconnect", refusal, Some(NtStatus::OBJECT_NAME_NOT_FOUND))
}

async fn move_to_any_node(run: &mut RuleRun, client: RuleClient) -> RuleResult<RuleClient> {
    let logon = LogonRequest { node: run.any_node(), ..client.logon.clone() };
    drop(client);
    sleep(SETTLE_TIME).await;
    run.log_on(logon).await
}

/// A client that gives up long before a takeover is idle.
async fn new_contender(run: &mut RuleRun) -> RuleResult<RuleClient> {
    let node = run.any_node();
    let mut contender = run.client_on(node).await?;
    contender.response_timeout = TIMER_SLACK;
    Ok(contender)
}

async fn contend(client: &RuleClient, reconnect: &CreateRequest) -> RuleResult<Option<NtStatus>> {
    Ok(client.try_open(requests::open(&reconnect.name, requests::READ_WRITE)).await?.err())
}

/// The reconnect arrives before, during or after the end of the takeover that the contender causes.
async fn reclaim_beside_contender(
    run: &mut RuleRun,
    client: &RuleClient,
    reconnect: &CreateRequest,
) -> RuleResult<FileId> {
    let contender = new_contender(run).await?;
    let delay = Duration::from_micros(run.random.u64(..4_000));
    run.record_step(&delay);
    let reclaim = async {
        sleep(delay).await;
        client.open(reconnect.clone()).await
    };
    let (refusal, open) = try_join(contend(&contender, reconnect), reclaim).await?;
    let refusals = [NtStatus::SHARING_VIOLATION, NtStatus::FILE_NOT_AVAILABLE].map(Some);
    expect_one_of("the refusal of a contender", refusal, &refusals)?;
    Ok(open.file_id)
}
