//! A random log on three replicas. One applies the entries directly, one after encoding and decoding them, and one is
//! sometimes restored from a snapshot. They must agree on everything and keep the invariants, also after stray commands.

mod transitions;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use holdfast_cluster::command::{ClusterCommand, Command, FenceProof};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_cluster::log_time::LogTime;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, CommandEntry};

use crate::cluster::{LogCluster, TranscriptLine};
use crate::commands::{CommandGenerator, NODES};
use crate::contracts::LogTransition;
use crate::log::{ReplicatedLog, before_join};
use crate::{ContractViolation, STEPS, case_result};
use transitions::TransitionChecker;

/// One replica is restored from a snapshot after one entry in this many.
const SNAPSHOT_ONE_IN: u64 = 20;

/// How often each kind of outcome has come.
pub type OutcomeCounts = BTreeMap<&'static str, u64>;

/// Runs one case, and adds its outcomes to `outcomes`.
///
/// # Errors
/// The replicas differ, or break a rule.
pub fn check_replicas(seed: u64, outcomes: &mut OutcomeCounts) -> Result<usize, ContractViolation> {
    let mut generator = CommandGenerator::new(Rng::with_seed(seed));
    generator.add_stray_commands();
    let mut cluster =
        LogCluster::new(Rng::with_seed(!seed), generator.profile.delegation()).without_contracts();
    let result = generator
        .run(&mut cluster, STEPS)
        .and_then(|()| replay(&cluster.transcript, outcomes))
        .and_then(|()| check_nothing_remains(&mut cluster.log));
    case_result(result, &cluster.transcript)
}

fn replay(transcript: &[TranscriptLine], outcomes: &mut OutcomeCounts) -> Result<()> {
    let mut replicas = Replicas::default();
    for (number, line) in transcript.iter().enumerate() {
        if let TranscriptLine::Entry(entry, _) = line {
            replicas.apply(entry, outcomes).with_context(|| format!("line {number}: {line}"))?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct Replicas {
    direct: ReplicatedLog,
    decoding: ClusterState,
    restored: ClusterState,
    transitions: TransitionChecker,
}

impl Replicas {
    fn apply(&mut self, entry: &CommandEntry, outcomes: &mut OutcomeCounts) -> Result<()> {
        let before = Arc::clone(&self.direct.state);
        let result = self.direct.apply(entry);
        let after = self.direct.state.as_ref();
        let index = self.direct.index;
        let decoded = decode_entry(&encode_entry(entry))?;
        ensure!(decoded == *entry, "other replicas read another entry");
        ensure!(self.decoding.apply(index, &decoded) == result, "replicas decide differently");
        ensure!(
            self.restored.apply(index, entry) == result,
            "a restored replica decides differently"
        );
        ensure!(
            *after == self.decoding && *after == self.restored,
            "replicas have different states"
        );
        after.check_invariants()?;
        if index.is_multiple_of(SNAPSHOT_ONE_IN) {
            let bytes = encode_snapshot(after);
            self.restored = decode_snapshot(&bytes)?;
            ensure!(self.restored == *after, "a snapshot restores another state");
            ensure!(
                encode_snapshot(&self.restored) == bytes,
                "equal states have different snapshots"
            );
        }
        let resolved = result.effects.iter().filter_map(|effect| match effect {
            Effect::WaitResolved { outcome, .. } => Some(outcome),
            _ => None,
        });
        for outcome in resolved.chain([&result.outcome]) {
            *outcomes.entry(kind_of(outcome)).or_default() += 1;
        }
        self.transitions.check(&LogTransition {
            before: &before,
            after,
            index,
            entry,
            result: &result,
        })
    }
}

fn kind_of(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Refused(_) => "refused",
        Outcome::Waiting(_) => "waiting",
        Outcome::Granted(grant) if grant.reattached => "reattached",
        Outcome::Granted(_) => "granted",
        Outcome::Intent { .. } => "intent",
        Outcome::OwnedBy { .. } => "owned by another session",
        Outcome::AppInstanceConflict { .. } => "application conflict",
        Outcome::Locked { .. } => "locked",
        Outcome::LeasesBroken { .. } => "leases broken",
        Outcome::DutyStarted { .. } => "duty started",
        _ => "other",
    }
}

/// After every node has ended and time has passed, only storage steps are left, and the closes that wait for them.
fn check_nothing_remains(log: &mut ReplicatedLog) -> Result<()> {
    let leader = before_join(NODES[0]);
    let state = Arc::clone(&log.state);
    for (node, record) in state.nodes() {
        let incarnation = record.node_incarnation(node);
        log.submit(incarnation, ClusterCommand::LeaveNode { incarnation }.into());
        // A partially fenced incarnation cannot leave.
        let proof = FenceProof::Command { exit_status: 0 };
        log.submit(
            leader,
            ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() }.into(),
        );
        log.state.check_invariants()?;
    }
    while log.state.has_lost_sessions() {
        ensure!(log.submit(leader, Command::EndLostSessions { session: None }) == Outcome::Done);
    }
    let end = log.state.time().plus_millis(2 * log.state.timers().durable_max_millis);
    while log.state.time() < end && log.state.deadlines().next().is_some() {
        let tick = log.new_entry(leader, Command::Tick);
        log.apply(&CommandEntry { elapsed_nanos: LogTime::STEP_MAX_NANOS, ..tick });
        log.state.check_invariants()?;
    }
    ensure!(log.state.open_count() == log.state.closing_opens().len(), "an open remains");
    ensure!(log.state.waits().next().is_none(), "a waiting request remains");
    let deadlines = Vec::from_iter(log.state.deadlines());
    ensure!(deadlines.is_empty(), "deadlines remain: {deadlines:?}");
    Ok(())
}
