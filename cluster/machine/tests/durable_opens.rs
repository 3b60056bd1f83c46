//! Durable opens whose client is disconnected, or replays their CREATE.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, lease_request, read_terms};

/// A durable open that shares nothing, always with the same lease key.
fn exclusive_open(session: SessionId) -> Command {
    let lease = lease_request(Guid([7; 16]), LeaseState::RH);
    let terms = OpenTerms {
        share_access: ShareAccess::NONE,
        durability: OpenDurability::Durable { timeout_millis: 0 },
        lease: Some(lease),
        ..read_terms(session, client(1))
    };
    Command::OpenFile { terms, file: key(10), location: in_dir("a"), directory: false }
}

#[test]
fn an_open_keeps_its_share_mode_against_its_own_lease() {
    for (version, is_kept) in [(8, false), (22, true)] {
        let mut cluster = TestCluster::in_version(version);
        let session = cluster.session(1);
        let open = cluster.expect_grant(1, exclusive_open(session)).open;
        cluster
            .submit(1, Command::EndSession { session, reason: SessionEndReason::ConnectionLost });
        let session = cluster.log_on(2, 2, client(1));
        let outcome = cluster.submit(2, exclusive_open(session));
        assert_eq!(outcome == Outcome::Refused(CommandRefusal::SharingViolation), is_kept);
        assert_eq!(cluster.state.open(open.open).is_some(), is_kept);
    }
}

#[test]
fn a_replay_finds_an_open_that_has_not_got_its_lease() {
    for (version, is_found) in [(8, false), (22, true)] {
        let mut cluster = TestCluster::in_version(version);
        let terms = OpenTerms {
            access: AccessMask::DELETE,
            lease: Some(lease_request(Guid([7; 16]), LeaseState::RH)),
            ..read_terms(cluster.session(1), client(1))
        };
        let first = Command::OpenFile {
            terms: terms.clone(),
            file: key(10),
            location: in_dir("a"),
            directory: false,
        };
        let open = cluster.expect_grant(1, first).open;
        cluster.submit(1, Command::SetDeletePending { open, pending: true, empty_at: None });
        let other_file = |replay| Command::OpenFile {
            terms: OpenTerms { create_guid: Some(Guid([9; 16])), replay, ..terms.clone() },
            file: key(11),
            location: in_dir("b"),
            directory: false,
        };
        let grant = cluster.expect_grant(1, other_file(false));
        assert_eq!(grant.lease, None);
        let outcome = cluster.submit(1, other_file(true));
        assert_eq!(
            matches!(outcome, Outcome::Granted(again) if again.open == grant.open),
            is_found
        );
    }
}

#[test]
fn a_rename_respects_the_delete_on_close_of_an_open_that_it_closes() {
    for (version, is_refused) in [(8, false), (22, true)] {
        let mut cluster = TestCluster::in_version(version);
        let open_with = |terms| Command::OpenFile {
            terms: OpenTerms {
                access: AccessMask::DELETE,
                share_access: ShareAccess::DELETE,
                ..terms
            },
            file: key(10),
            location: in_dir("a"),
            directory: false,
        };
        let open =
            cluster.expect_grant(2, open_with(read_terms(cluster.session(2), client(2)))).open;
        let session = cluster.session(1);
        let deleting = OpenTerms {
            create_options: CreateOptions::DELETE_ON_CLOSE,
            durability: OpenDurability::Durable { timeout_millis: 0 },
            lease: Some(lease_request(Guid([7; 16]), LeaseState::RH)),
            ..read_terms(session, client(1))
        };
        cluster.expect_grant(1, open_with(deleting));
        cluster
            .submit(1, Command::EndSession { session, reason: SessionEndReason::ConnectionLost });
        let rename = Command::BeginRename {
            open,
            to: in_dir("b"),
            replace: None,
            replace_if_exists: false,
            hidden_location: None,
            link: false,
            moves_own_opens: false,
            looked_up_at: Some(cluster.state.name_version()),
        };
        let outcome = cluster.submit(2, rename);
        assert_eq!(outcome == Outcome::Refused(CommandRefusal::DeletePending), is_refused);
        assert!(cluster.state.delete_pending(key(10)));
    }
}

#[test]
fn a_reconnect_may_have_another_lease_version_or_the_flag_for_persistence() {
    let refusals = [
        (true, 2, CommandRefusal::InvalidParameter),
        (false, 1, CommandRefusal::ObjectNameNotFound),
    ];
    for (persistent, lease_version, old_refusal) in refusals {
        for (version, is_refused) in [(24, true), (25, false)] {
            let mut cluster = TestCluster::in_version(version);
            let session = cluster.session(1);
            let open = cluster.expect_grant(1, exclusive_open(session)).open;
            cluster.submit(
                1,
                Command::EndSession { session, reason: SessionEndReason::ConnectionLost },
            );
            let lease = lease_request(Guid([7; 16]), LeaseState::RH);
            let reconnect = Command::ReconnectOpen {
                open: open.open,
                session: cluster.log_on(2, 2, client(1)),
                client_guid: client(1),
                owner: Sid::new(5, &[18]),
                share: ShareId(1),
                create_guid: Some(Guid::ZERO),
                persistent,
                lease: Some(LeaseRequest { version: lease_version, ..lease }),
                path: in_dir("a").path,
                channel_sequence: 0,
            };
            match cluster.submit(2, reconnect) {
                Outcome::Granted(_) => assert!(!is_refused),
                outcome => {
                    assert!(is_refused && outcome == Outcome::Refused(old_refusal), "{outcome:?}")
                }
            }
        }
    }
}
