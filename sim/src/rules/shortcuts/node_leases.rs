//! Node leases: a node that has lost the quorum or does not follow the log stops answering in time, and the others go on
//! (`docs/design/takeover.md`). The checker `fenced silence` judges the order of leases and fences.

use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_cluster::raft::{LEADER_LEASE, NODE_LEASE, NODE_LEASE_RENEWAL};
use holdfast_log_sim::RandomChoice;
use tokio::time::sleep;

use super::{expect_within, separate};
use crate::rules::{RuleResult, RuleRun, expect};

/// Clocks differ, and a renewal may be under way.
const LEASE_SLACK: Duration = Duration::from_millis(30);
/// A node gets no lease if it lacks entries that the leader had applied this long ago.
const LAG_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NodeTrouble {
    LeaderCutOff,
    FollowerCutOff,
    FollowerLags,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use NodeTrouble::{FollowerCutOff, FollowerLags, LeaderCutOff};
    for trouble in [LeaderCutOff, FollowerCutOff, FollowerLags] {
        // A new leader still has the longer lease that it got as a follower.
        sleep(NODE_LEASE + Duration::from_millis(run.random.u64(..250))).await;
        check_case(run, trouble).await?;
        run.world.network.heal();
        run.world.delays.clear();
        run.world.wait_until_all_serve().await;
    }
    Ok(())
}

async fn check_case(run: &mut RuleRun, trouble: NodeTrouble) -> RuleResult {
    let leader = run.leader().await?;
    let node = match trouble {
        NodeTrouble::LeaderCutOff => leader,
        _ => run.pick(&run.other_nodes(leader)),
    };
    let others = run.other_nodes(node);
    run.begin_case(&(trouble, node));
    let limit = match trouble {
        NodeTrouble::LeaderCutOff => LEADER_LEASE,
        NodeTrouble::FollowerCutOff => NODE_LEASE,
        NodeTrouble::FollowerLags => LAG_MAX + 2 * NODE_LEASE_RENEWAL + NODE_LEASE,
    };
    if trouble == NodeTrouble::FollowerLags {
        run.world.apply_late(node, limit + NODE_LEASE, limit);
        run.submit_through(leader, Command::Tick).await?;
    } else {
        separate(&run.world, node, &others);
    }
    expect_within("the end of the lease", limit + LEASE_SLACK, || !has_lease(run, node)).await?;
    // The fence follows.
    sleep(NODE_LEASE * 2).await;
    let with_lease = Vec::from_iter(others.iter().copied().filter(|other| has_lease(run, *other)));
    expect("the other nodes with a lease", with_lease, others)
}

fn has_lease(run: &RuleRun, node: u64) -> bool {
    let machine = run.world.machine(node);
    let lease = machine.running().and_then(|running| machine.lease_status(running.incarnation));
    lease.is_some_and(|lease| lease.permits_responses())
}
