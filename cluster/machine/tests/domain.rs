//! Membership in a domain, and sessions of domain users: since version 6, kept in snapshots, and bounded.

mod common;

use holdfast_machine::command::{Command, DomainSettings, Keytab, NtlmRule};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_machine::version::{DOMAIN, NEWEST};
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
        assert_eq!(cluster.apply(Command::ActivateVersion { version }), Outcome::Done);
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
    }
}

fn set(settings: DomainSettings) -> Command {
    Command::SetDomain { settings: Some(settings) }
}

#[test]
fn a_domain_waits_for_its_version() {
    let mut cluster = TestCluster::new(DOMAIN - 1);
    assert_eq!(cluster.apply(set(settings())), Outcome::Refused(CommandRefusal::OldVersion));
    assert_eq!(cluster.log_on(1, r"EXAMPLE\jane"), Outcome::Refused(CommandRefusal::OldVersion));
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
    assert_eq!(cluster.apply(Command::SetDomain { settings: None }), Outcome::Done);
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
