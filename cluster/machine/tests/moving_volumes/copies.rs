//! Generations, the status of each copy, and which part is blamed for a failure.

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{CopyStatus, OwnerPhase};
use holdfast_machine::version::{NEWEST, RELEASE_0_4};
use holdfast_proto::types::NodeId;

use super::common::join_command;
use super::common::two_nodes::TestCluster;
use super::{next_generation, report, report_with};

const REFUSED: Outcome = Outcome::Refused(CommandRefusal::NotFound);

pub fn disconnected() -> VolumeStep {
    report_with(|_| {})
}

pub fn behind() -> VolumeStep {
    report_with(|report| report.is_behind = true)
}

impl TestCluster {
    /// Node 1 has served alone with a generation of its own, and is lost.
    fn without_current_copy() -> TestCluster {
        let mut cluster = TestCluster::serving(true);
        cluster.run(&[(1, VolumeStep::ConfirmOwner)]);
        let generation = next_generation(cluster.volume());
        cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation }), (1, disconnected())]);
        cluster.fence_first_node();
        cluster
    }

    pub fn copies(&self) -> [CopyStatus; 2] {
        [1, 2].map(|node| self.volume().copy_status(NodeId(node)))
    }
}

#[test]
fn a_new_volume_is_granted_only_to_a_copy_that_was_compared_with_its_peer() {
    let mut cluster = TestCluster::new();
    cluster.run(&[(1, disconnected()), (2, disconnected())]);
    assert_eq!(cluster.owner(), None);
    cluster.run(&[(2, report(true))]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_generation_stays_due_if_a_copy_falls_behind_while_it_is_written() {
    let mut cluster = TestCluster::serving(true);
    let generation = next_generation(cluster.volume());
    cluster
        .run(&[(1, VolumeStep::ConfirmOwner), (1, VolumeStep::AdvanceGeneration { generation })]);
    assert!(cluster.volume().is_generation_due);
    assert_eq!(cluster.step(1, VolumeStep::AdvanceGeneration { generation }), REFUSED);
    let generation = next_generation(cluster.volume());
    assert_eq!(cluster.step(2, VolumeStep::AdvanceGeneration { generation }), REFUSED);
    cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation })]);
    assert!(!cluster.volume().is_generation_due);
}

#[test]
fn a_disk_that_was_filled_from_the_stale_copy_is_tried_once_and_makes_no_standby() {
    let mut cluster = TestCluster::without_current_copy();
    cluster.submit(1, join_command(1));
    cluster.run(&[(1, behind()), (1, report(true))]);
    assert_eq!(cluster.owner(), Some((1, OwnerPhase::Attaching)));
    assert_eq!(cluster.record_in_sync(1), REFUSED);
    cluster.run(&[(1, VolumeStep::RejectCopy { reason: "stale".to_owned() })]);
    assert_eq!(
        (cluster.owner(), cluster.copies()),
        (None, [CopyStatus::Rejected, CopyStatus::Outdated])
    );

    // The right disk may be back after a restart.
    cluster.submit(1, join_command(1));
    cluster.run(&[(1, disconnected())]);
    assert_eq!(cluster.owner(), Some((1, OwnerPhase::Attaching)));
}

#[test]
fn the_current_copy_is_tried_under_a_new_node_id() {
    let mut cluster = TestCluster::without_current_copy();
    assert_eq!(
        cluster.submit(2, Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(1) })),
        Outcome::Done
    );
    cluster.submit(4, join_command(4));
    cluster.run(&[(4, disconnected())]);
    assert_eq!(cluster.owner(), Some((4, OwnerPhase::Attaching)));
    cluster.serve(4);
    assert_eq!(cluster.volume().current_copies().collect::<Vec<_>>(), [NodeId(4)]);
}

#[test]
fn a_grantee_outdates_the_other_copy_only_when_it_serves() {
    let mut cluster = TestCluster::serving(true);
    cluster.fence_first_node();
    cluster.run(&[(2, VolumeStep::ConfirmOwner)]);
    assert_eq!(cluster.copies(), [CopyStatus::Current; 2]);
    cluster.serve(2);
    assert_eq!(cluster.copies(), [CopyStatus::Outdated, CopyStatus::Current]);
}

#[test]
fn a_standby_whose_disk_has_failed_stays_outdated_if_the_server_is_lost_at_once() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(2, behind())]);
    cluster.fence_first_node();
    cluster.run(&[(2, disconnected())]);
    assert_eq!(cluster.owner(), None);
}

#[test]
fn a_copy_that_has_caught_up_is_tried_although_its_source_is_lost() {
    let mut cluster = TestCluster::without_current_copy();
    cluster.run(&[(2, behind()), (2, disconnected())]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_copy_that_sees_itself_equal_to_the_current_one_is_current() {
    let mut cluster = TestCluster::without_current_copy();
    assert_eq!(cluster.record_in_sync(2), Outcome::Done);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_server_that_loses_its_disk_advances_the_generation_although_no_copy_is_better() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(1, VolumeStep::ConfirmOwner)]);
    let generation = next_generation(cluster.volume());
    cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation }), (1, behind())]);
    assert!(cluster.volume().is_generation_due);
}

#[test]
fn a_server_that_goes_on_through_a_peer_that_has_just_caught_up_outdates_its_own_copy() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(1, VolumeStep::ConfirmOwner)]);
    let generation = next_generation(cluster.volume());
    cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation })]);
    assert_eq!(cluster.step(2, VolumeStep::RecordOwnerBehind), REFUSED);
    cluster.run(&[(1, VolumeStep::RecordOwnerBehind)]);
    assert_eq!(cluster.copies(), [CopyStatus::Outdated, CopyStatus::Unverified]);
    assert!(cluster.volume().is_generation_due);
}

#[test]
fn after_a_recovery_no_copy_counts_before_it_is_compared() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(2, VolumeStep::DistrustCopies)]);
    assert_eq!((cluster.owner(), cluster.volume().generation), (None, None));
    cluster.run(&[(2, report(true))]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_grant_is_revoked_only_if_it_makes_no_progress() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(2, VolumeStep::Move { to: NodeId(2) }), (1, VolumeStep::StopServing)]);
    cluster.run(&[(1, report_with(|report| report.obstacle = Some("slow".to_owned())))]);
    assert_eq!(cluster.owner(), Some((1, OwnerPhase::Detaching)));
    cluster.run(&[(1, report_with(|report| report.is_stuck = true))]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_host_that_differs_from_the_server_is_no_standby_but_the_last_resort() {
    let host = |user_id, size_bytes| VolumeStep::ReportDevice {
        report: DeviceReport {
            user_id: Some(user_id),
            size_bytes: Some(size_bytes),
            ..DeviceReport::default()
        },
    };
    let mut cluster = TestCluster::serving(false);
    cluster.run(&[(1, host(990, 100))]);
    for (user_id, size, is_standby) in
        [(990, 100, true), (0, 200, true), (990, 99, false), (991, 100, false)]
    {
        cluster.run(&[(2, host(user_id, size))]);
        assert_eq!(cluster.state.can_take_volume(cluster.volume(), NodeId(2)), is_standby);
    }
    cluster.fence_first_node();
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn an_update_keeps_the_mark_of_the_only_current_copy() {
    let mut cluster = TestCluster::in_version(RELEASE_0_4);

    let serve = VolumeStep::Serve { generation: None };
    cluster.run(&[
        (1, disconnected()),
        (2, disconnected()),
        (1, serve),
        (1, VolumeStep::ConfirmOwner),
    ]);
    assert_eq!(cluster.volume().sole_current_copy, Some(NodeId(1)));

    assert_eq!(
        cluster.submit(1, Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST })),
        Outcome::Done
    );
    assert_eq!(cluster.copies(), [CopyStatus::Current, CopyStatus::Outdated]);
    assert_eq!((cluster.volume().generation, cluster.volume().last_untagged_epoch), (None, 1));
    let generation = next_generation(cluster.volume());
    cluster.run(&[(1, VolumeStep::AdvanceGeneration { generation })]);
    assert_eq!(cluster.record_in_sync(1), Outcome::Done);
    assert_eq!(cluster.copies(), [CopyStatus::Current; 2]);
}
