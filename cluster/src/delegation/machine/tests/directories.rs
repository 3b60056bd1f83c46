//! Opens of directories under a delegation, and new trees.

use super::*;

const SUBDIRECTORY: FileKey = FileKey { file: 20, ..DIR };

fn holder_of_empty_tree() -> DelegatedMachine {
    machine_after(false, |dir, location| Command::DelegateTree { dir, location })
}

/// The holder of a tree of which [`SUBDIRECTORY`] is a member.
fn holder_of_tree() -> DelegatedMachine {
    let mut machine = holder_of_empty_tree();
    apply_in_log(&mut machine, request_of_membership());
    machine
}

fn request_of_membership() -> Command {
    let directories = vec![LocatedDirectory { dir: SUBDIRECTORY, location: in_dir("sub") }];
    Command::DelegateDirectories { directories }
}

fn open_subdirectory(terms: OpenTerms) -> Command {
    Command::OpenFile { terms, file: SUBDIRECTORY, location: in_dir("sub"), directory: true }
}

fn open_beneath(terms: OpenTerms) -> Command {
    let location = LocatedDirectory { dir: SUBDIRECTORY, location: in_dir("sub") }.child("file");
    Command::OpenFile { terms, file: FILE, location, directory: false }
}

#[test]
fn the_holder_of_a_directory_reads_it_but_needs_its_name_to_change_it() {
    let mut machine = machine(false);
    let reading = plain_terms(&machine, AccessMask::READ_DATA);
    let deleting = plain_terms(&machine, AccessMask::DELETE);
    assert!(is_routed_to_log(&mut machine, open_subdirectory(reading.clone())));
    assert!(is_routed_to_log(&mut machine, open_directory(deleting)));
    granted(decide_delegated(&mut machine, open_directory(reading)));
    assert_eq!(machine.files_to_record_for_return(DIR), Some(BTreeSet::from([DIR])));
}

#[test]
fn open_directories_enter_the_log_before_what_is_in_them() {
    let mut machine = holder_of_tree();
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    for open in [open_beneath, open_subdirectory, open_directory] {
        granted(decide_delegated(&mut machine, open(terms.clone())));
    }
    let recording = machine.try_begin_recording(&BTreeSet::from([FILE])).unwrap();
    assert_eq!(Vec::from_iter(recording.files.iter().map(|it| it.file)), [DIR, SUBDIRECTORY, FILE]);
}

#[test]
fn a_directory_is_left_to_the_log_while_a_file_in_it_is_on_its_way_there() {
    let mut machine = holder_of_tree();
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    granted(decide_delegated(&mut machine, open_beneath(terms.clone())));
    assert!(machine.try_begin_recording(&BTreeSet::from([FILE])).is_some());
    assert!(is_routed_to_log(&mut machine, open_subdirectory(terms)));
}

#[test]
fn a_directory_joins_its_tree_before_a_name_in_it_is_decided() {
    let mut machine = holder_of_empty_tree();
    let open = open_beneath(plain_terms(&machine, AccessMask::READ_DATA));
    assert!(machine.request_before(CreateTarget::of(&open).unwrap(), millis(1000)));
    assert_eq!(machine.next_request(), Some(request_of_membership()));
    assert!(is_routed_to_log(&mut machine, open));
}

#[test]
fn an_exclusive_open_of_a_directory_in_a_new_tree_is_recorded_soon_unless_it_is_a_member() {
    for (mut machine, due) in
        [(holder_of_empty_tree(), Some(SUBDIRECTORY)), (holder_of_tree(), None)]
    {
        let terms = plain_terms(&machine, AccessMask::READ_DATA);
        let exclusive = OpenTerms { share_access: ShareAccess::READ, ..terms };
        granted(decide_delegated(&mut machine, open_subdirectory(exclusive)));
        assert_eq!(machine.due_for_recording(millis(1050)), BTreeSet::from_iter(due));
    }
}

#[test]
fn only_creates_keep_a_new_tree_delegated() {
    let mut machine = holder_of_tree();
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    granted(decide_delegated(&mut machine, open_beneath(terms.clone())));
    assert_eq!(machine.start_returning_idle(millis(1001)), [DIR]);

    let mut machine = holder_of_tree();
    decide_delegated(&mut machine, create(terms));
    assert_eq!(machine.start_returning_idle(millis(1001)), []);
}

#[test]
fn a_command_for_the_log_waits_until_its_directory_has_been_created() {
    let mut machine = holder_of_tree();
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let location = in_dir("sub");
    let mkdir = Command::BeginCreate {
        terms: OpenTerms { disposition: CreateDisposition::CREATE, ..terms.clone() },
        location: location.clone(),
        target: None,
        directory: true,
        staged: None,
    };
    let Outcome::Intent { intent, .. } = decide_delegated(&mut machine, mkdir) else { panic!() };
    let durability = OpenDurability::Persistent { timeout_millis: 60_000 };
    let open = open_beneath(OpenTerms { durability, create_guid: Some(GUID), ..terms });
    let mut route_of = |command: Command| machine.decide(command, millis(1000)).0;
    assert!(matches!(route_of(open.clone()), CommandRoute::AwaitStorageStep(_)));

    let action = CreateAction::Created;
    route_of(Command::GrantCreate { intent, file: SUBDIRECTORY, action, location });
    assert!(matches!(route_of(open), CommandRoute::RecordFirst(..)));
}

#[test]
fn a_node_requests_no_directory_beneath_one_that_it_is_renaming() {
    let mut machine = machine(false);
    let reading = plain_terms(&machine, AccessMask::READ_DATA);
    let deleting = open_directory(plain_terms(&machine, AccessMask::DELETE));
    let mut state = ClusterState::clone(&machine.replicated);
    let submit = SubmitId { node: NODE, incarnation: machine.incarnation.number, sequence: 100 };
    let entry = CommandEntry { elapsed_nanos: 0, submit, command: deleting };
    let open = granted(state.apply(100, &entry).outcome);
    machine.update_replicated(Arc::new(state), 100);
    let requests_beneath = |machine: &mut DelegatedMachine, now| {
        let command = open_beneath(reading.clone());
        machine.request_after(&command, now);
        let request = request_after(machine, &command, now);
        request.inspect(|request| machine.finish_request(request, now)).is_some()
    };
    assert!(requests_beneath(&mut machine, millis(1000)));

    let rename = Command::BeginRename {
        open,
        to: FileLocation { path: "moved".to_owned(), ..in_dir("sub").parent_location() },
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: None,
    };
    assert!(is_routed_to_log(&mut machine, rename));
    assert!(!requests_beneath(&mut machine, millis(10_000)));
}
