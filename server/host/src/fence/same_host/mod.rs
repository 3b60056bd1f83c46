//! The fencer for nodes on the same host. It kills the process of a node, and observes that the process is gone.
//!
//! When the last thread of a process has left the kernel, the process issues no more system calls,
//! so that it cannot reach the storage. Two observations prove this:
//!
//! - The pidfd, which was opened while the node was alive, reports the end of the process.
//! - The kernel has released the lock of the incarnation, which it does when it removes the process.
//!
//! Both are required. If the process had ended before it could be opened, the lock alone is enough.
//!
//! Processes on another host or in another pid namespace, and missing lock files, produce no proof. The cluster then
//! waits. A new join of the node is a proof, too.

mod evidence;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeIncarnation};
use holdfast_cluster::ports::{Clock, FenceError};
use holdfast_cluster::shared_ticks;
use holdfast_system::process::ProcessHandle;
use parking_lot::Mutex;

use super::error::{FenceMethodError, method_error};
use super::history::{FenceEvidence, FenceHistory, FenceRecord, ProcessExitTimes};
use evidence::ProcessEvidence;

/// How long a killed process may take to end. Storage that hangs in the kernel delays it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the lock may stay held after the end of the process was observed.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a lock is checked while its release is awaited.
const LOCK_RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Interval at which the evidence is opened again if that has failed.
const EVIDENCE_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the lock of a live node is checked.
const LIVENESS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Fences nodes on the same host by killing their processes.
pub struct SameHostFencer {
    boot_id: String,
    clock: Arc<dyn Clock>,
    history: Arc<FenceHistory>,
    /// The process and the lock of the latest incarnation of each node, opened at its join.
    evidence_cache: Mutex<BTreeMap<NodeIncarnation, Arc<ProcessEvidence>>>,
}

impl SameHostFencer {
    /// A fencer for the host whose boot id is `boot_id`.
    pub fn new(
        boot_id: String,
        clock: Arc<dyn Clock>,
        history: Arc<FenceHistory>,
    ) -> SameHostFencer {
        SameHostFencer { boot_id, clock, history, evidence_cache: Mutex::default() }
    }

    /// True if the node runs on this host, or did so since the host's last boot.
    pub fn is_on_this_host(&self, identity: &NodeIdentity) -> bool {
        identity.boot_id == self.boot_id
    }

    /// True if the incarnation provably ran on this host, and the host has booted since.
    pub fn has_rebooted_since(&self, identity: &NodeIdentity) -> bool {
        !self.is_on_this_host(identity) && evidence::prove_earlier_boot(identity).is_ok()
    }

    /// True if this process can observe the exit of the incarnation's process.
    pub fn can_observe_exit(&self, identity: &NodeIdentity) -> bool {
        self.is_on_this_host(identity) && evidence::open_lock(identity).is_ok()
    }

    /// The evidence that was opened at the join, or else what can be opened now.
    fn evidence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Arc<ProcessEvidence> {
        let mut evidence_cache = self.evidence_cache.lock();
        let previous = evidence_cache.get(&incarnation).cloned();
        if let Some(evidence) = previous.as_ref().filter(|evidence| evidence.is_complete()) {
            return Arc::clone(evidence);
        }
        // Earlier incarnations of the node ended before this one joined.
        evidence_cache
            .retain(|other, _| other.node != incarnation.node || other.number > incarnation.number);
        let evidence = Arc::new(ProcessEvidence::open(identity, previous.as_deref()));
        if previous.is_none() && evidence.is_permission_denied() {
            tracing::warn!(
                node = incarnation.node.0,
                lock = identity.lock_path,
                "a node of this host runs as another user, so neither can fence the other: run \
                 both as one user"
            );
        }
        evidence_cache.insert(incarnation, Arc::clone(&evidence));
        evidence
    }

    /// Kills the process, and waits until it has ended and its lock is released.
    async fn kill_and_confirm(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<FenceRecord, FenceError> {
        let no_proof = |reason: String| FenceError::NoProof(incarnation, reason);
        if identity.pid == std::process::id() {
            return Err(no_proof("a node does not fence itself".to_owned()));
        }
        let evidence = self.evidence(incarnation, identity);
        let requested_at = self.clock.wall();
        let mut times = ProcessExitTimes::default();
        let process = evidence.process();
        let process =
            process.map_err(|error| no_proof(format!("watching pid {}: {error}", identity.pid)))?;
        match process {
            // The process ended by itself, or another fencer has killed it.
            Some(process) if process.has_exited() => times.exited_at = Some(self.clock.wall()),
            Some(process) => {
                process
                    .kill()
                    .map_err(|error| no_proof(format!("kill of pid {}: {error}", identity.pid)))?;
                times.killed_at = Some(self.clock.wall());
                tokio::time::timeout(EXIT_TIMEOUT, process.exited())
                    .await
                    .map_err(|_| {
                        no_proof(format!("pid {} was killed, but has not ended yet", identity.pid))
                    })?
                    .map_err(|error| no_proof(format!("watching pid {}: {error}", identity.pid)))?;
                times.exited_at = Some(self.clock.wall());
            }
            None => {
                tracing::info!(
                    node = incarnation.node.0,
                    pid = identity.pid,
                    "the node's process had ended already"
                )
            }
        }
        self.confirm_lock_release(&evidence, identity)
            .await
            .map_err(|error| no_proof(error.to_string()))?;
        times.lock_released_at = Some(self.clock.wall());
        log_proof(incarnation, identity.pid, requested_at, times);
        let evidence = FenceEvidence::Process(times);
        Ok(FenceRecord { incarnation, pid: identity.pid, requested_at, evidence })
    }

    /// Waits until the incarnation lock is free, for at most [`LOCK_RELEASE_TIMEOUT`].
    async fn confirm_lock_release(
        &self,
        evidence: &ProcessEvidence,
        identity: &NodeIdentity,
    ) -> Result<(), FenceMethodError> {
        let wait = async {
            loop {
                match evidence.lock_is_free() {
                    Ok(true) => return Ok(()),
                    Ok(false) => tokio::time::sleep(LOCK_RELEASE_POLL_INTERVAL).await,
                    Err(error) => return Err(method_error!("{}: {error}", identity.lock_path)),
                }
            }
        };
        match tokio::time::timeout(LOCK_RELEASE_TIMEOUT, wait).await {
            Ok(result) => result,
            Err(_) => Err(method_error!(
                "{} is still locked: the process runs where this node cannot reach it",
                identity.lock_path
            )),
        }
    }
}

fn log_proof(
    incarnation: NodeIncarnation,
    pid: u32,
    requested_at: Duration,
    times: ProcessExitTimes,
) {
    tracing::warn!(
        node = incarnation.node.0,
        pid,
        requested_ms = unix_millis(Some(requested_at)),
        killed_ms = unix_millis(times.killed_at),
        exited_ms = unix_millis(times.exited_at),
        lock_dropped_ms = unix_millis(times.lock_released_at),
        "fenced a node: its process has exited and released its lock"
    );
}

/// Milliseconds since 1970; 0 if there is no time.
fn unix_millis(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

impl SameHostFencer {
    /// Opens the process and the lock of an incarnation of this host that has joined, before its pid can be reused.
    pub fn prepare(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        if !self.is_on_this_host(identity) {
            return;
        }
        let evidence = self.evidence(incarnation, identity);
        tracing::debug!(
            node = incarnation.node.0,
            pid = identity.pid,
            is_complete = evidence.is_complete(),
            "watching the node's process and its lock"
        );
    }

    /// Returns when the incarnation's process has exited or its lock is released. Never returns for a process of
    /// another host, or for this one.
    pub async fn wait_for_exit(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        if !self.is_on_this_host(identity) || identity.pid == std::process::id() {
            return std::future::pending().await;
        }
        loop {
            let evidence = self.evidence(incarnation, identity);
            tokio::select! {
                biased;
                () = await_exit(evidence.process().ok().flatten()) => break,
                () = await_lock_release(&evidence) => break,
                () = tokio::time::sleep(EVIDENCE_RETRY_INTERVAL), if !evidence.is_complete() => {}
            }
        }
        tracing::info!(
            node = incarnation.node.0,
            pid = identity.pid,
            "the node's process has ended"
        );
    }

    /// Kills the incarnation's process, or proves that this host has rebooted since it ran. The proof applies to all
    /// volumes.
    ///
    /// # Errors
    /// The incarnation did not end, or this host cannot observe it. The caller may try again.
    pub async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<FenceProof, FenceError> {
        if self.is_on_this_host(identity) {
            self.history.record_proof(self.kill_and_confirm(incarnation, identity).await?);
            return Ok(FenceProof::ProcessEnded { pid: identity.pid, lock_dropped: true });
        }
        let requested_at = self.clock.wall();
        match evidence::prove_earlier_boot(identity) {
            Ok(()) => {
                self.history.record_proof(FenceRecord {
                    incarnation,
                    pid: identity.pid,
                    requested_at,
                    evidence: FenceEvidence::HostRebooted,
                });
                tracing::warn!(
                    node = incarnation.node.0,
                    "fenced a node: it ran on this host, which has rebooted since"
                );
                Ok(FenceProof::HostRebooted)
            }
            Err(reason) => Err(FenceError::Unsupported(incarnation, reason.to_string())),
        }
    }
}

/// Returns when the process has ended; never if it cannot be watched.
async fn await_exit(process: Option<&ProcessHandle>) {
    match process {
        Some(process) => {
            if let Err(error) = process.exited().await {
                tracing::warn!(%error, "cannot watch the process of a node");
                std::future::pending::<()>().await;
            }
        }
        None => std::future::pending().await,
    }
}

/// Returns when the lock is released; never if there is no lock to check.
async fn await_lock_release(evidence: &ProcessEvidence) {
    loop {
        match evidence.lock_is_free() {
            Ok(true) => return,
            Ok(false) => shared_ticks::sleep(LIVENESS_POLL_INTERVAL).await,
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests;
