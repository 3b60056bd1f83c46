//! Deletions of a directory in which a create has begun since it was found empty.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, lease_request, read_terms};

const OUTDATED: Outcome = Outcome::Refused(CommandRefusal::PlaceChanged);

fn open_directory(cluster: &mut TestCluster, create_options: CreateOptions) -> OpenRef {
    let terms = OpenTerms {
        access: AccessMask::DELETE,
        share_access: ShareAccess::READ | ShareAccess::DELETE,
        create_options,
        ..read_terms(cluster.session(1), client(1))
    };
    let open = Command::OpenFile { terms, file: key(DIR), location: dir(), directory: true };
    cluster.expect_grant(1, open).open
}

fn begin_create(cluster: &mut TestCluster, name: &str) -> Outcome {
    let terms = OpenTerms {
        disposition: CreateDisposition::CREATE,
        ..read_terms(cluster.session(2), client(2))
    };
    let location = in_dir(name);
    let create =
        Command::BeginCreate { terms, location, target: None, directory: false, staged: None };
    cluster.submit(2, create)
}

/// A deletion by a node that finds the directory empty now.
fn delete(cluster: &TestCluster, open: OpenRef) -> Command {
    let empty_at = cluster.state.directory_version(key(DIR));
    Command::SetDeletePending { open, pending: true, empty_at }
}

#[test]
fn the_earlier_of_a_deletion_and_a_create_wins() {
    let mut cluster = TestCluster::new();
    let open = open_directory(&mut cluster, CreateOptions::NONE);
    let outdated = delete(&cluster, open);
    let Outcome::Intent { intent, .. } = begin_create(&mut cluster, "a") else { panic!() };
    let wait = cluster.expect_wait(1, outdated);
    cluster.submit(2, Command::FailCreate { intent, untouched: true });
    assert_eq!(cluster.state.outcome_of(wait), Some(&OUTDATED));
    assert!(!cluster.state.delete_pending(key(DIR)));

    cluster.submit(1, delete(&cluster, open));
    assert_eq!(begin_create(&mut cluster, "a"), Outcome::Refused(CommandRefusal::DeletePending));
}

#[test]
fn a_close_that_is_refused_keeps_its_open() {
    let mut cluster = TestCluster::new();
    let open = open_directory(&mut cluster, CreateOptions::DELETE_ON_CLOSE);
    let empty_at = cluster.state.directory_version(key(DIR));
    begin_create(&mut cluster, "a");
    let changed = CompletionFilter::NONE;
    let close = Command::CloseOpen { open, abandoned: false, empty_at, unchanged: true, changed };
    assert_eq!(cluster.submit(1, close), OUTDATED);
    assert!(cluster.state.open_by_ref(open).is_some());
}

#[test]
fn a_create_ends_the_wait_of_a_deletion_for_a_lease_break() {
    let mut cluster = TestCluster::new();
    let lease = lease_request(Guid([7; 16]), LeaseState::RH);
    let terms = OpenTerms {
        share_access: ShareAccess::DELETE,
        lease: Some(lease),
        ..read_terms(cluster.session(2), client(2))
    };
    let leased = Command::OpenFile { terms, file: key(DIR), location: dir(), directory: true };
    cluster.expect_grant(2, leased);
    let open = open_directory(&mut cluster, CreateOptions::NONE);
    cluster.expect_wait(1, delete(&cluster, open));
    let Outcome::Intent { intent, .. } = begin_create(&mut cluster, "a") else { panic!() };
    cluster.submit(2, Command::FailCreate { intent, untouched: true });
    assert_eq!(cluster.state.waits().count(), 0);
    assert!(!cluster.state.delete_pending(key(DIR)));
}

#[test]
fn older_versions_count_no_creates() {
    let mut cluster = TestCluster::in_version(8);
    open_directory(&mut cluster, CreateOptions::NONE);
    begin_create(&mut cluster, "a");
    cluster.submit(1, Command::Cluster(ClusterCommand::ActivateVersion { version: 22 }));
    assert_eq!(cluster.state.directory_version(key(DIR)), Some(DirectoryVersion::default()));
}

#[test]
fn a_deletion_that_has_waited_for_a_stream_also_waits_for_a_step_in_its_directory() {
    let mut cluster = TestCluster::new();
    let terms = OpenTerms {
        access: AccessMask::DELETE,
        share_access: ShareAccess::READ | ShareAccess::DELETE,
        ..read_terms(cluster.session(1), client(1))
    };
    let [stream, file] = [(10, ":s"), (11, "made by the host")].map(|(file, name)| {
        let open = Command::OpenFile {
            terms: terms.clone(),
            file: key(file),
            location: in_dir(name),
            directory: false,
        };
        cluster.expect_grant(1, open).open
    });
    let directory = open_directory(&mut cluster, CreateOptions::NONE);
    cluster.submit(1, delete(&cluster, directory));
    cluster.close(1, directory);
    cluster.submit(1, Command::SetDeletePending { open: file, pending: true, empty_at: None });
    cluster.close(1, file);
    let duty = cluster.state.duties().next().unwrap().duty.id;
    let files_in_steps =
        |cluster: &TestCluster| Vec::from_iter(cluster.state.duties().map(|duty| duty.file()));

    cluster.close(1, stream);
    assert_eq!(files_in_steps(&cluster), [key(11)]);
    cluster.submit(1, Command::EndDuty { duty, done: true });
    assert_eq!(files_in_steps(&cluster), [key(DIR)]);
}
