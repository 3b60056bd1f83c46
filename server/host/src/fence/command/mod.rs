//! The fence command of a site: a program that cuts a node off from the storage, or switches off its machine.
//!
//! Exit status 0 is the proof that the node cannot write any more. Holdfast has no means to check that. If the
//! program returns 0 for a node that can still write, data is lost, as if there were no fencing. Any other
//! result, and a timeout, proves nothing. The node's opens then keep waiting, and the program is run again.
//!
//! Several nodes may run the program for the same incarnation, at the same time and repeatedly, so
//! that it must be idempotent. Within this process, only one run at a time concerns an incarnation,
//! and none follows after a proof.

pub(super) mod run;
#[cfg(test)]
mod tests;
mod unfence;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{NodeIdentity, NodeLife};
use holdfast_cluster::ports::FenceError;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::history::{CommandProof, FenceMeans, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::FenceCommand;
use run::{CommandEnd, run};
pub use unfence::unfence;

/// Runs the site's fence command.
pub struct CommandFencer {
    command: FenceCommand,
    context: FenceContext,
    known: Mutex<BTreeMap<NodeLife, Arc<Known>>>,
}

/// State of the fencing of one incarnation, in this process.
#[derive(Default)]
struct Known {
    proof: OnceCell<()>,
    attempts: AtomicU32,
}

#[async_trait]
impl MethodFencer for CommandFencer {
    /// Runs the command, unless there is a proof already.
    async fn fence(&self, life: NodeLife, identity: &NodeIdentity) -> Result<(), FenceError> {
        if self.context.is_this_process(identity) {
            return Err(FenceError::NoProof(life, "a node does not fence itself".to_owned()));
        }
        let known = self.known(life);
        known.proof.get_or_try_init(|| self.try_once(life, identity, &known)).await.copied()
    }

    /// The command has no dry run. Only the program itself can be examined.
    async fn check(&self) -> Result<(), String> {
        self.command.check_program()
    }
}

impl CommandFencer {
    pub fn new(command: FenceCommand, context: FenceContext) -> CommandFencer {
        CommandFencer { command, context, known: Mutex::default() }
    }

    fn known(&self, life: NodeLife) -> Arc<Known> {
        let mut known = self.known.lock();
        // Earlier incarnations of the node ended before this one joined.
        known.retain(|other, _| other.node != life.node || other.incarnation >= life.incarnation);
        Arc::clone(known.entry(life).or_default())
    }

    async fn try_once(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        known: &Known,
    ) -> Result<(), FenceError> {
        let attempt = known.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        let started = self.context.clock.wall();
        let environment = self.environment(life, identity, attempt);
        tracing::warn!(
            node = life.node.0,
            incarnation = life.incarnation.0,
            program = %self.command.program.display(),
            volume = self.context.volume.map(|volume| volume.0),
            attempt,
            "running the fence command"
        );
        let (end, output) = run(&self.command, &environment).await;
        let ended = self.context.clock.wall();
        tracing::warn!(
            node = life.node.0,
            incarnation = life.incarnation.0,
            attempt,
            took_ms = u64::try_from(ended.saturating_sub(started).as_millis()).unwrap_or(u64::MAX),
            %end,
            %output,
            "the fence command has ended"
        );
        if end != CommandEnd::Exited(0) {
            let program = self.command.program.display();
            return Err(FenceError::NoProof(life, format!("{program}: {end}; it said: {output}")));
        }
        let program = self.command.program.to_string_lossy().into_owned();
        let volume = self.context.volume;
        let proof = CommandProof { program, volume, started, ended, exit_status: 0, attempt };
        self.context.log.add(FenceRecord {
            life,
            pid: identity.pid,
            asked: started,
            means: FenceMeans::Command(proof),
        });
        Ok(())
    }

    /// The program's environment variables, which `holdfast config check --help` documents.
    fn environment(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        attempt: u32,
    ) -> Vec<(&'static str, String)> {
        let mut told = vec![
            ("HOLDFAST_CLUSTER_ID", self.context.cluster.to_string()),
            ("HOLDFAST_NODE", life.node.0.to_string()),
            ("HOLDFAST_NODE_NAME", identity.name.clone()),
            ("HOLDFAST_INCARNATION", life.incarnation.0.to_string()),
            ("HOLDFAST_SMB_ADDRESS", identity.smb_address.clone()),
            ("HOLDFAST_PEER_ADDRESS", identity.peer_address.clone()),
            ("HOLDFAST_BOOT_ID", identity.boot_id.clone()),
            ("HOLDFAST_PID", identity.pid.to_string()),
            ("HOLDFAST_PROCESS_START", identity.process_start.to_string()),
            ("HOLDFAST_FENCED_BY", self.context.own.0.to_string()),
            ("HOLDFAST_ATTEMPT", attempt.to_string()),
            ("HOLDFAST_TIMEOUT_SECONDS", self.timeout().as_secs().to_string()),
        ];
        told.extend(self.context.volume.map(|volume| ("HOLDFAST_VOLUME", volume.0.to_string())));
        told
    }

    fn timeout(&self) -> Duration {
        self.command.timeout
    }
}
