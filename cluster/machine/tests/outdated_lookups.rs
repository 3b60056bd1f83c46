//! Commands whose path has changed between its lookup and their entry.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, read_terms};

const FILE: u128 = 10;
const OTHER_FILE: u128 = 11;
const OUTDATED: Outcome = Outcome::Refused(CommandRefusal::PlaceChanged);

/// The open of a file by a node that looks its path up now.
fn look_up(cluster: &TestCluster, node: u64, file: u128, location: FileLocation) -> Command {
    let terms = OpenTerms {
        access: AccessMask::DELETE,
        share_access: ShareAccess::DELETE,
        looked_up_at: Some(cluster.state.name_version()),
        ..read_terms(cluster.session(node), client(node))
    };
    Command::OpenFile { terms, file: key(file), location, directory: file == DIR }
}

fn rename(
    cluster: &TestCluster,
    open: OpenRef,
    to: FileLocation,
    replace: Option<u128>,
) -> Command {
    Command::BeginRename {
        open,
        to,
        replace: replace.map(key),
        replace_if_exists: true,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: Some(cluster.state.name_version()),
    }
}

/// The first node renames a file, and keeps it open.
fn move_file(cluster: &mut TestCluster, file: u128, from: FileLocation, to: FileLocation) {
    let open = cluster.expect_grant(1, look_up(cluster, 1, file, from)).open;
    let outcome = cluster.submit(1, rename(cluster, open, to, None));
    let Outcome::DutyStarted { duty } = outcome else { panic!("{outcome:?}") };
    assert_eq!(cluster.submit(1, Command::EndDuty { duty: duty.id, done: true }), Outcome::Done);
}

#[test]
fn only_an_open_of_the_renamed_file_is_refused() {
    let mut cluster = TestCluster::new();
    let of_renamed = look_up(&cluster, 2, FILE, in_dir("a"));
    let of_other = look_up(&cluster, 2, OTHER_FILE, in_dir("other"));
    move_file(&mut cluster, FILE, in_dir("a"), in_dir("b"));
    assert_eq!(cluster.submit(2, of_renamed), OUTDATED);
    cluster.expect_grant(2, of_other);
    cluster.expect_grant(2, look_up(&cluster, 2, FILE, in_dir("b")));
}

#[test]
fn an_open_beneath_a_renamed_directory_is_refused() {
    let mut cluster = TestCluster::new();
    let open = look_up(&cluster, 2, FILE, in_dir("a"));
    move_file(&mut cluster, DIR, dir(), FileLocation { path: "moved".to_owned(), ..dir() });
    assert_eq!(cluster.submit(2, open), OUTDATED);
}

#[test]
fn a_rename_is_refused_if_the_file_to_replace_has_moved() {
    let mut cluster = TestCluster::new();
    let open = cluster.expect_grant(2, look_up(&cluster, 2, OTHER_FILE, in_dir("other"))).open;
    let replace = rename(&cluster, open, in_dir("a"), Some(FILE));
    move_file(&mut cluster, FILE, in_dir("a"), in_dir("b"));
    assert_eq!(cluster.submit(2, replace), OUTDATED);
}

#[test]
fn the_end_of_a_delegation_outdates_lookups_in_its_directory() {
    for is_fenced in [false, true] {
        let mut cluster = TestCluster::new();
        cluster.submit(1, Command::Delegate { dir: key(DIR), location: dir() });
        let open = look_up(&cluster, 2, FILE, in_dir("a"));
        if is_fenced {
            cluster.fence_first_node();
        } else {
            let returned_directory = Some(key(DIR));
            cluster.submit(1, Command::RecordFiles { files: Vec::new(), returned_directory });
        }
        assert_eq!(cluster.submit(2, open), OUTDATED);
        cluster.expect_grant(2, look_up(&cluster, 2, FILE, in_dir("a")));
    }
}

#[test]
fn lookups_are_not_validated_while_a_node_has_an_older_program() {
    let mut cluster = TestCluster::in_version(8);
    let open = look_up(&cluster, 2, FILE, in_dir("a"));
    move_file(&mut cluster, FILE, in_dir("a"), in_dir("b"));
    cluster.expect_grant(2, open);
}

#[test]
fn a_rename_to_the_own_name_waits_while_another_open_moves_it() {
    for (version, waits) in [(8, false), (22, true)] {
        let mut cluster = TestCluster::in_version(version);
        let [first, second] = [1, 2].map(|node| {
            cluster.expect_grant(node, look_up(&cluster, node, FILE, in_dir("a"))).open
        });
        cluster.submit(1, rename(&cluster, first, in_dir("b"), None));
        let outcome = cluster.submit(2, rename(&cluster, second, in_dir("a"), None));
        assert_eq!(matches!(outcome, Outcome::Waiting(_)), waits, "{outcome:?}");
    }
}
