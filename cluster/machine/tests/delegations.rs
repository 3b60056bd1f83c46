//! Directories that are delegated to one node: what other nodes may do there, and how the delegation ends.

mod common;

use std::sync::Arc;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

use common::{apply_as, bootstrap, join_command, key, read_terms, through_snapshot};

const DELEGATED: Outcome = Outcome::Refused(CommandRefusal::Delegated);
const ROOT: u128 = 1;
const DIR: u128 = 2;

/// A cluster of two nodes, each with a session of a client.
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    fn new() -> TestCluster {
        TestCluster::in_version(NEWEST)
    }

    fn in_version(version: u32) -> TestCluster {
        let mut cluster = TestCluster { state: ClusterState::default(), index: 0 };
        let user = UserSettings { name: "user".to_owned(), ..UserSettings::default() };
        let share = ShareSettings {
            name: "data".to_owned(),
            volume: VolumeId(1),
            ..ShareSettings::default()
        };
        cluster.submit(1, bootstrap());
        cluster.submit(1, Command::PutUser { settings: user, replace: false });
        cluster.submit(1, Command::PutShare { settings: share, replace: false });
        for node in [1, 2] {
            assert!(matches!(cluster.submit(node, join_command(node)), Outcome::Joined { .. }));
        }
        assert_eq!(cluster.submit(1, Command::ActivateVersion { version }), Outcome::Done);
        for node in [1, 2] {
            let incarnation = cluster.incarnation_of(node);
            let log_on = Command::LogOn {
                incarnation,
                session: cluster.session(node),
                user: "user".to_owned(),
                client_guid: client(node),
                dialect: 0x311,
                path: None,
                domain_sid: None,
            };
            assert_eq!(cluster.submit(node, log_on), Outcome::Done);
        }
        cluster
    }

    fn incarnation_of(&self, node: u64) -> NodeIncarnation {
        common::incarnation_of(&self.state, node)
    }

    fn session(&self, node: u64) -> SessionId {
        SessionId::new(self.state.node(NodeId(node)).unwrap().session_prefix, 1)
    }

    /// Applies a command of a node after encoding and decoding it, and goes on with the state that a snapshot restores.
    fn submit(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, node, command);
        self.state = through_snapshot(&self.state);
        assert_eq!(self.state.check_invariants(), Ok(()));
        outcome
    }

    fn open(&self, node: u64, file: u128, location: FileLocation) -> Command {
        let terms = read_terms(self.session(node), client(node));
        Command::OpenFile { terms, file: key(file), location, directory: file < 10 }
    }
}

fn client(node: u64) -> ClientGuid {
    Guid([node as u8 + 10; 16])
}

/// The location of the directory that is delegated.
fn dir() -> FileLocation {
    FileLocation { parent: key(ROOT), ancestors: Vec::new(), path: "dir".to_owned() }
}

fn in_dir(name: &str) -> FileLocation {
    FileLocation { parent: key(DIR), ancestors: vec![key(ROOT)], path: format!("dir/{name}") }
}

fn delegate() -> Command {
    Command::Delegate { dir: key(DIR), location: dir() }
}

#[test]
fn other_nodes_are_refused_until_the_directory_is_returned() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let inside = cluster.open(2, 10, in_dir("a"));
    for command in [inside.clone(), cluster.open(2, DIR, dir())] {
        assert_eq!(cluster.submit(2, command), DELEGATED);
    }
    let outside = FileLocation { path: "b".to_owned(), ..dir() };
    assert!(matches!(cluster.submit(2, cluster.open(2, 11, outside)), Outcome::Granted(_)));
    // The holder may still have files decided in the log.
    assert!(matches!(cluster.submit(1, cluster.open(1, 12, in_dir("c"))), Outcome::Granted(_)));

    // The holder's delegated state is recorded, under an id that came with the delegation.
    let first = cluster.state.delegation(key(DIR)).unwrap().first_id;
    let mut delegated = ClusterState::default();
    delegated.copy_shared_tables_from(&cluster.state);
    delegated.allocate_ids_from(first);
    let NodeIncarnation { node, number } = cluster.incarnation_of(1);
    let submit = SubmitId { node, incarnation: number, sequence: 1 << 63 };
    let command = cluster.open(1, 10, in_dir("a"));
    let log = Arc::new(cluster.state.clone());
    let step =
        delegated.try_apply_delegated(&log, 0, &CommandEntry { elapsed_nanos: 0, submit, command });
    let granted = step.result.outcome;
    assert!(matches!(&granted, Outcome::Granted(grant) if grant.open.open == OpenId(first)));
    let recorded = step.state.export_file(key(10)).unwrap();
    let returned =
        Command::RecordFiles { files: vec![recorded], returned_directory: Some(key(DIR)) };
    assert_eq!(cluster.submit(1, returned), Outcome::Done);
    assert_eq!(cluster.state.file_of_open(OpenId(first)), Some(key(10)));
    assert!(matches!(cluster.submit(2, inside), Outcome::Granted(_)));
    assert_eq!(cluster.submit(1, delegate()), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn a_directory_that_others_use_is_not_delegated() {
    let mut cluster = TestCluster::new();
    let Outcome::Granted(watching) =
        cluster.submit(2, cluster.open(2, ROOT, FileLocation::default()))
    else {
        panic!("refused");
    };
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done, "the directory above may be open");
    let return_delegation =
        Command::RecordFiles { files: Vec::new(), returned_directory: Some(key(DIR)) };
    let watch = Command::WatchTree { open: watching.open };
    assert_eq!(cluster.submit(2, watch.clone()), DELEGATED);
    assert_eq!(cluster.submit(1, return_delegation), Outcome::Done);
    assert_eq!(cluster.submit(2, watch), Outcome::Done);
    assert_eq!(
        cluster.submit(1, delegate()),
        Outcome::Refused(CommandRefusal::InUse),
        "its tree is watched"
    );
}

#[test]
fn a_delegation_ends_with_its_holder() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let incarnation = cluster.incarnation_of(1);
    assert!(
        cluster.state.volumes_used_by(incarnation).contains(&VolumeId(1)),
        "it may have files open"
    );
    let proof = FenceProof::ProcessEnded { pid: 0, lock_dropped: true };
    assert_eq!(
        cluster.submit(2, Command::FenceNode { incarnation, proof, volumes: Vec::new() }),
        Outcome::Done
    );
    assert!(cluster.state.delegation(key(DIR)).is_none());
    assert!(matches!(cluster.submit(2, cluster.open(2, 10, in_dir("a"))), Outcome::Granted(_)));
}

#[test]
fn opens_of_a_session_that_has_ended_are_not_recorded() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let Outcome::Granted(_) = cluster.submit(1, cluster.open(1, 10, in_dir("a"))) else {
        panic!("refused");
    };
    let state = Arc::new(cluster.state.file(key(10)).unwrap().clone());
    let session = cluster.session(1);
    let reason = SessionEndReason::ConnectionLost;
    assert!(matches!(
        cluster.submit(1, Command::EndSession { session, reason }),
        Outcome::OpensEnded { .. }
    ));
    let files = vec![RecordedFile { file: key(10), state }];
    assert_eq!(
        cluster.submit(1, Command::RecordFiles { files, returned_directory: None }),
        Outcome::Done
    );
    assert!(cluster.state.file(key(10)).is_none());
}

#[test]
fn a_file_that_another_node_has_open_is_not_moved_into_a_delegated_directory() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let at = |name: &str| FileLocation { path: name.to_owned(), ..dir() };
    for (file, name, others) in [(10, "a", false), (11, "b", true)] {
        let Command::OpenFile { mut terms, file, location, .. } = cluster.open(1, file, at(name))
        else {
            unreachable!()
        };
        terms.access = AccessMask::DELETE;
        terms.share_access = ShareAccess(7);
        let opened = Command::OpenFile { terms, file, location, directory: false };
        let Outcome::Granted(grant) = cluster.submit(1, opened) else { panic!("refused") };
        if others {
            let Command::OpenFile { mut terms, file, location, .. } = cluster.open(2, 11, at(name))
            else {
                unreachable!()
            };
            terms.share_access = ShareAccess(7);
            let opened = Command::OpenFile { terms, file, location, directory: false };
            assert!(matches!(cluster.submit(2, opened), Outcome::Granted(_)));
        }
        let rename = Command::BeginRename {
            open: grant.open,
            to: in_dir(name),
            replace: None,
            replace_if_exists: false,
            hidden_location: None,
            link: false,
            moves_own_opens: false,
        };
        assert_eq!(cluster.submit(1, rename) == DELEGATED, others);
    }
}

/// The location of a file in `dir/inner`, which has the key 3.
fn in_inner(name: &str) -> FileLocation {
    let ancestors = vec![key(ROOT), key(DIR)];
    FileLocation { parent: key(3), ancestors, path: format!("dir/inner/{name}") }
}

#[test]
fn a_delegation_covers_one_directory_and_covered_its_tree_in_version_8() {
    for (version, covers_tree) in [(8, true), (NEWEST, false)] {
        let mut cluster = TestCluster::in_version(version);
        assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
        assert_eq!(cluster.submit(2, cluster.open(2, 10, in_inner("a"))) == DELEGATED, covers_tree);
        let inner = Command::Delegate { dir: key(3), location: in_dir("inner") };
        assert_eq!(cluster.submit(2, inner) != Outcome::Done, covers_tree);
    }
}

#[test]
fn a_delegation_holds_by_whatever_path_its_directory_is_reached() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let elsewhere = FileLocation { ancestors: vec![key(ROOT), key(4)], ..in_dir("a") };
    assert_eq!(cluster.submit(2, cluster.open(2, 10, elsewhere)), DELEGATED);
    let location =
        FileLocation { parent: key(4), ancestors: vec![key(ROOT)], path: "other/dir".to_owned() };
    let again = Command::Delegate { dir: key(DIR), location };
    assert_eq!(cluster.submit(2, again), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn the_rename_of_a_directory_recalls_the_delegations_beneath_it_and_admits_no_new_ones() {
    let mut cluster = TestCluster::new();
    let inner = || Command::Delegate { dir: key(3), location: in_dir("inner") };
    assert_eq!(cluster.submit(1, inner()), Outcome::Done);
    let Command::OpenFile { mut terms, file, location, .. } = cluster.open(1, DIR, dir()) else {
        unreachable!()
    };
    terms.access = AccessMask::DELETE;
    let open = Command::OpenFile { terms, file, location, directory: true };
    let Outcome::Granted(grant) = cluster.submit(1, open) else { panic!("refused") };
    let rename = Command::BeginRename {
        open: grant.open,
        to: FileLocation { path: "moved".to_owned(), ..dir() },
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
    };
    assert_eq!(cluster.submit(1, rename.clone()), DELEGATED);
    cluster.submit(1, Command::RecordFiles { files: Vec::new(), returned_directory: Some(key(3)) });
    assert_eq!(cluster.submit(1, inner()), Outcome::Refused(CommandRefusal::InUse));
    assert!(matches!(cluster.submit(1, rename), Outcome::DutyStarted { .. }));
}

#[test]
fn a_record_that_collides_with_the_log_is_refused_and_keeps_the_delegation() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let by_old_name = FileLocation { path: "old".to_owned(), ..dir() };
    assert!(matches!(cluster.submit(2, cluster.open(2, 10, by_old_name)), Outcome::Granted(_)));
    let state = Arc::new(cluster.state.file(key(10)).unwrap().clone());
    let files = vec![RecordedFile { file: key(10), state }];
    let record = Command::RecordFiles { files, returned_directory: Some(key(DIR)) };
    assert_eq!(cluster.submit(1, record), Outcome::Refused(CommandRefusal::InUse));
    assert!(cluster.state.delegation(key(DIR)).is_some());
}
