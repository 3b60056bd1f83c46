//! The nodes change the machine password again and again during the faults of a run, at a domain controller that loses
//! requests and replies. The keytab must always have the controller's key, without an expiry.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_auth::keytab::{self, PasswordKey};
use holdfast_auth::{ControllerLocator, DomainController, DomainServiceError, MachinePrincipal};
use holdfast_cluster::command::{
    ClusterCommand, Command, DomainSettings, Keytab, MachineAccountUpdate, MachinePassword,
};
use holdfast_cluster::handle::Cluster;
use holdfast_node::Node;
use holdfast_node::tasks::machine_password::MachinePasswordKeeper;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::world::SimWorld;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for the last change after the faults have ended.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
/// During the faults, one of this many messages to or from the controller is lost.
const LOSS_ONE_IN: u64 = 16;
const LATENCY_MILLIS_MAX: u64 = 200;
const FIRST_KEY: [u8; 32] = [1; 32];
/// A keytab with one AES-256 key of `F$@R`, up to the bytes of the key.
const KEYTAB_HEADER: &[u8] =
    b"\x05\x02\0\0\0\x36\0\x01\0\x01R\0\x02F$\0\0\0\x01\0\0\0\0\x01\0\x12\0\x20";

/// The cluster's account, as the controller has it.
pub(super) struct ControllerAccount {
    key: Vec<u8>,
    version: u32,
    /// Replicas must have the key from this generation of the keytab on.
    key_generation: u64,
}

impl Default for ControllerAccount {
    fn default() -> ControllerAccount {
        ControllerAccount { key: FIRST_KEY.to_vec(), version: 1, key_generation: 0 }
    }
}

/// The controller, as one node reaches it.
#[derive(Clone)]
struct FakeController {
    world: Weak<SimWorld>,
    account: Arc<Mutex<ControllerAccount>>,
    caller: Arc<Node>,
}

/// Joins the domain, and requests changes until the faults end.
pub fn spawn(world: &Arc<SimWorld>) {
    let task_world = world.clone();
    world.spawn_outside_nodes(async move {
        for machine in task_world.machines.iter().cycle() {
            sleep(POLL_INTERVAL).await;
            if has_ended_faults(&task_world) {
                return;
            }
            let Some(raft_node) = machine.raft_node() else { continue };
            let command = match raft_node.state().machine_account() {
                None => {
                    let keytab = Keytab([KEYTAB_HEADER, &FIRST_KEY].concat());
                    let settings = DomainSettings {
                        realm: "R".to_owned(),
                        keytab,
                        ..DomainSettings::default()
                    };
                    Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) })
                }
                Some(account) if account.change_requests > 0 && account.failure.is_none() => {
                    continue;
                }
                Some(_) => Command::Cluster(ClusterCommand::UpdateMachineAccount {
                    update: MachineAccountUpdate::RequestChange,
                }),
            };
            // The next round sees whether it took effect.
            let _ = timeout(Duration::from_secs(1), raft_node.submit(command)).await;
        }
    });
}

/// Checks that the last change ends. To be called after the world has healed.
pub async fn finish(world: &SimWorld) {
    let finished = async {
        loop {
            if let Some(raft_node) =
                world.leader().await.and_then(|leader| world.machine(leader).raft_node())
                && raft_node.state().machine_account().is_none_or(|account| {
                    account.pending_password.is_none() && account.change_requests == 0
                })
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(FINISH_TIMEOUT, finished).await.expect("the change of the machine password ends");
}

fn has_ended_faults(world: &SimWorld) -> bool {
    world.recorder.now() >= world.plan.fault_phase
}

/// Runs the node's task, and checks its replica.
pub(super) async fn run_on_node(world: Arc<SimWorld>, node: Arc<Node>) {
    let account = world.controller_account.clone();
    let controller = FakeController {
        world: Arc::downgrade(&world),
        account: account.clone(),
        caller: node.clone(),
    };
    tokio::spawn(MachinePasswordKeeper::new(node.clone(), Arc::new(controller)).run());
    loop {
        sleep(POLL_INTERVAL).await;
        check_replica(&*node.cluster, &account.lock());
    }
}

fn check_replica(cluster: &dyn Cluster, account: &ControllerAccount) {
    let state = cluster.state();
    if let Some(domain) =
        state.domain().filter(|domain| domain.key_generation >= account.key_generation)
    {
        let entries = keytab::entries(&domain.keytab.0).expect("the keytab is intact");
        assert!(
            entries.iter().any(|entry| entry.is_current() && entry.key == account.key),
            "generation {} of the keytab lacks version {} of the controller's key",
            domain.key_generation,
            account.version
        );
    }
}

fn key_of(password: &MachinePassword) -> Vec<u8> {
    password.0[..FIRST_KEY.len()].to_vec()
}

impl FakeController {
    /// Delays or loses one message.
    async fn transmit(&self) -> Result<(), DomainServiceError> {
        sleep(Duration::from_millis(self.caller.random.next_u64() % LATENCY_MILLIS_MAX)).await;
        let is_faulty = self.world.upgrade().is_some_and(|world| !has_ended_faults(&world));
        match is_faulty && self.caller.random.next_u64().is_multiple_of(LOSS_ONE_IN) {
            true => Err(DomainServiceError::new("no reply")),
            false => Ok(()),
        }
    }

    fn set_password(
        &self,
        present_key: &PasswordKey,
        password: &MachinePassword,
    ) -> Result<(), DomainServiceError> {
        let mut account = self.account.lock();
        if account.key != present_key.bytes {
            return Err(DomainServiceError::new("wrong key"));
        }
        let state = self.caller.cluster.state();
        account.key = key_of(password);
        account.version += 1;
        account.key_generation = state.domain().expect("the caller is a member").key_generation;
        check_replica(&*self.caller.cluster, &account);
        if let Some(world) = self.world.upgrade() {
            world.recorder.count("machine_passwords", 1);
        }
        Ok(())
    }
}

#[async_trait]
impl ControllerLocator for FakeController {
    async fn locate(
        &self,
        _: &MachinePrincipal,
    ) -> Result<Vec<Arc<dyn DomainController>>, DomainServiceError> {
        Ok(vec![Arc::new(self.clone())])
    }
}

#[async_trait]
impl DomainController for FakeController {
    async fn derive_keys(
        &self,
        password: &MachinePassword,
        encryptions: &BTreeSet<u16>,
    ) -> Result<Vec<PasswordKey>, DomainServiceError> {
        self.transmit().await?;
        Ok(encryptions
            .iter()
            .map(|&encryption| PasswordKey { encryption, bytes: key_of(password) })
            .collect())
    }

    async fn key_version(&self, key: &PasswordKey) -> Result<Option<u32>, DomainServiceError> {
        self.transmit().await?;
        let version = {
            let account = self.account.lock();
            (account.key == key.bytes).then_some(account.version)
        };
        self.transmit().await.map(|()| version)
    }

    async fn change_password(
        &self,
        present_key: &PasswordKey,
        password: &MachinePassword,
    ) -> Result<(), DomainServiceError> {
        self.transmit().await?;
        self.set_password(present_key, password)?;
        self.transmit().await
    }
}
