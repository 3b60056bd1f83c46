//! Accepts what is as large as allowed, and refuses anything larger. Commands about thousands of locks or opens must go
//! through them only once.

use std::cell::RefCell;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{Outcome, Refusal};
use holdfast_machine::state::{Contender, Entry, LeaseId, ShareMode, State, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

const INVALID: Outcome = Outcome::Refused(Refusal::InvalidParameter);
const CLIENT: ClientGuid = Guid([7; 16]);
const SESSION: SessionId = SessionId::new(1, 1);

/// A cluster in which a client of node 1 has one file open.
struct World {
    state: State,
    index: u64,
    life: NodeLife,
}

impl World {
    fn new() -> World {
        let nobody = NodeLife { node: NodeId(1), incarnation: Incarnation(0) };
        let mut world = World { state: State::default(), index: 0, life: nobody };
        for command in [found("holdfast"), user("user"), share("data"), join("node")] {
            assert!(!matches!(world.apply(command), Outcome::Refused(_)));
        }
        world.life = world.state.node(NodeId(1)).unwrap().life(NodeId(1));
        assert_eq!(world.apply(Command::BeginVersion { version: NEWEST }), Outcome::Done);
        let log_on = Command::LogOn {
            life: world.life,
            session: SESSION,
            user: "user".to_owned(),
            client_guid: CLIENT,
            dialect: 0x311,
            path: None,
            domain_sid: None,
        };
        assert_eq!(world.apply(log_on), Outcome::Done);
        assert!(matches!(world.apply(open(2, "file".to_owned())), Outcome::Granted(_)));
        world
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let NodeLife { node, incarnation } = match &command {
            // A node joins by itself, and has no life yet.
            Command::JoinNode { node, .. } => NodeLife { node: *node, incarnation: Incarnation(0) },
            _ => self.life,
        };
        let submit = SubmitId { node, incarnation, sequence: self.index };
        self.state.apply(self.index, &Entry { elapsed_nanos: 0, submit, command }).outcome
    }

    /// The outcome of a command. The state stays as it was.
    fn try_out(&self, command: Command) -> Outcome {
        World { state: self.state.clone(), ..*self }.apply(command)
    }

    /// Checks that `command` accepts a size of `most`, and refuses a larger one.
    fn is_bounded(&self, most: usize, what: &str, command: impl Fn(usize) -> Command) {
        for size in [most - 1, most] {
            let outcome = self.try_out(command(size));
            assert_ne!(outcome, INVALID, "{what} of {size}, {most} at most");
        }
        assert_eq!(self.try_out(command(most + 1)), INVALID, "{what} above {most}");
    }
}

fn terms() -> OpenTerms {
    OpenTerms {
        session: SESSION,
        client_guid: CLIENT,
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
        continuously_available: true,
        app_instance: None,
        may_read: true,
        linked: false,
    }
}

fn key(file: u128) -> FileKey {
    FileKey { volume: VolumeId(1), file }
}

fn at(path: String) -> Place {
    Place { parent: key(1), ancestors: Vec::new(), path }
}

fn open(file: u128, path: String) -> Command {
    Command::OpenFile { terms: terms(), file: key(file), place: at(path), directory: false }
}

fn found(name: &str) -> Command {
    Command::FoundCluster {
        cluster_id: Guid([1; 16]),
        server_guid: Guid([2; 16]),
        name: name.to_owned(),
        timers: Timers::default(),
    }
}

fn user_settings(name: &str) -> UserSettings {
    UserSettings { name: name.to_owned(), ..UserSettings::default() }
}

fn user(name: &str) -> Command {
    Command::PutUser { settings: user_settings(name), replace: false }
}

fn member_of(groups: usize) -> UserSettings {
    let group = |last| Sid::new(5, &[21, last as u32]);
    UserSettings { groups: (0..groups).map(group).collect(), ..user_settings("member") }
}

fn share_settings(name: &str) -> ShareSettings {
    ShareSettings { name: name.to_owned(), volume: VolumeId(1), ..ShareSettings::default() }
}

fn share(name: &str) -> Command {
    Command::PutShare { settings: share_settings(name), replace: false }
}

fn identity() -> NodeIdentity {
    NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() }
}

fn join_as(node: u64, identity: NodeIdentity) -> Command {
    Command::JoinNode { node: NodeId(node), identity, proof: FenceProof::Rejoined }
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
    let world = World::new();
    let bytes = limits::TEXT_BYTES;
    let nobody = NodeLife { incarnation: Incarnation(0), ..world.life };
    let fresh = World { state: State::default(), index: 0, life: nobody };
    fresh.is_bounded(bytes, "a cluster's name", |size| found(&text(size)));
    world.is_bounded(bytes, "a user's name", |size| user(&text(size)));
    world.is_bounded(bytes, "a share's name", |size| share(&text(size)));
    let share = |settings| Command::PutShare { settings, replace: false };
    world.is_bounded(bytes, "a share's comment", |size| {
        share(ShareSettings { comment: text(size), ..share_settings("other") })
    });
    world.is_bounded(bytes, "a share's path", |size| {
        share(ShareSettings { path: text(size), ..share_settings("other") })
    });
    world.is_bounded(bytes, "why a volume is unfit", |size| Command::JudgeVolume {
        volume: VolumeId(1),
        unfit: Some(text(size)),
    });
    for command in [user(""), share(share_settings(""))] {
        assert_eq!(world.try_out(command), INVALID, "something without a name");
    }
}

#[test]
fn a_users_groups_are_bounded_and_need_an_identity() {
    let world = World::new();
    let put = |settings| Command::PutUser { settings, replace: false };
    let known = |settings| UserSettings { sid: Some(Sid::new(5, &[21, 1_000_000])), ..settings };
    world.is_bounded(limits::USER_GROUPS, "groups", |count| put(known(member_of(count))));
    assert_eq!(world.try_out(put(member_of(1))), INVALID);
    assert_eq!(world.try_out(put(member_of(0))), Outcome::Done);
}

#[test]
fn the_identity_of_a_node_is_limited() {
    let world = World::new();
    type Set = fn(&mut NodeIdentity, String);
    let texts: [(&str, Set); 5] = [
        ("name", |identity, text| identity.name = text),
        ("smb_address", |identity, text| identity.smb_address = text),
        ("peer_address", |identity, text| identity.peer_address = text),
        ("boot_id", |identity, text| identity.boot_id = text),
        ("lock_path", |identity, text| identity.lock_path = text),
    ];
    for (name, set) in texts {
        world.is_bounded(limits::TEXT_BYTES, name, |size| {
            let mut identity = identity();
            set(&mut identity, text(size));
            join_as(2, identity)
        });
    }
    world.is_bounded(limits::PROVEN_VOLUMES, "volumes by command", |count| {
        join_as(2, NodeIdentity { volumes_by_command: volumes(count), ..identity() })
    });
    let with_clients = |count, file_system, address| {
        let client = StorageClient { volume: VolumeId(1), file_system, id: 1, address };
        join_as(2, NodeIdentity { storage_clients: vec![client; count], ..identity() })
    };
    world.is_bounded(limits::PROVEN_VOLUMES, "clients", |count| {
        with_clients(count, text(1), text(1))
    });
    world
        .is_bounded(limits::TEXT_BYTES, "file system", |size| with_clients(1, text(size), text(1)));
    world.is_bounded(limits::TEXT_BYTES, "client address", |size| {
        with_clients(1, text(1), text(size))
    });
    world.is_bounded(limits::PROVEN_VOLUMES, "proven volumes", |count| Command::FenceNode {
        life: world.life,
        proof: FenceProof::Command { exit_status: 0 },
        volumes: volumes(count),
    });
}

#[test]
fn the_state_of_an_open_is_limited() {
    let world = World::new();
    let open = OpenRef { open: OpenId(1), generation: 1 };
    let search = |pattern, last_name| Command::NoteSearch { open, pattern, last_name };
    world.is_bounded(limits::SEARCH_BYTES, "a pattern", |size| search(text(size), text(1)));
    world.is_bounded(limits::SEARCH_BYTES, "a name", |size| search(text(1), text(size)));
    let lock = |ranges: usize, fail_immediately, sequence| {
        let range = |at| LockRange { offset: at as u64 * 2, length: 1, exclusive: true };
        let ranges = (0..ranges).map(range).collect();
        Command::Lock { open, ranges, fail_immediately, sequence }
    };
    world.is_bounded(limits::LOCK_RANGES, "ranges", |count| lock(count, true, None));
    world.is_bounded(1, "ranges to wait for", |count| lock(count.max(1), false, None));
    assert_eq!(world.try_out(lock(0, true, None)), INVALID);
    let numbered = |index, number| lock(1, true, Some(LockSequence { index, number }));
    world.is_bounded(64, "LockSequenceIndex", |index| numbered(index as u8, 1));
    world.is_bounded(15, "LockSequenceNumber", |number| numbered(1, number as u8));
    assert_eq!(world.try_out(numbered(0, 1)), INVALID);
}

#[test]
fn the_memory_for_long_paths_is_limited() {
    let mut world = World::new();
    let each = (limits::PATH_BYTES - limits::USUAL_PLACE) as u64;
    // There is room for one more.
    for _ in 1..limits::SESSION_SURPLUS / each {
        let outcome = world.apply(open(3, text(limits::PATH_BYTES)));
        assert!(matches!(outcome, Outcome::Granted(_)), "{outcome:?}");
    }
    let has_room = |world: &World| {
        assert_eq!(world.state.check(), Ok(()));
        let usual = world.try_out(open(4, text(limits::USUAL_PLACE)));
        assert!(matches!(usual, Outcome::Granted(_)), "{usual:?}");
        match world.try_out(open(4, text(limits::PATH_BYTES))) {
            Outcome::Granted(_) => true,
            Outcome::Refused(Refusal::InsufficientResources) => false,
            other => panic!("{other:?}"),
        }
    };
    assert!(has_room(&world));
    // A file that is to be created.
    let place = at("y".repeat(limits::PATH_BYTES));
    let create = Command::BeginCreate { terms: terms(), place, target: None, directory: false };
    let Outcome::Intent { intent, .. } = world.apply(create) else { panic!("no intent") };
    assert!(!has_room(&world));
    assert_eq!(world.apply(Command::FailCreate { intent, untouched: false }), Outcome::Done);
    assert!(has_room(&world));
    // A file that is renamed. Its former path counts, too, because its client may still use it.
    let access = AccessMask::DELETE;
    let terms = OpenTerms { access, share_access: ShareAccess(7), ..terms() };
    let place = at("short".to_owned());
    let opened = world.apply(Command::OpenFile { terms, file: key(5), place, directory: false });
    let Outcome::Granted(grant) = opened else { panic!("{opened:?}") };
    let long = "z".repeat(limits::PATH_BYTES);
    for (path, leaves_room) in [(long.as_str(), false), ("short", false), ("other", true)] {
        let to = at(path.to_owned());
        let open = grant.open;
        let rename = renamed(open, to);
        let Outcome::Begun { duty } = world.apply(rename) else { panic!("not renamed") };
        let end = Command::EndDuty { duty: duty.id, done: true };
        assert_eq!(world.apply(end), Outcome::Done);
        assert_eq!(has_room(&world), leaves_room, "{}", path.len());
        let to = at("y".repeat(limits::PATH_BYTES));
        let rename = renamed(open, to);
        let begins = matches!(world.try_out(rename), Outcome::Begun { .. });
        assert_eq!(begins, leaves_room, "{}", path.len());
    }
}

fn renamed(open: OpenRef, to: Place) -> Command {
    Command::BeginRename {
        open,
        to,
        replace: None,
        replace_if_exists: false,
        aside: None,
        link: false,
        moves_own_opens: false,
    }
}

/// The file has two names, and one open is renamed to the place of the other.
#[test]
fn a_rename_to_another_name_of_the_file_counts_its_path_once() {
    let mut world = World::new();
    let access = AccessMask::DELETE;
    let paths = [text(10), text(limits::USUAL_PLACE)];
    let opens = paths.clone().map(|path| {
        let terms = OpenTerms { access, share_access: ShareAccess(7), ..terms() };
        let opened = world.apply(Command::OpenFile {
            terms,
            file: key(5),
            place: at(path),
            directory: false,
        });
        let Outcome::Granted(grant) = opened else { panic!("{opened:?}") };
        grant.open
    });
    let to = at(paths[1].clone());
    let Outcome::Begun { duty } = world.apply(renamed(opens[0], to)) else { panic!("not renamed") };
    assert_eq!(world.apply(Command::EndDuty { duty: duty.id, done: true }), Outcome::Done);
    assert_eq!(world.state.check(), Ok(()));
}

#[test]
fn a_lease_is_checked_once_for_all_of_its_opens() {
    let mut world = World::new();
    let lease = |number| LeaseRequest {
        key: Guid([number; 16]),
        state: LeaseState::RH,
        parent_key: None,
        epoch: 0,
        version: 2,
    };
    for number in [1, 2, 1, 1, 2] {
        let terms = OpenTerms { lease: Some(lease(number)), ..terms() };
        let place = at("leased".to_owned());
        let open = Command::OpenFile { terms, file: key(3), place, directory: false };
        assert!(matches!(world.apply(open), Outcome::Granted(_)));
    }
    let asked = RefCell::new(Vec::new());
    let reachable = |lease| {
        asked.borrow_mut().push(lease);
        true
    };
    let mode = ShareMode { access: AccessMask::WRITE_DATA, share: ShareAccess(0) };
    let contender = Contender { lease: None, mode, overwrites: false };
    let met = world.state.file(key(3)).unwrap().contend(&contender, &reachable, &|_| false);
    let leases =
        [1, 2].map(|number| LeaseId { client_guid: CLIENT, key: Guid([number; 16]).into() });
    assert_eq!(*asked.borrow(), leases);
    assert_eq!(met.breaks, leases.map(|lease| (lease, LeaseState::READ)));
}

/// Each of these requests once compared every range, or every waiting request, with every lock.
#[test]
fn many_lock_ranges_are_checked_in_one_pass() {
    let mut world = World::new();
    assert!(matches!(world.apply(open(2, "file".to_owned())), Outcome::Granted(_)));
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
        assert!(matches!(world.apply(lock(holder, ranges, true)), Outcome::Locked { .. }));
    }
    let waits: Vec<SubmitId> = (0..limits::FILE_WAITS)
        .map(|_| match world.apply(lock(other, vec![range(held - 1)], false)) {
            Outcome::Waiting(submit) => submit,
            outcome => panic!("{outcome:?}"),
        })
        .collect();
    for _ in 0..100 {
        let ranges = (held - 1..limits::FILE_LOCKS - 1).rev().map(range).collect();
        let refused = world.apply(lock(other, ranges, true));
        assert_eq!(refused, Outcome::Refused(Refusal::LockNotGranted));
        assert_eq!(world.apply(unlock(held)), Outcome::Refused(Refusal::RangeNotLocked));
    }
    assert_eq!(world.apply(unlock(0)), Outcome::Done);
    assert_eq!(world.state.waits().count(), limits::FILE_WAITS);
    assert_eq!(world.apply(unlock(held - 1)), Outcome::Done);
    // One of the waiting requests has the lock now, and the others wait for that one.
    assert!(matches!(world.state.outcome_of(waits[0]), Some(Outcome::Locked { .. })));
    assert_eq!(world.state.waits().count(), limits::FILE_WAITS - 1);
    assert_eq!(world.state.check(), Ok(()));
}

#[test]
fn a_node_creates_only_sessions_of_its_own() {
    let world = World::new();
    let other = NodeLife { node: NodeId(2), ..world.life };
    let log_on = |life, prefix| Command::LogOn {
        life,
        session: SessionId::new(prefix, 9),
        user: "user".to_owned(),
        client_guid: Guid([7; 16]),
        dialect: 0x311,
        path: None,
        domain_sid: None,
    };
    assert_eq!(world.try_out(log_on(world.life, 1)), Outcome::Done);
    for (life, prefix) in [(world.life, 2), (other, 1), (other, 2)] {
        assert_eq!(world.try_out(log_on(life, prefix)), INVALID);
    }
}
