//! Creates whose first entry grants the open.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, read_terms};

const FILE: u128 = 10;

fn create_temporary_file(cluster: &TestCluster) -> Command {
    let terms = OpenTerms {
        disposition: CreateDisposition::CREATE,
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..read_terms(cluster.session(1), client(1))
    };
    let staged = Some(StagedFile { file: key(FILE), name: Guid([3; 16]) });
    Command::BeginCreate { terms, location: in_dir("new"), target: None, directory: false, staged }
}

#[test]
fn file_and_directory_are_opened_only_after_the_end_of_the_create() {
    let mut cluster = TestCluster::new();
    cluster.expect_grant(1, create_temporary_file(&cluster));
    let waits = [(FILE, in_dir("new")), (DIR, dir())]
        .map(|(file, location)| cluster.expect_wait(2, cluster.open(2, file, location)));
    let intent = cluster.state.staged_intent(key(FILE)).unwrap();
    cluster.submit(1, Command::EndCreate { intent, file: key(FILE) });
    for wait in waits {
        assert!(matches!(cluster.state.outcome_of(wait), Some(Outcome::Granted(_))));
    }
}

#[test]
fn a_directory_that_is_open_on_another_node_allows_no_staged_create() {
    let mut cluster = TestCluster::new();
    cluster.expect_grant(2, cluster.open(2, DIR, dir()));
    assert_eq!(
        cluster.submit(1, create_temporary_file(&cluster)),
        Outcome::Refused(CommandRefusal::PlaceChanged)
    );
}

#[test]
fn a_close_carries_the_end_of_the_create() {
    let mut cluster = TestCluster::new();
    let open = cluster.expect_grant(1, create_temporary_file(&cluster)).open;
    let intents = Vec::from_iter(cluster.state.staged_intent(key(FILE)));
    let command = Box::new(Command::CloseOpen {
        open,
        abandoned: false,
        empty_at: None,
        unchanged: true,
        changed: CompletionFilter::NONE,
    });
    let outcome = cluster.submit(1, Command::AfterSteps { intents, duties: Vec::new(), command });
    assert!(matches!(outcome, Outcome::Closed { duty: Some(_) }), "{outcome:?}");
}

#[test]
fn a_create_that_fails_deletes_nothing() {
    for owner in [1, 2] {
        let mut cluster = TestCluster::new();
        cluster.expect_grant(1, create_temporary_file(&cluster));
        if owner == 2 {
            cluster.fence_first_node();
        }
        let intent = cluster.state.staged_intent(key(FILE)).unwrap();
        assert_eq!(
            cluster.submit(owner, Command::FailCreate { intent, untouched: true }),
            Outcome::Done
        );
        assert!(cluster.state.is_unused());
    }
}

#[test]
fn a_create_waits_until_its_directory_is_created() {
    let mut cluster = TestCluster::new();
    let terms = OpenTerms {
        disposition: CreateDisposition::CREATE,
        ..read_terms(cluster.session(2), client(2))
    };
    let command = Command::BeginCreate {
        terms,
        location: dir(),
        target: None,
        directory: true,
        staged: None,
    };
    let Outcome::Intent { intent, .. } = cluster.submit(2, command) else { panic!("no intent") };
    let wait = cluster.expect_wait(1, create_temporary_file(&cluster));
    cluster.submit(2, Command::EndCreate { intent, file: key(DIR) });
    assert!(matches!(cluster.state.outcome_of(wait), Some(Outcome::Granted(_))));
}
