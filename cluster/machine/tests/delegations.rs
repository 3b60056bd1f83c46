//! Directories that are delegated to one node: what other nodes may do there, and how the delegation ends.

use std::sync::Arc;

use holdfast_machine::command::*;
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::{Outcome, Refusal};
use holdfast_machine::state::{Entry, State};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

const DELEGATED: Outcome = Outcome::Refused(Refusal::Delegated);
const ROOT: u128 = 1;
const DIR: u128 = 2;

/// A cluster of two nodes, each with a session of a client.
struct World {
    state: State,
    index: u64,
}

impl World {
    fn new() -> World {
        World::in_version(NEWEST)
    }

    fn in_version(version: u32) -> World {
        let mut world = World { state: State::default(), index: 0 };
        let found = Command::FoundCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: Timers::default(),
        };
        let user = UserSettings { name: "user".to_owned(), ..UserSettings::default() };
        let share = ShareSettings {
            name: "data".to_owned(),
            volume: VolumeId(1),
            ..ShareSettings::default()
        };
        let join = |node| Command::JoinNode {
            node: NodeId(node),
            identity: NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() },
            proof: FenceProof::Rejoined,
        };
        world.by(1, found);
        world.by(1, Command::PutUser { settings: user, replace: false });
        world.by(1, Command::PutShare { settings: share, replace: false });
        for node in [1, 2] {
            assert!(matches!(world.by(node, join(node)), Outcome::Joined { .. }));
        }
        assert_eq!(world.by(1, Command::BeginVersion { version }), Outcome::Done);
        for node in [1, 2] {
            let life = world.life(node);
            let log_on = Command::LogOn {
                life,
                session: world.session(node),
                user: "user".to_owned(),
                client_guid: client(node),
                dialect: 0x311,
                path: None,
                domain_sid: None,
            };
            assert_eq!(world.by(node, log_on), Outcome::Done);
        }
        world
    }

    fn life(&self, node: u64) -> NodeLife {
        let nobody = NodeLife { node: NodeId(node), incarnation: Incarnation(0) };
        self.state.node(NodeId(node)).map_or(nobody, |record| record.life(NodeId(node)))
    }

    fn session(&self, node: u64) -> SessionId {
        SessionId::new(self.state.node(NodeId(node)).unwrap().session_prefix, 1)
    }

    /// Applies a command of a node after encoding and decoding it, and goes on with the state that a snapshot restores.
    fn by(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let NodeLife { node, incarnation } = self.life(node);
        let submit = SubmitId { node, incarnation, sequence: self.index };
        let entry = Entry { elapsed_nanos: 0, submit, command };
        let read = decode_entry(&encode_entry(&entry)).unwrap();
        assert_eq!(read, entry);
        let outcome = self.state.apply(self.index, &read).outcome;
        self.state = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
        assert_eq!(self.state.check(), Ok(()));
        outcome
    }

    fn open(&self, node: u64, file: u128, place: Place) -> Command {
        let terms = OpenTerms {
            session: self.session(node),
            client_guid: client(node),
            owner: Sid::new(5, &[18]),
            share: ShareId(1),
            desired_access_raw: AccessMask::READ_DATA,
            access: AccessMask::READ_DATA,
            share_access: ShareAccess::READ,
            disposition: CreateDisposition::OPEN,
            create_options_raw: CreateOptions::NONE,
            create_options: CreateOptions::NONE,
            file_attributes: FileAttributes::NORMAL,
            durability: Durability::None,
            create_guid: None,
            replay: false,
            lease: None,
            oplock: 0,
            channel_sequence: 0,
            continuously_available: false,
            app_instance: None,
            may_read: true,
            linked: false,
        };
        Command::OpenFile { terms, file: key(file), place, directory: file < 10 }
    }
}

fn client(node: u64) -> ClientGuid {
    Guid([node as u8 + 10; 16])
}

fn key(file: u128) -> FileKey {
    FileKey { volume: VolumeId(1), file }
}

/// The place of the directory that is delegated.
fn dir() -> Place {
    Place { parent: key(ROOT), ancestors: Vec::new(), path: "dir".to_owned() }
}

fn in_dir(name: &str) -> Place {
    Place { parent: key(DIR), ancestors: vec![key(ROOT)], path: format!("dir/{name}") }
}

fn delegate() -> Command {
    Command::Delegate { dir: key(DIR), place: dir() }
}

#[test]
fn other_nodes_are_refused_until_the_directory_is_returned() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let inside = world.open(2, 10, in_dir("a"));
    for command in [inside.clone(), world.open(2, DIR, dir())] {
        assert_eq!(world.by(2, command), DELEGATED);
    }
    let outside = Place { path: "b".to_owned(), ..dir() };
    assert!(matches!(world.by(2, world.open(2, 11, outside)), Outcome::Granted(_)));
    // The holder may still have files decided in the log.
    assert!(matches!(world.by(1, world.open(1, 12, in_dir("c"))), Outcome::Granted(_)));

    // What the holder has decided alone is recorded, under an id that came with the delegation.
    let first = world.state.delegation(key(DIR)).unwrap().first_id;
    let mut alone = State::default();
    alone.follow(&world.state);
    alone.give_out_ids_from(first);
    let NodeLife { node, incarnation } = world.life(1);
    let submit = SubmitId { node, incarnation, sequence: 1 << 63 };
    let command = world.open(1, 10, in_dir("a"));
    let log = Arc::new(world.state.clone());
    let step = alone.try_alone(&log, 0, &Entry { elapsed_nanos: 0, submit, command });
    let granted = step.applied.outcome;
    assert!(matches!(&granted, Outcome::Granted(grant) if grant.open.open == OpenId(first)));
    let recorded = step.state.to_record(key(10)).unwrap();
    let returned = Command::RecordFiles { files: vec![recorded], returned: Some(key(DIR)) };
    assert_eq!(world.by(1, returned), Outcome::Done);
    assert_eq!(world.state.file_of(OpenId(first)), Some(key(10)));
    assert!(matches!(world.by(2, inside), Outcome::Granted(_)));
    assert_eq!(world.by(1, delegate()), Outcome::Refused(Refusal::InUse));
}

#[test]
fn a_directory_that_others_use_is_not_delegated() {
    let mut world = World::new();
    let Outcome::Granted(watching) = world.by(2, world.open(2, ROOT, Place::default())) else {
        panic!("refused");
    };
    assert_eq!(world.by(1, delegate()), Outcome::Done, "the directory above may be open");
    let give_back = Command::RecordFiles { files: Vec::new(), returned: Some(key(DIR)) };
    let watch = Command::WatchTree { open: watching.open };
    assert_eq!(world.by(2, watch.clone()), DELEGATED);
    assert_eq!(world.by(1, give_back), Outcome::Done);
    assert_eq!(world.by(2, watch), Outcome::Done);
    assert_eq!(world.by(1, delegate()), Outcome::Refused(Refusal::InUse), "its tree is watched");
}

#[test]
fn a_delegation_ends_with_its_holder() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let life = world.life(1);
    assert!(world.state.volumes_held_by(life).contains(&VolumeId(1)), "it may have files open");
    let proof = FenceProof::ProcessEnded { pid: 0, lock_dropped: true };
    assert_eq!(world.by(2, Command::FenceNode { life, proof, volumes: Vec::new() }), Outcome::Done);
    assert!(world.state.delegation(key(DIR)).is_none());
    assert!(matches!(world.by(2, world.open(2, 10, in_dir("a"))), Outcome::Granted(_)));
}

#[test]
fn opens_of_a_session_that_has_ended_are_not_recorded() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let Outcome::Granted(_) = world.by(1, world.open(1, 10, in_dir("a"))) else {
        panic!("refused");
    };
    let state = Arc::new(world.state.file(key(10)).unwrap().clone());
    let session = world.session(1);
    let how = EndHow::ConnectionLost;
    assert!(matches!(world.by(1, Command::EndSession { session, how }), Outcome::Ended { .. }));
    let files = vec![RecordedFile { file: key(10), state }];
    assert_eq!(world.by(1, Command::RecordFiles { files, returned: None }), Outcome::Done);
    assert!(world.state.file(key(10)).is_none());
}

#[test]
fn a_file_that_another_node_has_open_is_not_moved_into_a_delegated_directory() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let at = |name: &str| Place { path: name.to_owned(), ..dir() };
    for (file, name, others) in [(10, "a", false), (11, "b", true)] {
        let Command::OpenFile { mut terms, file, place, .. } = world.open(1, file, at(name)) else {
            unreachable!()
        };
        terms.access = AccessMask::DELETE;
        terms.share_access = ShareAccess(7);
        let opened = Command::OpenFile { terms, file, place, directory: false };
        let Outcome::Granted(grant) = world.by(1, opened) else { panic!("refused") };
        if others {
            let Command::OpenFile { mut terms, file, place, .. } = world.open(2, 11, at(name))
            else {
                unreachable!()
            };
            terms.share_access = ShareAccess(7);
            let opened = Command::OpenFile { terms, file, place, directory: false };
            assert!(matches!(world.by(2, opened), Outcome::Granted(_)));
        }
        let rename = Command::BeginRename {
            open: grant.open,
            to: in_dir(name),
            replace: None,
            replace_if_exists: false,
            aside: None,
            link: false,
            moves_own_opens: false,
        };
        assert_eq!(world.by(1, rename) == DELEGATED, others);
    }
}

/// The place of a file in `dir/inner`, which has the key 3.
fn in_inner(name: &str) -> Place {
    let ancestors = vec![key(ROOT), key(DIR)];
    Place { parent: key(3), ancestors, path: format!("dir/inner/{name}") }
}

#[test]
fn a_delegation_covers_one_directory_and_covered_its_tree_in_version_8() {
    for (version, covers_tree) in [(8, true), (NEWEST, false)] {
        let mut world = World::in_version(version);
        assert_eq!(world.by(1, delegate()), Outcome::Done);
        assert_eq!(world.by(2, world.open(2, 10, in_inner("a"))) == DELEGATED, covers_tree);
        let inner = Command::Delegate { dir: key(3), place: in_dir("inner") };
        assert_eq!(world.by(2, inner) != Outcome::Done, covers_tree);
    }
}

#[test]
fn a_delegation_holds_by_whatever_path_its_directory_is_reached() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let elsewhere = Place { ancestors: vec![key(ROOT), key(4)], ..in_dir("a") };
    assert_eq!(world.by(2, world.open(2, 10, elsewhere)), DELEGATED);
    let place = Place { parent: key(4), ancestors: vec![key(ROOT)], path: "other/dir".to_owned() };
    let again = Command::Delegate { dir: key(DIR), place };
    assert_eq!(world.by(2, again), Outcome::Refused(Refusal::InUse));
}

#[test]
fn the_rename_of_a_directory_recalls_the_delegations_beneath_it_and_admits_no_new_ones() {
    let mut world = World::new();
    let inner = || Command::Delegate { dir: key(3), place: in_dir("inner") };
    assert_eq!(world.by(1, inner()), Outcome::Done);
    let Command::OpenFile { mut terms, file, place, .. } = world.open(1, DIR, dir()) else {
        unreachable!()
    };
    terms.access = AccessMask::DELETE;
    let open = Command::OpenFile { terms, file, place, directory: true };
    let Outcome::Granted(grant) = world.by(1, open) else { panic!("refused") };
    let rename = Command::BeginRename {
        open: grant.open,
        to: Place { path: "moved".to_owned(), ..dir() },
        replace: None,
        replace_if_exists: false,
        aside: None,
        link: false,
        moves_own_opens: false,
    };
    assert_eq!(world.by(1, rename.clone()), DELEGATED);
    world.by(1, Command::RecordFiles { files: Vec::new(), returned: Some(key(3)) });
    assert_eq!(world.by(1, inner()), Outcome::Refused(Refusal::InUse));
    assert!(matches!(world.by(1, rename), Outcome::Begun { .. }));
}

#[test]
fn a_record_that_collides_with_the_log_is_refused_and_keeps_the_delegation() {
    let mut world = World::new();
    assert_eq!(world.by(1, delegate()), Outcome::Done);
    let by_old_name = Place { path: "old".to_owned(), ..dir() };
    assert!(matches!(world.by(2, world.open(2, 10, by_old_name)), Outcome::Granted(_)));
    let state = Arc::new(world.state.file(key(10)).unwrap().clone());
    let files = vec![RecordedFile { file: key(10), state }];
    let record = Command::RecordFiles { files, returned: Some(key(DIR)) };
    assert_eq!(world.by(1, record), Outcome::Refused(Refusal::InUse));
    assert!(world.state.delegation(key(DIR)).is_some());
}
