//! What this node decides alone, what it leaves to the log, and when it records files and returns directories.

use holdfast_proto::types::*;

use super::*;
use crate::command::*;
use crate::encoding::encode_entry;
use crate::outcome::Outcome;
use crate::raft::network::MAX_COMMAND_BYTES;
use crate::state::Entry;
use crate::version::NEWEST;

const NODE: NodeId = NodeId(1);
const DIR: FileKey = FileKey { volume: VolumeId(1), file: 2 };
const FILE: FileKey = FileKey { volume: VolumeId(1), file: 10 };
const OTHER_FILE: FileKey = FileKey { volume: VolumeId(1), file: 11 };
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
    let mut state = State::default();
    let mut index = 0;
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
    LocalMachine::new(life, millis(2000), Arc::new(state), index)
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
        Decision::Here { outcome: Outcome::Granted(grant), .. } => {
            assert!(matches!(grant.durability, Durability::Durable { .. }));
            grant.open.open
        }
        _ => panic!("not decided here"),
    }
}

fn close(machine: &mut LocalMachine, open: OpenId, now: Duration) {
    let open = OpenRef { open, generation: 1 };
    let changed = CompletionFilter::NONE;
    let close = Command::CloseOpen { open, abandoned: false, unchanged: true, changed };
    assert!(matches!(machine.decide(close, now).0, Decision::Here { .. }));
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
    assert!(machine.due_for_recording(millis(1049)).is_empty());
    assert_eq!(machine.due_for_recording(millis(1050)), BTreeSet::from([FILE]));
    assert!(machine.begin_recording(&BTreeSet::from([FILE])));
    assert!(machine.due_for_recording(millis(1100)).is_empty(), "it is being recorded");

    let mut machine = self::machine(false);
    assert_eq!(open(&mut machine, millis(1000)), open_id);
    close(&mut machine, open_id, millis(1010));
    assert!(machine.due_for_recording(millis(2000)).is_empty(), "it was closed before");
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
}

#[test]
fn a_share_can_have_durable_opens_recorded_first() {
    let mut machine = machine(true);
    let command = durable(&machine, false);
    assert!(is_for_log(&mut machine, command));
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

/// Applies a command in the log. Returns its outcome.
fn in_log(machine: &mut LocalMachine, command: Command) -> Outcome {
    let mut state = State::clone(&machine.replicated);
    let index = machine.applied + 1;
    let submit = SubmitId { node: NODE, incarnation: machine.life.incarnation, sequence: index };
    let outcome = state.apply(index, &Entry { elapsed_nanos: 0, submit, command }).outcome;
    machine.follow(Arc::new(state), index);
    outcome
}

/// Decides a command that needs nothing from the log.
fn here(machine: &mut LocalMachine, command: Command) -> Outcome {
    match machine.decide(command, millis(1000)).0 {
        Decision::Here { outcome, .. } => outcome,
        other => panic!("{other:?}"),
    }
}

fn is_for_log(machine: &mut LocalMachine, command: Command) -> bool {
    let Decision::InLog(_, footprint) = machine.decide(command, millis(1000)).0 else {
        return false;
    };
    machine.unpin(&footprint);
    true
}

fn granted(outcome: Outcome) -> OpenRef {
    let Outcome::Granted(grant) = outcome else { panic!("{outcome:?}") };
    grant.open
}

fn in_dir(name: &str) -> Place {
    Place { parent: DIR, ancestors: vec![FileKey { file: 1, ..DIR }], path: format!("dir/{name}") }
}

/// The terms of an open without a lease that shares everything.
fn plain_terms(machine: &LocalMachine, access: AccessMask) -> OpenTerms {
    let Command::OpenFile { terms, .. } = durable(machine, false) else {
        unreachable!("the command opens a file")
    };
    OpenTerms {
        durability: Durability::None,
        create_guid: None,
        lease: None,
        access,
        share_access: ShareAccess(7),
        ..terms
    }
}

fn with_lease(terms: OpenTerms, key: u8) -> OpenTerms {
    let key = Guid([key; 16]);
    let lease = LeaseRequest { key, state: LeaseState::RH, parent_key: None, epoch: 0, version: 2 };
    OpenTerms { lease: Some(lease), ..terms }
}

fn open_file(terms: OpenTerms, file: FileKey) -> Command {
    Command::OpenFile { terms, file, place: in_dir(&file.file.to_string()), directory: false }
}

fn open_directory(terms: OpenTerms) -> Command {
    Command::OpenFile { terms, file: DIR, place: in_dir("").of_parent(), directory: true }
}

fn create(terms: OpenTerms) -> Command {
    Command::BeginCreate { terms, place: in_dir("new"), target: None, directory: false }
}

fn close_of(open: OpenRef) -> Command {
    Command::CloseOpen { open, abandoned: false, unchanged: false, changed: CompletionFilter::NONE }
}

fn lock(open: OpenRef, offsets: std::ops::Range<u64>) -> Command {
    let range = |offset| LockRange { offset: u64::MAX - 1 - offset, length: 1, exclusive: true };
    let ranges: Vec<_> = offsets.map(range).collect();
    // Only a single range may wait.
    Command::Lock { open, fail_immediately: ranges.len() > 1, ranges, sequence: None }
}

fn rename(open: OpenRef, to: Place, replace: Option<FileKey>) -> Command {
    Command::BeginRename {
        open,
        to,
        replace,
        replace_if_exists: true,
        aside: None,
        link: false,
        moves_own_opens: false,
    }
}

#[test]
fn a_request_that_waits_or_breaks_a_lease_goes_to_the_log_and_leaves_no_trace() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::WRITE_DATA);
    let first = granted(here(&mut machine, open_file(terms.clone(), FILE)));
    let second = granted(here(&mut machine, open_file(terms.clone(), FILE)));
    here(&mut machine, lock(first, 0..1));
    here(&mut machine, open_file(with_lease(terms.clone(), 1), OTHER_FILE));
    let writer = granted(here(&mut machine, open_file(terms, OTHER_FILE)));
    let before = Arc::clone(&machine.state);
    assert_eq!(recorded_for(&mut machine, lock(second, 0..1)), BTreeSet::from([FILE]));
    let write = Command::BreakForIo { open: writer };
    assert_eq!(recorded_for(&mut machine, write), BTreeSet::from([OTHER_FILE]));
    assert_eq!(machine.state, before);
}

#[test]
fn the_target_of_a_rename_that_waits_in_the_log_is_not_opened_alone() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::DELETE);
    in_log(&mut machine, open_file(with_lease(terms.clone(), 1), FILE));
    let renamer = granted(in_log(&mut machine, open_file(terms.clone(), FILE)));
    let outcome = in_log(&mut machine, rename(renamer, in_dir("11"), Some(OTHER_FILE)));
    let Outcome::Waiting(wait) = outcome else { panic!("{outcome:?}") };
    assert!(is_for_log(&mut machine, open_file(terms.clone(), OTHER_FILE)));
    in_log(&mut machine, Command::CancelWait { wait });
    granted(here(&mut machine, open_file(terms, OTHER_FILE)));
}

#[test]
fn every_close_that_changes_a_leased_directory_goes_to_the_log() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::WRITE_DATA);
    let open = granted(here(&mut machine, open_file(terms, FILE)));
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    in_log(&mut machine, open_directory(with_lease(terms, 1)));
    let session = session(&machine.replicated);
    let tree_disconnect = Command::CloseOpens { session, opens: vec![open.open] };
    let log_off = Command::EndSession { session, how: EndHow::LogOff };
    for command in [close_of(open), tree_disconnect, log_off] {
        assert_eq!(recorded_for(&mut machine, command), BTreeSet::from([FILE]));
    }
}

#[test]
fn a_create_that_spares_its_own_directory_lease_has_it_broken_if_it_fails() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    in_log(&mut machine, open_directory(with_lease(terms.clone(), 1)));
    let mut terms = with_lease(terms, 2);
    assert!(is_for_log(&mut machine, create(terms.clone())), "the lease is another client's");
    terms.lease.as_mut().unwrap().parent_key = Some(Guid([1; 16]));
    let Outcome::Intent { intent, .. } = here(&mut machine, create(terms)) else {
        panic!("no intent")
    };
    let failed = machine.decide(Command::FailCreate { intent, untouched: false }, millis(1000)).0;
    assert!(
        matches!(failed, Decision::Here { stale_listings, .. } if stale_listings.contains(&DIR))
    );
}

#[test]
fn a_local_step_sees_the_share_mode_of_its_directory() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    in_log(&mut machine, open_directory(OpenTerms { share_access: ShareAccess::READ, ..terms }));
    let terms = plain_terms(&machine, AccessMask::DELETE);
    let open = granted(here(&mut machine, open_file(terms, FILE)));
    let refused = Outcome::Refused(crate::outcome::Refusal::SharingViolation);
    assert_eq!(here(&mut machine, rename(open, in_dir("new"), None)), refused);
}

#[test]
fn a_lease_key_that_is_in_use_here_is_recorded_before_the_log_sees_it_again() {
    let mut machine = machine(false);
    let terms = with_lease(plain_terms(&machine, AccessMask::READ_DATA), 1);
    here(&mut machine, open_file(terms.clone(), FILE));
    assert_eq!(recorded_for(&mut machine, open_directory(terms)), BTreeSet::from([FILE]));
}

#[test]
fn the_largest_file_that_is_decided_alone_fits_into_one_entry() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::DELETE);
    let long = |letter: &str| in_dir(&letter.repeat(limits::LOCAL_PLACE - in_dir("").bytes()));
    // With one lease key, the rename and the locks break nothing.
    let open = || {
        let terms = with_lease(terms.clone(), 1);
        Command::OpenFile { terms, file: FILE, place: long("a"), directory: false }
    };
    let opens: Vec<_> =
        (0..limits::LOCAL_OPENS).map(|_| granted(here(&mut machine, open()))).collect();
    let Outcome::Begun { duty } = here(&mut machine, rename(opens[0], long("b"), None)) else {
        panic!("not renamed")
    };
    here(&mut machine, Command::EndDuty { duty: duty.id, done: true });
    let locks = limits::LOCAL_LOCKS as u64;
    for first in (0..locks).step_by(limits::LOCK_RANGES) {
        here(&mut machine, lock(opens[0], first..first + limits::LOCK_RANGES as u64));
    }
    let file = BTreeSet::from([FILE]);
    assert_eq!(recorded_for(&mut machine, open()), file);
    assert_eq!(recorded_for(&mut machine, lock(opens[0], locks..locks + 1)), file);
    let files = machine.states_to_record(&file).unwrap();
    let command = Command::RecordFiles { files, returned: None };
    let submit = SubmitId { node: NODE, incarnation: machine.life.incarnation, sequence: 1 };
    let bytes = encode_entry(&Entry { elapsed_nanos: 0, submit, command }).len();
    assert!(bytes < MAX_COMMAND_BYTES * 3 / 4, "{bytes}");
}

#[test]
fn a_deletion_is_in_the_log_before_a_close_leaves_it_to_another_open() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::DELETE);
    here(&mut machine, open_file(terms.clone(), FILE));
    let terms = OpenTerms { create_options: CreateOptions::DELETE_ON_CLOSE, ..terms };
    let deleting = granted(here(&mut machine, open_file(terms, FILE)));
    assert_eq!(recorded_for(&mut machine, close_of(deleting)), BTreeSet::from([FILE]));
    assert_eq!(machine.due_for_recording(millis(1050)), BTreeSet::from([FILE]));
}

#[test]
fn a_directory_is_asked_for_at_its_second_use_and_returned_when_it_is_idle() {
    let mut machine = machine(false);
    in_log(&mut machine, Command::RecordFiles { files: Vec::new(), returned: Some(DIR) });
    let open = open_file(plain_terms(&machine, AccessMask::READ_DATA), FILE);
    assert_eq!(machine.wanted(&open, millis(900)), None);
    let (dir, place) = machine.wanted(&open, millis(950)).unwrap();
    assert_eq!(in_log(&mut machine, Command::Delegate { dir, place }), Outcome::Done);
    here(&mut machine, open);
    assert_eq!(machine.begin_return_of_idle(millis(2999)), []);
    assert_eq!(machine.begin_return_of_idle(millis(3000)), [DIR]);
    assert_eq!(machine.to_return(DIR), Some(BTreeSet::from([FILE])));
}

#[test]
fn a_directory_that_was_reached_by_another_path_is_left_to_the_log() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let mut place = in_dir("file");
    place.ancestors.push(FileKey { file: 3, ..DIR });
    assert!(is_for_log(
        &mut machine,
        Command::OpenFile { terms, file: FILE, place, directory: false }
    ));
}

/// Opens a file in the log and closes it. Returns the duty to delete it.
fn deletion_in_log(machine: &mut LocalMachine) -> DutyId {
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let terms = OpenTerms { create_options, ..plain_terms(machine, AccessMask::DELETE) };
    let open = granted(in_log(machine, open_file(terms, FILE)));
    match in_log(machine, close_of(open)) {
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
fn a_deletion_may_not_end_later_if_a_client_has_the_directory_open() {
    let mut machine = machine(false);
    let duty = deletion_in_log(&mut machine);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    in_log(&mut machine, open_directory(terms));
    assert!(!machine.may_end_later(duty));
}

#[test]
fn a_file_on_its_way_to_the_log_stays_there_when_its_directory_is_delegated() {
    let mut machine = machine(false);
    let place = machine.replicated.delegation(DIR).unwrap().place.clone();
    in_log(&mut machine, Command::RecordFiles { files: Vec::new(), returned: Some(DIR) });
    let open = durable(&machine, false);
    let Decision::InLog(_, footprint) = machine.decide(open.clone(), millis(0)).0 else {
        panic!("not decided in the log")
    };
    assert_eq!(machine.begin_return_for(&footprint), []);
    assert_eq!(in_log(&mut machine, Command::Delegate { dir: DIR, place }), Outcome::Done);
    assert!(is_for_log(&mut machine, open));
    assert_eq!(machine.begin_return_for(&footprint), [DIR], "if the outcome stays unknown");
}

#[test]
fn a_directory_is_opened_only_between_the_storage_steps_that_are_decided_alone() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let Outcome::Intent { intent, .. } = here(&mut machine, create(terms.clone())) else {
        panic!("no intent")
    };
    let Decision::InLog(_, footprint) = machine.decide(open_directory(terms.clone()), millis(0)).0
    else {
        panic!("not decided in the log")
    };
    assert!(machine.holds_back(&footprint) && machine.to_return(DIR).is_none());
    here(&mut machine, Command::FailCreate { intent, untouched: false });
    assert!(!machine.holds_back(&footprint));
    assert!(is_for_log(&mut machine, create(terms)));
}
