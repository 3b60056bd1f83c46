//! Inconsistent snapshots are refused, each because of the invariant that it breaks.

use holdfast_machine::encoding::{EncodingError, decode_snapshot, encode_snapshot};
use holdfast_proto::pb::log::{FileKey, LockRange, NodeIncarnation};
use holdfast_proto::pb::snapshot::binding::{Bound, Disconnected, Kind as Binding};
use holdfast_proto::pb::snapshot::{self as pb, Snapshot};
use prost::Message;

use crate::test_cluster::TestCluster;

/// One file that two clients read and lock, a lock that waits, and a file that is being made.
const SETUP_COMMANDS: [&str; 12] = [
    "join n1",
    "join n2",
    "join n3",
    "logon A@1",
    "logon B@2",
    "open A@1 f=10 persistent guid=G1 lease=KA:RH",
    "open B@2 f=10 lease=KB:R",
    "lock o1 0+10x",
    "lock o2 20+10x",
    "lock o2 0+10x",
    "create A@1 path=new",
    "create B@2 path=other",
];

/// A change of the snapshot, and a part of the expected error.
type CorruptionCase = (fn(&mut Snapshot), &'static str);

fn open(snapshot: &mut Snapshot, at: usize) -> &mut pb::Open {
    &mut snapshot.files[0].opens[at]
}

fn bind(snapshot: &mut Snapshot, at: usize, binding: Binding) {
    open(snapshot, at).binding = Some(pb::Binding { kind: Some(binding) });
}

/// An earlier incarnation of the first node.
const ENDED_INCARNATION: NodeIncarnation = NodeIncarnation { node: 1, number: 1 };

const CASES: [CorruptionCase; 27] = [
    (|s| s.files[0].opens.clear(), "has no open"),
    (
        |s| {
            let key = s.files[0].key.map(|key| FileKey { file_low: 77, ..key });
            s.files.push(pb::File { key, ..pb::File::default() });
        },
        "it is idle",
    ),
    (|s| open(s, 0).id = 77, "was never given out"),
    (|s| s.counters.as_mut().unwrap().open = 1, "was never given out"),
    (|s| open(s, 0).client_guid = vec![9; 16], "does not serve it"),
    (
        |s| {
            let session = s.sessions[0].id;
            bind(s, 0, Binding::Bound(Bound { incarnation: Some(ENDED_INCARNATION), session }));
        },
        "does not serve it",
    ),
    (
        |s| bind(s, 1, Binding::Disconnected(Disconnected { deadline: 1 })),
        "to which nothing was promised",
    ),
    (|s| s.files[0].leases.truncate(1), "its lease is not there"),
    (|s| open(s, 0).lease_key = None, "has no open"),
    (|s| s.files[0].leases.iter_mut().for_each(|lease| lease.state = 5), "and is not alone"),
    (
        |s| {
            let notification = pb::BreakNotification {
                client_guid: s.files[0].leases[0].id.as_ref().unwrap().client_guid.clone(),
                key: vec![1; 16],
                current: 1,
                new: 7,
                ..pb::BreakNotification::default()
            };
            let breaking = pb::PendingBreak {
                notification: Some(notification),
                ..pb::PendingBreak::default()
            };
            s.files[0].leases[0].breaking = Some(breaking);
        },
        "is breaking to more than it is",
    ),
    (|s| s.files[0].locks[0].open = 77, "belongs to no open"),
    (
        |s| s.files[0].locks[1].range = Some(LockRange { offset: 5, length: 1, exclusive: true }),
        "exclude each other",
    ),
    (
        |s| s.files[0].locks[0].range = Some(LockRange { offset: 25, length: 1, exclusive: false }),
        "exclude each other",
    ),
    (|s| s.files[0].duty = Some(7), "its duty is not there"),
    (|s| s.files[0].overwriting = Some(7), "the intent that overwrites it is not there"),
    (|s| s.intents[1].location = s.intents[0].location.clone(), "is held by"),
    (|s| s.intents[0].owner = Some(ENDED_INCARNATION), "is fenced and owns a storage step"),
    (
        |s| s.files.iter_mut().for_each(|file| file.key.as_mut().unwrap().volume = 9),
        "does not list it",
    ),
    (
        |s| s.waits[0].submit.as_mut().unwrap().incarnation = 99,
        "was submitted by an incarnation that is not active",
    ),
    (|s| s.windows[0].incarnation = Some(ENDED_INCARNATION), "and has a submit history"),
    (|s| s.removed_nodes = vec![3], "was removed and has an incarnation"),
    (|s| s.nodes[2].unfenced_volumes = vec![1], "is partially fenced and Live"),
    (|s| s.carriers = vec![ENDED_INCARNATION], "has ended and takes addresses"),
    (
        |s| s.addresses = vec![address(|address| address.holder = Some(ENDED_INCARNATION))],
        "its holder has ended",
    ),
    (
        |s| s.addresses = vec![address(|address| address.holder_suspected_at = Some(1))],
        "but a suspected one",
    ),
    (
        |s| {
            let holder = s.windows[0].incarnation;
            s.addresses = vec![address(|address| address.holder = holder)];
        },
        "it has a holder and waits",
    ),
];

/// Changes that do not make the decoder refuse a snapshot, but that tests and the simulator find.
const DECODABLE_CASES: [CorruptionCase; 2] = [
    (|s| open(s, 0).share_access = 0, "do not share it"),
    (|s| s.files[0].locks.clear(), "it waits although it could be decided"),
];

fn address(change: impl Fn(&mut pb::Address)) -> pb::Address {
    let mut address = pb::Address {
        address: vec![192, 0, 2, 1],
        assignable_at: Some(1),
        ..pb::Address::default()
    };
    change(&mut address);
    address
}

#[test]
fn an_inconsistent_snapshot_is_refused() {
    let mut cluster = TestCluster::new();
    let output: String = SETUP_COMMANDS.iter().map(|line| cluster.run_line(line)).collect();
    assert!(!output.contains("refused"), "{output}");
    let intact = Snapshot::decode(encode_snapshot(&cluster.state)).unwrap();
    assert!(decode_snapshot(&intact.encode_to_vec()).is_ok());
    let mut failures = Vec::new();
    for (number, (change, expected)) in CASES.iter().enumerate() {
        let mut broken = intact.clone();
        change(&mut broken);
        match decode_snapshot(&broken.encode_to_vec()) {
            Err(EncodingError::Inconsistent(message)) if message.contains(expected) => {}
            other => failures.push(format!("{number}, \"{expected}\": {:?}", other.err())),
        }
    }
    for (change, expected) in DECODABLE_CASES {
        let mut odd = intact.clone();
        change(&mut odd);
        let checked = decode_snapshot(&odd.encode_to_vec()).unwrap().check_invariants();
        if !checked.as_ref().is_err_and(|violation| violation.to_string().contains(expected)) {
            failures.push(format!("\"{expected}\": {checked:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
