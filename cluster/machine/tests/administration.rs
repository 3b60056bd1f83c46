//! Share policies wait for their version. A transaction of settings takes effect whole or not at all.

mod common;

use common::replica::TestReplica;
use holdfast_machine::command::{ClusterCommand, Command, SharePolicy, ShareSettings};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::FIRST_RID;
use holdfast_machine::version::NEWEST;

fn add_group(name: &str) -> ClusterCommand {
    ClusterCommand::PutGroup { name: name.to_owned() }
}

fn half(transaction: u64, part: u32, command: ClusterCommand) -> Command {
    Command::Cluster(ClusterCommand::ChangeSettings {
        transaction,
        part,
        parts: 2,
        commands: vec![command],
        next_rid: FIRST_RID,
    })
}

fn with_first_half() -> TestReplica {
    let mut replica = TestReplica::at_version(NEWEST);
    assert_eq!(replica.apply(half(1, 0, add_group("first"))), Outcome::Done);
    replica
}

#[test]
fn only_the_last_part_changes_settings() {
    let mut replica = with_first_half();
    assert_eq!(replica.state.groups().count(), 0);
    assert_eq!(replica.apply(half(1, 1, add_group("second"))), Outcome::Done);
    assert_eq!(replica.state.groups().count(), 2);
}

#[test]
fn a_refusal_or_a_concurrent_change_aborts_all_parts() {
    for (concurrent, last, refusal) in [
        (Command::Tick, add_group("first"), CommandRefusal::Exists),
        (Command::Tick, ClusterCommand::SpreadAddresses, CommandRefusal::InvalidParameter),
        (add_group("takes the identifier").into(), add_group("second"), CommandRefusal::Exists),
        (half(2, 0, add_group("other")), add_group("second"), CommandRefusal::NotFound),
    ] {
        let mut replica = with_first_half();
        replica.apply(concurrent);
        let next_rid = replica.state.next_rid();
        assert_eq!(replica.apply(half(1, 1, last)), Outcome::Refused(refusal));
        assert_eq!(
            (replica.state.group_by_name("first"), replica.state.next_rid()),
            (None, next_rid)
        );
    }
}

#[test]
fn a_policy_is_stored() {
    let policy = SharePolicy {
        denied_networks: vec!["2001:db8::/32".parse().unwrap()],
        recycle_days: Some(7),
        ..SharePolicy::default()
    };
    let settings = ShareSettings { name: "plans".to_owned(), policy, ..ShareSettings::default() };
    let put =
        Command::Cluster(ClusterCommand::PutShare { settings: settings.clone(), replace: false });

    let mut replica = TestReplica::at_version(NEWEST);
    assert_eq!(replica.apply(put), Outcome::Done);
    assert_eq!(replica.state.share_by_name("plans").unwrap().settings, settings);
}
