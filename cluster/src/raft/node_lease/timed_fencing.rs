//! Timed fencing, for volumes whose shares require no proof. A suspected incarnation counts as fenced on them once its
//! lease has expired and its last storage operations must have drained.
//!
//! The fence is submitted at once, and the leader holds it back until that time ([`super::expiry`]). A proof that
//! arrives earlier takes effect as usual.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use crate::outcome::Outcome;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::state::ClusterState;
use crate::task;

/// Timeout of one submit, including the wait for the lease. The leader loop submits again afterwards.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timed fences whose submits are in flight.
#[derive(Default)]
pub struct TimedFencing {
    in_flight: Mutex<BTreeSet<NodeIncarnation>>,
}

impl TimedFencing {
    /// Submits a timed fence of a suspected incarnation, if there is a timed volume on which it is not fenced yet.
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
        task::spawn(async move {
            let proof = FenceProof::LeaseExpired;
            let volumes = Vec::new();
            let command =
                Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes });
            if let Ok(Outcome::Done) = submitter.submit(command, SUBMIT_TIMEOUT).await {
                tracing::warn!(
                    node = incarnation.node.0,
                    "a node counts as fenced because its lease has expired (timed fencing)"
                );
            }
            this.in_flight.lock().remove(&incarnation);
        });
    }
}
