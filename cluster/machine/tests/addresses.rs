//! Floating addresses. Each has one holder, which must give it up, or have certainly ended, before another begins. They
//! are spread evenly, and moved under connected clients only if an administrator asks for it.

use std::net::IpAddr;

use holdfast_machine::command::*;
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::{Outcome, Refusal};
use holdfast_machine::state::{Destination, Entry, State, limits};
use holdfast_proto::types::*;

const ENDED: FenceProof = FenceProof::ProcessEnded { pid: 1, lock_dropped: true };
const CUT_OFF: FenceProof = FenceProof::Command { exit_status: 0 };

#[derive(Default)]
struct World {
    state: State,
    index: u64,
}

impl World {
    /// A founded cluster in which nodes 1 to `nodes` take addresses.
    fn new(nodes: u64) -> World {
        let mut world = World::default();
        let user = UserSettings {
            name: "user".to_owned(),
            nt_hash: [0; 16],
            disabled: false,
            ..UserSettings::default()
        };
        world.administer(Command::FoundCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: Timers::default(),
        });
        world.administer(Command::PutUser { settings: user, replace: false });
        for node in 1..=nodes {
            world.join(node);
            world.carry(node, true);
        }
        world
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, life: NodeLife, nanos: u64, command: Command) -> Outcome {
        self.index += 1;
        let NodeLife { node, incarnation } = life;
        let submit = SubmitId { node, incarnation, sequence: self.index };
        let entry = Entry { elapsed_nanos: nanos, submit, command };
        let read = decode_entry(&encode_entry(&entry)).unwrap();
        assert_eq!(read, entry);
        let outcome = self.state.apply(self.index, &read).outcome;
        self.state.check().unwrap_or_else(|error| panic!("{entry:?}: {error}"));
        let restored = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
        assert_eq!(restored, self.state);
        self.state = restored;
        outcome
    }

    fn administer(&mut self, command: Command) -> Outcome {
        let nobody = NodeLife { node: NodeId(1), incarnation: Incarnation(0) };
        self.apply(nobody, 0, command)
    }

    fn submit(&mut self, node: u64, command: impl FnOnce(NodeLife) -> Command) -> Outcome {
        let life = self.life(node);
        self.apply(life, 0, command(life))
    }

    fn life(&self, node: u64) -> NodeLife {
        self.state.node(NodeId(node)).unwrap().life(NodeId(node))
    }

    fn join(&mut self, node: u64) {
        let life = NodeLife { node: NodeId(node), incarnation: Incarnation(0) };
        let identity = NodeIdentity::default();
        let proof = FenceProof::Rejoined;
        self.apply(life, 0, Command::JoinNode { node: NodeId(node), identity, proof });
    }

    fn carry(&mut self, node: u64, carries: bool) {
        let said = self.submit(node, |life| Command::CarryAddresses { life, carries });
        assert_eq!(said, Outcome::Done);
    }

    fn add(&mut self, last: u8) {
        assert_eq!(self.administer(Command::AddAddress { address: at(last) }), Outcome::Done);
    }

    fn fence(&mut self, node: u64, proof: FenceProof) {
        let life = self.life(node);
        self.administer(Command::FenceNode { life, proof, volumes: Vec::new() });
    }

    fn release(&mut self, node: u64, last: u8) -> Outcome {
        self.submit(node, |life| Command::ReleaseAddress { life, address: at(last) })
    }

    fn log_on(&mut self, node: u64, last: u8, client_port: u16) {
        let prefix = self.state.node(NodeId(node)).unwrap().session_prefix;
        let session = SessionId::new(prefix, self.index as u32);
        let path = Some(ClientPath { address: at(last), port: 445, client: at(200), client_port });
        let user = "user".to_owned();
        let client_guid = Guid([client_port as u8; 16]);
        let log_on = |life, path| {
            let user = user.clone();
            let dialect = 0x311;
            Command::LogOn { life, session, user, client_guid, dialect, path, domain_sid: None }
        };
        // If the client comes by another path, it is still the same session.
        for path in [path, None] {
            assert_eq!(self.submit(node, |life| log_on(life, path)), Outcome::Done);
        }
    }

    fn pass(&mut self, millis: u64) {
        let nobody = NodeLife { node: NodeId(1), incarnation: Incarnation(0) };
        self.apply(nobody, millis * 1_000_000, Command::Tick);
    }

    /// The node that holds each address; 0: none.
    fn holders(&self) -> Vec<u64> {
        let holder = |(_, record): (IpAddr, &_)| record_holder(record);
        self.state.addresses().iter().map(holder).collect()
    }
}

fn record_holder(record: &holdfast_machine::state::FloatingAddress) -> u64 {
    record.holder.map_or(0, |life| life.node.0)
}

fn at(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

const REFUSED: Outcome = Outcome::Refused(Refusal::InvalidParameter);

#[test]
fn an_address_goes_to_the_node_with_the_fewest() {
    let mut world = World::new(0);
    world.add(1);
    world.join(1);
    assert_eq!(world.holders(), [0], "nobody takes addresses");
    assert!(!world.state.addresses().is_carrier(world.life(1)));
    world.carry(1, true);
    assert!(world.state.addresses().is_carrier(world.life(1)));
    assert_eq!(world.holders(), [1]);
    for node in [2, 3] {
        world.join(node);
        world.carry(node, true);
    }
    for last in 2..=5 {
        world.add(last);
    }
    assert_eq!(world.holders(), [1, 2, 3, 1, 2]);
    let exists = world.administer(Command::AddAddress { address: at(3) });
    assert_eq!(exists, Outcome::Refused(Refusal::Exists));
    for unfit in ["0.0.0.0", "127.0.0.1", "224.0.0.1", "::", "::1", "ff02::1", "::ffff:10.0.0.1"] {
        let address = unfit.parse().unwrap();
        assert_eq!(world.administer(Command::AddAddress { address }), REFUSED, "{unfit}");
    }
}

#[test]
fn addresses_move_when_a_node_has_ended_not_when_it_is_suspected() {
    let mut world = World::new(3);
    (1..=3).for_each(|last| world.add(last));
    let life = world.life(2);
    world.administer(Command::SuspectNode { life, fencer: NodeId(1) });
    assert_eq!(world.holders(), [1, 2, 3]);
    world.add(4);
    world.add(5);
    assert_eq!(world.holders(), [1, 2, 3, 1, 3], "the suspected are given nothing");
    world.fence(2, ENDED);
    assert_eq!(world.holders(), [1, 1, 3, 1, 3]);
    world.join(2);
    assert_eq!(world.holders(), [1, 1, 3, 1, 3], "it does not serve yet");
    let life = world.life(3);
    world.submit(3, |life| Command::LeaveNode { life });
    assert_eq!(world.holders(), [1; 5]);
    assert!(world.state.has_ended(life));
}

#[test]
fn addresses_of_a_cut_off_node_move_after_a_delay() {
    let mut world = World::new(2);
    (1..=2).for_each(|last| world.add(last));
    world.log_on(2, 2, 7);
    let life = world.life(2);
    world.administer(Command::SuspectNode { life, fencer: NodeId(1) });
    (0..4).for_each(|_| world.pass(500));
    world.administer(Command::SuspectNode { life, fencer: NodeId(1) });
    world.fence(2, CUT_OFF);
    assert_eq!(world.holders(), [1, 0]);
    let in_use = world.administer(Command::RemoveAddress { address: at(2) });
    assert_eq!(in_use, Outcome::Refused(Refusal::InUse), "added again, it would be on two");
    (0..3).for_each(|_| world.pass(500));
    world.pass(499);
    assert_eq!(world.holders(), [1, 0]);
    world.pass(1);
    assert_eq!(world.holders(), [1, 1], "4 s after the suspicion");
    assert_eq!(world.state.addresses().get(at(2)).unwrap().left.len(), 1, "and who was connected");
    assert!(!world.state.has_deadlines());
}

#[test]
fn an_address_is_released_before_its_next_holder_gets_it() {
    let mut world = World::new(2);
    (1..=2).for_each(|last| world.add(last));
    let to_nobody = Command::MoveAddress { address: at(1), to: NodeId(7) };
    assert_eq!(world.administer(to_nobody), REFUSED);
    world.administer(Command::MoveAddress { address: at(1), to: NodeId(2) });
    assert_eq!(world.holders(), [1, 2]);
    assert_eq!(world.release(2, 1), REFUSED, "it is not the holder");
    assert_eq!(world.release(2, 2), REFUSED, "nobody asked it to");
    assert_eq!(world.release(1, 1), Outcome::Done);
    assert_eq!(world.holders(), [2, 2]);
    world.administer(Command::RemoveAddress { address: at(2) });
    assert_eq!(world.holders(), [2, 2], "it has it still");
    world.release(2, 2);
    assert_eq!(world.holders(), [2]);
    // The node is taken out of service.
    world.carry(2, false);
    assert_eq!(world.holders(), [2]);
    world.release(2, 1);
    assert_eq!(world.holders(), [1]);
}

#[test]
fn a_returning_node_gets_addresses_without_clients() {
    let mut world = World::new(2);
    (1..=4).for_each(|last| world.add(last));
    world.fence(2, ENDED);
    assert_eq!(world.holders(), [1, 1, 1, 1]);
    world.log_on(1, 1, 7);
    world.log_on(1, 3, 8);
    world.log_on(1, 4, 9);
    world.join(2);
    world.carry(2, true);
    let leaving = |world: &World| -> Vec<Option<Destination>> {
        world.state.addresses().iter().map(|(_, record)| record.leaving).collect()
    };
    let to_2 = Some(Destination::Node(NodeId(2)));
    assert_eq!(leaving(&world), [None, to_2, None, None], "three and one, with clients on them");
    world.release(1, 2);
    assert_eq!(world.holders(), [1, 2, 1, 1]);
    world.administer(Command::SpreadAddresses);
    assert_eq!(leaving(&world), [to_2, None, None, None]);
    world.administer(Command::SpreadAddresses);
    assert_eq!(leaving(&world), [to_2, None, None, None], "once is enough");
    world.release(1, 1);
    assert_eq!(world.holders(), [2, 2, 1, 1]);
}

#[test]
fn the_next_holder_gets_the_connections_of_an_ended_node() {
    let mut world = World::new(2);
    (1..=2).for_each(|last| world.add(last));
    world.log_on(1, 1, 7);
    world.log_on(1, 1, 8);
    // Node 1 does not hold this address. The logon is accepted, but the path is not recorded.
    world.log_on(1, 2, 9);
    world.fence(1, ENDED);
    let left = |world: &World| -> Vec<u16> {
        let record = world.state.addresses().get(at(1)).unwrap();
        record.left.iter().map(|path| path.client_port).collect()
    };
    assert_eq!(left(&world), [7, 8]);
    world.log_on(2, 1, 10);
    world.join(1);
    world.carry(1, true);
    // This node is lost, too, before it could reset the connections.
    world.fence(2, ENDED);
    assert_eq!(left(&world), [7, 8, 10]);
    let told = |life| Command::ClientsTold { life, address: at(1) };
    assert_eq!(world.submit(1, told), Outcome::Done);
    assert_eq!(left(&world), [0; 0]);
}

#[test]
fn the_number_of_addresses_is_limited() {
    let mut world = World::new(1);
    for number in 0..limits::ADDRESSES as u16 {
        let [high, low] = number.to_be_bytes();
        let address = IpAddr::from([10, 1, high, low]);
        assert_eq!(world.administer(Command::AddAddress { address }), Outcome::Done);
    }
    let full = world.administer(Command::AddAddress { address: at(1) });
    assert_eq!(full, Outcome::Refused(Refusal::InsufficientResources));
}
