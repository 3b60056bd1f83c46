//! What a node forwards to the watch of a tree, and what replicas make of it.

use super::*;
use crate::change::{ChangeReport, ForwardedChange};
use crate::raft::change_reports::ReportReader;

const ROOT: FileKey = FileKey { file: 1, ..DIR };

fn holder_in_watched_tree() -> DelegatedMachine {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    let location = in_dir("file").volume_root().location;
    let open = Command::OpenFile { terms, file: ROOT, location, directory: true };
    let open = granted(apply_in_log(&mut machine, open));
    assert_eq!(apply_in_log(&mut machine, Command::WatchTree { open }), Outcome::Done);
    machine
}

fn begin_create(machine: &DelegatedMachine, staged: Option<StagedFile>) -> Command {
    let terms = OpenTerms {
        disposition: CreateDisposition::CREATE,
        ..plain_terms(machine, AccessMask::READ_DATA)
    };
    Command::BeginCreate { terms, location: in_dir("file"), target: None, directory: false, staged }
}

fn added() -> DirectoryChange {
    DirectoryChange::Added { location: in_dir("file"), directory: false }
}

fn report(
    machine: &DelegatedMachine,
    sequence: u64,
    staged_intent: Option<IntentId>,
) -> ChangeReport {
    ChangeReport {
        sender: machine.incarnation,
        sequence,
        changes: vec![ForwardedChange { change: added(), staged_intent }],
        watched_by_sender: BTreeSet::new(),
    }
}

#[test]
fn a_repeated_end_of_a_step_forwards_nothing_again() {
    let mut machine = holder_in_watched_tree();
    let create = begin_create(&machine, None);
    let Outcome::Intent { intent, .. } = decide_delegated(&mut machine, create) else {
        panic!("no intent");
    };
    let end = Command::EndCreate { intent, file: FILE };
    for changes in [vec![added()], Vec::new()] {
        let expected = StepChanges { changes, watched_here: [ROOT].into() };
        assert_eq!(machine.take_step_changes(&end, u64::MAX), Some(expected));
    }
}

#[test]
fn a_deletion_may_not_end_later_in_a_watched_tree() {
    let mut machine = holder_in_watched_tree();
    let duty = deletion_in_log(&mut machine);
    assert!(!machine.may_respond_before_end_duty(duty));
}

#[test]
fn a_report_counts_once_on_other_nodes_while_its_sender_is_not_fenced() {
    let mut machine = holder_in_watched_tree();
    let mut reader = ReportReader::default();
    let mut read = |machine: &DelegatedMachine, sequence, own| {
        reader.read(report(machine, sequence, None), &machine.replicated, own)
    };
    assert_eq!(read(&machine, 2, None), [added()]);
    assert_eq!(read(&machine, 2, None), [], "repeated");
    assert_eq!(read(&machine, 1, None), [], "overtaken");
    assert_eq!(read(&machine, 3, Some(machine.incarnation)), [], "the sender knows it");
    let leave = Command::Cluster(ClusterCommand::LeaveNode { incarnation: machine.incarnation });
    assert_eq!(apply_in_log(&mut machine, leave), Outcome::Done);
    assert_eq!(read(&machine, 4, None), [], "the sender has ended");
}

#[test]
fn a_staged_create_is_reported_by_its_report_or_by_its_end() {
    let mut machine = holder_in_watched_tree();
    let create = begin_create(&machine, Some(StagedFile { file: FILE, name: GUID }));
    granted(apply_in_log(&mut machine, create));
    let intent = machine.replicated.staged_intent(FILE).unwrap();
    let report = report(&machine, 1, Some(intent));
    let mut reader = ReportReader::default();
    assert_eq!(reader.read(report.clone(), &machine.replicated, None), [added()]);

    apply_in_log(&mut machine, Command::EndCreate { intent, file: FILE });
    let mut changes = vec![added()];
    reader.correct_step_ends(&mut changes, &machine.replicated);
    assert_eq!(changes, []);
    assert_eq!(ReportReader::default().read(report, &machine.replicated, None), [], "too late");
}
