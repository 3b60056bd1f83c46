//! Results of fencing, with their times. They show operators that a node was dead or cut off before
//! its opens were taken over, and why another node still holds its opens.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_cluster::command::NodeLife;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

/// Beginning of a node's trouble report about a fence that cannot work.
pub const FENCE_TROUBLE: &str = "fence: ";
/// The most proofs that are kept, and also the most failures.
const RECORDS_MAX: usize = 64;

/// A fencing that brought a proof. Times are wall-clock times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceRecord {
    /// The incarnation that was fenced.
    pub life: NodeLife,
    /// Process id of the incarnation.
    pub pid: u32,
    /// When the proof was requested.
    pub asked: Duration,
    /// Source of the proof.
    pub means: FenceMeans,
}

/// Source of a proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceMeans {
    /// The process has ended, and its lock was released.
    Process(ProcessEnd),
    /// The host of the incarnation has rebooted since.
    HostRebooted,
    /// The site's fence command has succeeded.
    Command(CommandProof),
    /// By the time `ended`, the watchdog device must have reset the host.
    Watchdog { ended: Duration },
}

/// Times of the end of a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProcessEnd {
    /// When SIGKILL was sent. `None` if the process had ended before.
    pub killed: Option<Duration>,
    /// When the process was found to have ended.
    pub exited: Option<Duration>,
    /// When the lock of the process was found to be free.
    pub lock_dropped: Option<Duration>,
}

/// A run of the site's command that brought a proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommandProof {
    /// The program, without its arguments.
    pub program: String,
    /// The only volume that the command concerned. `None`: all volumes without a command of their own.
    pub volume: Option<VolumeId>,
    pub started: Duration,
    pub ended: Duration,
    /// Always 0, because any other status proves nothing.
    pub exit_status: i32,
    /// Number of this run. Earlier runs brought no proof.
    pub attempt: u32,
}

/// Attempts that brought no proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceFailure {
    /// The incarnation that was to be fenced.
    pub life: NodeLife,
    /// The only volume that the attempts concerned. `None`: all volumes without a command of their own.
    pub volume: Option<VolumeId>,
    /// Number of attempts.
    pub attempts: u32,
    /// When the last attempt ended.
    pub last: Duration,
    /// Result of the last attempt.
    pub why: String,
}

/// The latest fencings that this process carried out, or tried.
#[derive(Debug, Default)]
pub struct FenceLog {
    records: Mutex<VecDeque<FenceRecord>>,
    failures: Mutex<BTreeMap<(NodeLife, Option<VolumeId>), FenceFailure>>,
    /// Result of the latest check of the fence methods.
    problems: Mutex<Vec<String>>,
}

impl FenceLog {
    /// Records the result of a check of the fence methods, and logs what has changed.
    pub(super) fn set_problems(&self, problems: Vec<String>) {
        let before = std::mem::replace(&mut *self.problems.lock(), problems.clone());
        for problem in problems.iter().filter(|problem| !before.contains(problem)) {
            tracing::error!("this node could not fence another one: {problem}");
        }
        if problems.is_empty() && !before.is_empty() {
            tracing::info!("this node can fence other nodes again");
        }
    }

    /// Why this node could not fence another one now. Each entry begins with [`FENCE_TROUBLE`].
    pub fn troubles(&self) -> Vec<String> {
        self.problems.lock().iter().map(|problem| format!("{FENCE_TROUBLE}{problem}")).collect()
    }

    pub(super) fn add(&self, record: FenceRecord) {
        match &record.means {
            FenceMeans::Command(proof) => {
                self.failures.lock().remove(&(record.life, proof.volume));
            }
            FenceMeans::Process(_) | FenceMeans::HostRebooted | FenceMeans::Watchdog { .. } => {
                self.failures.lock().retain(|(life, _), _| *life != record.life);
            }
        }
        let mut records = self.records.lock();
        if records.len() == RECORDS_MAX {
            records.pop_front();
        }
        records.push_back(record);
    }

    /// Records an attempt that brought no proof.
    pub(super) fn add_failure(
        &self,
        life: NodeLife,
        volume: Option<VolumeId>,
        now: Duration,
        why: String,
    ) {
        let mut failures = self.failures.lock();
        let about = (life, volume);
        let attempts = failures.get(&about).map_or(0, |failure| failure.attempts) + 1;
        failures.insert(about, FenceFailure { life, volume, attempts, last: now, why });
        if failures.len() > RECORDS_MAX
            && let Some(oldest) = failures.values().min_by_key(|failure| failure.last)
        {
            let oldest = (oldest.life, oldest.volume);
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

    fn life(node: u64) -> NodeLife {
        NodeLife { node: NodeId(node), incarnation: Incarnation(node) }
    }

    #[test]
    fn failures_are_counted_until_there_is_a_proof() {
        let log = FenceLog::default();
        let one = Some(VolumeId(1));
        let two = Some(VolumeId(2));
        let failure = |volume, attempts, last, why: &str| FenceFailure {
            life: life(1),
            volume,
            attempts,
            last,
            why: why.to_owned(),
        };
        log.add_failure(life(1), one, SECOND, "one".to_owned());
        log.add_failure(life(1), one, SECOND * 2, "two".to_owned());
        log.add_failure(life(1), two, SECOND, "three".to_owned());
        let other = failure(two, 1, SECOND, "three");
        assert_eq!(log.failures(), [failure(one, 2, SECOND * 2, "two"), other.clone()]);
        let proof = CommandProof {
            program: String::new(),
            volume: one,
            started: SECOND,
            ended: SECOND,
            exit_status: 0,
            attempt: 3,
        };
        let means = FenceMeans::Command(proof);
        log.add(FenceRecord { life: life(1), pid: 1, asked: SECOND, means });
        assert_eq!(log.failures(), [other], "another volume waits for its own proof");
        let means = FenceMeans::HostRebooted;
        log.add(FenceRecord { life: life(1), pid: 1, asked: SECOND, means });
        assert!(log.failures().is_empty());
    }

    #[test]
    fn only_the_latest_fence_failures_are_kept() {
        let log = FenceLog::default();
        for node in 0..RECORDS_MAX as u64 + 9 {
            log.add_failure(life(node), None, SECOND * (node as u32 + 1), String::new());
        }
        let failures = log.failures();
        assert_eq!((failures.len(), failures[0].life), (RECORDS_MAX, life(9)));
    }
}
