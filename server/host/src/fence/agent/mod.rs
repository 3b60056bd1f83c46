//! Fencing by an agent of Pacemaker, such as `fence_ipmilan`, which switches the power of a host.
//!
//! The proof is that the agent's action `off` has succeeded, and that its action `status` reports afterwards that the
//! host is off. Whatever ran there before is then gone, so that the host may be turned on again.

mod metadata;
mod power_switch;
mod program;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_cluster::command::{NodeIdentity, NodeLife};
use holdfast_cluster::ports::FenceError;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;

use super::history::{CommandProof, FenceMeans, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::{FenceAgent, FenceCommand};
use power_switch::{PowerOnDelays, PowerSwitch};
use program::{AgentProgram, read_metadata};

/// Fences nodes by turning their hosts off.
pub(super) struct AgentFencer {
    command: FenceCommand,
    switches: BTreeMap<IpAddr, Arc<PowerSwitch>>,
    context: FenceContext,
    /// The latest incarnation of each other node.
    peers: Mutex<BTreeMap<NodeId, PeerRecord>>,
}

struct PeerRecord {
    life: NodeLife,
    address: Option<IpAddr>,
    attempts: u32,
    /// The host was seen to be off. A second cycle would hit the next incarnation.
    is_fenced: bool,
}

impl AgentFencer {
    pub(super) fn new(agent: &FenceAgent, context: FenceContext) -> AgentFencer {
        AgentFencer::with_delays(agent, context, PowerOnDelays::DEFAULT)
    }

    fn with_delays(agent: &FenceAgent, context: FenceContext, delays: PowerOnDelays) -> Self {
        let switches = agent.hosts.iter().map(|(address, parameters)| {
            let program =
                AgentProgram { command: agent.command.clone(), parameters: parameters.clone() };
            (*address, Arc::new(PowerSwitch::new(program, agent.power_on.then_some(delays))))
        });
        let switches = switches.collect();
        AgentFencer { command: agent.command.clone(), switches, context, peers: Mutex::default() }
    }

    fn name(&self) -> String {
        self.command.program.to_string_lossy().into_owned()
    }

    /// Changes the record of an incarnation, which replaces that of its node's previous one.
    fn update_peer<T>(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        update: impl FnOnce(&mut PeerRecord) -> T,
    ) -> T {
        let new = || PeerRecord { life, address: host_of(identity), attempts: 0, is_fenced: false };
        let mut peers = self.peers.lock();
        let record = peers.entry(life.node).or_insert_with(new);
        if record.life != life {
            *record = new();
        }
        update(record)
    }

    async fn turn_off(&self, identity: &NodeIdentity) -> Result<(), String> {
        let address = host_of(identity);
        // Nobody would see the host to be off, or turn it on again.
        if identity.boot_id == self.context.process.boot_id || address == Some(self.own_host()) {
            return Err("a node does not turn its own host off".to_owned());
        }
        match address.and_then(|address| self.switches.get(&address)) {
            Some(switch) => switch.turn_off().await,
            None => Err(no_entry(&identity.peer_address)),
        }
    }

    fn own_host(&self) -> IpAddr {
        self.context.own_address.to_canonical()
    }

    /// What is wrong with the settings, as far as that shows without asking a power controller.
    async fn settings_problems(&self) -> Result<Vec<String>, String> {
        self.command.check_program()?;
        let metadata = read_metadata(&self.command).await?;
        if let Some(action) = metadata.missing_action() {
            return Err(format!(
                "it has no action \"{action}\"; name an agent that switches the power of hosts, or \
                 use fence.command"
            ));
        }
        let mut hosts: BTreeSet<IpAddr> =
            self.peers.lock().values().filter_map(|peer| peer.address).collect();
        hosts.insert(self.own_host());
        hosts.retain(|host| !self.switches.contains_key(host));
        let mut problems: Vec<String> = hosts.iter().map(no_entry).collect();
        for (address, switch) in &self.switches {
            let parameters = metadata.problems_of(&switch.program.parameters);
            let files = switch.program.check_secret_files().err();
            let found = parameters.into_iter().chain(files);
            problems.extend(found.map(|problem| format!("host {address}: {problem}")));
        }
        Ok(problems)
    }

    /// Asks for the power state of every other host. A host often cannot reach its own controller, and never needs to.
    async fn controller_problems(&self) -> Vec<String> {
        let others = self.switches.iter().filter(|(address, _)| **address != self.own_host());
        let answers = others.map(|(address, switch)| async move {
            let problem = switch.program.power_state().await.err()?;
            Some(format!("host {address}: {problem}; check its parameters and its controller"))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

#[async_trait]
impl MethodFencer for AgentFencer {
    fn prepare(&self, life: NodeLife, identity: &NodeIdentity) {
        self.update_peer(life, identity, |_| ());
    }

    async fn fence(&self, life: NodeLife, identity: &NodeIdentity) -> Result<(), FenceError> {
        let attempt = self.update_peer(life, identity, |peer| {
            peer.attempts += 1;
            (!peer.is_fenced).then_some(peer.attempts)
        });
        let Some(attempt) = attempt else { return Ok(()) };
        let program = self.name();
        let started = self.context.clock.wall();
        tracing::warn!(?life, agent = program, attempt, "turning the host of a node off");
        self.turn_off(identity)
            .await
            .map_err(|why| FenceError::NoProof(life, format!("{program}: {why}")))?;
        tracing::warn!(?life, "the host of the node is off");
        self.update_peer(life, identity, |peer| peer.is_fenced = true);
        let ended = self.context.clock.wall();
        let volume = self.context.volume;
        let proof = CommandProof { program, volume, started, ended, exit_status: 0, attempt };
        let means = FenceMeans::Command(proof);
        self.context.log.add(FenceRecord { life, pid: identity.pid, asked: started, means });
        Ok(())
    }

    async fn check(&self) -> Result<(), String> {
        let problems = match self.settings_problems().await {
            Ok(problems) if problems.is_empty() => self.controller_problems().await,
            Ok(problems) => problems,
            Err(problem) => vec![problem],
        };
        match problems.is_empty() {
            true => Ok(()),
            false => Err(format!("{}: {}", self.name(), problems.join(". "))),
        }
    }
}

fn host_of(identity: &NodeIdentity) -> Option<IpAddr> {
    let address: SocketAddr = identity.peer_address.parse().ok()?;
    Some(address.ip().to_canonical())
}

fn no_entry(host: &impl std::fmt::Display) -> String {
    format!("there are no parameters for the host of {host}; add a [[fence.agent.host]] for it")
}
