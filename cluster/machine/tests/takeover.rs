//! The end of a node in steps, and the takeover of a client's opens by one entry.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, OpenGrant, Outcome};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{join_command, key, read_terms};

fn open_persistently(cluster: &mut TestCluster, session: SessionId, file: u8) -> OpenGrant {
    let client_guid = cluster.state.session(session).unwrap().client_guid;
    let terms = OpenTerms {
        durability: OpenDurability::Persistent { timeout_millis: 60_000 },
        create_guid: Some(Guid([file; 16])),
        continuously_available: true,
        share_access: ShareAccess::NONE,
        ..read_terms(session, client_guid)
    };
    cluster.expect_grant(
        1,
        Command::OpenFile {
            terms,
            file: key(file.into()),
            location: in_dir(&file.to_string()),
            directory: false,
        },
    )
}

fn reconnect(grant: &OpenGrant, session: SessionId) -> Command {
    Command::ReconnectOpen {
        open: grant.open.open,
        session,
        client_guid: client(1),
        owner: read_terms(session, client(1)).owner,
        share: grant.share,
        create_guid: grant.create_guid,
        persistent: true,
        lease: None,
        path: grant.location.path.clone(),
        channel_sequence: 1,
    }
}

#[test]
fn a_node_with_many_opens_ends_session_by_session() {
    for (version, remaining) in [(8, [0, 0, 0, 0]), (22, [6, 4, 2, 0])] {
        let mut cluster = TestCluster::in_version(version);
        let lost = cluster.incarnation_of(1);
        let sessions = [1, 2, 3].map(|number| cluster.log_on(1, number, client(1)));
        for file in 10..16 {
            open_persistently(&mut cluster, sessions[usize::from(file) % 3], file);
        }
        cluster.fence_first_node();
        assert!(cluster.state.has_ended(lost));
        for (session, opens) in [Some(sessions[2]), None, None, None].into_iter().zip(remaining) {
            assert_eq!(cluster.state.node_open_count(lost), opens);
            cluster.submit(2, Command::EndLostSessions { session });
            assert!(cluster.state.session(sessions[2]).is_none());
        }
        assert!(!cluster.state.has_lost_sessions());
        assert_eq!(cluster.state.opens().filter(|(_, open)| open.is_disconnected()).count(), 6);
    }
}

#[test]
fn a_request_that_waits_for_a_break_does_not_meet_the_opens_of_a_lost_node() {
    let mut cluster = TestCluster::in_version(22);
    let open_with_lease = |cluster: &TestCluster, node, file: u8| {
        let state = LeaseState::RWH;
        let lease =
            LeaseRequest { key: Guid([file; 16]), state, parent_key: None, epoch: 0, version: 2 };
        let terms =
            OpenTerms { lease: Some(lease), ..read_terms(cluster.session(node), client(node)) };
        let location = in_dir(&file.to_string());
        Command::OpenFile { terms, file: key(file.into()), location, directory: false }
    };
    for file in 10..13 {
        cluster.expect_grant(1, open_with_lease(&cluster, 1, file));
    }
    let wait = cluster.expect_wait(2, open_with_lease(&cluster, 2, 10));
    cluster.fence_first_node();
    cluster.submit(2, Command::EndLostSessions { session: None });
    let Some(Outcome::Granted(grant)) = cluster.state.outcome_of(wait) else { panic!("no grant") };
    assert_eq!(grant.lease.map(|lease| lease.state), Some(LeaseState::RWH));
}

#[test]
fn a_restart_renews_the_timeouts_of_disconnected_opens_without_touching_them() {
    for (version, is_untouched) in [(8, false), (22, true)] {
        let mut cluster = TestCluster::in_version(version);
        let old_session = cluster.session(1);
        let grant = open_persistently(&mut cluster, old_session, 10);
        let binding = |cluster: &TestCluster| Some(cluster.state.open(grant.open.open)?.binding);
        cluster.fence_first_node();
        cluster.advance_seconds(59);
        let before = binding(&cluster);
        cluster.submit(2, join_command(2));
        assert_eq!(binding(&cluster) == before, is_untouched);

        let session = cluster.log_on(2, 1, client(1));
        let candidates = cluster.state.takeover_candidates(&reconnect(&grant, session));
        assert_eq!(candidates.len(), 1);
        cluster.advance_seconds(59);
        assert!(binding(&cluster).is_some());
        cluster.advance_seconds(1);
        assert_eq!(binding(&cluster), None);
    }
}

#[test]
fn the_session_of_a_live_node_is_not_ended_as_lost() {
    let mut cluster = TestCluster::new();
    cluster.submit(2, Command::EndLostSessions { session: Some(cluster.session(1)) });
    assert!(cluster.state.session(cluster.session(1)).is_some());
}

#[test]
fn contenders_wait_until_the_node_reports_what_was_reclaimed() {
    let mut cluster = TestCluster::new();
    let old_session = cluster.session(1);
    let grants = [10, 11].map(|file| open_persistently(&mut cluster, old_session, file));
    cluster.fence_first_node();
    let disconnected = cluster.state.open(grants[1].open.open).unwrap().binding;
    let session = cluster.log_on(2, 2, client(1));
    let opens = cluster.state.takeover_candidates(&reconnect(&grants[0], session));
    cluster.submit(2, Command::BeginTakeover { session: cluster.session(2), opens: opens.clone() });
    assert_eq!(cluster.state.takeovers().count(), 0, "that is the session of another client");
    cluster.submit(2, Command::BeginTakeover { session, opens });

    let forged = OpenGrant { create_guid: Some(Guid::ZERO), ..grants[0].clone() };
    assert_eq!(cluster.state.provisional_grant(&reconnect(&forged, session)), None);
    assert_eq!(cluster.state.provisional_grant(&reconnect(&grants[0], cluster.session(2))), None);
    let [first, second] = grants
        .each_ref()
        .map(|grant| cluster.state.provisional_grant(&reconnect(grant, session)).unwrap().open);
    let waits = grants
        .map(|grant| cluster.expect_wait(2, cluster.open(2, grant.file.file, grant.location)));

    cluster.submit(2, Command::EndTakeover { reclaimed: vec![first], unclaimed: vec![second] });
    let outcomes = waits.map(|wait| cluster.state.outcome_of(wait).unwrap().clone());
    assert_eq!(
        outcomes,
        [CommandRefusal::SharingViolation, CommandRefusal::FileNotAvailable].map(Outcome::Refused)
    );
    assert_eq!(cluster.state.open(second.open).unwrap().binding, disconnected);
}
