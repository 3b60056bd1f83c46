//! The ownership of moving volumes: single rules here, and all interleavings in [`search`].

#[path = "../common/mod.rs"]
mod common;
mod copies;
mod doubtful_disks;
mod search;

use std::net::IpAddr;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{MovingVolume, OwnerPhase};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

use common::two_nodes::{TestCluster, client, in_dir};
use common::{join_command, lease_request};

const VOLUME: VolumeId = VolumeId(1);

fn report(is_replicated: bool) -> VolumeStep {
    let is_confirmed_by_peer = is_replicated;
    let report = DeviceReport { is_replicated, is_confirmed_by_peer, ..DeviceReport::default() };
    VolumeStep::ReportDevice { report }
}

/// A report of a replicated device that is not connected, with some changes.
fn report_with(change: impl FnOnce(&mut DeviceReport)) -> VolumeStep {
    let mut report = DeviceReport { is_replicated: true, ..DeviceReport::default() };
    change(&mut report);
    VolumeStep::ReportDevice { report }
}

fn next_generation(volume: &MovingVolume) -> GenerationChange {
    let MovingVolume { generation: previous, copy_revision, .. } = *volume;
    GenerationChange { previous, next: Some(previous.map_or(1, |it| it + 1)), copy_revision }
}

/// A join after which the node's host has the kernel `boot_id`.
fn join_on_kernel(node: u64, boot_id: &str) -> Command {
    let boot_id = boot_id.to_owned();
    let identity = NodeIdentity { machine_version: NEWEST, boot_id, ..NodeIdentity::default() };
    Command::Cluster(ClusterCommand::JoinNode {
        node: NodeId(node),
        identity,
        proof: FenceProof::Rejoined,
    })
}

impl TestCluster {
    /// Node 1 serves the volume, and node 2 is its standby.
    fn serving(is_replicated: bool) -> TestCluster {
        let mut cluster = TestCluster::new();
        cluster.submit(1, join_on_kernel(1, "first"));
        cluster.log_on(1, 1, client(1));
        cluster.run(&[(1, report(is_replicated)), (2, report(is_replicated))]);
        cluster.serve(1);
        cluster.record_in_sync(1);
        cluster
    }

    fn open_durably_for_writing(&mut self) -> OpenId {
        let mut open = self.open(1, 10, in_dir("file"));
        if let Command::OpenFile { terms, .. } = &mut open {
            terms.durability = OpenDurability::Durable { timeout_millis: 60_000 };
            terms.create_guid = Some(Guid([7; 16]));
            terms.access = AccessMask::WRITE_DATA;
            terms.lease = Some(lease_request(Guid([8; 16]), LeaseState::READ | LeaseState::HANDLE));
        }
        self.expect_grant(1, open).open.open
    }

    fn serve(&mut self, node: u64) {
        let generation = Some(next_generation(self.volume()));
        self.run(&[(node, VolumeStep::Serve { generation })]);
    }

    fn record_in_sync(&mut self, node: u64) -> Outcome {
        self.step(node, VolumeStep::RecordInSync { revision: self.volume().copy_revision })
    }

    fn volume(&self) -> &MovingVolume {
        self.state.moving_volume(VOLUME).unwrap()
    }

    fn owner(&self) -> Option<(u64, OwnerPhase)> {
        self.volume().owner.map(|owner| (owner.incarnation.node.0, owner.phase))
    }

    /// Submits a step in the current epoch.
    fn step(&mut self, node: u64, step: VolumeStep) -> Outcome {
        let epoch = self.state.moving_volume(VOLUME).map_or(0, |volume| volume.epoch);
        self.submit(
            node,
            Command::Cluster(ClusterCommand::ChangeVolume { volume: VOLUME, epoch, step }),
        )
    }

    fn run(&mut self, steps: &[(u64, VolumeStep)]) {
        for (node, step) in steps {
            assert_eq!(self.step(*node, step.clone()), Outcome::Done, "{step:?}");
        }
    }

    fn open_persistently(&mut self) -> OpenRef {
        let mut open = self.open(1, 10, in_dir("file"));
        if let Command::OpenFile { terms, .. } = &mut open {
            terms.durability = OpenDurability::Persistent { timeout_millis: 60_000 };
            terms.create_guid = Some(Guid([7; 16]));
            terms.continuously_available = true;
        }
        self.expect_grant(1, open).open
    }
}

#[test]
fn a_volume_that_is_in_use_as_a_shared_one_does_not_begin_to_move() {
    let mut cluster = TestCluster::new();
    cluster.open_persistently();
    assert_eq!(cluster.step(2, report(false)), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn the_standby_gets_the_volume_its_address_and_its_opens_when_the_owner_is_fenced() {
    let mut cluster = TestCluster::serving(false);
    let address = IpAddr::from([192, 0, 2, 1]);
    for node in [1, 2] {
        let incarnation = cluster.incarnation_of(node);
        cluster.submit(
            node,
            Command::Cluster(ClusterCommand::SetAddressEligibility { incarnation, eligible: true }),
        );
    }
    cluster
        .submit(1, Command::Cluster(ClusterCommand::AddAddress { address, volume: Some(VOLUME) }));
    assert_eq!(cluster.state.address_holder(address), Some(cluster.incarnation_of(1)));
    let open = cluster.open_persistently();

    cluster.fence_first_node();
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
    assert_eq!(cluster.state.address_holder(address), None);
    cluster.serve(2);
    assert_eq!(cluster.state.address_holder(address), Some(cluster.incarnation_of(2)));
    assert!(cluster.state.open(open.open).is_some());
}

#[test]
fn a_planned_move_waits_for_the_opens_of_the_owner() {
    let mut cluster = TestCluster::serving(false);
    let open = cluster.open_persistently();
    cluster.run(&[(2, VolumeStep::Move { to: NodeId(2) })]);
    assert_eq!(cluster.step(1, VolumeStep::StopServing), Outcome::Refused(CommandRefusal::InUse));
    cluster.close(1, open);
    cluster.run(&[(1, VolumeStep::StopServing), (1, VolumeStep::Release { failure: None })]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn a_restarted_owner_keeps_its_grant_only_on_the_same_kernel() {
    let mut cluster = TestCluster::serving(false);
    let epoch = cluster.volume().epoch;
    cluster.submit(1, join_on_kernel(1, "first"));
    assert_eq!((cluster.owner(), cluster.volume().epoch), (Some((1, OwnerPhase::Resuming)), epoch));
    cluster.submit(1, join_on_kernel(1, "second"));
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn opens_with_cached_writes_are_closed_if_the_volume_moves_before_its_sync() {
    for is_synced in [false, true] {
        let mut cluster = TestCluster::serving(false);
        let open = cluster.open_durably_for_writing();
        cluster.submit(1, join_on_kernel(1, "first"));
        assert!(cluster.state.open(open).is_some());
        if is_synced {
            cluster.serve(1);
        }
        cluster.fence_first_node();
        assert_eq!(cluster.state.open(open).is_some(), is_synced);
    }
}

#[test]
fn opens_with_cached_writes_are_closed_if_the_volume_leaves_the_host_of_an_ended_process() {
    let mut cluster = TestCluster::serving(false);
    let open = cluster.open_durably_for_writing();
    cluster.submit(3, join_on_kernel(3, "first"));
    let incarnation = cluster.incarnation_of(1);
    let proof = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
    let fence = ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() };
    assert_eq!(cluster.submit(3, Command::Cluster(fence)), Outcome::Done);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
    assert!(cluster.state.open(open).is_none());
}

#[test]
fn a_file_system_that_no_host_can_mount_waits_for_an_administrator() {
    let mut cluster = TestCluster::serving(false);
    cluster.fence_first_node();
    cluster.submit(1, join_command(1));
    let failure = Some("bad superblock".to_owned());
    cluster.run(&[(2, VolumeStep::Release { failure: failure.clone() }), (1, report(false))]);
    assert_eq!(
        (cluster.owner(), &cluster.volume().failure),
        (Some((1, OwnerPhase::Attaching)), &None)
    );
    cluster.run(&[(1, VolumeStep::Release { failure })]);
    cluster.submit(1, join_command(1));
    cluster.run(&[(1, report(false))]);
    assert_eq!(cluster.owner(), None);
    cluster.run(&[(1, VolumeStep::Move { to: NodeId(2) })]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
}

#[test]
fn an_outdated_copy_is_served_only_by_force_and_without_the_old_opens() {
    let mut cluster = TestCluster::serving(true);
    let open = cluster.open_persistently();
    cluster.run(&[(1, VolumeStep::ConfirmOwner)]);
    let force = VolumeStep::Force { node: NodeId(2) };
    assert_eq!(cluster.step(2, force.clone()), Outcome::Refused(CommandRefusal::InUse));
    cluster.fence_first_node();
    assert_eq!(cluster.owner(), None);
    let refused = cluster.step(2, VolumeStep::Move { to: NodeId(2) });
    assert_eq!(refused, Outcome::Refused(CommandRefusal::InvalidParameter));

    cluster.run(&[(2, force)]);
    assert_eq!(cluster.owner(), Some((2, OwnerPhase::Attaching)));
    assert!(cluster.volume().is_outdated(NodeId(1)));
    assert!(cluster.state.open(open.open).is_none());
}

#[test]
fn an_owner_that_loses_its_disk_hands_over_to_the_current_copy() {
    let mut cluster = TestCluster::serving(true);
    cluster.run(&[(1, report_with(|report| report.is_behind = true))]);
    assert_eq!(cluster.owner(), Some((1, OwnerPhase::Draining)));
    assert!(matches!(cluster.step(1, VolumeStep::ConfirmOwner), Outcome::Refused(_)));
}

#[test]
fn a_volume_is_forgotten_only_when_no_running_node_has_its_device() {
    let mut cluster = TestCluster::serving(false);
    assert_eq!(cluster.step(1, VolumeStep::Forget), Outcome::Refused(CommandRefusal::InUse));
    for node in [1, 2] {
        cluster.submit(node, join_on_kernel(node, "second"));
    }
    cluster.run(&[(1, VolumeStep::Forget)]);
    assert!(cluster.state.moving_volume(VOLUME).is_none());
}
