//! Password changes against a fake controller, with a fault at each of its calls.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use holdfast_auth::keytab::{OldKeyPolicy, PasswordKey};
use holdfast_auth::test_keytabs::{TestKey, key, keytab};
use holdfast_auth::{DomainController, DomainServiceError, MachinePrincipal};
use holdfast_cluster::command::{ClusterCommand, Command, Keytab, MachinePassword};
use holdfast_cluster::outcome::Outcome;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

use super::*;
use crate::ports::{Clock, Cluster};
use crate::testing::{DeterministicRandom, ManualClock, SingleNodeCluster, advance_clocks};

/// Calls of the controller in a change without faults.
const CALLS: usize = 5;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    LostRequest,
    LostReply,
    CrashBefore,
    CrashAfter,
    /// The node's next commands are not committed.
    NoLeader,
    /// The node's next commands are committed after it has given up.
    LateCommit,
}

#[derive(Default)]
struct DomainState {
    key: Vec<u8>,
    version: u32,
    salt: u8,
    next_salt: u8,
    calls: usize,
    faults: BTreeMap<usize, Fault>,
    received_passwords: BTreeSet<Vec<u8>>,
    days_passed: u32,
}

/// The controller and the cluster.
#[derive(Clone)]
struct TestDomain {
    state: Arc<Mutex<DomainState>>,
    cluster: Arc<SingleNodeCluster>,
    node: Arc<Node>,
    crash: Arc<Notify>,
}

fn derive(password: &MachinePassword, salt: u8) -> Vec<u8> {
    Sha256::digest([&password.0[..], &[salt]].concat()).to_vec()
}

fn account_keytab(secret: u8) -> Vec<u8> {
    keytab(&[TestKey { principal: "FILES$", ..key(1, secret) }, key(1, secret)])
}

impl TestDomain {
    fn new(password_days: u32) -> TestDomain {
        let cluster = Arc::new(SingleNodeCluster::new());
        let keytab = Keytab(account_keytab(1));
        let settings = DomainSettings { keytab, password_days, ..DomainSettings::default() };
        cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) }));
        let state = DomainState { key: vec![1; 32], version: 1, ..DomainState::default() };
        let state = Arc::new(Mutex::new(state));
        let clock = Arc::new(Calendar(state.clone()));
        let random = Arc::new(DeterministicRandom::default());
        let node = Arc::new(Node::new(cluster.clone(), BTreeMap::new(), clock, random, 1));
        TestDomain { state, cluster, node, crash: Arc::default() }
    }

    fn keeper(&self) -> MachinePasswordKeeper {
        let keeper = MachinePasswordKeeper::new(self.node.clone(), Arc::new(self.clone()));
        MachinePasswordKeeper { distribution_delay: Duration::ZERO, ..keeper }
    }

    /// Starts a keeper as a new process does. It polls once, unless it crashes.
    async fn run_node(&self) {
        let mut keeper = self.keeper();
        tokio::select! {
            biased;
            () = keeper.poll() => {}
            () = self.crash.notified() => {}
        }
        self.cluster.set_leaderless(false);
        self.cluster.set_late(false);
        self.cluster.apply_late();
    }

    fn request(&self) {
        let update = MachineAccountUpdate::RequestChange;
        assert_eq!(
            self.cluster.apply(Command::Cluster(ClusterCommand::UpdateMachineAccount { update })),
            Outcome::Done
        );
    }

    fn is_changing(&self) -> bool {
        is_change_wanted(&self.cluster.state(), self.node.clock.wall())
    }

    fn failure(&self) -> Option<String> {
        self.cluster.state().machine_account().unwrap().failure.clone()
    }

    /// True if a ticket for this key is accepted after some days without further changes.
    fn accepts(&self, key: &[u8], days: u32) -> bool {
        let stored = self.cluster.state().domain().unwrap().keytab.clone();
        let valid = keytab::valid_entries(&stored.0, self.node.clock.wall() + days * DAY).unwrap();
        valid.iter().any(|entry| entry.principal == "cifs/files" && entry.key == key)
    }

    fn accepts_new_tickets_forever(&self) -> bool {
        let key = self.state.lock().key.clone();
        self.accepts(&key, 10_000)
    }

    async fn call<T>(
        &self,
        effect: impl FnOnce(&mut DomainState) -> T,
    ) -> Result<T, DomainServiceError> {
        let (fault, result) = {
            let mut state = self.state.lock();
            let fault = state.faults.get(&state.calls).copied();
            state.calls += 1;
            let arrives = !matches!(fault, Some(Fault::LostRequest | Fault::CrashBefore));
            (fault, arrives.then(|| effect(&mut state)))
        };
        match fault {
            Some(Fault::CrashBefore | Fault::CrashAfter) => {
                self.crash.notify_one();
                std::future::pending::<()>().await;
            }
            Some(Fault::NoLeader) => self.cluster.set_leaderless(true),
            Some(Fault::LateCommit) => self.cluster.set_late(true),
            _ => tokio::task::yield_now().await,
        }
        let reply = result.filter(|_| fault != Some(Fault::LostReply));
        reply.ok_or_else(|| DomainServiceError::new("no reply"))
    }
}

struct Calendar(Arc<Mutex<DomainState>>);

impl Clock for Calendar {
    fn boot(&self) -> Duration {
        ManualClock.boot()
    }

    fn wall(&self) -> Duration {
        (1 + self.0.lock().days_passed) * DAY
    }
}

#[async_trait]
impl ControllerLocator for TestDomain {
    async fn locate(
        &self,
        _: &MachinePrincipal,
    ) -> Result<Vec<Arc<dyn DomainController>>, DomainServiceError> {
        Ok(vec![Arc::new(self.clone())])
    }
}

#[async_trait]
impl DomainController for TestDomain {
    async fn derive_keys(
        &self,
        password: &MachinePassword,
        encryptions: &BTreeSet<u16>,
    ) -> Result<Vec<PasswordKey>, DomainServiceError> {
        let bytes = self.call(|state| derive(password, state.salt)).await?;
        Ok(encryptions
            .iter()
            .map(|&encryption| PasswordKey { encryption, bytes: bytes.clone() })
            .collect())
    }

    async fn key_version(&self, key: &PasswordKey) -> Result<Option<u32>, DomainServiceError> {
        self.call(|state| (state.key == key.bytes).then_some(state.version)).await
    }

    async fn change_password(
        &self,
        present_key: &PasswordKey,
        password: &MachinePassword,
    ) -> Result<(), DomainServiceError> {
        assert!(self.accepts(&derive(password, 0), 10_000), "the keys are not committed");
        self.state.lock().received_passwords.insert(password.0.clone());
        self.call(|state| {
            if state.key != present_key.bytes {
                return Err(DomainServiceError::new("wrong key"));
            }
            state.salt = state.next_salt;
            state.key = derive(password, state.salt);
            state.version += 1;
            Ok(())
        })
        .await?
    }
}

#[tokio::test]
async fn no_pair_of_faults_loses_the_account_or_refuses_a_ticket() {
    use Fault::*;
    let kinds = [LostRequest, LostReply, CrashBefore, CrashAfter, NoLeader, LateCommit];
    let faults =
        |calls: std::ops::Range<usize>| calls.flat_map(move |call| kinds.map(|kind| (call, kind)));
    for first in faults(0..CALLS) {
        for second in faults(first.0 + 1..first.0 + CALLS + 4) {
            let case = [first, second];
            let domain = TestDomain::new(0);
            domain.state.lock().faults = case.into();
            domain.request();
            for _ in 0..=case.len() {
                domain.run_node().await;
                assert!(domain.accepts_new_tickets_forever(), "{case:?}");
                assert!(domain.accepts(&[1; 32], 6), "{case:?}");
            }
            assert!(!domain.is_changing() && domain.failure().is_none(), "{case:?}");
            assert!(!domain.accepts(&[1; 32], 7), "{case:?}");
            assert_eq!(domain.state.lock().received_passwords.len(), 1, "{case:?}");
        }
    }
}

#[tokio::test]
async fn nodes_that_work_at_the_same_time_send_one_password() {
    for head_start in 0..CALLS {
        let domain = TestDomain::new(0);
        domain.request();
        let second = async {
            while domain.state.lock().calls < head_start {
                tokio::task::yield_now().await;
            }
            domain.run_node().await;
        };
        tokio::join!(domain.run_node(), second);
        assert!(!domain.is_changing() && domain.accepts_new_tickets_forever());
        assert_eq!(domain.state.lock().received_passwords.len(), 1);
    }
}

#[tokio::test]
async fn the_password_changes_when_it_is_due_and_never_without_a_schedule() {
    let scheduled = TestDomain::new(30);
    let unscheduled = TestDomain::new(0);
    for (day, version) in [(29, 1), (30, 2), (30, 2), (59, 2), (60, 3), (500, 4)] {
        for domain in [&scheduled, &unscheduled] {
            domain.state.lock().days_passed = day;
            domain.run_node().await;
        }
        assert_eq!(scheduled.state.lock().version, version, "day {day}");
    }
    assert_eq!(unscheduled.state.lock().calls, 0);
}

#[tokio::test]
async fn a_node_waits_for_its_turn_and_pauses_after_a_failure() {
    let domain = TestDomain::new(0);
    domain.cluster.join(NodeId(0));
    domain.state.lock().faults.insert(0, Fault::LostRequest);
    domain.request();
    let mut keeper = domain.keeper();
    for (pause, calls) in
        [(Duration::ZERO, 0), (TURN_LENGTH, 1), (TURN_LENGTH, 1), (RETRY_MIN, 1 + CALLS)]
    {
        advance_clocks(pause);
        keeper.poll().await;
        assert_eq!(domain.state.lock().calls, calls);
        assert_eq!(domain.failure().as_deref(), (calls == 1).then_some("node 1: no reply"));
    }
}

#[tokio::test]
async fn a_salt_that_changes_with_the_password_is_followed_after_a_crash() {
    let domain = TestDomain::new(0);
    domain.state.lock().next_salt = 1;
    domain.state.lock().faults.insert(2, Fault::CrashAfter);
    domain.request();
    domain.run_node().await;
    domain.run_node().await;
    assert!(!domain.is_changing() && domain.accepts_new_tickets_forever());
}

#[tokio::test]
async fn a_domain_that_returns_to_an_earlier_password_gets_a_new_one() {
    for days in [1, 20] {
        let domain = TestDomain::new(0);
        domain.request();
        domain.run_node().await;
        domain.state.lock().key = vec![1; 32];
        domain.run_node().await;
        assert!(!domain.is_changing(), "the controller may only lag");
        domain.state.lock().days_passed = days;
        domain.run_node().await;
        domain.run_node().await;
        assert!(!domain.is_changing() && domain.accepts_new_tickets_forever());
    }
}

#[tokio::test]
async fn a_handover_during_a_change_is_not_undone() {
    for calls in 1..=CALLS {
        let domain = TestDomain::new(0);
        domain.request();
        let join_again = async {
            while domain.state.lock().calls < calls {
                tokio::task::yield_now().await;
            }
            domain.state.lock().key = vec![9; 32];
            let mut settings = domain.cluster.state().domain().unwrap().clone();
            let policy = OldKeyPolicy::KeepForAWeek;
            settings.keytab.0 =
                keytab::hand_over(&settings.keytab.0, &account_keytab(9), policy, DAY).unwrap();
            domain
                .cluster
                .apply(Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) }));
        };
        tokio::join!(domain.run_node(), join_again);
        assert!(!domain.is_changing() && domain.accepts_new_tickets_forever(), "call {calls}");
    }
}

#[tokio::test]
async fn a_full_keytab_stops_a_change_before_it_begins() {
    let domain = TestDomain::new(0);
    // A long name fills it with few changes.
    let long_name = keytab(&[TestKey { principal: "x".repeat(8_000).leak(), ..key(1, 1) }]);
    let keytab = Keytab(keytab::merge(&account_keytab(1), &long_name).unwrap());
    let settings = DomainSettings { keytab, ..DomainSettings::default() };
    domain.cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) }));
    while !domain.is_changing() {
        domain.request();
        domain.run_node().await;
    }
    assert!(domain.failure().unwrap().contains("fill the keytab"));
    assert_eq!(domain.cluster.state().machine_account().unwrap().pending_password, None);
    domain.state.lock().days_passed = 7;
    domain.run_node().await;
    assert!(!domain.is_changing() && domain.accepts_new_tickets_forever());
}

#[tokio::test]
async fn a_step_that_the_cluster_refuses_is_reported() {
    let domain = TestDomain::new(0);
    domain.request();
    domain.cluster.forget_next_outcome();
    domain.run_node().await;
    assert!(domain.failure().unwrap().contains("InsufficientResources"));
    assert!(domain.state.lock().received_passwords.is_empty());
}

#[test]
fn keys_of_other_accounts_are_not_replaced() {
    let error = |keys: &[TestKey]| changeable_account(&Keytab(keytab(keys))).err();
    let own = TestKey { principal: "FILES$", ..key(1, 1) };
    assert!(matches!(error(&[key(1, 1)]), Some(PasswordChangeError::NoComputerAccount)));
    assert!(matches!(error(&[own, key(1, 2)]), Some(PasswordChangeError::SeveralAccounts)));
}
