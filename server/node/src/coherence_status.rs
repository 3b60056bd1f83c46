//! What administrators see of the tests between this node and other hosts.

use std::collections::BTreeMap;

use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

/// Prefix of a node's problems that concern the coherence of a volume.
pub const COHERENCE_PROBLEM_PREFIX: &str = "coherence: ";

/// Why a node with other storage than the cluster's withholds a volume, and the remedies.
pub fn describe_other_storage(volume: VolumeId) -> String {
    format!(
        "its path leads to other storage than the cluster has served, perhaps an older copy. Mount the \
         right storage. If that is lost for good, `holdfast cluster adopt-volume {}` continues with this one",
        volume.0
    )
}

/// The examinations that administrators wait for, and the failures to report to them.
#[derive(Debug, Default)]
pub struct CoherenceStatus {
    activities: Mutex<BTreeMap<VolumeId, String>>,
    /// Why volumes that are served all the same have failed the test.
    failures: Mutex<BTreeMap<VolumeId, String>>,
}

impl CoherenceStatus {
    /// What the examination of a volume is doing; none if none runs.
    pub fn activity(&self, volume: VolumeId) -> Option<String> {
        self.activities.lock().get(&volume).cloned()
    }

    /// Records why a volume that this node serves has failed the test, or that it has not.
    pub fn set_failure(&self, volume: VolumeId, why: Option<String>) {
        let mut failures = self.failures.lock();
        match why {
            Some(why) => failures.insert(volume, why),
            None => failures.remove(&volume),
        };
    }

    /// A warning for each volume that this node serves although it has failed the test.
    pub fn problems(&self) -> Vec<String> {
        let describe = |(volume, why): (&VolumeId, &String)| {
            format!(
                "{COHERENCE_PROBLEM_PREFIX}volume {} has failed the test, so clients of different hosts can \
                 read old data and lose updates: {why}",
                volume.0
            )
        };
        self.failures.lock().iter().map(describe).collect()
    }

    /// Shows the progress of an examination until the result is dropped.
    pub fn begin_examination(&self, volume: VolumeId) -> ProgressReport<'_> {
        ProgressReport { status: self, volume }
    }
}

/// The progress of one examination.
pub struct ProgressReport<'a> {
    status: &'a CoherenceStatus,
    volume: VolumeId,
}

impl ProgressReport<'_> {
    /// Records what the examination does next.
    pub fn set(&self, activity: &str) {
        self.status.activities.lock().insert(self.volume, activity.to_owned());
    }
}

impl Drop for ProgressReport<'_> {
    fn drop(&mut self) {
        self.status.activities.lock().remove(&self.volume);
    }
}
