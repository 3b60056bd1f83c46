//! A Mac repeats NEGOTIATE for ten minutes, but has one try for all that follows: a failed logon unmounts the share, and a failed
//! reclaim revokes the file (`docs/macos.md`). A node that answers NEGOTIATE must therefore serve the rest.
//!
//! Histories cannot judge that, because their faults also strike just after NEGOTIATE, which no server can foresee.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::try_join;
use holdfast_client::connection::MacReconnect;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::raft::NODE_LEASE;
use holdfast_log_sim::RandomChoice;
use holdfast_node::open_files::is_suspected;
use holdfast_proto::msg::create::DurableHandleReconnectV2;
use holdfast_proto::types::{FileId, Guid, LeaseState, NodeId};
use tokio::time::{Instant, sleep};

use super::client::{LogonRequest, RuleClient, SETTLE_TIME};
use super::mac_requests::identify_as_mac;
use super::node_faults::{expect_within, separate};
use super::{RuleResult, RuleRun, RuleViolation, expect, requests};
use crate::plan::SimFencingMode;

const OPENS: usize = 12;
/// Longer than any case, in milliseconds.
const HANDLE_TIMEOUT: u32 = 120_000;
/// For how long the Mac repeats NEGOTIATE, and its pause between two tries.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time that a logon may take after NEGOTIATE if it waits for no fence.
const LOGON_TIME_MAX: Duration = Duration::from_millis(500);
/// The time in which the other nodes suspect one that is cut off, including an election.
const SUSPICION_TIME_MAX: Duration = Duration::from_secs(10);
/// More than a node's window of message ids spans.
const IDS_AFTER_SKIP: u64 = 100_000;
const DOWNTIME: Duration = Duration::from_millis(50);

/// A Mac with macOS 26 and its persistent opens. Histories judge the requests of the other releases.
struct Mac {
    client: RuleClient,
    opens: Vec<MacOpen>,
    /// The time between a response and the next reclaim.
    reclaim_pause: Duration,
}

struct MacOpen {
    name: String,
    create_guid: Guid,
    file_id: FileId,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let mut mac = Mac::mount(run).await?;
    check_skipped_ids(run, &mut mac).await?;
    if run.world.plan.nodes >= 3 {
        for is_after_negotiate in [true, false] {
            check_planned_stop(run, &mut mac, is_after_negotiate).await?;
        }
        check_lost_quorum(run, &mut mac).await?;
        check_pending_fence(run, &mut mac).await?;
    }
    for open in &mac.opens {
        mac.client.close(open.file_id).await?;
    }
    Ok(())
}

/// Calls that begin during the reconnect take message ids, and never send them.
async fn check_skipped_ids(run: &mut RuleRun, mac: &mut Mac) -> RuleResult {
    let node = run.any_node();
    let reconnect = MacReconnect { skipped_ids: run.random.u8(1..4) };
    run.begin_case(&(reconnect, node));
    mac.log_on_again(run, node, reconnect, || {}).await?;
    mac.reclaim_all(run).await?;
    let mut granted = 0;
    while granted < IDS_AFTER_SKIP {
        let credits = mac.client.spend_all_credits().await?;
        expect(&format!("that credits follow the first {granted}"), credits > 0, true)?;
        granted += credits;
    }
    Ok(())
}

/// The Mac's new node is asked to stop, just before or after it answers NEGOTIATE.
async fn check_planned_stop(
    run: &mut RuleRun,
    mac: &mut Mac,
    is_after_negotiate: bool,
) -> RuleResult {
    let node = run.pick(&run.other_nodes(mac.client.logon.node));
    let delay = Duration::from_micros(run.random.u64(..5_000));
    run.begin_case(&("a planned stop", node, is_after_negotiate, delay, mac.reclaim_pause));
    let incarnation = run.cluster(node)?.incarnation();
    let world = run.world.clone();
    let stop = move || {
        let stopping = world.clone();
        world.spawn_outside_nodes(async move {
            sleep(delay).await;
            stopping.stop_gracefully(node, DOWNTIME);
        });
    };
    if is_after_negotiate {
        mac.log_on_again(run, node, MacReconnect::default(), stop).await?;
    } else {
        stop();
        sleep(Duration::from_micros(run.random.u64(..5_000))).await;
        mac.log_on_again(run, node, MacReconnect::default(), || {}).await?;
    }
    mac.reclaim_all(run).await?;
    // The stop may still wait for the Mac to fall silent.
    let has_stopped = || !run.world.machine(node).is_running(incarnation);
    expect_within("a planned stop", RECONNECT_TIME_MAX, has_stopped).await?;
    mac.return_after_fault(run).await
}

/// The Mac comes to a node that is cut off from the others, before or after the end of its node lease.
async fn check_lost_quorum(run: &mut RuleRun, mac: &mut Mac) -> RuleResult {
    let node = run.any_node();
    let arrives_after = NODE_LEASE.mul_f64(run.pick(&[0.0, 0.1, 0.5, 1.5]));
    let lasts = Duration::from_millis(run.random.u64(..5_000));
    run.begin_case(&("a node without a quorum", node, mac.client.logon.node, arrives_after, lasts));
    let incarnation = run.cluster(node)?.incarnation();
    let world = run.world.clone();
    separate(&world, node, &run.other_nodes(node));
    let heal = async {
        sleep(lasts).await;
        // A kill that has begun also strikes a node that responds again. To that node it is a crash, which it cannot foresee.
        if world.plan.fencing == SimFencingMode::Kill {
            let is_killed = || !world.machine(node).is_running(incarnation);
            expect_within("the fence of a node", RECONNECT_TIME_MAX, is_killed).await?;
        }
        world.network.heal();
        Ok(())
    };
    let reconnect = async {
        sleep(arrives_after).await;
        mac.log_on_again(run, node, MacReconnect::default(), || {}).await?;
        mac.reclaim_all(run).await
    };
    try_join(heal, reconnect).await?;
    mac.return_after_fault(run).await
}

/// The Mac comes to another node while its own is suspected. A fence can take longer than a Mac waits for its logon.
async fn check_pending_fence(run: &mut RuleRun, mac: &mut Mac) -> RuleResult {
    let lost = mac.client.logon.node;
    let others = run.other_nodes(lost);
    let node = run.pick(&others);
    run.begin_case(&("a pending fence", lost, node));
    separate(&run.world, lost, &others);
    let cluster = run.cluster(node)?;
    let session = mac.client.session.session;
    let is_noticed = || {
        let state = cluster.state();
        is_suspected(&state, NodeId(lost)) || state.session(session).is_none()
    };
    expect_within("the suspicion of a node", SUSPICION_TIME_MAX, is_noticed).await?;
    let logon_time = mac.log_on_again(run, node, MacReconnect::default(), || {}).await?;
    if logon_time > LOGON_TIME_MAX {
        return Err(RuleViolation(format!("a logon takes {logon_time:?} after NEGOTIATE")));
    }
    mac.reclaim_all(run).await?;
    run.world.network.heal();
    mac.return_after_fault(run).await
}

impl Mac {
    async fn mount(run: &mut RuleRun) -> RuleResult<Mac> {
        let client = run.new_client(&RuleRun::share_name(true)).await?;
        identify_as_mac(&client).await?;
        let mut opens = Vec::new();
        for _ in 0..OPENS {
            let name = run.new_name();
            let create_guid = run.new_guid();
            let mut create = requests::create(&name, requests::READ_WRITE);
            create.contexts.durable_request_v2 =
                Some(requests::durable(create_guid, true, HANDLE_TIMEOUT));
            create.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::RWH, true));
            opens.push(MacOpen { name, create_guid, file_id: client.open(create).await?.file_id });
        }
        let reclaim_pause = Duration::from_micros(run.random.u64(..30_000));
        Ok(Mac { client, opens, reclaim_pause })
    }

    /// Connects to `node` until that answers NEGOTIATE, and then logs on once. Returns the time from that answer on.
    async fn log_on_again(
        &mut self,
        run: &mut RuleRun,
        node: u64,
        reconnect: MacReconnect,
        on_negotiated: impl Fn() + Clone + Send + Sync + 'static,
    ) -> RuleResult<Duration> {
        let logon = LogonRequest {
            node,
            previous_session: self.client.session.session,
            mac_reconnect: Some(reconnect),
            ..self.client.logon.clone()
        };
        let deadline = Instant::now() + RECONNECT_TIME_MAX;
        while Instant::now() < deadline {
            let negotiated_at = Arc::new(OnceLock::new());
            let recorded_at = negotiated_at.clone();
            let on_negotiated = on_negotiated.clone();
            let observe = move || {
                recorded_at.get_or_init(Instant::now);
                on_negotiated();
            };
            let result = run.try_log_on_and_observe(logon.clone(), observe).await;
            // A refused connection and an unanswered NEGOTIATE cost the Mac only time.
            if let Some(negotiated_at) = negotiated_at.get() {
                self.client = result?.map_err(|error| {
                    RuleViolation(format!("a Mac's logon fails after NEGOTIATE: {error:?}"))
                })?;
                return Ok(negotiated_at.elapsed());
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(RuleViolation(format!("node {node} answers no NEGOTIATE in {RECONNECT_TIME_MAX:?}")))
    }

    /// Asks for each open once, one after the other.
    async fn reclaim_all(&mut self, run: &mut RuleRun) -> RuleResult {
        identify_as_mac(&self.client).await?;
        for open in &mut self.opens {
            sleep(self.reclaim_pause).await;
            let mut reclaim = requests::open(&open.name, requests::READ_WRITE);
            reclaim.contexts.durable_reconnect_v2 = Some(DurableHandleReconnectV2 {
                file_id: open.file_id,
                create_guid: open.create_guid,
                flags: requests::durable_flags(true),
            });
            reclaim.contexts.lease = Some(requests::lease(run.new_guid(), LeaseState::NONE, true));
            open.file_id = self.client.open(reclaim).await?.file_id;
        }
        Ok(())
    }

    /// Waits until all nodes are well, and reconnects to any of them.
    async fn return_after_fault(&mut self, run: &mut RuleRun) -> RuleResult {
        sleep(SETTLE_TIME).await;
        run.world.wait_until_all_serve().await;
        let node = run.any_node();
        self.log_on_again(run, node, MacReconnect::default(), || {}).await?;
        self.reclaim_all(run).await
    }
}
