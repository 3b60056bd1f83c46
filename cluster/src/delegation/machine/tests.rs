//! Which commands are decided under a delegation and which in the log, and when files are recorded and delegations
//! returned.

mod claims;
mod directories;
mod streams;
mod watched_changes;

use holdfast_proto::types::*;

use super::*;
use crate::command::*;
use crate::encoding::encode_entry;
use crate::outcome::{CommandRefusal, Outcome};
use crate::raft::network::MAX_COMMAND_BYTES;
use crate::state::CommandEntry;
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

fn session(state: &ClusterState) -> SessionId {
    SessionId::new(state.node(NODE).unwrap().session_prefix, 1)
}

/// A node to which a directory is delegated, and which serves one client.
fn machine(record_durable_first: bool) -> DelegatedMachine {
    machine_after(record_durable_first, |dir, location| Command::Delegate { dir, location })
}

fn machine_after(
    record_durable_first: bool,
    delegate: fn(FileKey, FileLocation) -> Command,
) -> DelegatedMachine {
    let mut state = ClusterState::default();
    let mut index = 0;
    let mut apply = |command: &dyn Fn(&ClusterState, NodeIncarnation) -> Command| {
        index += 1;
        let incarnation = state.node(NODE).map(|record| record.node_incarnation(NODE));
        let incarnation =
            incarnation.unwrap_or(NodeIncarnation { node: NODE, number: Incarnation(0) });
        let submit = SubmitId { node: NODE, incarnation: incarnation.number, sequence: index };
        let command = command(&state, incarnation);
        let outcome =
            state.apply(index, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{index}: {outcome:?}");
    };
    apply(&|_, _| {
        Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: ClusterTimers { durable_max_millis: 60_000, ..ClusterTimers::default() },
        })
    });
    let settings = UserSettings { name: "user".to_owned(), ..UserSettings::default() };
    apply(&|_, _| {
        Command::Cluster(ClusterCommand::PutUser { settings: settings.clone(), replace: false })
    });
    let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
    apply(&|_, _| {
        Command::Cluster(ClusterCommand::JoinNode {
            node: NODE,
            identity: identity.clone(),
            proof: FenceProof::Rejoined,
        })
    });
    apply(&|_, _| Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST }));
    let settings = ShareSettings {
        name: "data".to_owned(),
        volume: VolumeId(1),
        record_durable_first,
        ..ShareSettings::default()
    };
    apply(&|_, _| {
        Command::Cluster(ClusterCommand::PutShare { settings: settings.clone(), replace: false })
    });
    apply(&|state, incarnation| Command::LogOn {
        domain_sid: None,
        incarnation,
        session: session(state),
        user: "user".to_owned(),
        client_guid: CLIENT,
        dialect: 0x311,
        path: None,
    });
    let parent = FileKey { file: 1, ..DIR };
    let location = FileLocation { parent, ancestors: [].into(), path: "dir".to_owned() };
    apply(&|_, _| delegate(DIR, location.clone()));
    let incarnation = state.node(NODE).unwrap().node_incarnation(NODE);
    let policy = DelegationPolicy { backoff: millis(2000), trees: TreePolicy::Never };
    DelegatedMachine::new(incarnation, policy, Arc::new(state), index)
}

/// The CREATE of a file in the delegated directory, with a durable handle and the lease that it needs.
fn durable_open(machine: &DelegatedMachine, replay: bool) -> Command {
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
        durability: OpenDurability::Durable { timeout_millis: 60_000 },
        create_guid: Some(GUID),
        replay,
        lease: Some(lease),
        oplock: 0,
        channel_sequence: 0,
        continuously_available: false,
        app_instance: None,
        may_read: true,
        has_hard_links: false,
        is_apple_client: false,
        looked_up_at: None,
    };
    let parent = FileKey { file: 1, ..DIR };
    let location =
        FileLocation { parent: DIR, ancestors: [parent].into(), path: "dir/file".to_owned() };
    Command::OpenFile { terms, file: FILE, location, directory: false }
}

fn open(machine: &mut DelegatedMachine, now: Duration) -> OpenId {
    let command = durable_open(machine, false);
    match machine.decide(command, now).0 {
        CommandRoute::Decided { outcome: Outcome::Granted(grant), .. } => {
            assert!(matches!(grant.durability, OpenDurability::Durable { .. }));
            grant.open.open
        }
        _ => panic!("not decided here"),
    }
}

fn close(machine: &mut DelegatedMachine, open: OpenId, now: Duration) {
    let open = OpenRef { open, generation: 1 };
    let changed = CompletionFilter::NONE;
    let close =
        Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged: true, changed };
    assert!(matches!(machine.decide(close, now).0, CommandRoute::Decided { .. }));
}

/// The files that have to be recorded before a command is decided.
fn files_to_record_for(machine: &mut DelegatedMachine, command: Command) -> BTreeSet<FileKey> {
    match machine.decide(command, millis(1000)).0 {
        CommandRoute::RecordFirst(_, files, _) => files,
        _ => BTreeSet::new(),
    }
}

#[test]
fn a_durable_open_is_recorded_once_it_has_lived_for_a_while() {
    let mut machine = machine(false);
    let open_id = open(&mut machine, millis(1000));
    assert!(machine.due_for_recording(millis(1049)).is_empty());
    assert_eq!(machine.due_for_recording(millis(1050)), BTreeSet::from([FILE]));
    assert!(machine.try_begin_recording(&BTreeSet::from([FILE])).is_some());
    assert!(machine.due_for_recording(millis(1100)).is_empty(), "it is being recorded");

    let mut machine = self::machine(false);
    assert_eq!(open(&mut machine, millis(1000)), open_id);
    close(&mut machine, open_id, millis(1010));
    assert!(machine.due_for_recording(millis(2000)).is_empty(), "it was closed before");
}

#[test]
fn the_end_of_a_session_does_not_wait_for_an_abandoned_create() {
    let mut machine = machine(false);
    let Command::OpenFile { mut terms, location, .. } = durable_open(&machine, false) else {
        panic!("not an open");
    };
    terms.disposition = CreateDisposition::CREATE;
    let end = Command::EndSession { session: terms.session, reason: SessionEndReason::Closed };
    let create =
        Command::BeginCreate { terms, location, target: None, directory: false, staged: None };
    let mut route_of = |command: &Command| machine.decide(command.clone(), millis(1000)).0;
    assert!(matches!(
        route_of(&create),
        CommandRoute::Decided { outcome: Outcome::Intent { .. }, .. }
    ));
    assert!(matches!(route_of(&end), CommandRoute::AwaitStorageStep(_)));

    machine.abandon_storage_steps();
    assert!(matches!(machine.decide(end, millis(1000)).0, CommandRoute::Abandoned));
    assert_eq!(
        machine.files_to_record_for_return(DIR),
        None,
        "the outcome of the create is unknown"
    );
}

#[test]
fn a_durable_open_is_recorded_before_its_client_needs_it() {
    let mut machine = machine(false);
    let open = open(&mut machine, millis(1000));
    let session = session(&machine.replicated);
    let reason = SessionEndReason::ConnectionLost;
    let lost = Command::EndSession { session, reason };
    let replay = durable_open(&machine, true);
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
        assert_eq!(files_to_record_for(&mut machine, command), BTreeSet::from([FILE]));
    }
}

#[test]
fn a_share_can_have_durable_opens_recorded_first() {
    let mut machine = machine(true);
    let command = durable_open(&machine, false);
    assert!(is_routed_to_log(&mut machine, command));
}

#[test]
fn the_durable_open_of_a_mac_is_recorded_first() {
    let mut machine = machine(false);
    let mut command = durable_open(&machine, false);
    let Command::OpenFile { terms, .. } = &mut command else { panic!("{command:?}") };
    terms.is_apple_client = true;
    assert!(is_routed_to_log(&mut machine, command));
}

#[test]
fn a_published_state_never_changes_for_its_readers() {
    let mut machine = machine(false);
    let mut published = machine.merged_state();
    let first = open(&mut machine, millis(0));
    machine.publish_decision(&mut published);
    assert!(published.is_delegated_open(first));

    let reader = Arc::clone(&published);
    close(&mut machine, first, millis(1));
    machine.publish_decision(&mut published);
    assert!(reader.is_delegated_open(first) && !published.is_delegated_open(first));

    // Without a reader, the replicated state is not copied.
    let location = Arc::as_ptr(&published);
    let second = open(&mut machine, millis(2));
    machine.publish_decision(&mut published);
    assert!(published.is_delegated_open(second) && location == Arc::as_ptr(&published));
}

/// Applies a command in the log. Returns its outcome.
fn apply_in_log(machine: &mut DelegatedMachine, command: Command) -> Outcome {
    let mut state = ClusterState::clone(&machine.replicated);
    let index = machine.applied_index + 1;
    let submit = SubmitId { node: NODE, incarnation: machine.incarnation.number, sequence: index };
    let outcome = state.apply(index, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome;
    machine.update_replicated(Arc::new(state), index);
    outcome
}

/// Decides a command that needs nothing from the log.
fn decide_delegated(machine: &mut DelegatedMachine, command: Command) -> Outcome {
    match machine.decide(command, millis(1000)).0 {
        CommandRoute::Decided { outcome, .. } => outcome,
        other => panic!("{other:?}"),
    }
}

fn is_routed_to_log(machine: &mut DelegatedMachine, command: Command) -> bool {
    let CommandRoute::SubmitToLog(_, footprint, _) = machine.decide(command, millis(1000)).0 else {
        return false;
    };
    machine.unpin(&footprint);
    true
}

fn request_after(
    machine: &mut DelegatedMachine,
    command: &Command,
    now: Duration,
) -> Option<Command> {
    machine.request_after(command, now);
    machine.next_request()
}

fn granted(outcome: Outcome) -> OpenRef {
    let Outcome::Granted(grant) = outcome else { panic!("{outcome:?}") };
    grant.open
}

fn in_dir(name: &str) -> FileLocation {
    FileLocation {
        parent: DIR,
        ancestors: [FileKey { file: 1, ..DIR }].into(),
        path: format!("dir/{name}"),
    }
}

/// The terms of an open without a lease that shares everything.
fn plain_terms(machine: &DelegatedMachine, access: AccessMask) -> OpenTerms {
    let Command::OpenFile { terms, .. } = durable_open(machine, false) else {
        unreachable!("the command opens a file")
    };
    OpenTerms {
        durability: OpenDurability::None,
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
    Command::OpenFile {
        terms,
        file,
        location: in_dir(&{ file.file }.to_string()),
        directory: false,
    }
}

fn open_directory(terms: OpenTerms) -> Command {
    Command::OpenFile { terms, file: DIR, location: in_dir("").parent_location(), directory: true }
}

fn create(terms: OpenTerms) -> Command {
    Command::BeginCreate {
        terms,
        location: in_dir("new"),
        target: None,
        directory: false,
        staged: None,
    }
}

fn close_of(open: OpenRef) -> Command {
    Command::CloseOpen {
        open,
        abandoned: false,
        empty_at: None,
        unchanged: false,
        changed: CompletionFilter::NONE,
    }
}

fn lock(open: OpenRef, offsets: std::ops::Range<u64>) -> Command {
    let range = |offset| LockRange { offset: u64::MAX - 1 - offset, length: 1, exclusive: true };
    let ranges: Vec<_> = offsets.map(range).collect();
    // Only a single range may wait.
    Command::Lock { open, fail_immediately: ranges.len() > 1, ranges, sequence: None }
}

fn rename(open: OpenRef, to: FileLocation, replace: Option<FileKey>) -> Command {
    Command::BeginRename {
        open,
        to,
        replace,
        replace_if_exists: true,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: None,
    }
}

#[test]
fn a_request_that_waits_or_breaks_a_lease_goes_to_the_log_and_leaves_no_trace() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::WRITE_DATA);
    let first = granted(decide_delegated(&mut machine, open_file(terms.clone(), FILE)));
    let second = granted(decide_delegated(&mut machine, open_file(terms.clone(), FILE)));
    decide_delegated(&mut machine, lock(first, 0..1));
    decide_delegated(&mut machine, open_file(with_lease(terms.clone(), 1), OTHER_FILE));
    let writer = granted(decide_delegated(&mut machine, open_file(terms, OTHER_FILE)));
    let before = Arc::clone(&machine.delegated);
    assert_eq!(files_to_record_for(&mut machine, lock(second, 0..1)), BTreeSet::from([FILE]));
    let write = Command::BreakForIo { open: writer };
    assert_eq!(files_to_record_for(&mut machine, write), BTreeSet::from([OTHER_FILE]));
    assert_eq!(machine.delegated, before);
}

#[test]
fn the_target_of_a_rename_that_waits_in_the_log_is_not_opened_alone() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::DELETE);
    apply_in_log(&mut machine, open_file(with_lease(terms.clone(), 1), FILE));
    let renamer = granted(apply_in_log(&mut machine, open_file(terms.clone(), FILE)));
    let outcome = apply_in_log(&mut machine, rename(renamer, in_dir("11"), Some(OTHER_FILE)));
    let Outcome::Waiting(wait) = outcome else { panic!("{outcome:?}") };
    assert!(is_routed_to_log(&mut machine, open_file(terms.clone(), OTHER_FILE)));
    apply_in_log(&mut machine, Command::CancelWait { wait });
    granted(decide_delegated(&mut machine, open_file(terms, OTHER_FILE)));
}

#[test]
fn every_close_that_changes_a_leased_directory_goes_to_the_log() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::WRITE_DATA);
    let open = granted(decide_delegated(&mut machine, open_file(terms, FILE)));
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    apply_in_log(&mut machine, open_directory(with_lease(terms, 1)));
    let session = session(&machine.replicated);
    let tree_disconnect = Command::CloseOpens { session, opens: vec![open.open] };
    let log_off = Command::EndSession { session, reason: SessionEndReason::LogOff };
    for command in [close_of(open), tree_disconnect, log_off] {
        assert_eq!(files_to_record_for(&mut machine, command), BTreeSet::from([FILE]));
    }
}

#[test]
fn a_create_that_spares_its_own_directory_lease_has_it_broken_if_it_fails() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    apply_in_log(&mut machine, open_directory(with_lease(terms.clone(), 1)));
    let mut terms = with_lease(terms, 2);
    assert!(is_routed_to_log(&mut machine, create(terms.clone())), "the lease is another client's");
    terms.lease.as_mut().unwrap().parent_key = Some(Guid([1; 16]));
    let Outcome::Intent { intent, .. } = decide_delegated(&mut machine, create(terms)) else {
        panic!("no intent")
    };
    let failed = machine.decide(Command::FailCreate { intent, untouched: false }, millis(1000)).0;
    assert!(
        matches!(failed, CommandRoute::Decided { stale_listings, .. } if stale_listings.contains(&DIR))
    );
}

#[test]
fn a_local_step_sees_the_share_mode_of_its_directory() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    apply_in_log(
        &mut machine,
        open_directory(OpenTerms { share_access: ShareAccess::READ, ..terms }),
    );
    let terms = plain_terms(&machine, AccessMask::DELETE);
    let open = granted(decide_delegated(&mut machine, open_file(terms, FILE)));
    let refused = Outcome::Refused(crate::outcome::CommandRefusal::SharingViolation);
    assert_eq!(decide_delegated(&mut machine, rename(open, in_dir("new"), None)), refused);
}

#[test]
fn a_lease_key_that_is_in_use_here_is_recorded_before_the_log_sees_it_again() {
    let mut machine = machine(false);
    let terms = with_lease(plain_terms(&machine, AccessMask::READ_DATA), 1);
    decide_delegated(&mut machine, open_file(terms.clone(), FILE));
    let replay = OpenTerms { replay: true, ..terms };
    assert_eq!(files_to_record_for(&mut machine, open_directory(replay)), BTreeSet::from([FILE]));
}

#[test]
fn the_largest_file_that_is_decided_alone_fits_into_one_entry() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA | AccessMask::DELETE);
    let long = |letter: &str| {
        let lengths = (0..limits::DELEGATED_LOCATION_BYTES).rev();
        lengths
            .map(|length| in_dir(&letter.repeat(length)))
            .find(FileLocation::fits_delegation)
            .unwrap()
    };
    // With one lease key, the rename and the locks break nothing.
    let open = || {
        let terms = with_lease(terms.clone(), 1);
        Command::OpenFile { terms, file: FILE, location: long("a"), directory: false }
    };
    let opens: Vec<_> = (0..limits::DELEGATED_FILE_OPENS)
        .map(|_| granted(decide_delegated(&mut machine, open())))
        .collect();
    let Outcome::DutyStarted { duty } =
        decide_delegated(&mut machine, rename(opens[0], long("b"), None))
    else {
        panic!("not renamed")
    };
    decide_delegated(&mut machine, Command::EndDuty { duty: duty.id, done: true });
    let locks = limits::DELEGATED_FILE_LOCKS as u64;
    for first in (0..locks).step_by(limits::LOCK_RANGES) {
        decide_delegated(&mut machine, lock(opens[0], first..first + limits::LOCK_RANGES as u64));
    }
    let file = BTreeSet::from([FILE]);
    assert_eq!(files_to_record_for(&mut machine, open()), file);
    assert_eq!(files_to_record_for(&mut machine, lock(opens[0], locks..locks + 1)), file);
    let files = machine.try_begin_recording(&file).unwrap().files;
    let command = Command::RecordFiles { files, returned_directory: None };
    let submit = SubmitId { node: NODE, incarnation: machine.incarnation.number, sequence: 1 };
    let bytes = encode_entry(&CommandEntry { elapsed_nanos: 0, submit, command }).len();
    assert!(bytes < MAX_COMMAND_BYTES * 3 / 4, "{bytes}");
}

#[test]
fn a_deletion_is_in_the_log_before_a_close_leaves_it_to_another_open() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::DELETE);
    decide_delegated(&mut machine, open_file(terms.clone(), FILE));
    let terms = OpenTerms { create_options: CreateOptions::DELETE_ON_CLOSE, ..terms };
    let deleting = granted(decide_delegated(&mut machine, open_file(terms, FILE)));
    assert_eq!(files_to_record_for(&mut machine, close_of(deleting)), BTreeSet::from([FILE]));
    assert_eq!(machine.due_for_recording(millis(1050)), BTreeSet::from([FILE]));
}

#[test]
fn a_directory_is_asked_for_at_its_second_use_and_returned_when_it_is_idle() {
    let mut machine = machine(false);
    apply_in_log(
        &mut machine,
        Command::RecordFiles { files: Vec::new(), returned_directory: Some(DIR) },
    );
    let open = open_file(plain_terms(&machine, AccessMask::READ_DATA), FILE);
    assert_eq!(request_after(&mut machine, &open, millis(900)), None);
    let request = request_after(&mut machine, &open, millis(950)).unwrap();
    assert_eq!(apply_in_log(&mut machine, request.clone()), Outcome::Done);
    assert_eq!(machine.files_to_record_for_return(DIR), None, "a return waits for the request");
    machine.finish_request(&request, millis(960));
    decide_delegated(&mut machine, open);
    assert_eq!(machine.start_returning_idle(millis(2999)), []);
    assert_eq!(machine.start_returning_idle(millis(3250)), [DIR]);
    assert_eq!(machine.files_to_record_for_return(DIR), Some(BTreeSet::from([FILE])));
}

#[test]
fn persistent_opens_request_a_directory_only_if_they_delete_their_files() {
    let mut machine = machine(false);
    apply_in_log(
        &mut machine,
        Command::RecordFiles { files: Vec::new(), returned_directory: Some(DIR) },
    );
    let durability = OpenDurability::Persistent { timeout_millis: 60_000 };
    let keeping = OpenTerms { durability, ..plain_terms(&machine, AccessMask::DELETE) };
    let deleting = OpenTerms { create_options: CreateOptions::DELETE_ON_CLOSE, ..keeping.clone() };
    for (terms, is_requested) in [(keeping, false), (deleting, true)] {
        let open = open_file(terms, FILE);
        assert_eq!(request_after(&mut machine, &open, millis(900)), None);
        assert_eq!(request_after(&mut machine, &open, millis(950)).is_some(), is_requested);
    }
}

#[test]
fn a_directory_that_was_reached_by_another_path_is_left_to_the_log() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let mut location = in_dir("file");
    location.ancestors = [location.ancestors[0], FileKey { file: 3, ..DIR }].into();
    assert!(is_routed_to_log(
        &mut machine,
        Command::OpenFile { terms, file: FILE, location, directory: false }
    ));
}

/// Opens a file in the log and closes it. Returns the duty to delete it.
fn deletion_in_log(machine: &mut DelegatedMachine) -> DutyId {
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let terms = OpenTerms { create_options, ..plain_terms(machine, AccessMask::DELETE) };
    let open = granted(apply_in_log(machine, open_file(terms, FILE)));
    match apply_in_log(machine, close_of(open)) {
        Outcome::Closed { duty: Some(duty) } => duty.id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_deletion_may_end_later_only_in_a_directory_that_the_node_keeps() {
    let mut machine = machine(false);
    let duty = deletion_in_log(&mut machine);
    assert!(machine.may_respond_before_end_duty(duty));
    assert!(machine.start_returning(DIR));
    assert!(!machine.may_respond_before_end_duty(duty));
}

#[test]
fn a_deletion_may_not_end_later_if_a_client_has_the_directory_open() {
    let mut machine = machine(false);
    let duty = deletion_in_log(&mut machine);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    apply_in_log(&mut machine, open_directory(terms));
    assert!(!machine.may_respond_before_end_duty(duty));
}

#[test]
fn a_file_on_its_way_to_the_log_stays_there_when_its_directory_is_delegated() {
    let mut machine = machine(false);
    let location = machine.replicated.delegation(DIR).unwrap().location.clone();
    apply_in_log(
        &mut machine,
        Command::RecordFiles { files: Vec::new(), returned_directory: Some(DIR) },
    );
    let open = durable_open(&machine, false);
    let CommandRoute::SubmitToLog(_, footprint, _) = machine.decide(open.clone(), millis(0)).0
    else {
        panic!("not decided in the log")
    };
    assert_eq!(machine.start_returning_for(&footprint), []);
    assert_eq!(apply_in_log(&mut machine, Command::Delegate { dir: DIR, location }), Outcome::Done);
    assert!(is_routed_to_log(&mut machine, open));
    assert_eq!(machine.start_returning_for(&footprint), [DIR], "if the outcome stays unknown");
}

#[test]
fn a_directory_is_opened_only_between_the_storage_steps_that_are_decided_alone() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let Outcome::Intent { intent, .. } = decide_delegated(&mut machine, create(terms.clone()))
    else {
        panic!("no intent")
    };
    let CommandRoute::SubmitToLog(_, footprint, _) =
        machine.decide(open_directory(terms.clone()), millis(0)).0
    else {
        panic!("not decided in the log")
    };
    assert!(
        machine.is_blocked_by_storage_step(&footprint)
            && machine.files_to_record_for_return(DIR).is_none()
    );
    decide_delegated(&mut machine, Command::FailCreate { intent, untouched: false });
    assert!(!machine.is_blocked_by_storage_step(&footprint));
    assert!(is_routed_to_log(&mut machine, create(terms)));
}

#[test]
fn a_delegated_rename_outdates_earlier_lookups_of_its_file() {
    let mut machine = machine(false);
    let look_up = |machine: &DelegatedMachine, durability| {
        let looked_up_at = Some(machine.merged_state().name_version());
        let terms = plain_terms(machine, AccessMask::DELETE);
        open_file(OpenTerms { looked_up_at, durability, ..terms }, FILE)
    };
    let delegated = look_up(&machine, OpenDurability::None);
    let open = granted(decide_delegated(&mut machine, delegated.clone()));
    let for_log = look_up(&machine, OpenDurability::Persistent { timeout_millis: 0 });
    let outcome = decide_delegated(&mut machine, rename(open, in_dir("moved"), None));
    let Outcome::DutyStarted { duty } = outcome else { panic!("{outcome:?}") };
    decide_delegated(&mut machine, Command::EndDuty { duty: duty.id, done: true });
    for command in [delegated, for_log] {
        let outcome = decide_delegated(&mut machine, command);
        assert_eq!(outcome, Outcome::Refused(CommandRefusal::PlaceChanged));
    }
    let current = look_up(&machine, OpenDurability::None);
    granted(decide_delegated(&mut machine, current));
}

/// Opens the file in the log, as happens before its directory is delegated.
fn open_in_log(machine: &mut DelegatedMachine) -> OpenRef {
    let command = open_file(plain_terms(machine, AccessMask::READ_DATA), FILE);
    granted(apply_in_log(machine, command))
}

#[test]
fn a_delegation_covers_the_only_open_of_a_recorded_file_until_it_is_recalled() {
    let mut machine = machine(false);
    let first = open_in_log(&mut machine).open;
    assert!(machine.covers_open(first, millis(1000)));
    let second = open_in_log(&mut machine);
    assert!(!machine.covers_open(first, millis(1000)));
    apply_in_log(&mut machine, close_of(second));
    assert!(machine.covers_open(first, millis(1000)));
    assert!(machine.start_recall(DIR, millis(1000)));
    assert!(!machine.covers_open(first, millis(1000)));
}

#[test]
fn a_shared_delegation_covers_no_open_in_the_log() {
    let mut machine =
        machine_after(false, |dir, location| Command::DelegateShared { dir, location });
    let open = open_in_log(&mut machine).open;
    assert!(!machine.covers_open(open, millis(1000)));
}

#[test]
fn queries_of_an_open_keep_its_directory_delegated() {
    let mut machine = machine(false);
    let open = open(&mut machine, millis(0));
    assert!(machine.covers_open(open, millis(1500)));
    assert_eq!(machine.start_returning_idle(millis(3000)), []);
    assert_eq!(machine.start_returning_idle(millis(3500)), [DIR]);
}
