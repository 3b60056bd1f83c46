//! Every node's part in fencing other nodes. A node prepares when an incarnation joins, and notices when one ends by
//! itself. It submits the proof when the state names it as the fencer.
//!
//! Due work is derived only from the state. A node that missed an effect therefore still finds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::command::{Command, FenceProof, NodeIdentity, NodeLife};
use crate::handle::SubmitError;
use crate::outcome::Outcome;
use crate::planted::{self, PlantedBug};
use crate::ports::{Clock, FenceError, Fencer};
use crate::raft::node_lease::incarnations;
use crate::raft::node_lease::incarnations::IncarnationStatus;
use crate::raft::submit::submitter::Submitter;
use crate::shared_ticks;
use crate::state::State;

/// How often the state is checked even without a notification.
const ROUND: Duration = Duration::from_millis(250);
/// The pause after a fencer failed for the first time.
const RETRY: Duration = Duration::from_millis(200);
/// The longest pause after repeated failures: shorter than the time that a named fencer has.
const RETRY_MAX: Duration = Duration::from_millis(1600);
/// How long a node whose host has booted since may take to prove that, before others cut its earlier life off.
const OWN_PROOF: Duration = Duration::from_secs(30);
const SUBMIT_LIMIT: Duration = Duration::from_secs(5);

/// Watches the other incarnations, and fences them.
pub struct Fencing {
    pub submitter: Arc<Submitter>,
    pub fencer: Arc<dyn Fencer>,
    pub clock: Arc<dyn Clock>,
    tasks: Mutex<BTreeMap<NodeLife, Watched>>,
    /// The number of attempts to cut a life off that are under way, as recorded in the log. Locked while that record is
    /// written.
    ways: tokio::sync::Mutex<BTreeMap<NodeLife, usize>>,
    /// The last boot id that each node reported for its host.
    boots: Mutex<BTreeMap<NodeId, String>>,
}

struct Watched {
    /// Waits until the incarnation ends by itself.
    end: JoinHandle<()>,
    /// Fences the incarnation, and submits the proof.
    proof: Option<JoinHandle<()>>,
}

impl Fencing {
    /// Watches no incarnation yet.
    pub fn new(
        submitter: Arc<Submitter>,
        fencer: Arc<dyn Fencer>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Fencing> {
        let tasks = Mutex::default();
        let ways = Default::default();
        let boots = Mutex::default();
        Arc::new(Fencing { submitter, fencer, clock, tasks, ways, boots })
    }

    /// Records the boot id of the host on which a node runs.
    pub fn heard_from_boot(&self, node: NodeId, boot_id: String) {
        self.boots.lock().insert(node, boot_id);
    }

    /// Runs until the node closes.
    pub async fn run(self: Arc<Self>) {
        loop {
            let state = self.submitter.replica.state();
            self.look(&state);
            tokio::select! {
                biased;
                () = self.submitter.replica.lives_changed() => {}
                () = shared_ticks::sleep(ROUND) => {}
            }
        }
    }

    /// Ends all of its tasks.
    pub fn close(&self) {
        for (_, watched) in std::mem::take(&mut *self.tasks.lock()) {
            watched.abort();
        }
    }

    fn look(self: &Arc<Self>, state: &State) {
        let me = self.submitter.node;
        let mut tasks = self.tasks.lock();
        tasks.retain(|life, watched| {
            let goes_on = is_standing(state, *life);
            if !goes_on {
                watched.abort();
            }
            goes_on
        });
        if let Ok(mut ways) = self.ways.try_lock() {
            ways.retain(|life, _| is_standing(state, *life));
        }
        for (life, standing) in incarnations::all(state) {
            if life.node == me || standing == IncarnationStatus::Ended {
                continue;
            }
            let Some(identity) = incarnations::identity(state, life) else { continue };
            let watched = tasks.entry(life).or_insert_with(|| {
                self.fencer.prepare(life, identity);
                let end = self.clone().notice_end(life, identity.clone());
                Watched { end: tokio::spawn(end), proof: None }
            });
            let idle = watched.proof.as_ref().is_none_or(JoinHandle::is_finished);
            if standing == (IncarnationStatus::Suspected { fencer: me }) && idle {
                let proof = self.clone().bring_proof(life, identity.clone(), true);
                watched.proof = Some(tokio::spawn(proof));
            }
        }
    }

    async fn notice_end(self: Arc<Self>, life: NodeLife, identity: NodeIdentity) {
        self.fencer.ended(life, &identity).await;
        tracing::warn!(?life, "the process of a node has ended");
        self.bring_proof(life, identity, false).await;
    }

    /// Fences a life until there is a proof in the log, or none is needed any more. Groups of volumes that have proofs
    /// of their own are fenced at the same time. A fencer that hangs therefore delays only its own volumes.
    async fn bring_proof(self: Arc<Self>, life: NodeLife, identity: NodeIdentity, named: bool) {
        let groups = self.fencer.groups(&self.submitter.replica.state().volumes_held_by(life));
        let this = &*self;
        let identity = &identity;
        let proofs: FuturesUnordered<_> = groups
            .iter()
            .map(|volumes| async move {
                tokio::select! {
                    biased;
                    () = this.given_up(life, volumes) => {}
                    () = this.prove(life, identity, volumes, named) => {}
                }
            })
            .collect();
        proofs.collect::<()>().await;
    }

    /// Returns when the log has a proof that the life can do nothing on these volumes any more.
    async fn given_up(&self, life: NodeLife, volumes: &[VolumeId]) {
        let holds = |state: &State| volumes.iter().any(|volume| !state.is_cut_off(life, *volume));
        // Without volumes, everything is fenced at once, and the whole task ends with the life.
        while volumes.is_empty() || holds(&self.submitter.replica.state()) {
            sleep(ROUND).await;
        }
    }

    async fn prove(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
        named: bool,
    ) {
        let mut pause = RETRY;
        let begun = Instant::now();
        loop {
            match incarnations::status(&self.submitter.replica.state(), life) {
                Some(IncarnationStatus::Suspected { fencer })
                    if named && fencer != self.submitter.node =>
                {
                    return;
                }
                Some(IncarnationStatus::Live) if named => return,
                Some(IncarnationStatus::Ended) | None => return,
                Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. }) => {}
            }
            // If this node is cut off itself, its state may be old, and the other life may have responded since. A node
            // without a lease therefore fences no other.
            if !self.submitter.lease.holds(self.clock.boot()) {
                sleep(RETRY).await;
                continue;
            }
            // A life that is cut off and does not notice it must not get leases again.
            let noted = self.fencer.may_leave_running(identity, volumes);
            if noted && begun.elapsed() < OWN_PROOF && self.has_rebooted(life, identity) {
                sleep(RETRY).await;
                continue;
            }
            if noted && !self.begin_way(life).await {
                sleep(RETRY).await;
                continue;
            }
            let tried = self.fencer.fence(life, identity, volumes).await;
            if noted && tried.is_err() {
                self.fail_way(life).await;
            }
            match tried {
                Ok(proof) => {
                    if self.propose(life, proof, volumes).await {
                        return;
                    }
                }
                Err(error @ FenceError::NotMine(..)) => {
                    tracing::warn!(%error, "another node has to fence the lost node");
                    return;
                }
                Err(error @ FenceError::NoProof(..)) => tracing::warn!(
                    %error,
                    "the lost node is not fenced yet: trying again"
                ),
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// True if the node has connected from another boot of its host since. It will prove by itself that its earlier
    /// life is over, and a command that turns hosts off would hit the new life.
    fn has_rebooted(&self, life: NodeLife, identity: &NodeIdentity) -> bool {
        let boots = self.boots.lock();
        let heard = boots.get(&life.node).filter(|heard| !heard.is_empty());
        heard.is_some_and(|heard| *heard != identity.boot_id)
    }

    /// Records in the log that a life is about to be cut off from some of its volumes. True if that has succeeded.
    async fn begin_way(&self, life: NodeLife) -> bool {
        let mut ways = self.ways.lock().await;
        let is_known = self.note(life, true).await;
        if is_known {
            *ways.entry(life).or_default() += 1;
        }
        is_known
    }

    /// Called when an attempt to cut a life off has failed. Records this in the log only if no other attempt is under
    /// way or has succeeded. A life with a lease must be able to use all of its volumes.
    async fn fail_way(&self, life: NodeLife) {
        let mut ways = self.ways.lock().await;
        let left = ways.entry(life).or_default();
        *left = left.saturating_sub(1);
        // The task ends with the life.
        let is_last = *left == 0 || planted::is(PlantedBug::FailedFenceForgetsOthers);
        while is_last && !self.note(life, false).await {
            sleep(RETRY).await;
        }
    }

    /// Records in the log that a life is being cut off, or that this has failed. True if that has succeeded.
    async fn note(&self, life: NodeLife, under_way: bool) -> bool {
        let fencer = self.submitter.node;
        let command = Command::NoteFencing { life, fencer, under_way };
        self.submitter.submit(command, SUBMIT_LIMIT).await == Ok(Outcome::Done)
    }

    /// Submits a proof, even if another fencer was named meanwhile. False: it was refused.
    async fn propose(&self, life: NodeLife, proof: FenceProof, volumes: &[VolumeId]) -> bool {
        let volumes = proof.about(volumes);
        loop {
            let proof = proof.clone();
            let volumes = volumes.clone();
            let command = Command::FenceNode { life, proof, volumes };
            match self.submitter.submit(command, SUBMIT_LIMIT).await {
                Ok(outcome) => {
                    tracing::warn!(?life, ?outcome, "submitted the proof that a node is fenced");
                    return outcome == Outcome::Done;
                }
                Err(SubmitError::Unknown) => {}
                Err(SubmitError::Ended) => return true,
            }
        }
    }
}

impl Watched {
    fn abort(&self) {
        self.end.abort();
        if let Some(proof) = &self.proof {
            proof.abort();
        }
    }
}

fn is_standing(state: &State, life: NodeLife) -> bool {
    matches!(
        incarnations::status(state, life),
        Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. })
    )
}
