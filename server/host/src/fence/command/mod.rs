//! The fence command: a program of the administrator that cuts a node off from the storage, or turns its host off.
//!
//! Exit status 0 is the proof that the node cannot write any more. Holdfast has no means to check that. If the
//! program returns 0 for a node that can still write, data is lost, as if there were no fencing. Any other
//! result, and a timeout, proves nothing. The node's opens then keep waiting, and the program is run again.
//!
//! Several nodes may run the program for the same incarnation, concurrently and repeatedly, so it must be idempotent.
//! This process runs it at most once at a time for an incarnation, and never again after a proof.

#[cfg(test)]
mod tests;
mod unfence;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{NodeIdentity, NodeIncarnation};
use holdfast_cluster::ports::FenceError;
use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::{Termination, run};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::error::FenceMethodError;
use super::history::{FenceCommandRun, FenceEvidence, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::external_command;
pub use unfence::unfence;

/// Fences nodes by running the configured command.
pub struct CommandFencer {
    command: ExternalCommand,
    context: FenceContext,
    progress: Mutex<BTreeMap<NodeIncarnation, Arc<FenceProgress>>>,
}

/// State of the fencing of one incarnation, in this process.
#[derive(Default)]
struct FenceProgress {
    /// Set when the command has exited with 0. Initialising the cell also serialises the runs.
    proof: OnceCell<()>,
    attempts: AtomicU32,
}

#[async_trait]
impl MethodFencer for CommandFencer {
    /// Runs the command, unless there is a proof already.
    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<(), FenceError> {
        if self.context.is_this_process(identity) {
            return Err(FenceError::NoProof(
                incarnation,
                "a node does not fence itself".to_owned(),
            ));
        }
        let progress = self.progress(incarnation);
        progress
            .proof
            .get_or_try_init(|| self.run_command_once(incarnation, identity, &progress))
            .await
            .copied()
    }

    /// The command has no dry run. Only the program itself can be examined.
    async fn check(&self) -> Result<(), FenceMethodError> {
        Ok(external_command::check_program(&self.command.program)?)
    }
}

impl CommandFencer {
    pub fn new(command: ExternalCommand, context: FenceContext) -> CommandFencer {
        CommandFencer { command, context, progress: Mutex::default() }
    }

    fn progress(&self, incarnation: NodeIncarnation) -> Arc<FenceProgress> {
        let mut progress = self.progress.lock();
        // Earlier incarnations of the node ended before this one joined.
        progress.retain(|other, _| {
            other.node != incarnation.node || other.number >= incarnation.number
        });
        Arc::clone(progress.entry(incarnation).or_default())
    }

    async fn run_command_once(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        progress: &FenceProgress,
    ) -> Result<(), FenceError> {
        let attempt = progress.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        let started_at = self.context.clock.wall();
        let environment = self.environment(incarnation, identity, attempt);
        tracing::warn!(
            node = incarnation.node.0,
            program = %self.command.program.display(),
            volume = self.context.volume.map(|volume| volume.0),
            attempt,
            "running the fence command"
        );
        let (termination, output) = run(&self.command, &environment).await;
        let ended_at = self.context.clock.wall();
        tracing::warn!(
            node = incarnation.node.0,
            attempt,
            took_ms = u64::try_from(ended_at.saturating_sub(started_at).as_millis()).unwrap_or(u64::MAX),
            %termination,
            %output,
            "the fence command has ended"
        );
        if termination != Termination::Exited(0) {
            let program = self.command.program.display();
            return Err(FenceError::NoProof(
                incarnation,
                format!("{program}: {termination}; its output:  {output}"),
            ));
        }
        let program = self.command.program.to_string_lossy().into_owned();
        let volume = self.context.volume;
        let proof =
            FenceCommandRun { program, volume, started_at, ended_at, exit_status: 0, attempt };
        self.context.history.record_proof(FenceRecord {
            incarnation,
            pid: identity.pid,
            requested_at: started_at,
            evidence: FenceEvidence::Command(proof),
        });
        Ok(())
    }

    /// The program's environment variables, which `holdfast config check --help` documents.
    fn environment(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        attempt: u32,
    ) -> Vec<(&'static str, String)> {
        let mut variables = vec![
            ("HOLDFAST_CLUSTER_ID", self.context.cluster_id.to_string()),
            ("HOLDFAST_NODE", incarnation.node.0.to_string()),
            ("HOLDFAST_NODE_NAME", identity.name.clone()),
            ("HOLDFAST_INCARNATION", incarnation.number.0.to_string()),
            ("HOLDFAST_SMB_ADDRESS", identity.smb_address.clone()),
            ("HOLDFAST_PEER_ADDRESS", identity.peer_address.clone()),
            ("HOLDFAST_BOOT_ID", identity.boot_id.clone()),
            ("HOLDFAST_PID", identity.pid.to_string()),
            ("HOLDFAST_PROCESS_START", identity.process_start.to_string()),
            ("HOLDFAST_FENCED_BY", self.context.own_node.0.to_string()),
            ("HOLDFAST_ATTEMPT", attempt.to_string()),
            ("HOLDFAST_TIMEOUT_SECONDS", self.timeout().as_secs().to_string()),
        ];
        variables
            .extend(self.context.volume.map(|volume| ("HOLDFAST_VOLUME", volume.0.to_string())));
        if !identity.dns_name.is_empty() {
            variables.push(("HOLDFAST_DNS_NAME", identity.dns_name.clone()));
        }
        variables
    }

    fn timeout(&self) -> Duration {
        self.command.timeout
    }
}
