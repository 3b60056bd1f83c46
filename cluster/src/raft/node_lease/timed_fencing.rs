//! Fencing by time, for volumes whose shares ask for no proof. A suspected life counts as ended once its lease has
//! expired, and its last operations must have ended, too.
//!
//! The end is proposed at once, and waits like every other end until the lease has expired ([`super::expiry`]). A proof
//! that comes earlier counts as well.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::command::{Command, FenceProof, NodeIncarnation};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::state::ClusterState;

/// How long one proposal waits for its moment. The next one follows at once.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Ends that are proposed and not decided.
#[derive(Default)]
pub struct TimedFencing {
    in_flight: Mutex<BTreeSet<NodeIncarnation>>,
}

impl TimedFencing {
    /// Proposes the end of a suspected life, if there is a timed volume on which it is not fenced yet.
    pub fn propose(
        self: &Arc<Self>,
        submitter: &Arc<CommandSubmitter>,
        state: &ClusterState,
        incarnation: NodeIncarnation,
    ) {
        let has_unfenced_volume =
            state.timed_volumes().iter().any(|volume| !state.is_fenced_on(incarnation, *volume));
        if !has_unfenced_volume || !self.in_flight.lock().insert(incarnation) {
            return;
        }
        let this = self.clone();
        let submitter = submitter.clone();
        tokio::spawn(async move {
            let proof = FenceProof::LeaseExpired;
            let volumes = Vec::new();
            let command = Command::FenceNode { incarnation, proof, volumes };
            if let Ok(outcome) = submitter.submit(command, SUBMIT_TIMEOUT).await {
                tracing::warn!(life = ?incarnation, ?outcome, "fenced a node by time alone: its lease is over");
            }
            this.in_flight.lock().remove(&incarnation);
        });
    }
}
