//! Floating addresses. Each has one holder, which must release it, or have certainly ended, before another begins. They
//! are spread evenly, and moved under connected clients only if an administrator asks for it.

mod common;

use std::net::IpAddr;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{AddressDestination, ClusterState, CommandEntry, limits};
use holdfast_machine::version::{NEWEST, RELEASE_0_4};
use holdfast_proto::types::*;

use common::{apply_encoded, bootstrap, through_snapshot};

const PROCESS_ENDED: FenceProof = FenceProof::ProcessEnded { pid: 1, lock_dropped: true };
const FENCE_COMMAND_SUCCEEDED: FenceProof = FenceProof::Command { exit_status: 0 };

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A bootstrapped cluster in which nodes 1 to `nodes` are eligible to hold addresses.
    fn new(nodes: u64) -> TestCluster {
        let mut cluster = TestCluster::default();
        let user = UserSettings {
            name: "user".to_owned(),
            nt_hash: [0; 16],
            disabled: false,
            ..UserSettings::default()
        };
        cluster.administer(bootstrap());
        cluster.administer(Command::Cluster(ClusterCommand::PutUser {
            settings: user,
            replace: false,
        }));
        for node in 1..=nodes {
            cluster.join(node);
            cluster.set_eligible(node, true);
        }
        cluster
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, incarnation: NodeIncarnation, nanos: u64, command: Command) -> Outcome {
        self.index += 1;
        let NodeIncarnation { node, number } = incarnation;
        let submit = SubmitId { node, incarnation: number, sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: nanos, submit, command };
        let outcome = apply_encoded(&mut self.state, self.index, &entry);
        self.state.check_invariants().unwrap_or_else(|error| panic!("{entry:?}: {error}"));
        let restored = through_snapshot(&self.state);
        assert_eq!(restored, self.state);
        self.state = restored;
        outcome
    }

    fn administer(&mut self, command: Command) -> Outcome {
        let unjoined = NodeIncarnation { node: NodeId(1), number: Incarnation(0) };
        self.apply(unjoined, 0, command)
    }

    fn submit(&mut self, node: u64, command: impl FnOnce(NodeIncarnation) -> Command) -> Outcome {
        let incarnation = self.incarnation_of(node);
        self.apply(incarnation, 0, command(incarnation))
    }

    fn incarnation_of(&self, node: u64) -> NodeIncarnation {
        self.state.node(NodeId(node)).unwrap().node_incarnation(NodeId(node))
    }

    fn join(&mut self, node: u64) {
        let incarnation = NodeIncarnation { node: NodeId(node), number: Incarnation(0) };
        let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
        let proof = FenceProof::Rejoined;
        self.apply(
            incarnation,
            0,
            Command::Cluster(ClusterCommand::JoinNode { node: NodeId(node), identity, proof }),
        );
    }

    fn set_eligible(&mut self, node: u64, eligible: bool) {
        let outcome = self.submit(node, |incarnation| {
            Command::Cluster(ClusterCommand::SetAddressEligibility { incarnation, eligible })
        });
        assert_eq!(outcome, Outcome::Done);
    }

    fn add(&mut self, last: u8) {
        assert_eq!(
            self.administer(Command::Cluster(ClusterCommand::AddAddress {
                address: test_address(last),
                volume: None
            })),
            Outcome::Done
        );
    }

    fn fence(&mut self, node: u64, proof: FenceProof) {
        let incarnation = self.incarnation_of(node);
        self.administer(Command::Cluster(ClusterCommand::FenceNode {
            incarnation,
            proof,
            volumes: Vec::new(),
        }));
    }

    fn release(&mut self, node: u64, last: u8) -> Outcome {
        self.submit(node, |incarnation| {
            Command::Cluster(ClusterCommand::ReleaseAddress {
                incarnation,
                address: test_address(last),
            })
        })
    }

    fn log_on(&mut self, node: u64, last: u8, client_port: u16) {
        let prefix = self.state.node(NodeId(node)).unwrap().session_prefix;
        let session = SessionId::new(prefix, self.index as u32);
        let path = Some(ClientPath {
            address: test_address(last),
            port: 445,
            client: test_address(200),
            client_port,
        });
        let user = "user".to_owned();
        let client_guid = Guid([client_port as u8; 16]);
        let log_on = |incarnation, path| {
            let user = user.clone();
            let dialect = 0x311;
            Command::LogOn {
                incarnation,
                session,
                user,
                client_guid,
                dialect,
                path,
                domain_sid: None,
            }
        };
        // If the client comes by another path, it is still the same session.
        for path in [path, None] {
            assert_eq!(self.submit(node, |incarnation| log_on(incarnation, path)), Outcome::Done);
        }
    }

    fn advance_time(&mut self, millis: u64) {
        let unjoined = NodeIncarnation { node: NodeId(1), number: Incarnation(0) };
        self.apply(unjoined, millis * 1_000_000, Command::Tick);
    }

    /// The node that holds each address; 0: none.
    fn holders(&self) -> Vec<u64> {
        let holder = |(_, record): (IpAddr, &_)| record_holder(record);
        self.state.addresses().iter().map(holder).collect()
    }
}

fn record_holder(record: &holdfast_machine::state::FloatingAddress) -> u64 {
    record.holder.map_or(0, |incarnation| incarnation.node.0)
}

fn test_address(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

const REFUSED: Outcome = Outcome::Refused(CommandRefusal::InvalidParameter);

#[test]
fn an_address_goes_to_the_node_with_the_fewest() {
    let mut cluster = TestCluster::new(0);
    cluster.add(1);
    cluster.join(1);
    assert_eq!(cluster.holders(), [0], "nobody takes addresses");
    assert!(!cluster.state.addresses().is_eligible(cluster.incarnation_of(1)));
    cluster.set_eligible(1, true);
    assert!(cluster.state.addresses().is_eligible(cluster.incarnation_of(1)));
    assert_eq!(cluster.holders(), [1]);
    for node in [2, 3] {
        cluster.join(node);
        cluster.set_eligible(node, true);
    }
    for last in 2..=5 {
        cluster.add(last);
    }
    assert_eq!(cluster.holders(), [1, 2, 3, 1, 2]);
    let exists = cluster.administer(Command::Cluster(ClusterCommand::AddAddress {
        address: test_address(3),
        volume: None,
    }));
    assert_eq!(exists, Outcome::Refused(CommandRefusal::Exists));
    for unfit in ["0.0.0.0", "127.0.0.1", "224.0.0.1", "::", "::1", "ff02::1", "::ffff:10.0.0.1"] {
        let address = unfit.parse().unwrap();
        assert_eq!(
            cluster
                .administer(Command::Cluster(ClusterCommand::AddAddress { address, volume: None })),
            REFUSED,
            "{unfit}"
        );
    }
}

#[test]
fn addresses_move_when_a_node_has_ended_not_when_it_is_suspected() {
    let mut cluster = TestCluster::new(3);
    (1..=3).for_each(|last| cluster.add(last));
    let incarnation = cluster.incarnation_of(2);
    cluster.administer(Command::Cluster(ClusterCommand::SuspectNode {
        incarnation,
        fencer: NodeId(1),
    }));
    assert_eq!(cluster.holders(), [1, 2, 3]);
    cluster.add(4);
    cluster.add(5);
    assert_eq!(cluster.holders(), [1, 2, 3, 1, 3], "the suspected are given nothing");
    cluster.fence(2, PROCESS_ENDED);
    assert_eq!(cluster.holders(), [1, 1, 3, 1, 3]);
    cluster.join(2);
    assert_eq!(cluster.holders(), [1, 1, 3, 1, 3], "it does not serve yet");
    let incarnation = cluster.incarnation_of(3);
    cluster.submit(3, |incarnation| Command::Cluster(ClusterCommand::LeaveNode { incarnation }));
    assert_eq!(cluster.holders(), [1; 5]);
    assert!(cluster.state.has_ended(incarnation));
}

#[test]
fn in_earlier_versions_addresses_of_a_cut_off_node_move_after_a_delay() {
    let mut cluster = TestCluster::new(2);
    (1..=2).for_each(|last| cluster.add(last));
    cluster.log_on(2, 2, 7);
    let incarnation = cluster.incarnation_of(2);
    cluster.administer(Command::Cluster(ClusterCommand::SuspectNode {
        incarnation,
        fencer: NodeId(1),
    }));
    (0..4).for_each(|_| cluster.advance_time(500));
    cluster.administer(Command::Cluster(ClusterCommand::SuspectNode {
        incarnation,
        fencer: NodeId(1),
    }));
    cluster.fence(2, FENCE_COMMAND_SUCCEEDED);
    assert_eq!(cluster.holders(), [1, 0]);
    let in_use = cluster
        .administer(Command::Cluster(ClusterCommand::RemoveAddress { address: test_address(2) }));
    assert_eq!(in_use, Outcome::Refused(CommandRefusal::InUse), "added again, it would be on two");
    (0..3).for_each(|_| cluster.advance_time(500));
    cluster.advance_time(499);
    assert_eq!(cluster.holders(), [1, 0]);
    cluster.advance_time(1);
    assert_eq!(cluster.holders(), [1, 1], "4 s after the suspicion");
    assert_eq!(
        cluster.state.addresses().get(test_address(2)).unwrap().stale_connections.len(),
        1,
        "and who was connected"
    );
    assert!(!cluster.state.has_deadlines());
}

#[test]
fn an_address_is_released_before_its_next_holder_gets_it() {
    let mut cluster = TestCluster::new(2);
    (1..=2).for_each(|last| cluster.add(last));
    let to_nobody =
        Command::Cluster(ClusterCommand::MoveAddress { address: test_address(1), to: NodeId(7) });
    assert_eq!(cluster.administer(to_nobody), REFUSED);
    cluster.administer(Command::Cluster(ClusterCommand::MoveAddress {
        address: test_address(1),
        to: NodeId(2),
    }));
    assert_eq!(cluster.holders(), [1, 2]);
    assert_eq!(cluster.release(2, 1), REFUSED, "it is not the holder");
    assert_eq!(cluster.release(2, 2), REFUSED, "nobody asked it to");
    assert_eq!(cluster.release(1, 1), Outcome::Done);
    assert_eq!(cluster.holders(), [2, 2]);
    cluster
        .administer(Command::Cluster(ClusterCommand::RemoveAddress { address: test_address(2) }));
    assert_eq!(cluster.holders(), [2, 2], "it has it still");
    cluster.release(2, 2);
    assert_eq!(cluster.holders(), [2]);
    // The node is taken out of service.
    cluster.set_eligible(2, false);
    assert_eq!(cluster.holders(), [2]);
    cluster.release(2, 1);
    assert_eq!(cluster.holders(), [1]);
}

#[test]
fn a_returning_node_gets_addresses_without_clients() {
    let mut cluster = TestCluster::new(2);
    (1..=4).for_each(|last| cluster.add(last));
    cluster.fence(2, PROCESS_ENDED);
    assert_eq!(cluster.holders(), [1, 1, 1, 1]);
    cluster.log_on(1, 1, 7);
    cluster.log_on(1, 3, 8);
    cluster.log_on(1, 4, 9);
    cluster.join(2);
    cluster.set_eligible(2, true);
    let leaving = |cluster: &TestCluster| -> Vec<Option<AddressDestination>> {
        cluster.state.addresses().iter().map(|(_, record)| record.moving_to).collect()
    };
    let to_2 = Some(AddressDestination::Node(NodeId(2)));
    assert_eq!(leaving(&cluster), [None, to_2, None, None], "three and one, with clients on them");
    cluster.release(1, 2);
    assert_eq!(cluster.holders(), [1, 2, 1, 1]);
    cluster.administer(Command::Cluster(ClusterCommand::SpreadAddresses));
    assert_eq!(leaving(&cluster), [to_2, None, None, None]);
    cluster.administer(Command::Cluster(ClusterCommand::SpreadAddresses));
    assert_eq!(leaving(&cluster), [to_2, None, None, None], "once is enough");
    cluster.release(1, 1);
    assert_eq!(cluster.holders(), [2, 2, 1, 1]);
}

#[test]
fn the_next_holder_gets_the_connections_of_an_ended_node() {
    let mut cluster = TestCluster::new(2);
    (1..=2).for_each(|last| cluster.add(last));
    cluster.log_on(1, 1, 7);
    cluster.log_on(1, 1, 8);
    // Node 1 does not hold this address. The logon is accepted, but the path is not recorded.
    cluster.log_on(1, 2, 9);
    cluster.fence(1, PROCESS_ENDED);
    let stale_ports = |cluster: &TestCluster| -> Vec<u16> {
        let record = cluster.state.addresses().get(test_address(1)).unwrap();
        record.stale_connections.iter().map(|path| path.client_port).collect()
    };
    assert_eq!(stale_ports(&cluster), [7, 8]);
    cluster.log_on(2, 1, 10);
    cluster.join(1);
    cluster.set_eligible(1, true);
    // This node is lost, too, before it could reset the connections.
    cluster.fence(2, PROCESS_ENDED);
    assert_eq!(stale_ports(&cluster), [7, 8, 10]);
    let reset = |incarnation| {
        Command::Cluster(ClusterCommand::ConnectionsReset { incarnation, address: test_address(1) })
    };
    assert_eq!(cluster.submit(1, reset), Outcome::Done);
    assert_eq!(stale_ports(&cluster), [0; 0]);
}

#[test]
fn the_number_of_addresses_is_limited() {
    let mut cluster = TestCluster::new(1);
    for number in 0..limits::ADDRESSES as u16 {
        let [high, low] = number.to_be_bytes();
        let address = IpAddr::from([10, 1, high, low]);
        assert_eq!(
            cluster
                .administer(Command::Cluster(ClusterCommand::AddAddress { address, volume: None })),
            Outcome::Done
        );
    }
    let full = cluster.administer(Command::Cluster(ClusterCommand::AddAddress {
        address: test_address(1),
        volume: None,
    }));
    assert_eq!(full, Outcome::Refused(CommandRefusal::InsufficientResources));
}

#[test]
fn in_release_0_4_a_removed_address_is_not_added_again_while_a_fenced_host_may_have_it() {
    let mut cluster = TestCluster::new(2);
    cluster
        .submit(1, |_| Command::Cluster(ClusterCommand::ActivateVersion { version: RELEASE_0_4 }));
    cluster.add(1);
    let address = test_address(1);
    assert_eq!(
        cluster.administer(Command::Cluster(ClusterCommand::RemoveAddress { address })),
        Outcome::Done
    );
    cluster.fence(1, FENCE_COMMAND_SUCCEEDED);
    let added =
        cluster.administer(Command::Cluster(ClusterCommand::AddAddress { address, volume: None }));
    assert_eq!(added, Outcome::Refused(CommandRefusal::Exists));
    for _ in 0..400 {
        cluster.apply(cluster.incarnation_of(2), 10_000_000, Command::Tick);
    }
    assert_eq!(cluster.state.addresses().get(address), None);
}

#[test]
fn addresses_of_a_cut_off_node_move_with_its_fence() {
    let mut cluster = TestCluster::new(2);
    cluster.submit(1, |_| Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST }));
    (1..=2).for_each(|last| cluster.add(last));
    cluster.fence(2, FENCE_COMMAND_SUCCEEDED);
    assert_eq!(cluster.holders(), [1, 1]);
}

#[test]
fn the_next_holder_gets_the_connections_of_a_planned_move() {
    let mut cluster = TestCluster::new(2);
    cluster.submit(1, |_| Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST }));
    cluster.add(1);
    (7..=9).for_each(|client_port| cluster.log_on(1, 1, client_port));
    let end_first_session = |cluster: &mut TestCluster| {
        let (session, _) = cluster.state.sessions().next().unwrap();
        cluster.submit(1, |_| Command::EndSession {
            session,
            reason: SessionEndReason::ConnectionLost,
        });
    };
    end_first_session(&mut cluster);
    cluster.set_eligible(1, false);
    end_first_session(&mut cluster);
    assert_eq!(cluster.release(1, 1), Outcome::Done);
    let stale = &cluster.state.addresses().get(test_address(1)).unwrap().stale_connections;
    assert_eq!(Vec::from_iter(stale.iter().map(|path| path.client_port)), [8, 9]);
}
