//! Elections without a timeout: a leader whose process has ended is replaced at once, and one that runs is not
//! (`docs/design/takeover.md`).

use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::NodeId;
use tokio::time::{sleep, timeout};

use super::separate;
use crate::rules::client::SETTLE_TIME;
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, expect_one_of};
use crate::world::CrashKind;

/// Raft's own timers start no election this soon.
const EARLY_ELECTION_MAX: Duration = Duration::from_millis(350);
/// The follower with the higher id stands for election this much later.
const CANDIDACY_INTERVAL: Duration = Duration::from_millis(15);
/// A new process listens within this time.
const RESTART_TIME: Duration = Duration::from_millis(100);
/// A vote splits if both followers stand before either has the other's request.
const SLOW_NETWORK: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(4));
/// A node notices within this time that its disk fills up.
const SPACE_CHECK_TIME: Duration = Duration::from_millis(700);
/// The old leader takes no part in the election.
const DOWNTIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaderEvent {
    /// The streams of both followers break, and the leader runs on.
    StreamsReset,
    Killed,
    /// The first follower notices the loss late. At some delays both stand at the same moment, and split the vote.
    KilledAndNoticedLate {
        late_millis: u64,
    },
    /// The second follower's turn comes while it saves its vote for the first.
    KilledWithSlowVoter,
    /// The first follower has little disk space, and leaves its turn to the second.
    KilledWithUnfitFollower,
    /// The followers cannot reach each other for a while, and begin no term that they could not win.
    KilledWithoutQuorum,
    /// The leader listens again before the followers notice anything.
    RestartedUnnoticed,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    use LeaderEvent::*;
    let events = [StreamsReset, Killed, KilledWithSlowVoter, RestartedUnnoticed].repeat(2);
    let late = (8..=26).step_by(2).map(|late_millis| KilledAndNoticedLate { late_millis });
    let hindered = [KilledWithUnfitFollower, KilledWithoutQuorum];
    for event in events.into_iter().chain(late).chain(hindered) {
        check_case(run, event).await?;
        run.world.wait_until_all_serve().await;
    }
    Ok(())
}

async fn check_case(run: &mut RuleRun, event: LeaderEvent) -> RuleResult {
    sleep(Duration::from_millis(run.random.u64(..100))).await;
    let leader = run.leader().await?;
    let followers = run.other_nodes(leader);
    let follower = run.pick(&followers);
    run.begin_case(&(event, leader, follower));
    // With equal logs, each follower can win.
    run.administer(Command::Tick).await?;
    let member = |node| {
        let member = run.world.machine(node).raft_node();
        member.ok_or_else(|| RuleViolation(format!("node {node} does not run")))
    };
    let term = member(follower)?.term();
    let elections = match event {
        LeaderEvent::StreamsReset => {
            for node in &followers {
                member(*node)?.reset_stream_to(NodeId(leader));
            }
            sleep(EARLY_ELECTION_MAX).await;
            0..=0
        }
        LeaderEvent::Killed => {
            run.world.crash(leader, CrashKind::Process, DOWNTIME);
            1..=1
        }
        LeaderEvent::KilledAndNoticedLate { late_millis } => {
            run.world.network.set_latency(SLOW_NETWORK);
            run.world.freeze(followers[0], Duration::from_millis(late_millis));
            run.world.crash(leader, CrashKind::Process, DOWNTIME);
            1..=2
        }
        LeaderEvent::KilledWithSlowVoter => {
            run.world.stall_disk(followers[1], CANDIDACY_INTERVAL * run.random.u32(3..8));
            run.world.crash(leader, CrashKind::Process, DOWNTIME);
            1..=1
        }
        LeaderEvent::KilledWithUnfitFollower => {
            run.world.leave_little_disk_space(followers[0], SPACE_CHECK_TIME + DOWNTIME);
            sleep(SPACE_CHECK_TIME).await;
            run.world.crash(leader, CrashKind::Process, DOWNTIME);
            sleep(EARLY_ELECTION_MAX).await;
            expect("the new leader", run.leader().await?, followers[1])?;
            1..=1
        }
        LeaderEvent::KilledWithoutQuorum => {
            separate(&run.world, followers[0], &followers[1..]);
            run.world.crash(leader, CrashKind::Process, DOWNTIME);
            sleep(EARLY_ELECTION_MAX).await;
            run.world.network.heal();
            return expect("the term without a quorum", member(follower)?.term(), term);
        }
        LeaderEvent::RestartedUnnoticed => {
            // The world's own freeze takes one node at a time.
            let hosts = || followers.iter().map(|node| run.world.machine(*node).id());
            hosts().for_each(|host| run.world.handle.pause(host));
            run.world.crash(leader, CrashKind::Process, Duration::ZERO);
            sleep(RESTART_TIME).await;
            hosts().for_each(|host| run.world.handle.resume(host));
            1..=2
        }
    };
    let commit = timeout(EARLY_ELECTION_MAX, run.submit_through(follower, Command::Tick)).await;
    commit.map_err(|_| RuleViolation(format!("no entry commits in {EARLY_ELECTION_MAX:?}")))??;
    run.world.network.set_latency(run.world.plan.network);
    sleep(SETTLE_TIME * 3).await;
    let terms = member(follower)?.term() - term;
    expect_one_of("the number of new terms", terms, &Vec::from_iter(elections))
}
