//! What nodes record about volumes: which hosts may serve one (`docs/storage.md`), and its scheduled snapshots
//! (`docs/snapshots.md`). No node has these volumes, so the cases alone decide what is recorded.

use std::collections::BTreeMap;

use holdfast_cluster::command::{
    ClusterCommand, CoherenceResult, Command, SnapshotId, SnapshotOrigin, SnapshotSchedule,
    SnapshotStep,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::ClusterState;
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::{FileTime, NodeId, VolumeId};

use super::{RuleResult, RuleRun, expect};
use crate::plan::SimFencingMode;

const STEPS: usize = 12;
const VOLUMES: [VolumeId; 2] = [VolumeId(6), VolumeId(7)];
const INTERVAL_SECONDS: u64 = 60;
const TICKS_PER_SECOND: u64 = 10_000_000;

pub async fn check(run: &mut RuleRun) -> RuleResult {
    check_coherence(run).await?;
    check_schedules(run).await
}

fn outcome_unless(is_refused: bool, refusal: CommandRefusal) -> Outcome {
    if is_refused { Outcome::Refused(refusal) } else { Outcome::Done }
}

/// For each node that has the volume, whether it has passed the test.
#[derive(Default)]
struct CoherenceModel(BTreeMap<u64, bool>);

impl CoherenceModel {
    /// Hosts that have passed serve together. Without any, the one with the oldest incarnation serves alone.
    fn may_serve(&self, run: &RuleRun, state: &ClusterState, node: u64) -> bool {
        let is_one_host =
            run.world.plan.fencing == SimFencingMode::Kill || run.world.plan.nodes == 1;
        let incarnation = |node: &&u64| state.node(NodeId(**node)).map(|record| record.incarnation);
        match self.0.values().any(|has_passed| *has_passed) {
            _ if is_one_host => true,
            true => self.0.get(&node) == Some(&true),
            false => self.0.keys().min_by_key(incarnation) == Some(&node),
        }
    }
}

async fn check_coherence(run: &mut RuleRun) -> RuleResult {
    run.begin_case(&"coherence");
    let volume = VOLUMES[0];
    let mut model = CoherenceModel::default();
    for _ in 0..STEPS {
        let node = run.any_node();
        let partner = run.any_node();
        let result = run.percent(65).then(|| CoherenceResult {
            partner: NodeId(partner),
            passed: run.percent(60),
            has_other_storage: false,
        });
        run.record_step(&(node, result));
        let state = run.any_state().await?;
        let is_comparable = node != partner
            && model.0.contains_key(&node)
            && model.0.contains_key(&partner)
            && model.may_serve(run, &state, partner);
        match result {
            None => drop(model.0.entry(node).or_default()),
            Some(CoherenceResult { passed: true, .. }) if is_comparable => {
                model.0.extend([(node, true), (partner, true)])
            }
            Some(_) if is_comparable => drop(model.0.insert(node, false)),
            Some(_) => {}
        }
        let outcome = run
            .submit_through(
                node,
                Command::Cluster(ClusterCommand::RecordCoherence { volume, result }),
            )
            .await?;
        expect(
            "the outcome",
            outcome,
            outcome_unless(result.is_some() && !is_comparable, CommandRefusal::NotFound),
        )?;
        let state = run.any_state().await?;
        for node in 1..=run.world.plan.nodes {
            let may_serve = state.may_serve_volume(volume, NodeId(node));
            expect(
                "that a node may serve",
                (node, may_serve),
                (node, model.may_serve(run, &state, node)),
            )?;
        }
    }
    Ok(())
}

/// A schedule takes one snapshot in each interval, and keeps the newest ones. Manual ones do not count.
async fn check_schedules(run: &mut RuleRun) -> RuleResult {
    let keep = run.random.u32(1..4);
    run.begin_case(&("schedules", keep));
    let set_schedule = |volume, keep| {
        Command::Cluster(ClusterCommand::SetSnapshotSchedule {
            schedule: SnapshotSchedule { volume, interval_seconds: INTERVAL_SECONDS, keep },
        })
    };
    for volume in VOLUMES {
        run.administer(set_schedule(volume, keep)).await?;
    }
    let mut scheduled: Vec<SnapshotId> = Vec::new();
    let mut seconds = 1_000_000;
    for _ in 0..STEPS {
        seconds += run.random.u64(1..INTERVAL_SECONDS);
        let snapshot =
            SnapshotId { volume: run.pick(&VOLUMES), time: FileTime(seconds * TICKS_PER_SECOND) };
        let schedule = SnapshotOrigin::Schedule { interval_seconds: INTERVAL_SECONDS };
        let origin = run.vary(schedule, 25, &[SnapshotOrigin::Manual]);
        run.record_step(&(snapshot, origin));
        let slot = |id: &SnapshotId| (id.volume, id.time.0 / TICKS_PER_SECOND / INTERVAL_SECONDS);
        let is_taken = origin == schedule && scheduled.iter().any(|id| slot(id) == slot(&snapshot));
        take_snapshot(run, snapshot, origin, is_taken).await?;
        scheduled.extend((origin == schedule && !is_taken).then_some(snapshot));
        let newer_ones = |id: &SnapshotId| {
            scheduled
                .iter()
                .filter(|other| other.volume == id.volume && other.time > id.time)
                .count()
        };
        let obsolete = scheduled.iter().rev().filter(|id| newer_ones(id) >= keep as usize);
        let obsolete: Vec<SnapshotId> = obsolete.copied().collect();
        expect("the obsolete snapshots", run.any_state().await?.obsolete_snapshots(), obsolete)?;
    }
    for volume in VOLUMES {
        run.administer(set_schedule(volume, 0)).await?;
    }
    Ok(())
}

/// Only the attempt that has begun a snapshot can complete it, and it may repeat each step.
async fn take_snapshot(
    run: &mut RuleRun,
    snapshot: SnapshotId,
    origin: SnapshotOrigin,
    is_taken: bool,
) -> RuleResult {
    let node = run.any_node();
    let begin = SnapshotStep::BeginCreation { origin, root: "snapshot".to_owned() };
    let steps = match is_taken {
        true => vec![(1, begin, Some(CommandRefusal::InUse))],
        false => vec![
            (1, begin.clone(), None),
            (1, begin.clone(), None),
            (2, begin, Some(CommandRefusal::Exists)),
            (2, SnapshotStep::MarkReady, Some(CommandRefusal::NotFound)),
            (2, SnapshotStep::Forget, None),
            (2, SnapshotStep::BeginCleanup, Some(CommandRefusal::InUse)),
            (1, SnapshotStep::MarkReady, None),
            (1, SnapshotStep::MarkReady, None),
        ],
    };
    for (attempt, step, refusal) in steps {
        let outcome = run
            .submit_through(
                node,
                Command::Cluster(ClusterCommand::ChangeSnapshot { snapshot, attempt, step }),
            )
            .await?;
        expect("the outcome of a step", outcome, refusal.map_or(Outcome::Done, Outcome::Refused))?;
    }
    Ok(())
}
