//! Marks of progress, the copies of new hosts, and two disks that fail at almost the same time.

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{CopyStatus, OwnerPhase};
use holdfast_machine::version::{NEWEST, RELEASE_0_5};
use holdfast_proto::types::NodeId;

use super::common::join_command;
use super::common::two_nodes::TestCluster;
use super::copies::{behind, disconnected};
use super::{next_generation, report};

fn mark(counter: u64) -> ProgressMark {
    ProgressMark { counter, disk_offset: Some(4096), disk_value: counter }
}

fn progress(counter: u64) -> VolumeStep {
    VolumeStep::RecordProgress { mark: mark(counter) }
}

impl TestCluster {
    fn serving_in(version: u32) -> TestCluster {
        let mut cluster = TestCluster::in_version(version);
        cluster.run(&[(1, report(true)), (2, report(true))]);
        cluster.serve(1);
        cluster.record_in_sync(1);
        cluster
    }

    fn counters(&self) -> Vec<Option<u64>> {
        self.volume().hosts.iter().map(|host| host.progress.map(|mark| mark.counter)).collect()
    }

    /// Node 4 takes the place of node 2, and sends its first report.
    fn replace_standby(&mut self, first_report: VolumeStep) {
        let remove = Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(2) });
        let incarnation = self.incarnation_of(2);
        self.submit(2, Command::Cluster(ClusterCommand::LeaveNode { incarnation }));
        assert_eq!(self.submit(1, remove), Outcome::Done);
        self.submit(4, join_command(4));
        self.run(&[(4, first_report)]);
    }
}

#[test]
fn a_copy_is_expected_to_have_only_the_marks_of_the_time_in_which_it_was_current() {
    let mut cluster = TestCluster::serving(true);
    assert_eq!(cluster.step(2, progress(1)), Outcome::Refused(CommandRefusal::NotFound));
    cluster.run(&[(1, progress(1)), (1, VolumeStep::ConfirmOwner), (1, progress(2))]);
    assert_eq!(cluster.counters(), [Some(2), Some(1)]);
    cluster.record_in_sync(1);
    assert_eq!(cluster.counters(), [Some(2); 2]);
}

#[test]
fn no_mark_is_recorded_before_all_nodes_are_updated() {
    let mut cluster = TestCluster::serving_in(RELEASE_0_5);
    for step in [progress(1), VolumeStep::RecordRestoredCopy, VolumeStep::RecordInvalidatedCopy] {
        assert!(matches!(cluster.step(1, step), Outcome::Refused(_)));
    }
    assert_eq!(cluster.volume().progress, None);
}

#[test]
fn marks_outlast_a_recovery_but_not_a_forced_grant() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(1, progress(7)), (2, VolumeStep::DistrustCopies)]);
    assert_eq!(cluster.volume().progress, Some(mark(7)));
    cluster.run(&[(2, VolumeStep::Force { node: NodeId(2) })]);
    assert_eq!((cluster.volume().progress, cluster.counters()), (None, vec![Some(7), None]));
}

#[test]
fn a_restored_copy_stays_rejected_until_all_its_blocks_are_invalidated() {
    let mut cluster = TestCluster::serving(true);
    let refusal = cluster.step(1, VolumeStep::RecordRestoredCopy);
    assert_eq!(refusal, Outcome::Refused(CommandRefusal::InUse));
    cluster.run(&[(2, VolumeStep::RecordRestoredCopy), (1, VolumeStep::ConfirmOwner)]);
    assert_eq!(cluster.copies(), [CopyStatus::Current, CopyStatus::Rejected]);
    cluster.run(&[(2, VolumeStep::RecordInvalidatedCopy)]);
    assert_eq!(cluster.copies(), [CopyStatus::Current, CopyStatus::Outdated]);
}

#[test]
fn the_copy_of_a_new_host_is_overwritten_unless_it_has_stayed_connected() {
    for (version, first_report, expected) in [
        (NEWEST, disconnected(), CopyStatus::Rejected),
        (NEWEST, report(true), CopyStatus::Unverified),
        (RELEASE_0_5, disconnected(), CopyStatus::Unverified),
    ] {
        let mut cluster = TestCluster::serving_in(version);
        cluster.replace_standby(first_report);
        assert_eq!(cluster.volume().copy_status(NodeId(4)), expected, "version {version}");
    }
}

#[test]
fn after_two_disks_have_failed_within_a_generation_the_device_must_compare_them() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(1, behind()), (2, behind())]);
    cluster.fence_first_node();
    cluster.run(&[(2, disconnected())]);
    assert_eq!(cluster.owner(), None);
    cluster.run(&[(2, report(true))]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
    cluster.serve(2);
    assert!(!cluster.volume().is_newer_copy_unknown);
}

#[test]
fn a_generation_between_two_failed_disks_shows_their_order() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(2, behind()), (1, disconnected())]);
    let generation = next_generation(cluster.volume());
    cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation }), (1, behind())]);
    assert!(!cluster.volume().is_newer_copy_unknown);
}

#[test]
fn a_copy_that_is_long_behind_is_not_awaited() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(2, behind()), (1, disconnected()), (1, progress(1)), (1, behind())]);
    assert!(cluster.volume().is_generation_due && !cluster.volume().is_newer_copy_unknown);
}

#[test]
fn release_0_5_tries_the_disk_that_was_reported_last() {
    let mut cluster = TestCluster::serving_in(RELEASE_0_5);
    cluster.run(&[(1, behind()), (2, behind())]);
    cluster.fence_first_node();
    cluster.run(&[(2, disconnected())]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}
