//! Fencing by an agent of Pacemaker, such as `fence_ipmilan`, which switches the power of a host.
//!
//! The proof is that the agent's action `status` reports the host as off: at once, or after its action `off` has
//! succeeded. No process of the host survives `off`, so the host may then be turned on again.

mod metadata;
mod power_switch;
mod program;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_cluster::command::{NodeIdentity, NodeIncarnation};
use holdfast_cluster::peer_address::{PeerAddress, PeerHost};
use holdfast_cluster::ports::FenceError;
use holdfast_proto::types::NodeId;
use holdfast_system::program::ExternalCommand;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::error::{FenceMethodError, method_error};
use super::history::{FenceCommandRun, FenceEvidence, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::FenceAgent;
use crate::config::external_command;
use power_switch::{PowerOnDelays, PowerSwitch};
use program::{AgentProgram, read_metadata};

/// Fences nodes by turning their hosts off.
pub(super) struct AgentFencer {
    command: ExternalCommand,
    /// The power switch of each configured host, by the address or name by which other nodes reach the host.
    switches: BTreeMap<PeerHost, Arc<PowerSwitch>>,
    /// Set once the agent's metadata have shown that it is a power switch.
    switches_power: OnceCell<()>,
    context: FenceContext,
    /// The latest incarnation of each other node.
    peers: Mutex<BTreeMap<NodeId, PeerFenceState>>,
}

/// Progress of fencing one incarnation, in this process.
struct PeerFenceState {
    incarnation: NodeIncarnation,
    /// `None` if the address that the incarnation declared cannot be parsed.
    host: Option<PeerHost>,
    /// Number of calls of `fence` for the incarnation.
    attempts: u32,
    /// The host was confirmed to be off. It must not be turned off again, which would hit the node's next incarnation.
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
            (address.clone(), Arc::new(PowerSwitch::new(program, agent.power_on.then_some(delays))))
        });
        let switches = switches.collect();
        AgentFencer {
            command: agent.command.clone(),
            switches,
            switches_power: OnceCell::new(),
            context,
            peers: Mutex::default(),
        }
    }

    fn program_name(&self) -> String {
        self.command.program.to_string_lossy().into_owned()
    }

    /// Updates the state of an incarnation. The state of another incarnation of the same node is discarded first.
    fn update_peer<T>(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        update: impl FnOnce(&mut PeerFenceState) -> T,
    ) -> T {
        let new = || PeerFenceState {
            incarnation,
            host: host_of(identity),
            attempts: 0,
            is_fenced: false,
        };
        let mut peers = self.peers.lock();
        let record = peers.entry(incarnation.node).or_insert_with(new);
        if record.incarnation != incarnation {
            *record = new();
        }
        update(record)
    }

    /// Turns the incarnation's host off, and succeeds once the agent has confirmed that.
    async fn turn_off(&self, identity: &NodeIdentity) -> Result<(), FenceMethodError> {
        let Some(host) = host_of(identity) else {
            return Err(FenceMethodError(missing_host_message(&identity.peer_address)));
        };
        // This process could neither confirm that its own host is off nor turn it on again.
        if identity.boot_id == self.context.process.boot_id || host == self.context.own_host {
            return Err(method_error!("a node does not turn its own host off"));
        }
        match self.switches.get(&host) {
            Some(switch) => {
                // A node also runs with an agent that has failed the check.
                let check = async || read_metadata(&self.command).await?.check_switches_power();
                self.switches_power.get_or_try_init(check).await?;
                switch.turn_off().await
            }
            None => Err(FenceMethodError(missing_host_message(&host))),
        }
    }

    /// The problems of the settings that can be found without a request to a power controller.
    async fn settings_problems(&self) -> Result<Vec<String>, FenceMethodError> {
        external_command::check_program(&self.command.program)?;
        let metadata = read_metadata(&self.command).await?;
        metadata.check_switches_power()?;
        self.switches_power.get_or_init(async || ()).await;
        let mut hosts: BTreeSet<PeerHost> =
            self.peers.lock().values().filter_map(|peer| peer.host.clone()).collect();
        hosts.insert(self.context.own_host.clone());
        hosts.retain(|host| !self.switches.contains_key(host));
        let mut problems: Vec<String> = hosts.iter().map(missing_host_message).collect();
        for (address, switch) in &self.switches {
            let parameters = metadata.parameter_problems(&switch.program.parameters);
            let files = switch.program.check_secret_files().err().map(|error| error.to_string());
            let host_problems = parameters.into_iter().chain(files);
            problems.extend(host_problems.map(|problem| format!("host {address}: {problem}")));
        }
        Ok(problems)
    }

    /// Queries the power state of every other host. A host often cannot reach its own controller, and never needs to.
    async fn controller_problems(&self) -> Vec<String> {
        let others = self.switches.iter().filter(|(address, _)| **address != self.context.own_host);
        let checks = others.map(|(address, switch)| async move {
            let problem = switch.program.power_state().await.err()?;
            Some(format!("host {address}: {problem}; check its parameters and its controller"))
        });
        join_all(checks).await.into_iter().flatten().collect()
    }
}

#[async_trait]
impl MethodFencer for AgentFencer {
    fn prepare(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        self.update_peer(incarnation, identity, |_| ());
    }

    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<(), FenceError> {
        let attempt = self.update_peer(incarnation, identity, |peer| {
            peer.attempts += 1;
            (!peer.is_fenced).then_some(peer.attempts)
        });
        let Some(attempt) = attempt else { return Ok(()) };
        let program = self.program_name();
        let started_at = self.context.clock.wall();
        tracing::warn!(
            node = incarnation.node.0,
            agent = program,
            attempt,
            "turning the host of a node off"
        );
        self.turn_off(identity)
            .await
            .map_err(|reason| FenceError::NoProof(incarnation, format!("{program}: {reason}")))?;
        tracing::warn!(node = incarnation.node.0, "the host of the node is off");
        self.update_peer(incarnation, identity, |peer| peer.is_fenced = true);
        let ended_at = self.context.clock.wall();
        let volume = self.context.volume;
        let proof =
            FenceCommandRun { program, volume, started_at, ended_at, exit_status: 0, attempt };
        let evidence = FenceEvidence::Command(proof);
        self.context.history.record_proof(FenceRecord {
            incarnation,
            pid: identity.pid,
            requested_at: started_at,
            evidence,
        });
        Ok(())
    }

    async fn check(&self) -> Result<(), FenceMethodError> {
        let problems = match self.settings_problems().await {
            Ok(problems) if problems.is_empty() => self.controller_problems().await,
            Ok(problems) => problems,
            Err(problem) => vec![problem.to_string()],
        };
        match problems.is_empty() {
            true => Ok(()),
            false => Err(method_error!("{}: {}", self.program_name(), problems.join(". "))),
        }
    }
}

/// A host with a name is never looked for by its IP address, which may have been another host's before.
fn host_of(identity: &NodeIdentity) -> Option<PeerHost> {
    PeerAddress::of(identity).map(|address| address.host())
}

fn missing_host_message(host: &impl std::fmt::Display) -> String {
    format!("there are no parameters for the host of {host}; add a [[fence.agent.host]] for it")
}
