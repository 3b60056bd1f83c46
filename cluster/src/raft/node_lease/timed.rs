//! Fencing by time, for volumes whose shares ask for no proof. A suspected life counts as ended once its lease has
//! expired, and its last operations must have ended, too.
//!
//! The end is proposed at once, and waits like every other end until the lease has expired ([`super::expiry`]). A proof
//! that comes earlier counts as well.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::command::{Command, FenceProof, NodeLife};
use crate::raft::submit::submitter::Submitter;
use crate::state::State;

/// How long one proposal waits for its moment. The next one follows at once.
const SUBMIT_LIMIT: Duration = Duration::from_secs(5);

/// Ends that are proposed and not decided.
#[derive(Default)]
pub struct TimedEnds {
    under_way: Mutex<BTreeSet<NodeLife>>,
}

impl TimedEnds {
    /// Proposes the end of a suspected life, if there is a timed volume on which it is not fenced yet.
    pub fn propose(self: &Arc<Self>, submitter: &Arc<Submitter>, state: &State, life: NodeLife) {
        let counts = state.timed_volumes().iter().any(|volume| !state.is_cut_off(life, *volume));
        if !counts || !self.under_way.lock().insert(life) {
            return;
        }
        let ends = self.clone();
        let submitter = submitter.clone();
        tokio::spawn(async move {
            let proof = FenceProof::LeaseOver;
            let volumes = Vec::new();
            let command = Command::FenceNode { life, proof, volumes };
            if let Ok(outcome) = submitter.submit(command, SUBMIT_LIMIT).await {
                tracing::warn!(?life, ?outcome, "fenced a node by time alone: its lease is over");
            }
            ends.under_way.lock().remove(&life);
        });
    }
}
