//! Several hosts serve a volume only after they have passed the coherence test.

use holdfast_machine::command::{
    CoherenceResult, Command, FenceProof, NodeIdentity, SubmitId, Timers,
};
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::{Outcome, Refusal};
use holdfast_machine::state::{Entry, State, limits};
use holdfast_machine::version::{COHERENCE, NEWEST};
use holdfast_proto::types::{Guid, Incarnation, NodeId, VolumeId};

const VOLUME: VolumeId = VolumeId(1);

#[derive(Default)]
struct World {
    state: State,
    index: u64,
    /// Saves time in a test with thousands of commands.
    skips_snapshots: bool,
}

impl World {
    /// A new cluster with a node on each of these hosts. Only the first version has begun.
    fn new(hosts: &[&str]) -> World {
        let mut world = World::default();
        let found = Command::FoundCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: Timers::default(),
        };
        assert_eq!(world.apply(1, found), Outcome::Done);
        for (node, host) in (1..).zip(hosts) {
            world.join(node, host);
        }
        world
    }

    /// Like [`World::new`], with the newest version. All nodes have the volume.
    fn with_volume(hosts: &[&str]) -> World {
        let mut world = World::new(hosts);
        world.begin(NEWEST);
        for node in 1..=hosts.len() as u64 {
            assert_eq!(world.report_volume(node, VOLUME), Outcome::Done);
        }
        world
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let node = NodeId(node);
        let incarnation = self.state.node(node).map_or(Incarnation(0), |known| known.incarnation);
        let submit = SubmitId { node, incarnation, sequence: self.index };
        let entry = Entry { elapsed_nanos: 0, submit, command };
        assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
        let outcome = self.state.apply(self.index, &entry).outcome;
        if !self.skips_snapshots {
            self.state = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
        }
        outcome
    }

    fn join(&mut self, node: u64, host: &str) {
        let boot_id = host.to_owned();
        let identity = NodeIdentity { machine_version: NEWEST, boot_id, ..NodeIdentity::default() };
        let join = Command::JoinNode { node: NodeId(node), identity, proof: FenceProof::Rejoined };
        assert!(matches!(self.apply(node, join), Outcome::Joined { .. }));
    }

    fn begin(&mut self, version: u32) {
        assert_eq!(self.apply(1, Command::BeginVersion { version }), Outcome::Done);
    }

    fn report_volume(&mut self, node: u64, volume: VolumeId) -> Outcome {
        self.apply(node, Command::RecordCoherence { volume, result: None })
    }

    fn tested(&mut self, node: u64, partner: u64, passed: bool) -> Outcome {
        let result = Some(CoherenceResult { partner: NodeId(partner), passed });
        self.apply(node, Command::RecordCoherence { volume: VOLUME, result })
    }

    fn serving(&self, volume: VolumeId) -> Vec<u64> {
        let nodes = self.state.nodes().map(|(node, _)| node);
        nodes.filter(|node| self.state.may_serve_volume(volume, *node)).map(|node| node.0).collect()
    }
}

#[test]
fn nodes_on_one_host_need_no_test() {
    assert_eq!(World::new(&["a", "a", "a"]).serving(VOLUME), [1, 2, 3]);
    assert_eq!(World::with_volume(&["a", "a", "a"]).serving(VOLUME), [1, 2, 3]);
}

#[test]
fn an_untested_volume_is_served_by_the_host_of_the_oldest_incarnation() {
    let mut world = World::new(&["a", "b", "a"]);
    assert_eq!(world.report_volume(1, VOLUME), Outcome::Refused(Refusal::OldVersion));
    assert_eq!(world.serving(VOLUME), [1, 3]);
    let mut world = World::with_volume(&["a", "b", "a"]);
    assert_eq!(world.serving(VOLUME), [1, 3]);
    world.join(1, "a");
    assert_eq!(world.serving(VOLUME), [2]);
}

#[test]
fn a_volume_that_is_added_is_served_by_a_node_that_has_it() {
    let mut world = World::with_volume(&["a", "b"]);
    assert_eq!(world.serving(VolumeId(2)), [0; 0]);
    world.report_volume(2, VolumeId(2));
    assert_eq!(world.serving(VolumeId(2)), [2]);
}

#[test]
fn a_host_serves_from_its_first_success_until_its_next_failure() {
    let mut world = World::with_volume(&["a", "b", "c"]);
    assert_eq!(world.tested(2, 3, true), Outcome::Refused(Refusal::NotFound), "3 does not serve");
    assert_eq!(world.tested(2, 2, true), Outcome::Refused(Refusal::NotFound));
    assert_eq!(world.tested(2, 1, true), Outcome::Done);
    assert_eq!(world.tested(3, 1, false), Outcome::Done);
    assert_eq!(world.serving(VOLUME), [1, 2]);
    world.join(1, "a, booted again");
    assert_eq!(world.report_volume(1, VOLUME), Outcome::Done);
    assert_eq!(world.serving(VOLUME), [1, 2]);
    assert_eq!(world.tested(1, 2, false), Outcome::Done);
    assert_eq!(world.tested(2, 1, false), Outcome::Refused(Refusal::NotFound));
    assert_eq!(world.serving(VOLUME), [2]);
}

#[test]
fn an_updated_cluster_goes_on_serving_its_volumes_but_not_new_ones() {
    let mut world = World::new(&["a", "b"]);
    world.begin(COHERENCE - 1);
    world.apply(1, Command::MarkVolume { volume: VOLUME, mark: Guid([7; 16]), replace: false });
    assert_eq!(world.serving(VOLUME), [1, 2]);
    world.begin(COHERENCE);
    for node in [1, 2] {
        world.report_volume(node, VOLUME);
        world.report_volume(node, VolumeId(2));
    }
    assert_eq!(world.tested(2, 1, false), Outcome::Done);
    assert_eq!(world.serving(VOLUME), [1, 2]);
    assert_eq!(world.serving(VolumeId(2)), [1]);
}

#[test]
fn the_number_of_records_is_bounded() {
    let mut world = World::new(&["a"]);
    world.begin(NEWEST);
    world.skips_snapshots = true;
    for volume in 0..limits::COHERENCE_RECORDS as u64 {
        assert_eq!(world.report_volume(1, VolumeId(volume)), Outcome::Done);
    }
    let refused = Outcome::Refused(Refusal::InsufficientResources);
    assert_eq!(world.report_volume(1, VolumeId(u64::MAX)), refused);
    assert_eq!(world.report_volume(1, VOLUME), Outcome::Done);
}
