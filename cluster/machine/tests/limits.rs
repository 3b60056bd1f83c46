//! Accepts what is as large as allowed, and refuses anything larger. Commands about thousands of locks or opens must go
//! through them only once.

mod common;

use std::cell::RefCell;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry, Contender, LeaseId, ShareMode, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

use common::{bootstrap_named, key, read_terms};

const INVALID: Outcome = Outcome::Refused(CommandRefusal::InvalidParameter);
const CLIENT: ClientGuid = Guid([7; 16]);
const SESSION: SessionId = SessionId::new(1, 1);

/// A cluster in which a client of node 1 has one file open.
struct TestCluster {
    state: ClusterState,
    index: u64,
    incarnation: NodeIncarnation,
}

impl TestCluster {
    fn new() -> TestCluster {
        let unjoined = NodeIncarnation { node: NodeId(1), number: Incarnation(0) };
        let mut cluster =
            TestCluster { state: ClusterState::default(), index: 0, incarnation: unjoined };
        for command in [bootstrap_named("holdfast"), user("user"), share("data"), join("node")] {
            assert!(!matches!(cluster.apply(command), Outcome::Refused(_)));
        }
        cluster.incarnation = cluster.state.node(NodeId(1)).unwrap().node_incarnation(NodeId(1));
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST })),
            Outcome::Done
        );
        let log_on = Command::LogOn {
            incarnation: cluster.incarnation,
            session: SESSION,
            user: "user".to_owned(),
            client_guid: CLIENT,
            dialect: 0x311,
            path: None,
            domain_sid: None,
        };
        assert_eq!(cluster.apply(log_on), Outcome::Done);
        assert!(matches!(cluster.apply(open(2, "file".to_owned())), Outcome::Granted(_)));
        cluster
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let NodeIncarnation { node, number } = match &command {
            // A node submits its own join, and has no incarnation yet.
            Command::Cluster(ClusterCommand::JoinNode { node, .. }) => {
                NodeIncarnation { node: *node, number: Incarnation(0) }
            }
            _ => self.incarnation,
        };
        let submit = SubmitId { node, incarnation: number, sequence: self.index };
        self.state.apply(self.index, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome
    }

    /// The outcome of a command. The state stays as it was.
    fn dry_run(&self, command: Command) -> Outcome {
        TestCluster { state: self.state.clone(), ..*self }.apply(command)
    }

    /// Checks that `command` accepts a size of `limit`, and refuses a larger one.
    fn assert_bounded(&self, limit: usize, what: &str, command: impl Fn(usize) -> Command) {
        for size in [limit - 1, limit] {
            let outcome = self.dry_run(command(size));
            assert_ne!(outcome, INVALID, "{what} of {size}, {limit} at most");
        }
        assert_eq!(self.dry_run(command(limit + 1)), INVALID, "{what} above {limit}");
    }
}

fn terms() -> OpenTerms {
    OpenTerms { continuously_available: true, ..read_terms(SESSION, CLIENT) }
}

fn at(path: String) -> FileLocation {
    FileLocation { parent: key(1), ancestors: [].into(), path }
}

fn open(file: u128, path: String) -> Command {
    Command::OpenFile { terms: terms(), file: key(file), location: at(path), directory: false }
}

fn user_settings(name: &str) -> UserSettings {
    UserSettings { name: name.to_owned(), ..UserSettings::default() }
}

fn user(name: &str) -> Command {
    Command::Cluster(ClusterCommand::PutUser { settings: user_settings(name), replace: false })
}

fn member_of(groups: usize) -> UserSettings {
    let group = |last| Sid::new(5, &[21, last as u32]);
    UserSettings { groups: (0..groups).map(group).collect(), ..user_settings("member") }
}

fn share_settings(name: &str) -> ShareSettings {
    ShareSettings { name: name.to_owned(), volume: VolumeId(1), ..ShareSettings::default() }
}

fn share(name: &str) -> Command {
    Command::Cluster(ClusterCommand::PutShare { settings: share_settings(name), replace: false })
}

fn identity() -> NodeIdentity {
    NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() }
}

fn join_as(node: u64, identity: NodeIdentity) -> Command {
    Command::Cluster(ClusterCommand::JoinNode {
        node: NodeId(node),
        identity,
        proof: FenceProof::Rejoined,
    })
}

fn join(name: &str) -> Command {
    join_as(1, NodeIdentity { name: name.to_owned(), ..identity() })
}

fn text(bytes: usize) -> String {
    "x".repeat(bytes)
}

fn volumes(count: usize) -> Vec<VolumeId> {
    (0..count as u64).map(VolumeId).collect()
}

#[test]
fn settings_are_bounded() {
    let cluster = TestCluster::new();
    let bytes = limits::TEXT_BYTES;
    let unjoined = NodeIncarnation { number: Incarnation(0), ..cluster.incarnation };
    let fresh = TestCluster { state: ClusterState::default(), index: 0, incarnation: unjoined };
    fresh.assert_bounded(bytes, "a cluster's name", |size| bootstrap_named(&text(size)));
    cluster.assert_bounded(bytes, "a user's name", |size| user(&text(size)));
    cluster.assert_bounded(bytes, "a share's name", |size| share(&text(size)));
    let share = |settings| Command::Cluster(ClusterCommand::PutShare { settings, replace: false });
    cluster.assert_bounded(bytes, "a share's comment", |size| {
        share(ShareSettings { comment: text(size), ..share_settings("other") })
    });
    cluster.assert_bounded(bytes, "a share's path", |size| {
        share(ShareSettings { path: text(size), ..share_settings("other") })
    });
    cluster.assert_bounded(bytes, "why a volume is unfit", |size| {
        Command::Cluster(ClusterCommand::JudgeVolume {
            volume: VolumeId(1),
            unfit: Some(text(size)),
        })
    });
    for command in [user(""), share(share_settings(""))] {
        assert_eq!(cluster.dry_run(command), INVALID, "something without a name");
    }
}

#[test]
fn a_users_groups_are_bounded_and_need_an_identity() {
    let cluster = TestCluster::new();
    let put = |settings| Command::Cluster(ClusterCommand::PutUser { settings, replace: false });
    let known = |settings| UserSettings { sid: Some(Sid::new(5, &[21, 1_000_000])), ..settings };
    cluster.assert_bounded(limits::USER_GROUPS, "groups", |count| put(known(member_of(count))));
    assert_eq!(cluster.dry_run(put(member_of(1))), INVALID);
    assert_eq!(cluster.dry_run(put(member_of(0))), Outcome::Done);
}

#[test]
fn the_identity_of_a_node_is_limited() {
    let cluster = TestCluster::new();
    type FieldSetter = fn(&mut NodeIdentity, String);
    let texts: [(&str, FieldSetter); 6] = [
        ("name", |identity, text| identity.name = text),
        ("smb_address", |identity, text| identity.smb_address = text),
        ("peer_address", |identity, text| identity.peer_address = text),
        ("dns_name", |identity, text| identity.dns_name = text),
        ("boot_id", |identity, text| identity.boot_id = text),
        ("lock_path", |identity, text| identity.lock_path = text),
    ];
    for (name, set) in texts {
        cluster.assert_bounded(limits::TEXT_BYTES, name, |size| {
            let mut identity = identity();
            set(&mut identity, text(size));
            join_as(2, identity)
        });
    }
    cluster.assert_bounded(limits::FENCE_PROOF_VOLUMES, "volumes by command", |count| {
        join_as(2, NodeIdentity { fence_command_volumes: volumes(count), ..identity() })
    });
    let with_clients = |count, file_system, address| {
        let client = StorageClient { volume: VolumeId(1), file_system, id: 1, address };
        join_as(2, NodeIdentity { storage_clients: vec![client; count], ..identity() })
    };
    cluster.assert_bounded(limits::FENCE_PROOF_VOLUMES, "clients", |count| {
        with_clients(count, text(1), text(1))
    });
    cluster.assert_bounded(limits::TEXT_BYTES, "file system", |size| {
        with_clients(1, text(size), text(1))
    });
    cluster.assert_bounded(limits::TEXT_BYTES, "client address", |size| {
        with_clients(1, text(1), text(size))
    });
    cluster.assert_bounded(limits::FENCE_PROOF_VOLUMES, "proven volumes", |count| {
        Command::Cluster(ClusterCommand::FenceNode {
            incarnation: cluster.incarnation,
            proof: FenceProof::Command { exit_status: 0 },
            volumes: volumes(count),
        })
    });
}

#[test]
fn the_state_of_an_open_is_limited() {
    let cluster = TestCluster::new();
    let open = OpenRef { open: OpenId(1), generation: 1 };
    let search = |pattern, last_name| Command::RecordSearchPosition { open, pattern, last_name };
    cluster.assert_bounded(limits::SEARCH_BYTES, "a pattern", |size| search(text(size), text(1)));
    cluster.assert_bounded(limits::SEARCH_BYTES, "a name", |size| search(text(1), text(size)));
    let lock = |ranges: usize, fail_immediately, sequence| {
        let range = |at| LockRange { offset: at as u64 * 2, length: 1, exclusive: true };
        let ranges = (0..ranges).map(range).collect();
        Command::Lock { open, ranges, fail_immediately, sequence }
    };
    cluster.assert_bounded(limits::LOCK_RANGES, "ranges", |count| lock(count, true, None));
    cluster.assert_bounded(1, "ranges to wait for", |count| lock(count.max(1), false, None));
    assert_eq!(cluster.dry_run(lock(0, true, None)), INVALID);
    let numbered = |index, number| lock(1, true, Some(LockSequence { index, number }));
    cluster.assert_bounded(64, "LockSequenceIndex", |index| numbered(index as u8, 1));
    cluster.assert_bounded(15, "LockSequenceNumber", |number| numbered(1, number as u8));
    assert_eq!(cluster.dry_run(numbered(0, 1)), INVALID);
}

#[test]
fn the_memory_for_long_paths_is_limited() {
    let mut cluster = TestCluster::new();
    let each = (limits::PATH_BYTES - limits::FREE_LOCATION_BYTES) as u64;
    // There is room for one more.
    for _ in 1..limits::SESSION_EXCESS_PATH_BYTES / each {
        let outcome = cluster.apply(open(3, text(limits::PATH_BYTES)));
        assert!(matches!(outcome, Outcome::Granted(_)), "{outcome:?}");
    }
    let has_room = |cluster: &TestCluster| {
        assert_eq!(cluster.state.check_invariants(), Ok(()));
        let usual = cluster.dry_run(open(4, text(limits::FREE_LOCATION_BYTES)));
        assert!(matches!(usual, Outcome::Granted(_)), "{usual:?}");
        match cluster.dry_run(open(4, text(limits::PATH_BYTES))) {
            Outcome::Granted(_) => true,
            Outcome::Refused(CommandRefusal::InsufficientResources) => false,
            other => panic!("{other:?}"),
        }
    };
    assert!(has_room(&cluster));
    // A file that is to be created.
    let location = at("y".repeat(limits::PATH_BYTES));
    let create = Command::BeginCreate {
        terms: terms(),
        location,
        target: None,
        directory: false,
        staged: None,
    };
    let Outcome::Intent { intent, .. } = cluster.apply(create) else { panic!("no intent") };
    assert!(!has_room(&cluster));
    assert_eq!(cluster.apply(Command::FailCreate { intent, untouched: false }), Outcome::Done);
    assert!(has_room(&cluster));
    // A file that is renamed. Its former path counts, too, because its client may still use it.
    let access = AccessMask::DELETE;
    let terms = OpenTerms { access, share_access: ShareAccess(7), ..terms() };
    let location = at("short".to_owned());
    let opened =
        cluster.apply(Command::OpenFile { terms, file: key(5), location, directory: false });
    let Outcome::Granted(grant) = opened else { panic!("{opened:?}") };
    let long = "z".repeat(limits::PATH_BYTES);
    for (path, leaves_room) in [(long.as_str(), false), ("short", false), ("other", true)] {
        let to = at(path.to_owned());
        let open = grant.open;
        let rename = rename_command(open, to);
        let Outcome::DutyStarted { duty } = cluster.apply(rename) else { panic!("not renamed") };
        let end = Command::EndDuty { duty: duty.id, done: true };
        assert_eq!(cluster.apply(end), Outcome::Done);
        assert_eq!(has_room(&cluster), leaves_room, "{}", path.len());
        let to = at("y".repeat(limits::PATH_BYTES));
        let rename = rename_command(open, to);
        let begins = matches!(cluster.dry_run(rename), Outcome::DutyStarted { .. });
        assert_eq!(begins, leaves_room, "{}", path.len());
    }
}

fn rename_command(open: OpenRef, to: FileLocation) -> Command {
    Command::BeginRename {
        open,
        to,
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: None,
    }
}

/// The file has two names, and one open is renamed to the location of the other.
#[test]
fn a_rename_to_another_name_of_the_file_counts_its_path_once() {
    let mut cluster = TestCluster::new();
    let access = AccessMask::DELETE;
    let paths = [text(10), text(limits::FREE_LOCATION_BYTES)];
    let opens = paths.clone().map(|path| {
        let terms = OpenTerms { access, share_access: ShareAccess(7), ..terms() };
        let opened = cluster.apply(Command::OpenFile {
            terms,
            file: key(5),
            location: at(path),
            directory: false,
        });
        let Outcome::Granted(grant) = opened else { panic!("{opened:?}") };
        grant.open
    });
    let to = at(paths[1].clone());
    let Outcome::DutyStarted { duty } = cluster.apply(rename_command(opens[0], to)) else {
        panic!("not renamed")
    };
    assert_eq!(cluster.apply(Command::EndDuty { duty: duty.id, done: true }), Outcome::Done);
    assert_eq!(cluster.state.check_invariants(), Ok(()));
}

#[test]
fn a_lease_is_checked_once_for_all_of_its_opens() {
    let mut cluster = TestCluster::new();
    let lease = |number| LeaseRequest {
        key: Guid([number; 16]),
        state: LeaseState::RH,
        parent_key: None,
        epoch: 0,
        version: 2,
    };
    for number in [1, 2, 1, 1, 2] {
        let terms = OpenTerms { lease: Some(lease(number)), ..terms() };
        let location = at("leased".to_owned());
        let open = Command::OpenFile { terms, file: key(3), location, directory: false };
        assert!(matches!(cluster.apply(open), Outcome::Granted(_)));
    }
    let requested = RefCell::new(Vec::new());
    let reachable = |lease| {
        requested.borrow_mut().push(lease);
        true
    };
    let mode = ShareMode { access: AccessMask::WRITE_DATA, share: ShareAccess(0) };
    let contender = Contender { lease: None, mode, overwrites: false, is_apple_client: false };
    let resolution =
        cluster
            .state
            .file(key(3))
            .unwrap()
            .resolve_open_conflicts(&contender, &reachable, &|_| false);
    let leases =
        [1, 2].map(|number| LeaseId { client_guid: CLIENT, key: Guid([number; 16]).into() });
    assert_eq!(*requested.borrow(), leases);
    assert_eq!(resolution.breaks, leases.map(|lease| (lease, LeaseState::READ)));
}

/// Each of these requests once compared every range, or every waiting request, with every lock.
#[test]
fn many_lock_ranges_are_checked_in_one_pass() {
    let mut cluster = TestCluster::new();
    assert!(matches!(cluster.apply(open(2, "file".to_owned())), Outcome::Granted(_)));
    let [holder, other] = [1, 2].map(|open| OpenRef { open: OpenId(open), generation: 1 });
    let range = |at: usize| LockRange { offset: at as u64 * 2, length: 1, exclusive: true };
    let lock = |open, ranges, fail_immediately| Command::Lock {
        open,
        ranges,
        fail_immediately,
        sequence: None,
    };
    let unlock = |at| Command::Unlock { open: holder, ranges: vec![range(at)], sequence: None };
    let held = limits::FILE_LOCKS - limits::LOCK_RANGES;
    for first in (0..held).step_by(limits::LOCK_RANGES) {
        let ranges = (first..first + limits::LOCK_RANGES).map(range).collect();
        assert!(matches!(cluster.apply(lock(holder, ranges, true)), Outcome::Locked { .. }));
    }
    let waits: Vec<SubmitId> = (0..limits::FILE_WAITS)
        .map(|_| match cluster.apply(lock(other, vec![range(held - 1)], false)) {
            Outcome::Waiting(submit) => submit,
            outcome => panic!("{outcome:?}"),
        })
        .collect();
    for _ in 0..100 {
        let ranges = (held - 1..limits::FILE_LOCKS - 1).rev().map(range).collect();
        let refused = cluster.apply(lock(other, ranges, true));
        assert_eq!(refused, Outcome::Refused(CommandRefusal::LockNotGranted));
        assert_eq!(cluster.apply(unlock(held)), Outcome::Refused(CommandRefusal::RangeNotLocked));
    }
    assert_eq!(cluster.apply(unlock(0)), Outcome::Done);
    assert_eq!(cluster.state.waits().count(), limits::FILE_WAITS);
    assert_eq!(cluster.apply(unlock(held - 1)), Outcome::Done);
    // One of the waiting requests has the lock now, and the others wait for that one.
    assert!(matches!(cluster.state.outcome_of(waits[0]), Some(Outcome::Locked { .. })));
    assert_eq!(cluster.state.waits().count(), limits::FILE_WAITS - 1);
    assert_eq!(cluster.state.check_invariants(), Ok(()));
}

#[test]
fn a_node_creates_only_sessions_of_its_own() {
    let cluster = TestCluster::new();
    let other = NodeIncarnation { node: NodeId(2), ..cluster.incarnation };
    let log_on = |incarnation, prefix| Command::LogOn {
        incarnation,
        session: SessionId::new(prefix, 9),
        user: "user".to_owned(),
        client_guid: Guid([7; 16]),
        dialect: 0x311,
        path: None,
        domain_sid: None,
    };
    assert_eq!(cluster.dry_run(log_on(cluster.incarnation, 1)), Outcome::Done);
    for (incarnation, prefix) in [(cluster.incarnation, 2), (other, 1), (other, 2)] {
        assert_eq!(cluster.dry_run(log_on(incarnation, prefix)), INVALID);
    }
}
