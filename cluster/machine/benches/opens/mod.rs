//! Replicas with many opens, of several kinds that differ in their cost.

use std::time::Duration;

use holdfast_machine::command::*;
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_proto::types::*;

const SESSIONS: u64 = 50;

/// The kind of opens that a node has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OpenKind {
    /// Persistent opens, each of a file of its own, three directories down.
    Persistent,
    /// Persistent opens, each of a file of its own and with a lease.
    Leased,
    /// Opens that end with their session, each of a file of its own.
    Volatile,
    /// Opens that end with their session, each with a lease, all of one file.
    OneFile,
}

impl OpenKind {
    pub const ALL: [(OpenKind, &'static str, [u64; 3]); 4] = [
        (OpenKind::Persistent, "persistent, a file each", [25_000, 50_000, 100_000]),
        (OpenKind::Leased, "persistent and leased, a file each", [25_000, 50_000, 100_000]),
        (OpenKind::Volatile, "neither, a file each", [25_000, 50_000, 100_000]),
        // Each open of one file is compared with the others: more would take long to set up.
        (OpenKind::OneFile, "leased, all of one file", [2_500, 5_000, 10_000]),
    ];
}

/// A replica, and how many entries were applied to it.
#[derive(Clone)]
pub struct BenchReplica {
    pub state: ClusterState,
    index: u64,
    sequence: u64,
}

impl BenchReplica {
    fn new() -> BenchReplica {
        let mut replica = BenchReplica { state: ClusterState::default(), index: 0, sequence: 0 };
        let unjoined = NodeIncarnation { node: NodeId(0), number: Incarnation(0) };
        let bootstrap = Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: guid(1, 1),
            server_guid: guid(1, 2),
            name: "holdfast".to_owned(),
            timers: ClusterTimers::default(),
        });
        replica.apply(unjoined, bootstrap);
        let nt_hash = [0; 16];
        let settings = UserSettings {
            name: "jane".to_owned(),
            nt_hash,
            disabled: false,
            ..UserSettings::default()
        };
        replica.apply(
            unjoined,
            Command::Cluster(ClusterCommand::PutUser { settings, replace: false }),
        );
        let settings = ShareSettings {
            name: "data".to_owned(),
            volume: VolumeId(1),
            continuously_available: true,
            ..ShareSettings::default()
        };
        replica.apply(
            unjoined,
            Command::Cluster(ClusterCommand::PutShare { settings, replace: false }),
        );
        replica
    }

    pub fn apply(&mut self, submitter: NodeIncarnation, command: Command) -> Outcome {
        self.apply_after(Duration::ZERO, submitter, command)
    }

    pub fn apply_after(
        &mut self,
        elapsed: Duration,
        submitter: NodeIncarnation,
        command: Command,
    ) -> Outcome {
        self.index += 1;
        self.sequence += 1;
        let NodeIncarnation { node, number } = submitter;
        let submit = SubmitId { node, incarnation: number, sequence: self.sequence };
        let entry = CommandEntry { elapsed_nanos: elapsed.as_nanos() as u64, submit, command };
        self.state.apply(self.index, &entry).outcome
    }

    fn join(&mut self, node: u64) -> (NodeIncarnation, u32) {
        let node = NodeId(node);
        let identity = NodeIdentity { boot_id: "boot".to_owned(), ..NodeIdentity::default() };
        let command = Command::Cluster(ClusterCommand::JoinNode {
            node,
            identity,
            proof: FenceProof::Rejoined,
        });
        match self.apply(NodeIncarnation { node, number: Incarnation(0) }, command) {
            Outcome::Joined { incarnation: number, session_prefix } => {
                (NodeIncarnation { node, number }, session_prefix)
            }
            other => panic!("{other:?}"),
        }
    }
}

fn guid(kind: u8, number: u64) -> Guid {
    let mut bytes = [kind; 16];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    Guid(bytes)
}

fn key(file: u64) -> FileKey {
    FileKey { volume: VolumeId(1), file: u128::from(file) }
}

/// A replica in which one node has that many opens, with this node and another one.
pub fn cluster(kind: OpenKind, opens: u64) -> (BenchReplica, NodeIncarnation, NodeIncarnation) {
    let mut replica = BenchReplica::new();
    let (victim, prefix) = replica.join(1);
    let (other, _) = replica.join(2);
    for number in 0..SESSIONS {
        let log_on = Command::LogOn {
            incarnation: victim,
            session: SessionId::new(prefix, number as u32 + 1),
            user: "jane".to_owned(),
            client_guid: guid(2, number),
            dialect: 0x0311,
            path: None,
            domain_sid: None,
        };
        assert_eq!(replica.apply(victim, log_on), Outcome::Done);
    }
    for number in 0..opens {
        let granted = replica.apply(victim, open(kind, prefix, number));
        assert!(matches!(granted, Outcome::Granted(_)), "{granted:?}");
    }
    (replica, victim, other)
}

fn open(kind: OpenKind, prefix: u32, number: u64) -> Command {
    let session = number % SESSIONS;
    let lease = matches!(kind, OpenKind::Leased | OpenKind::OneFile).then(|| LeaseRequest {
        key: guid(4, number),
        state: LeaseState::RH,
        parent_key: None,
        epoch: 0,
        version: 2,
    });
    let (file, path) = match kind {
        OpenKind::OneFile => (1_000, "department/projects/everybody.txt".to_owned()),
        _ => (1_000 + number, format!("department/projects/file-{number}.txt")),
    };
    let persistent = matches!(kind, OpenKind::Persistent | OpenKind::Leased);
    let access = AccessMask::READ_DATA | AccessMask::READ_ATTRIBUTES;
    let terms = OpenTerms {
        session: SessionId::new(prefix, session as u32 + 1),
        client_guid: guid(2, session),
        owner: Sid { authority: 5, sub_authorities: vec![21, 1, 2, 3, 1_000] },
        share: ShareId(1),
        desired_access_raw: access,
        access,
        share_access: ShareAccess(7),
        disposition: CreateDisposition::OPEN,
        create_options_raw: CreateOptions::NONE,
        create_options: CreateOptions::NONE,
        file_attributes: FileAttributes::NONE,
        durability: match persistent {
            true => OpenDurability::Persistent { timeout_millis: 180_000 },
            false => OpenDurability::None,
        },
        create_guid: persistent.then(|| guid(3, number)),
        replay: false,
        lease,
        oplock: 0,
        channel_sequence: 0,
        continuously_available: true,
        app_instance: None,
        may_read: true,
        has_hard_links: false,
        is_apple_client: false,
        looked_up_at: None,
    };
    let location = FileLocation { parent: key(3), ancestors: [key(1), key(2)].into(), path };
    Command::OpenFile { terms, file: key(file), location, directory: false }
}
