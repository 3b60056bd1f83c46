//! Share policies wait for their version. A transaction of settings takes effect whole or not at all.

mod common;

use common::replica::TestReplica;
use holdfast_machine::command::{
    ClusterCommand, Command, ConsoleToken, ShareEntry, SharePolicy, ShareSettings,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::FIRST_RID;
use holdfast_machine::version::{NEWEST, RELEASE_0_5};
use holdfast_proto::types::{AccessMask, Sid};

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

/// A replica with the share "plans", and the settings of that share.
fn with_share(version: u32) -> (TestReplica, ShareSettings) {
    let mut replica = TestReplica::at_version(version);
    let settings = ShareSettings { name: "plans".to_owned(), ..ShareSettings::default() };
    let add = ClusterCommand::PutShare { settings: settings.clone(), replace: false };
    assert_eq!(replica.apply(add.into()), Outcome::Done);
    (replica, settings)
}

fn if_unchanged(read: &ShareSettings, command: ClusterCommand) -> Command {
    let settings = read.clone();
    ClusterCommand::IfShareUnchanged { settings, entries: Vec::new(), command: Box::new(command) }
        .into()
}

fn change(settings: ShareSettings) -> ClusterCommand {
    ClusterCommand::PutShare { settings, replace: true }
}

fn allow(sid: Sid) -> ClusterCommand {
    ClusterCommand::ChangeShareAccess {
        share: "PLANS".to_owned(),
        entries: vec![ShareEntry { sid, access: AccessMask::FILE_ALL, denied: false }],
        removed: Vec::new(),
        allow_everyone: false,
    }
}

#[test]
fn the_second_of_two_changes_from_the_same_reading_is_refused() {
    let (mut replica, read) = with_share(NEWEST);
    let encrypted = ShareSettings { encrypt: true, ..read.clone() };
    let read_only = ShareSettings { read_only: true, ..read.clone() };
    let refused = Outcome::Refused(CommandRefusal::ChangedMeanwhile);
    assert_eq!(replica.apply(if_unchanged(&read, change(encrypted.clone()))), Outcome::Done);
    assert_eq!(replica.apply(if_unchanged(&read, change(read_only))), refused);
    // Settings and rights do not overwrite each other.
    assert_eq!(replica.apply(if_unchanged(&read, allow(Sid::administrators()))), Outcome::Done);
    assert_eq!(replica.apply(if_unchanged(&read, allow(Sid::everyone()))), refused);
    let import = ClusterCommand::ImportShare {
        settings: encrypted.clone(),
        entries: Vec::new(),
        audit: 0,
        replace: true,
    };
    assert_eq!(replica.apply(if_unchanged(&encrypted, import)), refused);
    let share = replica.state.share_by_name("plans").unwrap();
    assert_eq!((&share.settings, share.access.len()), (&encrypted, 1));
}

#[test]
fn a_late_change_does_not_bring_a_removed_share_back() {
    let (mut replica, read) = with_share(NEWEST);
    replica.apply(ClusterCommand::RemoveShare { name: read.name.clone() }.into());
    let outcome = replica.apply(if_unchanged(&read, change(read.clone())));
    assert_eq!(outcome, Outcome::Refused(CommandRefusal::NotFound));
}

#[test]
fn a_condition_covers_only_changes_of_its_own_share() {
    let (mut replica, read) = with_share(NEWEST);
    let other = ShareSettings { name: "other".to_owned(), ..read.clone() };
    for command in [change(other), add_group("staff")] {
        let outcome = replica.apply(if_unchanged(&read, command));
        assert_eq!(outcome, Outcome::Refused(CommandRefusal::InvalidParameter));
    }
}

#[test]
fn conditions_and_administering_tokens_wait_for_their_version() {
    let add_token = |name: &str, read_only, administers| {
        let token = ConsoleToken { name: name.to_owned(), digest: [1; 16], read_only, administers };
        Command::from(ClusterCommand::AddConsoleToken { token })
    };
    let too_old = Outcome::Refused(CommandRefusal::OldVersion);
    let (mut old, read) = with_share(RELEASE_0_5);
    assert_eq!(old.apply(if_unchanged(&read, change(read.clone()))), too_old);
    assert_eq!(old.apply(add_token("a", false, true)), too_old);
    assert_eq!(old.apply(add_token("a", false, false)), Outcome::Done);

    let mut new = TestReplica::at_version(NEWEST);
    let contradiction = new.apply(add_token("a", true, true));
    assert_eq!(contradiction, Outcome::Refused(CommandRefusal::InvalidParameter));
    assert_eq!(new.apply(add_token("a", false, true)), Outcome::Done);
}
