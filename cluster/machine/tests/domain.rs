//! Membership in a domain, and sessions of domain users: since version 8, kept in snapshots, and bounded.

mod common;

use holdfast_machine::command::{
    ClusterCommand, Command, DomainInfo, DomainSettings, Keytab, MachineAccount,
    MachineAccountUpdate, MachinePassword, NtlmRule,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::{Guid, NodeId, SessionId, Sid};

use common::{apply_as, bootstrap, incarnation_of, join_command, through_snapshot};

const NODE: NodeId = NodeId(1);

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A new cluster with one node, on which this version is active.
    fn new(version: u32) -> TestCluster {
        let mut cluster = TestCluster::default();
        assert_eq!(cluster.apply(bootstrap()), Outcome::Done);
        assert!(matches!(cluster.apply(join_command(NODE.0)), Outcome::Joined { .. }));
        assert_eq!(
            cluster.apply(Command::Cluster(ClusterCommand::ActivateVersion { version })),
            Outcome::Done
        );
        cluster
    }

    /// Applies a command after encoding and decoding it.
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        apply_as(&mut self.state, self.index, NODE.0, command)
    }

    fn log_on(&mut self, number: u32, name: &str) -> Outcome {
        let prefix = self.state.node(NODE).unwrap().session_prefix;
        self.apply(Command::LogOn {
            incarnation: incarnation_of(&self.state, NODE.0),
            session: SessionId::new(prefix, number),
            user: name.to_owned(),
            client_guid: Guid([3; 16]),
            dialect: 0x311,
            path: None,
            domain_sid: Some(sid(number)),
        })
    }
}

fn sid(number: u32) -> Sid {
    Sid::new(5, &[21, 1, 2, 3, number])
}

fn settings() -> DomainSettings {
    DomainSettings {
        realm: "EXAMPLE.ORG".to_owned(),
        keytab: Keytab(vec![5, 2, 7, 7]),
        maps_names: true,
        ntlm: NtlmRule::Nobody,
        administrators: vec![sid(1200)],
        short_name: "EXAMPLE".to_owned(),
        ..DomainSettings::default()
    }
}

fn set(settings: DomainSettings) -> Command {
    Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) })
}

#[test]
fn domain_users_log_on_while_the_cluster_is_a_member() {
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.log_on(1, r"EXAMPLE\jane"), Outcome::Refused(CommandRefusal::NotFound));
    assert_eq!(cluster.apply(set(settings())), Outcome::Done);
    assert_eq!(cluster.log_on(1, r"EXAMPLE\jane"), Outcome::Done);
    assert_eq!(cluster.log_on(2, ""), Outcome::Refused(CommandRefusal::InvalidParameter));
    let restored = through_snapshot(&cluster.state);
    assert_eq!(restored, cluster.state);
    assert_eq!(restored.domain(), Some(&settings()));
    assert_eq!(restored.domain_user(&sid(1)), Some(r"EXAMPLE\jane"));
    assert_eq!(restored.sessions().next().unwrap().1.domain_sid, Some(sid(1)));
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: None })),
        Outcome::Done
    );
    assert_eq!(cluster.log_on(3, r"EXAMPLE\joe"), Outcome::Refused(CommandRefusal::NotFound));
}

#[test]
fn keys_are_never_printed() {
    let printed = format!("{:?}", set(settings()));
    assert!(printed.contains("Keytab(4 bytes)") && !printed.contains("7, 7"), "{printed}");
}

#[test]
fn the_keytab_is_bounded() {
    let mut cluster = TestCluster::new(NEWEST);
    let keytab = Keytab(vec![0; limits::KEYTAB_BYTES + 1]);
    let large = set(DomainSettings { keytab, ..settings() });
    assert_eq!(cluster.apply(large), Outcome::Refused(CommandRefusal::InvalidParameter));
}

fn update(update: MachineAccountUpdate) -> Command {
    Command::Cluster(ClusterCommand::UpdateMachineAccount { update })
}

fn begin(previous: Keytab, next: u8) -> Command {
    let password = MachinePassword(vec![77, 77]);
    update(MachineAccountUpdate::BeginChange { previous, keytab: Keytab(vec![next]), password })
}

fn finish(previous: u8, next: u8) -> Command {
    let previous = Keytab(vec![previous]);
    update(MachineAccountUpdate::FinishChange { previous, keytab: Keytab(vec![next]) })
}

#[test]
fn password_changes_spare_an_account_of_winbind() {
    let settings = DomainSettings { ntlm: NtlmRule::AllUsers, ..settings() };
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.apply(set(settings.clone())), Outcome::Done);
    for command in [
        update(MachineAccountUpdate::RequestChange),
        begin(settings.keytab.clone(), 1),
        set(DomainSettings { password_days: 30, ..settings }),
    ] {
        assert!(matches!(cluster.apply(command), Outcome::Refused(_)));
    }
}

#[test]
fn commands_that_were_derived_from_an_outdated_keytab_are_refused() {
    let mut cluster = TestCluster::new(NEWEST);
    let outdated = Outcome::Refused(CommandRefusal::InUse);
    cluster.apply(set(settings()));
    assert_eq!(cluster.apply(begin(settings().keytab, 1)), Outcome::Done);
    assert_eq!(through_snapshot(&cluster.state), cluster.state);
    assert!(!format!("{:?}", cluster.state.machine_account()).contains("77"));
    assert_eq!(cluster.apply(begin(Keytab(vec![1]), 9)), Outcome::Refused(CommandRefusal::Exists));
    assert_eq!(cluster.apply(set(settings())), outdated);
    assert_eq!(cluster.apply(finish(9, 9)), outdated);
    let other_rules =
        DomainSettings { maps_names: false, ..cluster.state.domain().unwrap().clone() };
    assert_eq!(cluster.apply(set(other_rules)), Outcome::Done);
    assert_eq!(cluster.apply(finish(1, 2)), Outcome::Done);
    assert_eq!(cluster.apply(begin(settings().keytab, 9)), outdated);
    assert_eq!(cluster.state.domain().unwrap().keytab, Keytab(vec![2]));
}

#[test]
fn a_handover_ends_a_password_change_and_another_realm_has_another_identity() {
    let mut cluster = TestCluster::new(NEWEST);
    let sid = sid(0).parent().unwrap();
    let info = DomainInfo { dns_name: "example.org".to_owned(), sid, ..DomainInfo::default() };
    let record = update(MachineAccountUpdate::RecordDomain { info: info.clone() });
    let handover = set(DomainSettings { key_generation: 1, ..settings() });
    for command in [set(settings()), record.clone(), begin(settings().keytab, 1), handover] {
        assert_eq!(cluster.apply(command), Outcome::Done);
    }
    let expected = MachineAccount { domain: Some(info), ..MachineAccount::default() };
    assert_eq!(through_snapshot(&cluster.state).machine_account(), Some(&expected));
    cluster.apply(set(DomainSettings { realm: "OTHER.ORG".to_owned(), ..settings() }));
    assert_eq!(cluster.apply(record), Outcome::Refused(CommandRefusal::NotFound));
    assert_eq!(cluster.state.domain_info(), None);
}
