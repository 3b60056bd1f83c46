//! Results of fencing, with their times. They show operators that a node was dead or cut off before
//! its opens were taken over, and why another node still holds its opens.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

/// Prefix of a node's trouble report about a fence that cannot work.
pub const FENCE_TROUBLE_PREFIX: &str = "fence: ";
/// The most proofs that are kept, and also the most failures.
const RECORDS_MAX: usize = 64;

/// A fencing that produced a proof. Times are wall-clock times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceRecord {
    /// The incarnation that was fenced.
    pub incarnation: NodeIncarnation,
    /// Process id of the incarnation.
    pub pid: u32,
    /// When the proof was requested.
    pub requested_at: Duration,
    /// Source of the proof.
    pub evidence: FenceEvidence,
}

/// Source of a proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceEvidence {
    /// The process has exited, and its incarnation lock was released.
    Process(ProcessExitTimes),
    /// The host of the incarnation has rebooted since.
    HostRebooted,
    /// A fence method has succeeded: a command, an agent or a CephFS eviction.
    Command(FenceCommandRun),
    /// The watchdog device must have reset the host by the time `reset_by`.
    Watchdog { reset_by: Duration },
}

/// When the steps of terminating a process were completed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProcessExitTimes {
    /// When SIGKILL was sent. `None` if the process had ended before.
    pub killed_at: Option<Duration>,
    /// When the process was found to have ended.
    pub exited_at: Option<Duration>,
    /// When the lock of the process was found to be free.
    pub lock_released_at: Option<Duration>,
}

/// A run of a fence method that produced a proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceCommandRun {
    /// The program without its arguments, or a description of the CephFS eviction.
    pub program: String,
    /// The only volume that the command concerned. `None`: all volumes without a command of their own.
    pub volume: Option<VolumeId>,
    pub started_at: Duration,
    pub ended_at: Duration,
    /// Always 0, because any other status proves nothing.
    pub exit_status: i32,
    /// Number of this run, from 1. Earlier runs produced no proof.
    pub attempt: u32,
}

/// The failed attempts to fence one incarnation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceFailure {
    /// The incarnation that was to be fenced.
    pub incarnation: NodeIncarnation,
    /// The only volume that the attempts concerned. `None`: all volumes without a command of their own.
    pub volume: Option<VolumeId>,
    /// Number of attempts.
    pub attempts: u32,
    /// When the last attempt ended.
    pub last_attempt_at: Duration,
    /// Result of the last attempt.
    pub reason: String,
}

/// The latest fencings that this process carried out, or tried.
#[derive(Debug, Default)]
pub struct FenceHistory {
    records: Mutex<VecDeque<FenceRecord>>,
    failures: Mutex<BTreeMap<(NodeIncarnation, Option<VolumeId>), FenceFailure>>,
    /// Result of the latest check of the fence methods.
    problems: Mutex<Vec<String>>,
}

impl FenceHistory {
    /// Records the result of a check of the fence methods, and logs what has changed.
    pub(super) fn record_check_result(&self, problems: Vec<String>) {
        let previous = std::mem::replace(&mut *self.problems.lock(), problems.clone());
        for problem in problems.iter().filter(|problem| !previous.contains(problem)) {
            tracing::error!("this node would be unable to fence another one: {problem}");
        }
        if problems.is_empty() && !previous.is_empty() {
            tracing::info!("this node can fence other nodes again");
        }
    }

    /// The reasons why this node could not fence another one now. Each entry starts with [`FENCE_TROUBLE_PREFIX`].
    pub fn troubles(&self) -> Vec<String> {
        self.problems
            .lock()
            .iter()
            .map(|problem| format!("{FENCE_TROUBLE_PREFIX}{problem}"))
            .collect()
    }

    /// Records a proof, and removes the failures that it makes obsolete.
    pub(super) fn record_proof(&self, record: FenceRecord) {
        match &record.evidence {
            FenceEvidence::Command(proof) => {
                self.failures.lock().remove(&(record.incarnation, proof.volume));
            }
            FenceEvidence::Process(_)
            | FenceEvidence::HostRebooted
            | FenceEvidence::Watchdog { .. } => {
                self.failures
                    .lock()
                    .retain(|(incarnation, _), _| *incarnation != record.incarnation);
            }
        }
        let mut records = self.records.lock();
        if records.len() == RECORDS_MAX {
            records.pop_front();
        }
        records.push_back(record);
    }

    /// Records an attempt that produced no proof.
    pub(super) fn record_failure(
        &self,
        incarnation: NodeIncarnation,
        volume: Option<VolumeId>,
        now: Duration,
        reason: String,
    ) {
        let mut failures = self.failures.lock();
        let key = (incarnation, volume);
        let attempts = failures.get(&key).map_or(0, |failure| failure.attempts) + 1;
        failures.insert(
            key,
            FenceFailure { incarnation, volume, attempts, last_attempt_at: now, reason },
        );
        if failures.len() > RECORDS_MAX
            && let Some(oldest) = failures.values().min_by_key(|failure| failure.last_attempt_at)
        {
            let oldest = (oldest.incarnation, oldest.volume);
            failures.remove(&oldest);
        }
    }

    /// The latest proofs, the oldest first.
    pub fn records(&self) -> Vec<FenceRecord> {
        self.records.lock().iter().cloned().collect()
    }

    /// Failures for incarnations of which this process has no proof, ordered by node. Another node may have a proof.
    pub fn failures(&self) -> Vec<FenceFailure> {
        self.failures.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{Incarnation, NodeId};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn incarnation(node: u64) -> NodeIncarnation {
        NodeIncarnation { node: NodeId(node), number: Incarnation(node) }
    }

    #[test]
    fn failures_are_counted_until_there_is_a_proof() {
        let history = FenceHistory::default();
        let one = Some(VolumeId(1));
        let two = Some(VolumeId(2));
        let failure = |volume, attempts, last_attempt_at, reason: &str| FenceFailure {
            incarnation: incarnation(1),
            volume,
            attempts,
            last_attempt_at,
            reason: reason.to_owned(),
        };
        history.record_failure(incarnation(1), one, SECOND, "one".to_owned());
        history.record_failure(incarnation(1), one, SECOND * 2, "two".to_owned());
        history.record_failure(incarnation(1), two, SECOND, "three".to_owned());
        let other = failure(two, 1, SECOND, "three");
        assert_eq!(history.failures(), [failure(one, 2, SECOND * 2, "two"), other.clone()]);
        let proof = FenceCommandRun {
            program: String::new(),
            volume: one,
            started_at: SECOND,
            ended_at: SECOND,
            exit_status: 0,
            attempt: 3,
        };
        let evidence = FenceEvidence::Command(proof);
        history.record_proof(FenceRecord {
            incarnation: incarnation(1),
            pid: 1,
            requested_at: SECOND,
            evidence,
        });
        assert_eq!(history.failures(), [other], "another volume waits for its own proof");
        let evidence = FenceEvidence::HostRebooted;
        history.record_proof(FenceRecord {
            incarnation: incarnation(1),
            pid: 1,
            requested_at: SECOND,
            evidence,
        });
        assert!(history.failures().is_empty());
    }

    #[test]
    fn only_the_latest_fence_failures_are_kept() {
        let history = FenceHistory::default();
        for node in 0..RECORDS_MAX as u64 + 9 {
            history.record_failure(
                incarnation(node),
                None,
                SECOND * (node as u32 + 1),
                String::new(),
            );
        }
        let failures = history.failures();
        assert_eq!((failures.len(), failures[0].incarnation), (RECORDS_MAX, incarnation(9)));
    }
}
