//! A client notices nothing of a handover, and a handover that fails is a crash (`docs/design/handover.md`).
//!
//! The cases are enumerated: each kind of stop, with each failure at each step. Every kind of request waits in all of them.

mod scene;

use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::gap::HandoverStep;
use holdfast_cluster::handle::Cluster;
use holdfast_proto::types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::client::SETTLE_TIME;
use super::node_faults::{expect_within, separate};
use super::{RuleResult, RuleRun, RuleViolation};
use crate::world::CrashKind;
use crate::world::address::floating_ip;
use scene::{Interruption, Scene};

/// This many seeds in a row play all cases.
const SLICES: usize = 12;
/// Longer than a node lease, so that the node is fenced.
const OUTAGE: Duration = Duration::from_secs(6);
/// madsim tries a link that was cut less and less often.
const LINK_BACKOFF_MAX: Duration = Duration::from_secs(10);
const MOVE_TIME_MAX: Duration = Duration::from_secs(1);
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

const STOPS: [Stop; 2] = [Stop::AddressMove, Stop::Restart];
const STEPS: [HandoverStep; 9] = [
    HandoverStep::AtRest,
    HandoverStep::Offered,
    HandoverStep::Detached,
    HandoverStep::Suspended,
    HandoverStep::StateSent,
    HandoverStep::Moved,
    HandoverStep::AddressRemoved,
    HandoverStep::SocketsSent,
    HandoverStep::Finished,
];
const FAILURES: [Failure; 8] = [
    Failure::Crash(Role::Source),
    Failure::Crash(Role::Target),
    Failure::Crash(Role::Leader),
    Failure::Freeze(Role::Source),
    Failure::Freeze(Role::Target),
    Failure::Freeze(Role::Leader),
    Failure::LinkCut,
    Failure::SourceCutOff,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    AddressMove,
    Restart,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Source,
    Target,
    /// The third node, which leads in the cases in which it fails.
    Leader,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    Crash(Role),
    Freeze(Role),
    /// Between source and target.
    LinkCut,
    SourceCutOff,
}

/// The node that has each role.
#[derive(Clone, Copy, Debug)]
struct Cast {
    source: u64,
    target: u64,
    third: u64,
}

impl Cast {
    fn node(self, role: Role) -> u64 {
        match role {
            Role::Source => self.source,
            Role::Target => self.target,
            Role::Leader => self.third,
        }
    }
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    if !run.world.plan.options.handovers {
        return Ok(());
    }
    // With one address, the target of a restart is known.
    for address in (2..=run.world.plan.nodes).map(floating_ip) {
        run.administer(Command::Cluster(ClusterCommand::RemoveAddress { address })).await?;
    }
    for stop in STOPS {
        check_case(run, stop, None).await?;
    }
    let cases = STEPS.into_iter().flat_map(|step| FAILURES.map(|failure| (step, failure)));
    let cases = cases.flat_map(|case| STOPS.map(|stop| (stop, case)));
    let first = run.world.plan.seed as usize % SLICES;
    for (stop, case) in cases.skip(first).step_by(SLICES) {
        check_case(run, stop, Some(case)).await?;
    }
    Ok(())
}

async fn check_case(
    run: &mut RuleRun,
    stop: Stop,
    failure: Option<(HandoverStep, Failure)>,
) -> RuleResult {
    let cast = draw_cast(run).await?;
    run.begin_case(&(stop, failure, cast));
    let does_leader_fail =
        matches!(failure, Some((_, Failure::Crash(Role::Leader) | Failure::Freeze(Role::Leader))));
    let leader = if does_leader_fail { cast.third } else { run.any_node() };
    elect(run, leader).await;
    let neighbour_node = if does_leader_fail { cast.target } else { cast.third };
    let mut scene = Scene::set(run, neighbour_node).await?;
    let world = run.world.clone();
    let paused = failure.map(|(step, failure)| (world.pause_handover_at(step), failure));
    match stop {
        Stop::AddressMove => {
            let to = NodeId(cast.target);
            let command = ClusterCommand::MoveAddress { address: floating_ip(1), to };
            run.submit(Command::Cluster(command)).await?;
        }
        Stop::Restart => world.stop_gracefully(cast.source, SETTLE_TIME),
    }
    if let Some((paused, failure)) = paused {
        let paused = timeout(MOVE_TIME_MAX, paused).await;
        let paused = paused.map_err(|_| RuleViolation("the step is not reached".to_owned()))?;
        inject(run, failure, cast);
        drop(paused);
        sleep(OUTAGE).await;
        if matches!(failure, Failure::LinkCut | Failure::SourceCutOff) {
            world.network.heal();
            sleep(LINK_BACKOFF_MAX).await;
        }
    } else {
        let has_moved = || world.nodes_with_address(floating_ip(1)) == [NodeId(cast.target)];
        expect_within("the move", MOVE_TIME_MAX, has_moved).await?;
    }
    wait_until_settled(run).await?;
    match scene.play_on(run).await {
        Ok(()) => world.recorder.count("handovers_unnoticed", 1),
        Err(Interruption::ConnectionLost(_)) if failure.is_some() => {
            world.recorder.count("handovers_failed", 1);
            scene.check_reconnect(run).await?;
        }
        Err(Interruption::ConnectionLost(violation) | Interruption::WrongAnswer(violation)) => {
            return Err(violation);
        }
    }
    Ok(())
}

/// The source has the address. A node that stops prefers the lower number as its target.
async fn draw_cast(run: &mut RuleRun) -> RuleResult<Cast> {
    wait_until_settled(run).await?;
    let source = run.world.wait_for_holder(floating_ip(1)).await.0;
    let others = run.other_nodes(source);
    Ok(Cast { source, target: others[0], third: others[1] })
}

/// Waits until every node could take the address, and one has it for good.
async fn wait_until_settled(run: &RuleRun) -> RuleResult {
    let world = &run.world;
    let is_settled = || {
        world.machines[..world.plan.nodes as usize].iter().all(|machine| {
            machine.running().is_some_and(|running| {
                let state = running.raft_node.state();
                let record = state.addresses().get(floating_ip(1));
                let holders = world.nodes_with_address(floating_ip(1));
                state.addresses().is_eligible(running.incarnation)
                    && !machine.stop_signal().is_raised()
                    && record.is_some_and(|record| {
                        record.moving_to.is_none()
                            && record.holder.is_some_and(|holder| holders == [holder.node])
                    })
            })
        })
    };
    // A node that was frozen learns only after a moment that it has been fenced.
    let started_at = Instant::now();
    loop {
        let time_left = RECOVERY_TIME_MAX.saturating_sub(started_at.elapsed());
        expect_within("the recovery", time_left, is_settled).await?;
        world.wait_until_all_serve().await;
        if is_settled() {
            return Ok(());
        }
    }
}

/// Makes a node the leader, as far as a few transfers can.
async fn elect(run: &RuleRun, node: u64) {
    for _ in 0..8 {
        match run.world.leader().await {
            Some(leader) if leader == node => return,
            Some(leader) => run.world.hand_over(leader),
            None => {}
        }
        sleep(SETTLE_TIME).await;
    }
}

fn inject(run: &RuleRun, failure: Failure, cast: Cast) {
    let world = &run.world;
    match failure {
        Failure::Crash(role) => world.crash(cast.node(role), CrashKind::Process, OUTAGE / 2),
        Failure::Freeze(role) => world.freeze(cast.node(role), OUTAGE),
        Failure::LinkCut => separate(world, cast.source, &[cast.target]),
        Failure::SourceCutOff => separate(world, cast.source, &run.other_nodes(cast.source)),
    }
}
