//! Problems of volumes that are served: little free space, failing snapshots, and unreadable files.

use std::collections::BTreeMap;

use holdfast_system::input::printable;
use holdfast_system::size::format_bytes;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

/// File systems refuse writes a little before their free space is zero, because they reserve some for metadata.
const FULL_BELOW_BYTES: u64 = 64 << 20;
const NEARLY_FULL_PERCENT: u64 = 90;

impl pb::VolumeCondition {
    /// As `df` counts: space that only root may use is neither used nor available. 0 if it is unknown.
    fn used_percent(&self) -> u64 {
        let usable = u128::from(self.used_bytes) + u128::from(self.available_bytes);
        (100 * u128::from(self.used_bytes)).checked_div(usable).unwrap_or(0) as u64
    }

    fn is_nearly_full(&self) -> bool {
        self.used_percent() >= NEARLY_FULL_PERCENT
    }

    /// True if clients cannot write, or are about to be refused. A small volume is full below one percent.
    pub fn is_full(&self) -> bool {
        self.available_bytes < FULL_BELOW_BYTES.min(self.total_bytes / 100)
    }
}

/// The problems of the volumes, each once although several nodes may report it.
pub(super) fn problems(status: &pb::StatusReply) -> Vec<Problem> {
    let mut full = BTreeMap::new();
    let mut without_snapshots = BTreeMap::new();
    let mut unreadable = BTreeMap::new();
    for node in &status.nodes {
        for condition in &node.volume_conditions {
            if condition.is_full() || condition.is_nearly_full() {
                full.entry(condition.volume).or_insert_with(|| full_volume(condition));
            }
            if !condition.snapshot_failure.is_empty() {
                let problem = || failing_snapshots(node.id, condition);
                without_snapshots.entry(condition.volume).or_insert_with(problem);
            }
            if let Some(problem) = unreadable_entries(node.id, condition) {
                unreadable.entry(condition.volume).or_insert(problem);
            }
        }
    }
    full.into_values()
        .chain(without_snapshots.into_values())
        .chain(status.incomplete_snapshots.iter().map(incomplete_snapshot))
        .chain(
            status.future_snapshots.iter().map(|snapshot| future_snapshot(status.node, snapshot)),
        )
        .chain(unreadable.into_values())
        .collect()
}

fn full_volume(condition: &pb::VolumeCondition) -> Problem {
    let volume = condition.volume;
    let (urgency, state) = match condition.is_full() {
        true => (Urgency::Degradation, "full"),
        false => (Urgency::Risk, "nearly full"),
    };
    Problem {
        topic: Topic::Volume(volume),
        urgency,
        finding: format!("volume {volume} is {state}"),
        advice: format!(
            "Volume {volume} is {state}: {} of {} are free. Enlarge it, or see what takes the space: files and recycle bins in \
             `holdfast share list --measure`, snapshots in `holdfast snapshot list --measure`, and what restores have replaced in \
             `holdfast replaced list`. The space of a deleted file returns only when no snapshot has it any more: use \
             `holdfast snapshot delete`, `holdfast replaced delete`, and `holdfast backup release` for the backup's snapshot.",
            format_bytes(condition.available_bytes),
            format_bytes(condition.total_bytes)
        ),
    }
}

fn failing_snapshots(node: u64, condition: &pb::VolumeCondition) -> Problem {
    let pb::VolumeCondition { volume, snapshot_failure, .. } = condition;
    Problem {
        topic: Topic::Snapshots(*volume),
        urgency: Urgency::Risk,
        finding: format!("snapshots of volume {volume} fail on node {node}: {snapshot_failure}"),
        advice: format!(
            "Node {node} cannot create or delete snapshots of volume {volume}: {} Correct that, or remove the schedule. \
             The node tries again every minute.",
            with_full_stop(snapshot_failure)
        ),
    }
}

fn incomplete_snapshot(snapshot: &pb::Snapshot) -> Problem {
    let pb::Snapshot { volume, name, .. } = snapshot;
    let omissions = snapshot.describe_omissions();
    let path = snapshot.omissions.first().map_or("", |omission| &omission.path);
    Problem {
        topic: Topic::Snapshots(*volume),
        urgency: Urgency::Risk,
        finding: format!("snapshots of volume {volume} are incomplete: /{}", printable(path)),
        advice: format!(
            "Snapshot {name} of volume {volume} lacks files. {} Then run `holdfast snapshot create --volume {volume}`.",
            omissions.join(" ")
        ),
    }
}

impl pb::Snapshot {
    /// A sentence for each subvolume that the snapshot lacks.
    pub fn describe_omissions(&self) -> Vec<String> {
        let unnamed = (self.omission_count as usize).saturating_sub(self.omissions.len());
        let named = self.omissions.iter().map(|pb::SnapshotOmission { path, reason }| {
            printable(&with_full_stop(&format!("At /{path}: {reason}")))
        });
        named
            .chain((unnamed > 0).then(|| format!("The node's log names {unnamed} more.")))
            .collect()
    }
}

fn future_snapshot(node: u64, snapshot: &pb::Snapshot) -> Problem {
    let pb::Snapshot { volume, name, .. } = snapshot;
    Problem {
        topic: Topic::Snapshots(*volume),
        urgency: Urgency::Risk,
        finding: format!("a snapshot of volume {volume} is dated in the future: {name}"),
        advice: format!(
            "Snapshot {name} of volume {volume} is dated in the future, by the clock of node {node}. A clock is or was wrong: \
             check those of all hosts. The schedule goes on, and if they are right, this warning ends within one of its intervals."
        ),
    }
}

fn unreadable_entries(node: u64, condition: &pb::VolumeCondition) -> Option<Problem> {
    let volume = condition.volume;
    let (path, reason) = condition.unreadable_entries.first_key_value()?;
    let entries = match condition.unreadable_count.saturating_sub(1) {
        0 => format!("/{}", printable(path)),
        others => format!("/{} and {others} more", printable(path)),
    };
    Some(Problem {
        topic: Topic::Volume(volume),
        urgency: Urgency::Degradation,
        finding: format!("volume {volume} has unreadable files on node {node}: {entries}"),
        advice: format!(
            "Node {node} cannot read {entries} in volume {volume}: {} Repair or delete what is damaged, or replace a dead \
             mount there.",
            with_full_stop(reason)
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(available_bytes: u64, total_bytes: u64) -> pb::VolumeCondition {
        pb::VolumeCondition { volume: 1, available_bytes, total_bytes, ..Default::default() }
    }

    #[test]
    fn a_volume_is_full_only_when_writes_are_about_to_fail() {
        assert!(condition(0, 1 << 40).is_full() && condition(60 << 20, 1 << 40).is_full());
        assert!(!condition(1 << 30, 1 << 40).is_full(), "a thousandth of a large volume");
        assert!(!condition(2 << 20, 20 << 20).is_full(), "a tenth of a small volume");
        assert!(!condition(0, 0).is_full(), "not measured");
    }

    #[test]
    fn space_that_is_reserved_for_others_does_not_count_as_used() {
        let with_used = |used_bytes| pb::VolumeCondition { used_bytes, ..condition(10, 1000) };
        assert!(with_used(90).is_nearly_full() && !with_used(89).is_nearly_full());
        assert!(!condition(0, 0).is_nearly_full(), "not measured");
    }

    #[test]
    fn the_first_unreadable_file_is_named_on_one_line() {
        let damaged = pb::VolumeCondition {
            unreadable_entries: [("d/a\nb".to_owned(), "I/O error".to_owned())].into(),
            unreadable_count: 3,
            ..condition(0, 0)
        };
        assert_eq!(
            unreadable_entries(2, &damaged).unwrap().finding,
            "volume 1 has unreadable files on node 2: /d/a\u{fffd}b and 2 more"
        );
        assert!(unreadable_entries(2, &condition(0, 0)).is_none());
    }

    #[test]
    fn a_problem_that_all_nodes_report_is_listed_once() {
        let failing = pb::VolumeCondition {
            snapshot_failure: "no space".to_owned(),
            ..condition(0, 1 << 30)
        };
        let node =
            |id| pb::Node { id, volume_conditions: vec![failing.clone()], ..Default::default() };
        let status = pb::StatusReply { nodes: vec![node(1), node(2)], ..Default::default() };
        let findings: Vec<String> = problems(&status).into_iter().map(|it| it.finding).collect();
        assert_eq!(
            findings,
            ["volume 1 is full", "snapshots of volume 1 fail on node 1: no space"]
        );
    }
}
