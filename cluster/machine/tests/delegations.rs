//! Directories that are delegated to one node: what other nodes may do there, and how the delegation ends.

mod common;

use std::sync::Arc;

use holdfast_machine::command::*;
use holdfast_machine::encoding::{decode_snapshot, encode_snapshot};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_machine::version::RELEASE_0_4;

use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{join_command, key};

const DELEGATED: Outcome = Outcome::Refused(CommandRefusal::Delegated);

fn delegate() -> Command {
    Command::Delegate { dir: key(DIR), location: dir() }
}

#[test]
fn other_nodes_are_refused_until_the_directory_is_returned() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let inside = cluster.open(2, 10, in_dir("a"));
    for command in [inside.clone(), cluster.open(2, DIR, dir())] {
        assert_eq!(cluster.submit(2, command), DELEGATED);
    }
    let outside = FileLocation { path: "b".to_owned(), ..dir() };
    assert!(matches!(cluster.submit(2, cluster.open(2, 11, outside)), Outcome::Granted(_)));
    // The holder may still have files decided in the log.
    assert!(matches!(cluster.submit(1, cluster.open(1, 12, in_dir("c"))), Outcome::Granted(_)));

    // The holder's delegated state is recorded, under an id that came with the delegation.
    let first = cluster.state.delegation(key(DIR)).unwrap().first_id;
    let mut delegated = ClusterState::default();
    delegated.copy_shared_tables_from(&cluster.state);
    delegated.allocate_ids_from(first);
    let NodeIncarnation { node, number } = cluster.incarnation_of(1);
    let submit = SubmitId { node, incarnation: number, sequence: 1 << 63 };
    let command = cluster.open(1, 10, in_dir("a"));
    let log = Arc::new(cluster.state.clone());
    let step =
        delegated.try_apply_delegated(&log, 0, &CommandEntry { elapsed_nanos: 0, submit, command });
    let granted = step.result.outcome;
    assert!(matches!(&granted, Outcome::Granted(grant) if grant.open.open == OpenId(first)));
    let recorded = step.state.export_file(key(10)).unwrap();
    let returned =
        Command::RecordFiles { files: vec![recorded], returned_directory: Some(key(DIR)) };
    assert_eq!(cluster.submit(1, returned), Outcome::Done);
    assert_eq!(cluster.state.file_of_open(OpenId(first)), Some(key(10)));
    assert!(matches!(cluster.submit(2, inside), Outcome::Granted(_)));
    assert_eq!(cluster.submit(1, delegate()), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn the_watch_of_a_tree_ends_no_delegation() {
    let mut cluster = TestCluster::new();
    let watching = cluster.expect_grant(2, cluster.open(2, ROOT, FileLocation::default()));
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    assert_eq!(cluster.submit(2, Command::WatchTree { open: watching.open }), Outcome::Done);
    assert!(cluster.state.is_watched_from_above(&dir(), cluster.incarnation_of(1)));
    let tree = Command::DelegateTree { dir: key(DIR), location: dir() };
    assert_eq!(cluster.submit(1, tree), Outcome::Done);
}

#[test]
fn release_0_4_delegates_nothing_in_a_watched_tree() {
    let mut cluster = TestCluster::in_version(RELEASE_0_4);
    let Outcome::Granted(watching) =
        cluster.submit(2, cluster.open(2, ROOT, FileLocation::default()))
    else {
        panic!("refused");
    };
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done, "the directory above may be open");
    let return_delegation =
        Command::RecordFiles { files: Vec::new(), returned_directory: Some(key(DIR)) };
    let watch = Command::WatchTree { open: watching.open };
    assert_eq!(cluster.submit(2, watch.clone()), DELEGATED);
    assert_eq!(cluster.submit(1, return_delegation), Outcome::Done);
    assert_eq!(cluster.submit(2, watch), Outcome::Done);
    assert_eq!(
        cluster.submit(1, delegate()),
        Outcome::Refused(CommandRefusal::InUse),
        "its tree is watched"
    );
}

#[test]
fn a_delegation_ends_with_its_holder() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let incarnation = cluster.incarnation_of(1);
    assert!(
        cluster.state.volumes_used_by(incarnation).contains(&VolumeId(1)),
        "it may have files open"
    );
    let proof = FenceProof::ProcessEnded { pid: 0, lock_dropped: true };
    assert_eq!(
        cluster.submit(
            2,
            Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() })
        ),
        Outcome::Done
    );
    assert!(cluster.state.delegation(key(DIR)).is_none());
    assert!(matches!(cluster.submit(2, cluster.open(2, 10, in_dir("a"))), Outcome::Granted(_)));
}

#[test]
fn opens_of_a_session_that_has_ended_are_not_recorded() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let Outcome::Granted(_) = cluster.submit(1, cluster.open(1, 10, in_dir("a"))) else {
        panic!("refused");
    };
    let state = Arc::new(cluster.state.file(key(10)).unwrap().clone());
    let session = cluster.session(1);
    let reason = SessionEndReason::ConnectionLost;
    assert!(matches!(
        cluster.submit(1, Command::EndSession { session, reason }),
        Outcome::OpensEnded { .. }
    ));
    let files = vec![RecordedFile { file: key(10), state }];
    assert_eq!(
        cluster.submit(1, Command::RecordFiles { files, returned_directory: None }),
        Outcome::Done
    );
    assert!(cluster.state.file(key(10)).is_none());
}

#[test]
fn a_file_that_another_node_has_open_is_not_moved_into_a_delegated_directory() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let at = |name: &str| FileLocation { path: name.to_owned(), ..dir() };
    for (file, name, others) in [(10, "a", false), (11, "b", true)] {
        let Command::OpenFile { mut terms, file, location, .. } = cluster.open(1, file, at(name))
        else {
            unreachable!()
        };
        terms.access = AccessMask::DELETE;
        terms.share_access = ShareAccess(7);
        let opened = Command::OpenFile { terms, file, location, directory: false };
        let Outcome::Granted(grant) = cluster.submit(1, opened) else { panic!("refused") };
        if others {
            let Command::OpenFile { mut terms, file, location, .. } = cluster.open(2, 11, at(name))
            else {
                unreachable!()
            };
            terms.share_access = ShareAccess(7);
            let opened = Command::OpenFile { terms, file, location, directory: false };
            assert!(matches!(cluster.submit(2, opened), Outcome::Granted(_)));
        }
        let rename = Command::BeginRename {
            open: grant.open,
            to: in_dir(name),
            replace: None,
            replace_if_exists: false,
            hidden_location: None,
            link: false,
            moves_own_opens: false,
            looked_up_at: None,
        };
        assert_eq!(cluster.submit(1, rename) == DELEGATED, others);
    }
}

/// The location of a file in `dir/inner`, which has the key 3.
fn in_inner(name: &str) -> FileLocation {
    let ancestors = [key(ROOT), key(DIR)].into();
    FileLocation { parent: key(3), ancestors, path: format!("dir/inner/{name}") }
}

#[test]
fn a_delegation_covers_one_directory_and_covered_its_tree_in_version_8() {
    for (version, covers_tree) in [(8, true), (holdfast_machine::version::NEWEST, false)] {
        let mut cluster = TestCluster::in_version(version);
        assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
        assert_eq!(cluster.submit(2, cluster.open(2, 10, in_inner("a"))) == DELEGATED, covers_tree);
        let inner = Command::Delegate { dir: key(3), location: in_dir("inner") };
        assert_eq!(cluster.submit(2, inner) != Outcome::Done, covers_tree);
    }
}

#[test]
fn a_delegation_holds_by_whatever_path_its_directory_is_reached() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let elsewhere = FileLocation { ancestors: [key(ROOT), key(4)].into(), ..in_dir("a") };
    assert_eq!(cluster.submit(2, cluster.open(2, 10, elsewhere)), DELEGATED);
    let location = FileLocation {
        parent: key(4),
        ancestors: [key(ROOT)].into(),
        path: "other/dir".to_owned(),
    };
    let again = Command::Delegate { dir: key(DIR), location };
    assert_eq!(cluster.submit(2, again), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn the_rename_of_a_directory_recalls_the_delegations_beneath_it_and_admits_no_new_ones() {
    let mut cluster = TestCluster::new();
    let inner = || Command::Delegate { dir: key(3), location: in_dir("inner") };
    assert_eq!(cluster.submit(1, inner()), Outcome::Done);
    let Command::OpenFile { mut terms, file, location, .. } = cluster.open(1, DIR, dir()) else {
        unreachable!()
    };
    terms.access = AccessMask::DELETE;
    let open = Command::OpenFile { terms, file, location, directory: true };
    let Outcome::Granted(grant) = cluster.submit(1, open) else { panic!("refused") };
    let rename = Command::BeginRename {
        open: grant.open,
        to: FileLocation { path: "moved".to_owned(), ..dir() },
        replace: None,
        replace_if_exists: false,
        hidden_location: None,
        link: false,
        moves_own_opens: false,
        looked_up_at: None,
    };
    assert_eq!(cluster.submit(1, rename.clone()), DELEGATED);
    cluster.submit(1, Command::RecordFiles { files: Vec::new(), returned_directory: Some(key(3)) });
    assert_eq!(cluster.submit(2, inner()), Outcome::Refused(CommandRefusal::InUse));
    assert!(matches!(cluster.submit(1, rename), Outcome::DutyStarted { .. }));
    assert_eq!(cluster.submit(1, inner()), Outcome::Refused(CommandRefusal::InUse));
}

#[test]
fn a_record_that_collides_with_the_log_is_refused_and_keeps_the_delegation() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    let by_old_name = FileLocation { path: "old".to_owned(), ..dir() };
    assert!(matches!(cluster.submit(2, cluster.open(2, 10, by_old_name)), Outcome::Granted(_)));
    let state = Arc::new(cluster.state.file(key(10)).unwrap().clone());
    let files = vec![RecordedFile { file: key(10), state }];
    let record = Command::RecordFiles { files, returned_directory: Some(key(DIR)) };
    assert_eq!(cluster.submit(1, record), Outcome::Refused(CommandRefusal::InUse));
    assert!(cluster.state.delegation(key(DIR)).is_some());
}

#[test]
fn shared_delegations_exclude_only_exclusive_ones_and_nodes_that_join_later() {
    let mut cluster = TestCluster::new();
    for node in [1, 2] {
        assert_eq!(
            cluster.submit(node, Command::DelegateShared { dir: key(DIR), location: dir() }),
            Outcome::Done
        );
    }
    assert_eq!(cluster.submit(1, delegate()), Outcome::Refused(CommandRefusal::InUse));
    cluster.expect_grant(2, cluster.open(2, DIR, dir()));

    cluster.submit(3, join_command(3));
    cluster.log_on(3, 1, client(3));
    let open = cluster.open(3, 10, in_dir("a"));
    assert_eq!(cluster.submit(3, open.clone()), DELEGATED);
    cluster.fence_first_node();
    assert_eq!(cluster.submit(3, open.clone()), DELEGATED);
    cluster
        .submit(2, Command::RecordFiles { files: Vec::new(), returned_directory: Some(key(DIR)) });
    cluster.expect_grant(3, open);
}

fn delegate_volume() -> Command {
    let LocatedDirectory { dir, location } = dir().volume_root();
    Command::DelegateTree { dir, location }
}

#[test]
fn a_volume_absorbs_the_directories_of_its_holder_and_excludes_other_nodes() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate()), Outcome::Done);
    assert_eq!(cluster.submit(2, delegate_volume()), Outcome::Refused(CommandRefusal::InUse));
    assert_eq!(cluster.submit(1, delegate_volume()), Outcome::Done);
    assert_eq!(Vec::from_iter(cluster.state.delegations().map(|(dir, _)| dir)), [key(ROOT)]);
    assert_eq!(cluster.submit(2, cluster.open(2, 10, in_dir("a"))), DELEGATED);
    let directories = vec![key(ROOT), key(DIR)];
    assert_eq!(cluster.submit(1, Command::ReturnDelegations { directories }), Outcome::Done);
    cluster.expect_grant(2, cluster.open(2, 10, in_dir("a")));
}

#[test]
fn a_member_belongs_to_its_tree_by_any_path_until_the_tree_ends() {
    let member = LocatedDirectory { dir: key(20), location: in_dir("member") };
    let moved = LocatedDirectory {
        dir: key(20),
        location: FileLocation { path: "moved".to_owned(), ..dir() },
    };
    let ends: [fn(&mut TestCluster); 3] = [
        |cluster| {
            drop(cluster.submit(1, Command::ReturnDelegations { directories: vec![key(DIR)] }))
        },
        |cluster| drop(cluster.submit(1, delegate_volume())),
        |cluster| cluster.fence_first_node(),
    ];
    for end in ends {
        let mut cluster = TestCluster::new();
        let tree = Command::DelegateTree { dir: key(DIR), location: dir() };
        let join = Command::DelegateDirectories { directories: vec![member.clone()] };
        // The second request for the tree renews it.
        for command in [tree.clone(), join, tree] {
            assert_eq!(cluster.submit(1, command), Outcome::Done);
        }
        assert_eq!(
            decode_snapshot(&encode_snapshot(&cluster.state)).unwrap().tree_of_member(key(20)),
            Some(key(DIR))
        );
        for open in
            [cluster.open(2, 10, moved.child("a")), cluster.open(2, 20, moved.location.clone())]
        {
            assert_eq!(cluster.submit(2, open), DELEGATED);
        }
        let LocatedDirectory { dir, location } = moved.clone();
        for request in [
            Command::Delegate { dir, location: location.clone() },
            Command::DelegateShared { dir, location: location.clone() },
            Command::DelegateTree { dir, location },
        ] {
            assert_eq!(cluster.submit(2, request), Outcome::Refused(CommandRefusal::InUse));
        }
        end(&mut cluster);
        assert_eq!(cluster.state.tree_of_member(key(20)), None);
    }
}

#[test]
fn a_directory_that_another_node_holds_by_its_old_path_joins_no_tree() {
    let mut cluster = TestCluster::new();
    let location = FileLocation { path: "old".to_owned(), ..dir() };
    assert_eq!(cluster.submit(2, Command::Delegate { dir: key(20), location }), Outcome::Done);
    assert_eq!(
        cluster.submit(1, Command::DelegateTree { dir: key(DIR), location: dir() }),
        Outcome::Done
    );
    let directories = vec![LocatedDirectory { dir: key(20), location: in_dir("moved") }];
    assert_eq!(cluster.submit(1, Command::DelegateDirectories { directories }), Outcome::Done);
    assert_eq!(cluster.state.tree_of_member(key(20)), None);
}

#[test]
fn the_deletion_that_a_lost_holder_has_promised_passes_to_another_node() {
    let mut cluster = TestCluster::new();
    let mut deleting = cluster.open(1, 10, in_dir("a"));
    if let Command::OpenFile { terms, .. } = &mut deleting {
        terms.access = AccessMask::DELETE;
        terms.create_options = CreateOptions::DELETE_ON_CLOSE;
    }
    // A copy of the log stands in for the holder's delegated state.
    let mut holder = TestCluster { state: cluster.state.clone(), index: cluster.index };
    holder.expect_grant(1, deleting);
    let state = Arc::new(holder.state.file(key(10)).unwrap().to_promised_deletion().unwrap());
    let files = vec![RecordedFile { file: key(10), state }];
    let promise = Command::PromiseDeletions { files, withdrawn: Vec::new() };
    assert_eq!(
        cluster.submit(1, promise.clone()),
        Outcome::Refused(CommandRefusal::InvalidParameter)
    );

    assert_eq!(cluster.submit(1, delegate_volume()), Outcome::Done);
    assert_eq!(cluster.submit(1, promise), Outcome::Done);
    assert!(cluster.state.file(key(10)).is_none());
    cluster.fence_first_node();
    let duties = cluster.state.duties().map(|record| (record.file(), record.owner));
    assert_eq!(Vec::from_iter(duties), [(key(10), cluster.incarnation_of(2))]);
    assert_eq!(cluster.state.promised_deletion_count(), 0);
    assert_eq!(cluster.state.last_holder_loss(), cluster.index);
}

#[test]
fn a_narrowed_volume_excludes_other_nodes_only_from_its_parts() {
    let part = LocatedDirectory { dir: key(DIR), location: dir() };
    let member = LocatedDirectory { dir: key(20), location: in_dir("member") };
    let narrow =
        |directories, trees| Command::NarrowDelegation { top: key(ROOT), directories, trees };
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.submit(1, delegate_volume()), Outcome::Done);
    let command = narrow(vec![member], vec![part.clone()]);
    assert_eq!(cluster.submit(2, command.clone()), Outcome::Refused(CommandRefusal::NotFound));
    let twice = narrow(vec![part.clone()], vec![part]);
    assert_eq!(cluster.submit(1, twice), Outcome::Refused(CommandRefusal::InvalidParameter));
    assert_eq!(cluster.submit(1, command), Outcome::Done);
    assert_eq!(cluster.state.tree_of_member(key(20)), Some(key(DIR)));
    assert_eq!(cluster.submit(2, cluster.open(2, 10, in_dir("a"))), DELEGATED);
    cluster.expect_grant(2, cluster.open(2, 11, FileLocation { path: "b".to_owned(), ..dir() }));
}
