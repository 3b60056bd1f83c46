//! Requests on an existing open: only the node that serves it may make them. Byte-range locks, and waits.

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, LockRange, LockSequence, OpenDurability, OpenRef};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::CommandRefusal::{
    Cancelled, FileNotAvailable, InvalidParameter, LockNotGranted, RangeNotLocked,
    SharingViolation, StaleOpen,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ByteLock, ClusterState, Open, ShareMode, WaitTarget, limits};
use holdfast_proto::types::FileKey;

use super::grants::expected_barrier;
use super::obstacles::Obstacle::Wait;
use super::{LogTransition, Obstacles, breaks, creates, opens_of, server_of};
use crate::log::submitter_of;

fn reference_in(command: &Command) -> Option<OpenRef> {
    use Command::*;
    match command {
        CloseOpen { open, .. }
        | CloseDisconnected { open }
        | ReleaseOpen { open }
        | GrantBarrierPassed { open }
        | RecordOpenUsed { open }
        | MakeResilient { open, .. }
        | SetPosition { open, .. }
        | RecordSearchPosition { open, .. }
        | WatchTree { open }
        | AckOplockBreak { open, .. }
        | BreakForIo { open }
        | BreakHandles { open }
        | BreakListing { open }
        | Lock { open, .. }
        | Unlock { open, .. }
        | WithdrawLock { open, .. }
        | SetDeletePending { open, .. }
        | BeginRename { open, .. } => Some(*open),
        _ => None,
    }
}

impl LogTransition<'_> {
    /// The open that the command names, as it was before, and its file.
    pub(super) fn named_open(&self) -> Option<(FileKey, &Open)> {
        let reference = reference_in(self.command())?;
        self.before
            .opens()
            .find(|(_, open)| (open.id, open.generation) == (reference.open, reference.generation))
    }
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    if let Command::CancelWait { wait } = step.command() {
        obstacles.add_if(submitter_of(*wait) != step.submitter(), InvalidParameter);
    }
    let Some((file, open)) = step.named_open() else {
        return obstacles.add_if(reference_in(step.command()).is_some(), StaleOpen);
    };
    let may_use = match step.command() {
        Command::CloseDisconnected { .. } => open.is_disconnected(),
        Command::ReleaseOpen { .. } if open.is_disconnected() => true,
        _ => server_of(open) == Some(step.submitter()),
    };
    obstacles.add_if(!may_use, StaleOpen);
    match step.command() {
        Command::MakeResilient { timeout_millis, .. } => {
            obstacles.add_if(*timeout_millis == 0, InvalidParameter)
        }
        Command::RecordSearchPosition { pattern, last_name, .. } => obstacles
            .add_if(pattern.len().max(last_name.len()) > limits::SEARCH_BYTES, InvalidParameter),
        Command::Unlock { ranges, .. } => {
            let bytes = |range: LockRange| (range.offset, range.length);
            let is_held = locks_of(step.before, file)
                .iter()
                .any(|lock| lock.open == open.id && bytes(lock.range) == bytes(ranges[0]));
            obstacles.add_if(!is_held, RangeNotLocked);
        }
        Command::Lock { ranges, fail_immediately, sequence, .. } => {
            let most = if *fail_immediately { limits::LOCK_RANGES } else { 1 };
            obstacles.add_if(!(1..=most).contains(&ranges.len()), InvalidParameter);
            obstacles.add_if(
                sequence.is_some_and(|it| it.index > 64 || it.number > 15),
                InvalidParameter,
            );
            if !is_replay(open, *sequence) {
                let is_taken = with_locks(step.before, file, open, ranges).is_none();
                obstacles
                    .add_if(is_taken, if *fail_immediately { LockNotGranted.into() } else { Wait });
                obstacles.add_if(breaks::delays_write(step.before, file, open), Wait);
            }
        }
        _ => {}
    }
}

fn locks_of(state: &ClusterState, file: FileKey) -> &[ByteLock] {
    state.file(file).map_or(&[], |file| file.locks())
}

fn is_replay(open: &Open, sequence: Option<LockSequence>) -> bool {
    sequence
        .is_some_and(|sequence| open.lock_sequences.get(&sequence.index) == Some(&sequence.number))
}

/// The locks of the file with these new ones. None if one of them conflicts ([MS-FSA] 2.1.4.10).
fn with_locks(
    state: &ClusterState,
    file: FileKey,
    open: &Open,
    ranges: &[LockRange],
) -> Option<Vec<ByteLock>> {
    let mut locks = locks_of(state, file).to_vec();
    for range in ranges {
        let conflicts = |held: &ByteLock| {
            let overlaps = held.range.offset < range.offset + range.length
                && range.offset < held.range.offset + held.range.length;
            overlaps && (range.exclusive || held.range.exclusive && held.open != open.id)
        };
        if locks.iter().any(conflicts) {
            return None;
        }
        locks.push(ByteLock { open: open.id, range: *range });
    }
    Some(locks)
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    check_waits(step)?;
    let Some((file, open)) = step.named_open().filter(|_| step.is_isolated()) else {
        return Ok(());
    };
    let mut expected = open.clone();
    let mut lock_count =
        locks_of(step.before, file).iter().filter(|lock| lock.open == open.id).count();
    match step.successful_command() {
        Some(Command::GrantBarrierPassed { .. }) => expected.barrier_passed = true,
        Some(Command::RecordOpenUsed { .. }) => expected.used = true,
        Some(Command::WatchTree { .. }) => expected.watches_tree = true,
        Some(&Command::SetPosition { position, mode, .. }) => {
            expected = Open { position, mode, ..expected }
        }
        Some(Command::RecordSearchPosition { pattern, last_name, .. }) => {
            *expected.search = Some((pattern.clone(), last_name.clone()))
        }
        Some(&Command::MakeResilient { timeout_millis, .. }) => {
            expected.durability = match open.durability {
                OpenDurability::Persistent { timeout_millis: earlier } => {
                    OpenDurability::Persistent { timeout_millis: earlier.max(timeout_millis) }
                }
                _ => OpenDurability::Resilient { timeout_millis },
            }
        }
        Some(Command::Lock { ranges, sequence, .. }) => {
            let barrier = expected_barrier(step, file, open.id, true);
            let replayed = is_replay(open, *sequence);
            expected.barrier_passed &= barrier.nodes.is_empty();
            expected
                .lock_sequences
                .extend(sequence.map(|sequence| (sequence.index, sequence.number)));
            lock_count += if replayed { 0 } else { ranges.len() };
            let broken = step.after.pending_break_notifications(file, open.id);
            ensure!(
                *step.outcome() == Outcome::Locked { barrier, replayed, broken },
                "a lock has other conditions"
            );
        }
        Some(Command::Unlock { .. }) => lock_count -= 1,
        Some(Command::WithdrawLock { ranges, sequence, .. }) => {
            lock_count -= usize::from(
                locks_of(step.before, file).contains(&ByteLock { open: open.id, range: ranges[0] }),
            );
            if let Some(sequence) = sequence.filter(|_| is_replay(open, *sequence)) {
                expected.lock_sequences.remove(&sequence.index);
            }
        }
        _ => return Ok(()),
    }
    ensure!(step.after.open(open.id) == Some(&expected), "the open is not {expected:?}");
    ensure!(step.after.lock_count(file, open.id) as usize == lock_count);
    Ok(())
}

/// Each wait ends with an outcome for its node, at the latest when it is cancelled or has timed out.
fn check_waits(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if let Some(wait) = after.wait(step.entry.submit) {
        let deadline = after.time().plus_millis(after.timers().contender_wait_millis);
        ensure!(
            wait.deadline == (!matches!(wait.command, Command::Lock { .. })).then_some(deadline)
        );
    }
    for (_, wait) in before.waits().filter(|(_, wait)| after.is_active(submitter_of(wait.submit))) {
        let outcome = step.result.effects.iter().find_map(|effect| match effect {
            Effect::WaitResolved { wait: resolved, outcome } if *resolved == wait.submit => {
                Some(outcome)
            }
            _ => None,
        });
        ensure!(
            outcome.is_some() != after.wait(wait.submit).is_some(),
            "{wait:?} ends without an outcome"
        );
        let is_due = wait.deadline.is_some_and(|deadline| deadline <= after.time())
            && !before.has_lost_sessions();
        // At the deadline of a request that waits for guards, all are decided again: earlier deadlines may have freed them.
        let due_waits = Vec::from_iter(
            before
                .waits()
                .filter(|(_, it)| it.deadline.is_some_and(|deadline| deadline <= after.time())),
        );
        let may_get_its_turn = due_waits.len() > 1
            && due_waits.iter().any(|(_, it)| matches!(it.target, WaitTarget::Guards(_)));
        match (step.successful_command(), &wait.command) {
            (Some(Command::CancelWait { wait: named }), _) if *named == wait.submit => {
                ensure!(outcome == Some(&Outcome::Refused(Cancelled)))
            }
            (
                Some(Command::Tick),
                command @ (Command::OpenFile { terms, file, .. }
                | Command::BeginCreate { terms, target: Some(file), .. }),
            ) if is_due
                && !may_get_its_turn
                && before.opens().all(|(_, open)| after.open(open.id).is_some()) =>
            {
                let mode = ShareMode::of_contender(
                    terms.access,
                    terms.share_access,
                    matches!(command, Command::BeginCreate { .. }),
                );
                let is_excluded = opens_of(before, *file).any(|open| creates::excludes(open, mode));
                ensure!(
                    outcome
                        == Some(&Outcome::Refused(
                            if is_excluded && !matches!(wait.target, WaitTarget::Guards(_)) {
                                SharingViolation
                            } else {
                                FileNotAvailable
                            }
                        ))
                );
            }
            (Some(Command::Tick), _) => {
                ensure!(!is_due || outcome.is_some(), "{wait:?} outlives its deadline")
            }
            _ => {}
        }
    }
    Ok(())
}
