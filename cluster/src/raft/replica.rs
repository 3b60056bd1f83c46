//! The local replica as the rest of the node uses it: the published state, and the tasks that wait until something is
//! applied.
//!
//! After each batch, the state is published first, then the index, then outcomes and effects. A task that is notified
//! of an entry therefore finds it in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_proto::types::{FileKey, NodeId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::change::{Change, ChangeFeed};
use crate::command::{Command, NodeLife, SubmitId};
use crate::effect::{Effect, EffectId};
use crate::outcome::Outcome;
use crate::planted::{self, PlantedBug};
use crate::raft::local_machine::{Decision, Footprint, LocalMachine};
use crate::state::{Applied, State};

/// What a node should do, in log order. Each effect is addressed to this node or to all.
pub type Effects = mpsc::UnboundedReceiver<(EffectId, Effect)>;

/// The results of a batch of entries.
#[derive(Default)]
pub struct Batch {
    pub outcomes: Vec<(SubmitId, Outcome)>,
    pub effects: Vec<(EffectId, Effect)>,
    pub changes: Vec<Change>,
    /// An incarnation joined, left, or is suspected or fenced.
    pub lives_changed: bool,
}

/// The local replica, as the rest of the node uses it.
pub struct Replica {
    node: NodeId,
    published: RwLock<Arc<State>>,
    /// What this node decides alone, if it is allowed to. Locked while `published` changes.
    local: Mutex<Option<LocalMachine>>,
    /// Notified when this node has decided something alone. One task waits for it.
    decided_alone: Notify,
    book: Mutex<Book>,
    effects: mpsc::UnboundedSender<(EffectId, Effect)>,
    /// Notified after each batch with [`Batch::lives_changed`]. One task waits for it.
    lives_changed: Notify,
    /// Notified at the same time, for all tasks that wait for the end of a life.
    ends: Notify,
    /// How many snapshots have replaced entries. Outside the book, which `publish` locks, because thousands of submits
    /// read this.
    passes: AtomicU64,
    /// Notified after each of these snapshots.
    passed: Notify,
    /// Passes changes on to the watches of directories.
    pub changes: ChangeFeed,
}

#[derive(Default)]
struct Book {
    applied: u64,
    /// This incarnation, once its join is applied.
    life: Option<NodeLife>,
    at_index: BTreeMap<u64, Vec<oneshot::Sender<()>>>,
    submits: BTreeMap<SubmitId, oneshot::Sender<Outcome>>,
    waits: BTreeMap<SubmitId, Vec<oneshot::Sender<Outcome>>>,
}

/// A submit that waits for its outcome. Dropping it removes it from the replica.
pub struct Expected<'a> {
    replica: &'a Replica,
    id: SubmitId,
    pub outcome: oneshot::Receiver<Outcome>,
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.replica.book.lock().submits.remove(&self.id);
    }
}

impl Replica {
    /// A replica that has applied nothing, and the effects that will come of it.
    pub fn new(node: NodeId) -> (Arc<Replica>, Effects) {
        let (effects, rx) = mpsc::unbounded_channel();
        let replica = Replica {
            node,
            published: RwLock::new(Arc::new(State::default())),
            local: Mutex::new(None),
            decided_alone: Notify::new(),
            book: Mutex::new(Book::default()),
            effects,
            lives_changed: Notify::new(),
            ends: Notify::new(),
            passes: AtomicU64::new(0),
            passed: Notify::new(),
            changes: ChangeFeed::default(),
        };
        (Arc::new(replica), rx)
    }

    /// The state as of the last batch.
    pub fn state(&self) -> Arc<State> {
        self.published.read().clone()
    }

    /// The index of the last entry that is published.
    pub fn applied(&self) -> u64 {
        self.book.lock().applied
    }

    /// This incarnation, once its join is applied.
    pub fn life(&self) -> Option<NodeLife> {
        self.book.lock().life
    }

    /// Passes on the effects for `life` from now on. Earlier ones are derived from the state when the server starts.
    pub fn begin_life(&self, life: NodeLife) {
        self.book.lock().life = Some(life);
    }

    /// Returns once `index` is published.
    pub async fn wait_applied(&self, index: u64) {
        let rx = {
            let mut book = self.book.lock();
            if book.applied >= index {
                return;
            }
            let (tx, rx) = oneshot::channel();
            book.at_index.entry(index).or_default().push(tx);
            rx
        };
        if rx.await.is_err() {
            // The replica is gone, and with it the node: nothing is ever applied again.
            std::future::pending::<()>().await;
        }
    }

    /// Resolves after the next change among the incarnations. One task at a time.
    pub async fn lives_changed(&self) {
        self.lives_changed.notified().await;
    }

    /// Resolves once `life` has ended or is doomed.
    pub async fn ended(&self, life: NodeLife) {
        loop {
            let mut changed = pin!(self.ends.notified());
            // From here on no change is missed.
            changed.as_mut().enable();
            if !self.state().counts(life) {
                return;
            }
            changed.await;
        }
    }

    /// Registers a submit before it is sent.
    pub fn expect(&self, id: SubmitId) -> Expected<'_> {
        let (tx, outcome) = oneshot::channel();
        self.book.lock().submits.insert(id, tx);
        Expected { replica: self, id, outcome }
    }

    /// Registers for the end of a wait. The caller then reads the state, which shows waits that were settled before.
    pub fn await_settled(&self, wait: SubmitId) -> oneshot::Receiver<Outcome> {
        let (tx, rx) = oneshot::channel();
        let mut book = self.book.lock();
        let waiters = book.waits.entry(wait).or_default();
        waiters.retain(|tx| !tx.is_closed());
        waiters.push(tx);
        rx
    }

    /// Forgets receivers that waited for the end of a wait and were dropped.
    pub fn forget_settled(&self, wait: SubmitId) {
        let mut book = self.book.lock();
        if let Some(waiters) = book.waits.get_mut(&wait) {
            waiters.retain(|tx| !tx.is_closed());
            if waiters.is_empty() {
                book.waits.remove(&wait);
            }
        }
    }

    /// Allows this life to decide alone in directories that are delegated to it.
    /// `backoff`: see [`LocalMachine::new`].
    pub fn decide_alone(&self, life: NodeLife, backoff: Duration) {
        let applied = self.applied();
        *self.local.lock() = Some(LocalMachine::new(life, backoff, self.state(), applied));
    }

    /// Calls `act` with what this node decides alone; none if it may not.
    pub fn with_local<T>(&self, act: impl FnOnce(&mut LocalMachine) -> T) -> Option<T> {
        self.local.lock().as_mut().map(act)
    }

    /// Decides a command here, or tells where it has to be decided. `now`: time on the boot clock.
    pub fn decide(&self, command: Command, now: Duration) -> Decision {
        let mut local = self.local.lock();
        let Some(machine) = local.as_mut() else {
            return Decision::InLog(command, Footprint::default());
        };
        let (decision, applied) = machine.decide(command, now);
        if let Some(applied) = applied {
            machine.publish_decision(&mut self.published.write());
            drop(local);
            self.decided_alone.notify_one();
            self.pass_on_step(applied);
        }
        decision
    }

    /// Resolves once this node has decided something alone since the last call. One task at a time.
    pub async fn decided_alone(&self) {
        self.decided_alone.notified().await;
    }

    /// Ends the recording of files.
    pub fn end_recording(&self, files: &BTreeSet<FileKey>) {
        let mut local = self.local.lock();
        if let Some(machine) = local.as_mut() {
            machine.recorded(files);
            *self.published.write() = machine.published();
        }
    }

    /// Passes on the results of what this node has decided alone.
    fn pass_on_step(&self, step: Applied) {
        let index = self.applied();
        let effects = (0..).zip(step.effects);
        let effects =
            effects.map(|(ordinal, effect)| (EffectId { index, ordinal }, effect)).collect();
        self.pass_on(Batch { effects, changes: step.changes, ..Batch::default() }, None);
    }

    /// Publishes the results of a batch.
    pub fn publish(&self, state: Arc<State>, applied: u64, batch: Batch) {
        let mut local = self.local.lock();
        *self.published.write() = match local.as_mut() {
            Some(machine) => {
                machine.follow(state, applied);
                machine.published()
            }
            None => state,
        };
        drop(local);
        self.pass_on(batch, Some(applied));
    }

    /// Passes results on. `applied`: the last entry of a batch from the log.
    fn pass_on(&self, batch: Batch, applied: Option<u64>) {
        let Batch { outcomes, effects, changes, lives_changed } = batch;
        self.changes.tell(&changes);
        let mut told = Vec::new();
        let mut resolved = Vec::new();
        let life = {
            let mut book = self.book.lock();
            if let Some(applied) = applied {
                book.applied = applied;
                let later = book.at_index.split_off(&(applied + 1));
                told.extend(std::mem::replace(&mut book.at_index, later).into_values().flatten());
            }
            for (id, outcome) in outcomes {
                if let Some(tx) = book.submits.remove(&id) {
                    resolved.push((tx, outcome));
                }
            }
            for (_, effect) in &effects {
                if let Effect::Settled { wait, outcome } = effect {
                    for tx in book.waits.remove(wait).unwrap_or_default() {
                        resolved.push((tx, outcome.clone()));
                    }
                }
            }
            book.life
        };
        // Receivers that are gone have given up waiting.
        for (tx, outcome) in resolved {
            let _ = tx.send(outcome);
        }
        for (id, effect) in effects {
            if life.is_some_and(|life| self.concerns(life, &effect)) {
                let _ = self.effects.send((id, effect));
            }
        }
        for tx in told {
            let _ = tx.send(());
        }
        if lives_changed {
            self.lives_changed.notify_one();
            self.ends.notify_waiters();
        }
    }

    /// Called when a snapshot has replaced entries that were never applied here. A task that waits for one of them
    /// finds its outcome in the state, or must submit again. The effects that these entries had for this life are
    /// derived from the state.
    pub fn passed_over(&self, state: Arc<State>, applied: u64) {
        let due = self.life().map(|life| state.due_to(life)).unwrap_or_default();
        let numbered = |ordinal| EffectId { index: applied, ordinal };
        let effects = (0..).map(numbered).zip(due).collect();
        let batch = Batch { lives_changed: true, effects, ..Batch::default() };
        self.publish(state, applied, batch);
        if !planted::is(PlantedBug::SnapshotHidesChanges) {
            self.changes.tell_missed();
        }
        let waits = std::mem::take(&mut self.book.lock().waits);
        // The receivers notice that their sender is gone, and read the state.
        drop(waits);
        self.passes.fetch_add(1, Ordering::Release);
        self.passed.notify_waiters();
    }

    /// How often a snapshot has replaced entries that were not applied here.
    pub fn passes(&self) -> u64 {
        self.passes.load(Ordering::Acquire)
    }

    /// Waits until [`Self::passes`] is not `seen` any more, and returns it. What was submitted before must be sent
    /// again.
    pub async fn passed_again(&self, seen: u64) -> u64 {
        let mut passed = pin!(self.passed.notified());
        // From here on no pass is missed.
        passed.as_mut().enable();
        if self.passes() == seen {
            passed.await;
        }
        self.passes()
    }

    fn concerns(&self, life: NodeLife, effect: &Effect) -> bool {
        match effect {
            Effect::SendBreak { to, .. } => *to == life,
            Effect::Settled { wait, .. } => {
                wait.node == life.node && wait.incarnation == life.incarnation
            }
            Effect::RunDuty { to, .. } | Effect::ResolveIntent { to, .. } => *to == self.node,
            Effect::Fence { fencer, .. } => *fencer == self.node,
            Effect::NodeEnded { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use holdfast_proto::types::{Guid, Incarnation};

    use super::*;
    use crate::command::{Command, FenceProof, NodeIdentity, Timers};
    use crate::state::Entry;

    fn timers() -> Timers {
        Timers {
            break_ack_millis: 1,
            break_ack_persistent_millis: 1,
            contender_wait_millis: 1,
            persistent_millis: 1,
            durable_millis: 1,
            durable_max_millis: 1,
        }
    }

    /// A state in which node 2 is to fence node 1.
    fn suspected() -> (State, NodeLife) {
        let mut state = State::default();
        let identity = |node: u64| NodeIdentity {
            name: format!("node{node}"),
            pid: 1,
            process_start: 1,
            machine_version: 1,
            ..NodeIdentity::default()
        };
        let join = |node: u64| Command::JoinNode {
            node: NodeId(node),
            identity: identity(node),
            proof: FenceProof::Rejoined,
        };
        let found = Command::FoundCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "cluster".to_owned(),
            timers: timers(),
        };
        let life = |index| NodeLife { node: NodeId(index - 1), incarnation: Incarnation(index) };
        let suspect = Command::SuspectNode { life: life(2), fencer: NodeId(2) };
        for (index, command) in (1..).zip([found, join(1), join(2), suspect]) {
            let node = NodeId(index.clamp(2, 3) - 1);
            let submit = SubmitId { node, incarnation: Incarnation(0), sequence: index };
            let entry = Entry { elapsed_nanos: 0, submit, command };
            let outcome = state.apply(index, &entry).outcome;
            assert!(!matches!(outcome, Outcome::Refused(_)), "{index}: {outcome:?}");
        }
        (state, life(3))
    }

    #[test]
    fn a_snapshot_repeats_the_effects_of_the_entries_it_replaces() {
        let (state, life) = suspected();
        let (replica, mut effects) = Replica::new(life.node);
        replica.passed_over(Arc::new(state.clone()), 4);
        assert!(effects.try_recv().is_err(), "before its join nothing is asked of a node");
        replica.begin_life(life);
        replica.passed_over(Arc::new(state), 4);
        let (id, effect) = effects.try_recv().expect("an effect");
        assert_eq!(id, EffectId { index: 4, ordinal: 0 });
        assert!(matches!(effect, Effect::Fence { fencer, .. } if fencer == life.node));
    }

    #[test]
    fn the_end_of_an_incarnation_wakes_all_waiters() {
        let (mut state, life) = suspected();
        let (replica, _effects) = Replica::new(NodeId(1));
        replica.publish(Arc::new(state.clone()), 4, Batch::default());
        let mut waits = [Box::pin(replica.ended(life)), Box::pin(replica.ended(life))];
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        let submit = SubmitId { node: life.node, incarnation: life.incarnation, sequence: 9 };
        let command = Command::LeaveNode { life };
        state.apply(5, &Entry { elapsed_nanos: 0, submit, command });
        replica.publish(Arc::new(state), 5, Batch { lives_changed: true, ..Batch::default() });
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_some()));
        assert!(replica.ended(life).now_or_never().is_some());
    }

    #[test]
    fn a_snapshot_makes_waiting_submits_repeat() {
        let (replica, _effects) = Replica::new(NodeId(1));
        let seen = replica.passes();
        let mut submits =
            [Box::pin(replica.passed_again(seen)), Box::pin(replica.passed_again(seen))];
        assert!(submits.iter_mut().all(|submit| submit.now_or_never().is_none()));
        replica.passed_over(Arc::new(State::default()), 4);
        assert!(submits.iter_mut().all(|submit| submit.now_or_never().is_some()));
        // One submit was on its way to the leader meanwhile, and one came later. Neither needs the book.
        let _apply = replica.book.lock();
        let now = replica.passed_again(seen).now_or_never().expect("it is sent again");
        assert!(now == replica.passes() && replica.passed_again(now).now_or_never().is_none());
    }

    #[test]
    fn dropped_waiters_are_removed() {
        let (replica, _effects) = Replica::new(NodeId(1));
        let wait = SubmitId { node: NodeId(1), incarnation: Incarnation(2), sequence: 3 };
        let waits = replica.await_settled(wait);
        drop(replica.await_settled(wait));
        replica.forget_settled(wait);
        assert_eq!(replica.book.lock().waits.values().map(Vec::len).sum::<usize>(), 1);
        drop(waits);
        replica.forget_settled(wait);
        assert!(replica.book.lock().waits.is_empty());
    }
}
