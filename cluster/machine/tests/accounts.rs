//! Groups, imported users and access lists of shares: refused before their version is active, and kept in snapshots.

mod common;

use holdfast_machine::command::{
    ClusterCommand, Command, KerberosKeys, ShareEntry, ShareSettings, UserSettings,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::{AccessMask, Sid, VolumeId};

use common::{apply_as, bootstrap, join_command, through_snapshot};

const DONE: Outcome = Outcome::Done;

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A cluster with one node, in which `version` is active.
    fn new(version: u32) -> TestCluster {
        let mut cluster = TestCluster::default();
        cluster.apply(bootstrap());
        assert!(matches!(cluster.apply(join_command(1)), Outcome::Joined { .. }));
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::ActivateVersion { version })),
            DONE
        );
        let settings = ShareSettings {
            name: "plans".to_owned(),
            volume: VolumeId(1),
            ..ShareSettings::default()
        };
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false })),
            DONE
        );
        cluster
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, 1, command);
        self.state = through_snapshot(&self.state);
        outcome
    }

    fn change(&mut self, entries: &[ShareEntry], removed: &[Sid], allow_everyone: bool) -> Outcome {
        let share = "Plans".to_owned();
        let entries = entries.to_vec();
        let removed = removed.to_vec();
        self.apply(Command::Cluster(ClusterCommand::ChangeShareAccess {
            share,
            entries,
            removed,
            allow_everyone,
        }))
    }

    fn access(&self) -> &[ShareEntry] {
        &self.state.share_by_name("plans").unwrap().access
    }

    fn import(&mut self, names: &[&str], hash: u8, replace: bool) -> Outcome {
        let users = names.iter().map(|name| user(name, hash)).collect();
        self.apply(Command::Cluster(ClusterCommand::ImportUsers { users, replace }))
    }

    fn members(&mut self, added: &[&str], removed: &[&str]) -> Outcome {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let added = names(added);
        let removed = names(removed);
        self.apply(Command::Cluster(ClusterCommand::ChangeMembers {
            group: "STAFF".to_owned(),
            added,
            removed,
        }))
    }

    fn groups_of(&self, user: &str) -> usize {
        self.state.user_by_name(user).unwrap().member_of.len()
    }
}

fn user(name: &str, hash: u8) -> UserSettings {
    UserSettings { name: name.to_owned(), nt_hash: [hash; 16], ..UserSettings::default() }
}

fn entry(rid: u32, denied: bool) -> ShareEntry {
    let sid = Sid::new(5, &[21, 1, 2, 3, rid]);
    ShareEntry { sid, access: AccessMask::FILE_ALL, denied }
}

#[test]
fn a_share_opens_to_everybody_only_on_request() {
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.change(&[entry(1, true)], &[], false), DONE);
    let everyone = ShareEntry { sid: Sid::everyone(), access: AccessMask::FILE_ALL, denied: false };
    assert_eq!(cluster.access(), [entry(1, true), everyone.clone()]);
    assert_eq!(cluster.change(&[entry(2, false), entry(3, true)], &[], false), DONE);
    let all = [entry(1, true), entry(3, true), everyone.clone(), entry(2, false)];
    assert_eq!(cluster.access(), all);
    assert_eq!(cluster.state.access_changed_index(), cluster.index);

    // The settings of a share do not concern its access list.
    let settings = cluster.state.share_by_name("plans").unwrap().settings.clone();
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true })),
        DONE
    );
    assert_eq!(cluster.access(), all);

    let others: Vec<Sid> = all[..3].iter().map(|entry| entry.sid.clone()).collect();
    assert_eq!(cluster.change(&[], &others, false), DONE);
    let last = entry(2, false).sid;
    let refused = Outcome::Refused(CommandRefusal::InvalidParameter);
    assert_eq!(cluster.change(&[], &[last], false), refused);
    assert_eq!(cluster.access(), [entry(2, false)]);
    assert_eq!(cluster.change(&[], &[], true), DONE);
    assert_eq!(cluster.access(), []);
    let many: Vec<_> = (0..=limits::SHARE_ENTRIES as u32).map(|rid| entry(rid, false)).collect();
    assert_eq!(cluster.change(&many, &[], false), refused);
}

#[test]
fn kerberos_keys_end_with_their_password() {
    let jane = |bytes| {
        let kerberos_keys = KerberosKeys(vec![5; bytes]);
        let settings = UserSettings { kerberos_keys, ..user("jane", 1) };
        Command::Cluster(ClusterCommand::PutUser { settings, replace: false })
    };
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.apply(jane(63)), Outcome::Refused(CommandRefusal::InvalidParameter));
    assert_eq!(cluster.apply(jane(64)), DONE);
    let keys = |cluster: &TestCluster| {
        cluster.state.user_by_name("jane").unwrap().settings.kerberos_keys.0.len()
    };
    assert_eq!(keys(&cluster), 64);
    assert_eq!(cluster.import(&["jane"], 2, true), DONE);
    assert_eq!(keys(&cluster), 0, "they belong to the old password");
}

#[test]
fn users_are_imported_all_or_none() {
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.import(&["jane", "joe"], 1, false), DONE);
    let exists = Outcome::Refused(CommandRefusal::Exists);
    assert_eq!(cluster.import(&["ann", "JOE"], 2, false), exists);
    assert!(cluster.state.user_by_name("ann").is_none());
    assert_eq!(cluster.import(&["ann", "JOE"], 2, true), DONE);
    let joe = cluster.state.user_by_name("joe").unwrap();
    assert_eq!((&*joe.settings.name, joe.settings.nt_hash), ("joe", [2; 16]));
    let refused = Outcome::Refused(CommandRefusal::InvalidParameter);
    assert_eq!(cluster.import(&["bob", "Bob"], 2, true), refused);
}

#[test]
fn groups_lose_members_that_are_removed() {
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.import(&["jane", "joe"], 1, false), DONE);
    let staff = || Command::Cluster(ClusterCommand::PutGroup { name: "Staff".to_owned() });
    assert_eq!(cluster.apply(staff()), DONE);
    let exists = Outcome::Refused(CommandRefusal::Exists);
    assert_eq!(cluster.apply(staff()), exists);
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::PutGroup { name: "jane".to_owned() })),
        exists
    );
    let settings = user("staff", 1);
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false })),
        exists
    );

    assert_eq!(cluster.members(&["jane", "JOE"], &[]), DONE);
    assert_eq!(cluster.members(&["jane"], &["joe"]), DONE);
    assert_eq!(
        cluster.members(&["joe", "nobody"], &[]),
        Outcome::Refused(CommandRefusal::NotFound)
    );
    assert_eq!((cluster.groups_of("jane"), cluster.groups_of("joe")), (1, 0));
    // A new password does not concern the groups.
    let settings = user("jane", 2);
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: true })),
        DONE
    );
    assert_eq!(cluster.groups_of("jane"), 1);
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::RemoveGroup { name: "staff".to_owned() })),
        DONE
    );
    assert_eq!(cluster.groups_of("jane"), 0);
}

/// Members of an imported group hold its SID from the old cluster, which access control lists name.
#[test]
fn imported_groups_keep_their_sids() {
    let mut cluster = TestCluster::new(NEWEST);
    let sid = |last| Sid::new(5, &[21, 9, 9, 9, last]);
    let import = |name: &str, sid: Sid| {
        Command::Cluster(ClusterCommand::ImportGroup { name: name.to_owned(), sid })
    };
    assert_eq!(cluster.apply(import("Staff", sid(1001))), DONE);
    assert_eq!(cluster.apply(import("staff", sid(1002))), DONE);
    let group = cluster.state.group_by_name("STAFF").unwrap();
    assert_eq!((&*group.name, &group.sid), ("Staff", &Some(sid(1002))));
    let taken = Outcome::Refused(CommandRefusal::InvalidParameter);
    assert_eq!(cluster.apply(import("other", sid(1002))), taken);
}

#[test]
fn a_limited_share_is_imported_in_one_step() {
    let mut cluster = TestCluster::new(NEWEST);
    let entry = |access, denied| ShareEntry { sid: Sid::new(5, &[21, 1, 2, 3, 4]), access, denied };
    let read = AccessMask::READ_DATA;
    let all = AccessMask::FILE_ALL;
    let import = |entries: Vec<ShareEntry>, replace| {
        let settings = ShareSettings { name: "drafts".to_owned(), ..ShareSettings::default() };
        Command::Cluster(ClusterCommand::ImportShare { settings, entries, audit: 5, replace })
    };
    let entries = vec![entry(all, false), entry(read, true)];
    assert_eq!(cluster.apply(import(entries, false)), DONE);
    let share = cluster.state.share_by_name("drafts").unwrap();
    assert_eq!((&share.access[..], share.audit), (&[entry(read, true), entry(all, false)][..], 5));
    let refused = cluster.apply(import(Vec::new(), false));
    assert_eq!(refused, Outcome::Refused(CommandRefusal::Exists));
    assert_eq!(cluster.state.share_by_name("drafts").unwrap().access.len(), 2);
    let too_many = vec![entry(read, false); 1000];
    let refused = cluster.apply(import(too_many, true));
    assert_eq!(refused, Outcome::Refused(CommandRefusal::InvalidParameter));
}
