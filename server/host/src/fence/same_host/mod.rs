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
//! Processes on another host or in another pid namespace, and missing lock files, bring no proof.
//! The cluster then waits. A new join of the node is a proof, too.

mod evidence;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeLife};
use holdfast_cluster::ports::{Clock, FenceError};
use holdfast_cluster::shared_ticks;
use parking_lot::Mutex;

use super::history::{FenceLog, FenceMeans, FenceRecord, ProcessEnd};
use crate::process::Process;
use evidence::Evidence;

/// How long a killed process may take to end. Storage that hangs in the kernel delays it.
const EXIT_WAIT: Duration = Duration::from_secs(5);
/// How long the lock may stay held after the end of the process was observed.
const LOCK_WAIT: Duration = Duration::from_secs(2);
/// Interval at which a lock is checked while its release is awaited.
const LOCK_POLL: Duration = Duration::from_millis(2);
/// Interval at which the evidence is opened again if that has failed.
const GATHER_AGAIN: Duration = Duration::from_millis(500);
/// Interval at which the lock of a live node is checked.
const LIVING_POLL: Duration = Duration::from_millis(50);

/// Ends nodes on the same host.
pub struct SameHostFencer {
    boot_id: String,
    clock: Arc<dyn Clock>,
    log: Arc<FenceLog>,
    known: Mutex<BTreeMap<NodeLife, Arc<Evidence>>>,
}

impl SameHostFencer {
    /// A fencer for the host whose boot id is `boot_id`.
    pub fn new(boot_id: String, clock: Arc<dyn Clock>, log: Arc<FenceLog>) -> SameHostFencer {
        SameHostFencer { boot_id, clock, log, known: Mutex::default() }
    }

    /// True if the node runs on this host, or did so since the host's last boot.
    pub fn is_here(&self, identity: &NodeIdentity) -> bool {
        identity.boot_id == self.boot_id
    }

    /// See [`holdfast_cluster::ports::Fencer::has_rebooted_since`].
    pub fn has_rebooted_since(&self, identity: &NodeIdentity) -> bool {
        !self.is_here(identity) && evidence::of_earlier_boot(identity).is_ok()
    }

    /// True if the end of the node can be observed here.
    pub fn can_tell(&self, identity: &NodeIdentity) -> bool {
        self.is_here(identity) && evidence::open_lock(identity).is_ok()
    }

    /// The evidence that was opened at the join, or else what can be opened now.
    fn evidence(&self, life: NodeLife, identity: &NodeIdentity) -> Arc<Evidence> {
        let mut known = self.known.lock();
        let before = known.get(&life).cloned();
        if let Some(evidence) = before.as_ref().filter(|evidence| evidence.is_whole()) {
            return Arc::clone(evidence);
        }
        // Earlier incarnations of the node ended before this one joined.
        known.retain(|other, _| other.node != life.node || other.incarnation > life.incarnation);
        let evidence = Arc::new(Evidence::gather(identity, before.as_deref()));
        if before.is_none() && evidence.is_forbidden() {
            tracing::warn!(
                node = life.node.0,
                lock = identity.lock_path,
                "a node of this host runs as another user, so neither can fence the other: run \
                 both as one user"
            );
        }
        known.insert(life, Arc::clone(&evidence));
        evidence
    }

    /// Kills the process, and waits until it has ended and its lock is released.
    async fn end_process(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
    ) -> Result<FenceRecord, FenceError> {
        let no_proof = |what: String| FenceError::NoProof(life, what);
        if identity.pid == std::process::id() {
            return Err(no_proof("a node does not fence itself".to_owned()));
        }
        let evidence = self.evidence(life, identity);
        let asked = self.clock.wall();
        let mut end = ProcessEnd::default();
        let process = evidence.process();
        let process =
            process.map_err(|error| no_proof(format!("watching pid {}: {error}", identity.pid)))?;
        match process {
            // The process ended by itself, or another fencer has killed it.
            Some(process) if process.is_gone() => end.exited = Some(self.clock.wall()),
            Some(process) => {
                process
                    .kill()
                    .map_err(|error| no_proof(format!("kill of pid {}: {error}", identity.pid)))?;
                end.killed = Some(self.clock.wall());
                tokio::time::timeout(EXIT_WAIT, process.exited())
                    .await
                    .map_err(|_| {
                        no_proof(format!("pid {} was killed, but has not ended yet", identity.pid))
                    })?
                    .map_err(|error| no_proof(format!("watching pid {}: {error}", identity.pid)))?;
                end.exited = Some(self.clock.wall());
            }
            None => {
                tracing::info!(
                    node = life.node.0,
                    pid = identity.pid,
                    "the node's process had ended already"
                )
            }
        }
        self.see_lock_drop(&evidence, identity).await.map_err(no_proof)?;
        end.lock_dropped = Some(self.clock.wall());
        let means = FenceMeans::Process(end);
        let record = FenceRecord { life, pid: identity.pid, asked, means };
        announce(life, identity.pid, asked, end);
        Ok(record)
    }

    async fn see_lock_drop(
        &self,
        evidence: &Evidence,
        identity: &NodeIdentity,
    ) -> Result<(), String> {
        let wait = async {
            loop {
                match evidence.lock_is_free() {
                    Ok(true) => return Ok(()),
                    Ok(false) => tokio::time::sleep(LOCK_POLL).await,
                    Err(error) => return Err(format!("{}: {error}", identity.lock_path)),
                }
            }
        };
        match tokio::time::timeout(LOCK_WAIT, wait).await {
            Ok(seen) => seen,
            Err(_) => Err(format!(
                "{} is still locked: the process runs where this node cannot reach it",
                identity.lock_path
            )),
        }
    }
}

fn announce(life: NodeLife, pid: u32, asked: Duration, end: ProcessEnd) {
    tracing::warn!(
        node = life.node.0,
        incarnation = life.incarnation.0,
        pid,
        asked_ms = millis(Some(asked)),
        killed_ms = millis(end.killed),
        exited_ms = millis(end.exited),
        lock_dropped_ms = millis(end.lock_dropped),
        "fence proof: the process has ended and its lock has dropped"
    );
}

/// Milliseconds since 1970; 0 if there is no time.
fn millis(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

impl SameHostFencer {
    /// See [`holdfast_cluster::ports::Fencer::prepare`].
    pub fn prepare(&self, life: NodeLife, identity: &NodeIdentity) {
        if !self.is_here(identity) {
            return;
        }
        let evidence = self.evidence(life, identity);
        tracing::debug!(
            node = life.node.0,
            incarnation = life.incarnation.0,
            pid = identity.pid,
            whole = evidence.is_whole(),
            "watching the node's process and its lock"
        );
    }

    /// See [`holdfast_cluster::ports::Fencer::ended`].
    pub async fn ended(&self, life: NodeLife, identity: &NodeIdentity) {
        if !self.is_here(identity) || identity.pid == std::process::id() {
            return std::future::pending().await;
        }
        loop {
            let evidence = self.evidence(life, identity);
            tokio::select! {
                biased;
                () = exit_of(evidence.process().ok().flatten()) => break,
                () = drop_of_lock(&evidence) => break,
                () = tokio::time::sleep(GATHER_AGAIN), if !evidence.is_whole() => {}
            }
        }
        tracing::info!(
            node = life.node.0,
            incarnation = life.incarnation.0,
            pid = identity.pid,
            "the node's process has ended"
        );
    }

    /// Ends the incarnation and returns the proof, which applies to all of its volumes.
    ///
    /// # Errors
    /// The incarnation did not end, or this host cannot observe it. The caller may try again.
    pub async fn fence(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
    ) -> Result<FenceProof, FenceError> {
        if self.is_here(identity) {
            self.log.add(self.end_process(life, identity).await?);
            return Ok(FenceProof::ProcessEnded { pid: identity.pid, lock_dropped: true });
        }
        let asked = self.clock.wall();
        match evidence::of_earlier_boot(identity) {
            Ok(()) => {
                let means = FenceMeans::HostRebooted;
                self.log.add(FenceRecord { life, pid: identity.pid, asked, means });
                tracing::warn!(
                    node = life.node.0,
                    "fence proof: this host has rebooted since the node ran"
                );
                Ok(FenceProof::HostRebooted)
            }
            Err(what) => Err(FenceError::NotMine(life, what)),
        }
    }
}

/// Returns when the process has ended; never if it cannot be watched.
async fn exit_of(process: Option<&Process>) {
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
async fn drop_of_lock(evidence: &Evidence) {
    loop {
        match evidence.lock_is_free() {
            Ok(true) => return,
            Ok(false) => shared_ticks::sleep(LIVING_POLL).await,
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests;
