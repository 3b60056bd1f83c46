//! Durable opens that this node decides alone, and when they are recorded.

use holdfast_proto::types::*;

use super::*;
use crate::command::*;
use crate::version::NEWEST;

const NODE: NodeId = NodeId(1);
const DIR: FileKey = FileKey { volume: VolumeId(1), file: 2 };
/// A directory in [`DIR`].
const INNER: FileKey = FileKey { volume: VolumeId(1), file: 3 };
const FILE: FileKey = FileKey { volume: VolumeId(1), file: 10 };
const CLIENT: ClientGuid = Guid([7; 16]);
const GUID: CreateGuid = Guid([8; 16]);
const LEASE: LeaseKey = Guid([9; 16]);

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn session(state: &State) -> SessionId {
    SessionId::new(state.node(NODE).unwrap().session_prefix, 1)
}

/// A node to which a directory is delegated, and which serves one client.
fn machine(record_durable_first: bool) -> LocalMachine {
    let (mut state, mut index) = (State::default(), 0);
    let mut apply = |command: &dyn Fn(&State, NodeLife) -> Command| {
        index += 1;
        let life = state.node(NODE).map(|record| record.life(NODE));
        let life = life.unwrap_or(NodeLife { node: NODE, incarnation: Incarnation(0) });
        let submit = SubmitId { node: NODE, incarnation: life.incarnation, sequence: index };
        let command = command(&state, life);
        let outcome = state.apply(index, &Entry { elapsed_nanos: 0, submit, command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{index}: {outcome:?}");
    };
    apply(&|_, _| Command::FoundCluster {
        cluster_id: Guid([1; 16]),
        server_guid: Guid([2; 16]),
        name: "holdfast".to_owned(),
        timers: Timers { durable_max_millis: 60_000, ..Timers::default() },
    });
    let settings = UserSettings { name: "user".to_owned(), ..UserSettings::default() };
    apply(&|_, _| Command::PutUser { settings: settings.clone(), replace: false });
    let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
    apply(&|_, _| Command::JoinNode {
        node: NODE,
        identity: identity.clone(),
        proof: FenceProof::Rejoined,
    });
    apply(&|_, _| Command::BeginVersion { version: NEWEST });
    let settings = ShareSettings {
        name: "data".to_owned(),
        volume: VolumeId(1),
        record_durable_first,
        ..ShareSettings::default()
    };
    apply(&|_, _| Command::PutShare { settings: settings.clone(), replace: false });
    apply(&|state, life| Command::LogOn {
        domain_sid: None,
        life,
        session: session(state),
        user: "user".to_owned(),
        client_guid: CLIENT,
        dialect: 0x311,
        path: None,
    });
    let parent = FileKey { file: 1, ..DIR };
    let place = Place { parent, ancestors: Vec::new(), path: "dir".to_owned() };
    apply(&|_, _| Command::Delegate { dir: DIR, place: place.clone() });
    let life = state.node(NODE).unwrap().life(NODE);
    let mut machine = LocalMachine::new(life, millis(2000), Arc::default(), 0);
    machine.follow(Arc::new(state), index);
    machine
}

/// The CREATE of a file in the delegated directory, with a durable handle and the lease that it needs.
fn durable(machine: &LocalMachine, replay: bool) -> Command {
    let lease =
        LeaseRequest { key: LEASE, state: LeaseState::RWH, parent_key: None, epoch: 0, version: 2 };
    let terms = OpenTerms {
        session: session(&machine.replicated),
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
        durability: Durability::Durable { timeout_millis: 60_000 },
        create_guid: Some(GUID),
        replay,
        lease: Some(lease),
        oplock: 0,
        channel_sequence: 0,
        continuously_available: false,
        app_instance: None,
        may_read: true,
        linked: false,
    };
    let parent = FileKey { file: 1, ..DIR };
    let place = Place { parent: DIR, ancestors: vec![parent], path: "dir/file".to_owned() };
    Command::OpenFile { terms, file: FILE, place, directory: false }
}

fn open(machine: &mut LocalMachine, now: Duration) -> OpenId {
    let command = durable(machine, false);
    match machine.decide(command, now).0 {
        Decision::Here(Outcome::Granted(grant)) => {
            assert!(matches!(grant.durability, Durability::Durable { .. }));
            grant.open.open
        }
        _ => panic!("not decided here"),
    }
}

fn close(machine: &mut LocalMachine, open: OpenId, now: Duration) {
    let (open, changed) = (OpenRef { open, generation: 1 }, CompletionFilter::NONE);
    let close = Command::CloseOpen { open, abandoned: false, unchanged: true, changed };
    assert!(matches!(machine.decide(close, now).0, Decision::Here(_)));
}

/// The files that have to be recorded before a command is decided.
fn recorded_for(machine: &mut LocalMachine, command: Command) -> BTreeSet<FileKey> {
    match machine.decide(command, millis(1000)).0 {
        Decision::Record(_, files) => files,
        _ => BTreeSet::new(),
    }
}

#[test]
fn a_durable_open_is_recorded_once_it_has_lived_for_a_while() {
    let mut machine = machine(false);
    let open_id = open(&mut machine, millis(1000));
    assert!(machine.long_open(millis(1049)).is_empty());
    assert_eq!(machine.long_open(millis(1050)), BTreeSet::from([FILE]));
    assert!(machine.begin_recording(&BTreeSet::from([FILE])));
    assert!(machine.long_open(millis(1100)).is_empty(), "it is being recorded");

    let mut machine = self::machine(false);
    assert_eq!(open(&mut machine, millis(1000)), open_id);
    close(&mut machine, open_id, millis(1010));
    assert!(machine.long_open(millis(2000)).is_empty(), "it was closed before");
}

#[test]
fn a_durable_open_is_recorded_before_its_client_needs_it() {
    let mut machine = machine(false);
    let open = open(&mut machine, millis(1000));
    let session = session(&machine.replicated);
    let how = EndHow::ConnectionLost;
    let lost = Command::EndSession { session, how };
    let replay = durable(&machine, true);
    let reconnect = Command::ReconnectOpen {
        open,
        session,
        client_guid: CLIENT,
        owner: Sid::new(5, &[18]),
        share: ShareId(1),
        create_guid: Some(GUID),
        persistent: false,
        lease: None,
        path: "dir/file".to_owned(),
        channel_sequence: 0,
    };
    let release = Command::ReleaseOpen { open: OpenRef { open, generation: 1 } };
    for command in [lost, replay, reconnect, release] {
        assert_eq!(recorded_for(&mut machine, command), BTreeSet::from([FILE]));
    }
    let closed = Command::EndSession { session, how: EndHow::Closed };
    assert!(recorded_for(&mut machine, closed).is_empty(), "nothing stays for the client");
}

#[test]
fn a_share_can_have_durable_opens_recorded_first() {
    let mut machine = machine(true);
    let command = durable(&machine, false);
    assert!(matches!(machine.decide(command, millis(1000)).0, Decision::InLog { .. }));
}

#[test]
fn a_published_state_never_changes_for_its_readers() {
    let mut machine = machine(false);
    let mut published = machine.published();
    let first = open(&mut machine, millis(0));
    machine.publish_decision(&mut published);
    assert!(published.decides_alone_about(first));

    let reader = Arc::clone(&published);
    close(&mut machine, first, millis(1));
    machine.publish_decision(&mut published);
    assert!(reader.decides_alone_about(first) && !published.decides_alone_about(first));

    // Without a reader, the replicated state is not copied.
    let place = Arc::as_ptr(&published);
    let second = open(&mut machine, millis(2));
    machine.publish_decision(&mut published);
    assert!(published.decides_alone_about(second) && place == Arc::as_ptr(&published));
}

#[test]
fn a_request_can_be_cancelled_on_its_way_into_the_log() {
    let mut machine = machine(false);
    let Command::OpenFile { terms, file, place, directory } = durable(&machine, false) else {
        unreachable!("the command opens a file")
    };
    let terms = OpenTerms { durability: Durability::None, create_guid: None, lease: None, ..terms };
    let plain = Command::OpenFile { terms, file, place, directory };
    let [first, second] =
        [plain.clone(), plain].map(|open| match machine.decide(open, millis(1000)).0 {
            Decision::Here(Outcome::Granted(grant)) => grant.open,
            _ => panic!("not decided here"),
        });
    let mut lock = |open| {
        let ranges = vec![LockRange { offset: 0, length: 1, exclusive: true }];
        let command = Command::Lock { open, ranges, fail_immediately: false, sequence: None };
        machine.decide(command, millis(1000)).0
    };
    assert!(matches!(lock(first), Decision::Here(Outcome::Locked { .. })));
    let Decision::Here(Outcome::Waiting(wait)) = lock(second) else {
        panic!("the second lock does not wait here")
    };
    assert_eq!(machine.states_to_record(&BTreeSet::from([FILE])).map(|files| files.len()), Some(1));
    assert!(matches!(machine.take_moved(wait), Some(Some(Command::Lock { .. }))));
    let cancelled = machine.decide(Command::CancelWait { wait }, millis(1000)).0;
    assert!(matches!(cancelled, Decision::Here(Outcome::Done)));
    let in_log = SubmitId { sequence: wait.sequence + 1_000, ..wait };
    assert!(machine.waits_as(wait, in_log), "it must be cancelled in the log");
    let again = machine.decide(Command::CancelWait { wait }, millis(1000)).0;
    let Decision::InLog { command: Command::CancelWait { wait }, .. } = again else {
        panic!("the request waits in the log")
    };
    assert_eq!(wait, in_log);
}

/// Applies a command in the log. Returns its outcome.
fn in_log(machine: &mut LocalMachine, command: Command) -> Outcome {
    let (mut state, index) = (State::clone(&machine.replicated), machine.applied + 1);
    let submit = SubmitId { node: NODE, incarnation: machine.life.incarnation, sequence: index };
    let outcome = state.apply(index, &Entry { elapsed_nanos: 0, submit, command }).outcome;
    machine.follow(Arc::new(state), index);
    outcome
}

/// The place of `dir/inner/name`, or of `dir/inner` itself.
fn in_inner(name: Option<&str>) -> Place {
    let root = FileKey { file: 1, ..DIR };
    match name {
        Some(name) => {
            Place { parent: INNER, ancestors: vec![root, DIR], path: format!("dir/inner/{name}") }
        }
        None => Place { parent: DIR, ancestors: vec![root], path: "dir/inner".to_owned() },
    }
}

fn plain_terms(machine: &LocalMachine, access: AccessMask) -> OpenTerms {
    let Command::OpenFile { terms, .. } = durable(machine, false) else {
        unreachable!("the command opens a file")
    };
    OpenTerms { durability: Durability::None, create_guid: None, lease: None, access, ..terms }
}

/// Opens `dir/inner` in the log, and returns the command that renames it.
fn rename_of_inner(machine: &mut LocalMachine) -> Command {
    let terms = plain_terms(machine, AccessMask::DELETE);
    let open = Command::OpenFile { terms, file: INNER, place: in_inner(None), directory: true };
    let Outcome::Granted(grant) = in_log(machine, open) else { panic!("not granted") };
    let to = Place { path: "dir/moved".to_owned(), ..in_inner(None) };
    Command::BeginRename {
        open: grant.open,
        to,
        replace: None,
        replace_if_exists: false,
        aside: None,
        link: false,
        moves_own_opens: false,
    }
}

#[test]
fn nothing_is_decided_alone_beneath_a_directory_that_the_log_may_rename() {
    let mut machine = machine(false);
    rename_of_inner(&mut machine);
    let (terms, place) = (plain_terms(&machine, AccessMask::READ_DATA), in_inner(Some("file")));
    let open = Command::OpenFile {
        terms: terms.clone(),
        file: FILE,
        place: place.clone(),
        directory: false,
    };
    let create = Command::BeginCreate { terms, place, target: None, directory: false };
    for command in [open, create] {
        assert!(matches!(machine.decide(command, millis(1000)).0, Decision::InLog { .. }));
    }
}

#[test]
fn the_rename_of_a_directory_waits_for_a_create_that_was_decided_alone() {
    let mut machine = machine(false);
    let (terms, place) = (plain_terms(&machine, AccessMask::READ_DATA), in_inner(Some("file")));
    let create = Command::BeginCreate { terms, place, target: None, directory: false };
    let Decision::Here(Outcome::Intent { intent, .. }) = machine.decide(create, millis(0)).0 else {
        panic!("not decided here")
    };
    let rename = rename_of_inner(&mut machine);
    assert!(matches!(machine.decide(rename.clone(), millis(0)).0, Decision::Wait(_)));
    machine.decide(Command::FailCreate { intent }, millis(0));
    assert!(matches!(machine.decide(rename, millis(0)).0, Decision::InLog { .. }));
}

/// Opens `dir/file` in the log and closes it. Returns the duty to delete it.
fn deletion_in_log(machine: &mut LocalMachine) -> DutyId {
    let Command::OpenFile { file, place, .. } = durable(machine, false) else {
        unreachable!("the command opens a file")
    };
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let terms = OpenTerms { create_options, ..plain_terms(machine, AccessMask::DELETE) };
    let open = Command::OpenFile { terms, file, place, directory: false };
    let Outcome::Granted(grant) = in_log(machine, open) else { panic!("not granted") };
    let (open, changed) = (grant.open, CompletionFilter::NONE);
    match in_log(machine, Command::CloseOpen { open, abandoned: false, unchanged: true, changed }) {
        Outcome::Closed { duty: Some(duty) } => duty.id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_deletion_may_end_later_only_in_a_directory_that_the_node_keeps() {
    let mut machine = machine(false);
    let duty = deletion_in_log(&mut machine);
    assert!(machine.may_end_later(duty));
    assert!(machine.begin_return(DIR));
    assert!(!machine.may_end_later(duty));
}

#[test]
fn a_deletion_may_not_end_later_if_a_client_caches_the_listing() {
    let mut machine = machine(false);
    let duty = deletion_in_log(&mut machine);
    let lease =
        LeaseRequest { key: LEASE, state: LeaseState::RH, parent_key: None, epoch: 0, version: 2 };
    let terms = OpenTerms { lease: Some(lease), ..plain_terms(&machine, AccessMask::READ_DATA) };
    let place = machine.replicated.delegation(DIR).unwrap().place.clone();
    let list = Command::OpenFile { terms, file: DIR, place, directory: true };
    assert!(matches!(machine.decide(list, millis(0)).0, Decision::Here(Outcome::Granted(_))));
    assert!(!machine.may_end_later(duty));
}

#[test]
fn a_file_on_its_way_to_the_log_stays_there_when_its_directory_is_delegated() {
    let mut machine = machine(false);
    let place = machine.replicated.delegation(DIR).unwrap().place.clone();
    in_log(&mut machine, Command::RecordFiles { files: Vec::new(), returned: Some(DIR) });
    let open = durable(&machine, false);
    let Decision::InLog { under_way, .. } = machine.decide(open.clone(), millis(0)).0 else {
        panic!("not decided in the log")
    };
    assert_eq!(machine.held_above(&under_way), None);
    assert_eq!(in_log(&mut machine, Command::Delegate { dir: DIR, place }), Outcome::Done);
    assert!(matches!(machine.decide(open, millis(0)).0, Decision::InLog { .. }));
    assert_eq!(machine.held_above(&under_way), Some(DIR), "to return if the outcome stays unknown");
}

#[test]
fn a_directory_gets_into_the_log_only_between_the_changes_that_are_decided_alone() {
    let mut machine = machine(false);
    let (terms, place) = (plain_terms(&machine, AccessMask::READ_DATA), in_inner(Some("file")));
    let create =
        Command::BeginCreate { terms: terms.clone(), place, target: None, directory: false };
    let Decision::Here(Outcome::Intent { intent, .. }) =
        machine.decide(create.clone(), millis(0)).0
    else {
        panic!("not decided here")
    };
    let terms = OpenTerms { durability: Durability::Persistent { timeout_millis: 1 }, ..terms };
    let list = Command::OpenFile { terms, file: INNER, place: in_inner(None), directory: true };
    let inner = BTreeSet::from([INNER]);
    assert!(matches!(machine.decide(list, millis(0)).0, Decision::InLog { .. }));
    assert!(machine.is_changing(INNER) && machine.states_to_record(&inner).is_none());
    machine.decide(Command::FailCreate { intent }, millis(0));
    assert!(!machine.is_changing(INNER) && machine.states_to_record(&inner).is_some());
    assert!(matches!(machine.decide(create, millis(0)).0, Decision::InLog { .. }));
}
