//! A cluster of one node for tests: every command is applied to the state at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{
    Command, DutyId, FenceProof, NodeIdentity, NodeLife, SubmitId, Timers,
};
use holdfast_cluster::effect::{Effect, EffectId};
use holdfast_cluster::members::{ChangeStep, Member, MemberChange};
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::peer::{PeerReply, PeerRequest, PeerSilent};
use holdfast_cluster::signal::Signal;
use holdfast_cluster::state::{Applied, Entry, State, TransientOpen};
use holdfast_cluster::version;
use holdfast_proto::types::{FileKey, Guid, Incarnation, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ports::{ChangeFeed, Cluster, NodeLease, PeerHandler, SubmitError};

/// The cluster as its only node sees it.
pub struct LocalCluster {
    life: NodeLife,
    session_prefix: u32,
    log: Mutex<Log>,
    applied: Notify,
    changes: ChangeFeed,
    lease: Arc<NodeLease>,
    leaderless: AtomicBool,
    late: AtomicBool,
    ended: AtomicBool,
    forgetful: AtomicBool,
    /// The next submit returns its outcome only after this signal is raised.
    delay: Mutex<Option<Arc<Signal>>>,
    reported: Mutex<Vec<NodeLife>>,
    /// Answers requests that this node sends to itself.
    peers: OnceLock<Arc<dyn PeerHandler>>,
}

struct Log {
    state: Arc<State>,
    index: u64,
    sequence: u64,
    effects: Vec<(EffectId, Effect)>,
    /// Commands that were submitted and not yet applied.
    under_way: Vec<Command>,
}

impl Log {
    fn apply(&mut self, submit: SubmitId, command: Command, elapsed_nanos: u64) -> Applied {
        self.index += 1;
        let entry = Entry { elapsed_nanos, submit, command };
        let applied = Arc::make_mut(&mut self.state).apply(self.index, &entry);
        let index = self.index;
        let numbered = (0..).zip(applied.effects.iter().cloned());
        self.effects.extend(numbered.map(|(ordinal, e)| (EffectId { index, ordinal }, e)));
        applied
    }
}

impl LocalCluster {
    /// Creates a cluster that its node has joined.
    pub fn new() -> LocalCluster {
        LocalCluster::at_version(version::NEWEST)
    }

    /// Like [`LocalCluster::new`], during an update: no newer version than this one has begun.
    pub fn at_version(begun: u32) -> LocalCluster {
        let node = NodeId(1);
        let state = Arc::new(State::default());
        let mut log =
            Log { state, index: 0, sequence: 0, effects: Vec::new(), under_way: Vec::new() };
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: 1 };
        let command = Command::FoundCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: Timers::default(),
        };
        log.apply(submit, command, 0);
        let identity = NodeIdentity {
            name: "one".to_owned(),
            smb_address: "127.0.0.1:445".to_owned(),
            peer_address: "127.0.0.1:4450".to_owned(),
            boot_id: "boot".to_owned(),
            machine_version: version::NEWEST,
            ..NodeIdentity::default()
        };
        let command = Command::JoinNode { node, identity, proof: FenceProof::Rejoined };
        let submit = SubmitId { sequence: 2, ..submit };
        let Outcome::Joined { incarnation, session_prefix } = log.apply(submit, command, 0).outcome
        else {
            panic!("the first node joins");
        };
        let lease = Arc::new(NodeLease::default());
        lease.extend_to(Duration::from_secs(u64::from(u32::MAX)));
        lease.set_connected(true);
        let life = NodeLife { node, incarnation };
        let cluster = LocalCluster {
            life,
            session_prefix,
            log: Mutex::new(log),
            applied: Notify::new(),
            changes: ChangeFeed::default(),
            lease,
            leaderless: AtomicBool::new(false),
            late: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            forgetful: AtomicBool::new(false),
            delay: Mutex::default(),
            reported: Mutex::default(),
            peers: OnceLock::new(),
        };
        cluster.apply(Command::BeginVersion { version: begun });
        cluster
    }

    /// Applies a command of the node.
    pub fn apply(&self, command: Command) -> Outcome {
        self.apply_after(Duration::ZERO, command)
    }

    /// Lets another node begin a life. It never answers requests.
    pub fn join(&self, node: NodeId) {
        self.join_on(node, "boot");
    }

    /// Applies a command of another node.
    pub fn apply_as(&self, node: NodeId, command: Command) -> Outcome {
        let mut log = self.log.lock();
        log.sequence += 1;
        let incarnation = log.state.node(node).expect("the node has joined").incarnation;
        let submit = SubmitId { node, incarnation, sequence: log.sequence };
        log.apply(submit, command, 0).outcome
    }

    /// Like [`LocalCluster::join`], on the host with this boot id.
    pub fn join_on(&self, node: NodeId, boot_id: &str) {
        let mut log = self.log.lock();
        log.sequence += 1;
        let incarnation = Incarnation(0);
        let sequence = log.sequence;
        let identity = NodeIdentity {
            boot_id: boot_id.to_owned(),
            machine_version: version::NEWEST,
            ..NodeIdentity::default()
        };
        let command = Command::JoinNode { node, identity, proof: FenceProof::Rejoined };
        let outcome = log.apply(SubmitId { node, incarnation, sequence }, command, 0).outcome;
        assert!(matches!(outcome, Outcome::Joined { .. }), "{outcome:?}");
    }

    /// Applies a command of another node that has joined.
    pub fn apply_for(&self, node: NodeId, command: Command) -> Outcome {
        let mut log = self.log.lock();
        log.sequence += 1;
        let incarnation = log.state.node(node).expect("it has joined").incarnation;
        let submit = SubmitId { node, incarnation, sequence: log.sequence };
        log.apply(submit, command, 0).outcome
    }

    /// Treats the next submit as one whose outcome the cluster has forgotten.
    pub fn forget_next(&self) {
        self.forgetful.store(true, Ordering::Relaxed);
    }

    /// Applies the next submit at once, but delays its task until the returned signal is raised.
    pub fn delay_next_outcome(&self) -> Arc<Signal> {
        Arc::clone(self.delay.lock().insert(Arc::default()))
    }

    /// The nodes that were reported as stuck, in order.
    pub fn reported(&self) -> Vec<NodeLife> {
        self.reported.lock().clone()
    }

    /// Removes the leader, or restores it. Without a leader nothing is decided, and the outcome of
    /// a submit is unknown.
    pub fn set_leaderless(&self, leaderless: bool) {
        self.leaderless.store(leaderless, Ordering::Relaxed);
    }

    /// Sets whether commands are accepted, but not answered in time. [`LocalCluster::apply_late`]
    /// applies them.
    pub fn set_late(&self, late: bool) {
        self.late.store(late, Ordering::Relaxed);
    }

    /// Ends the node's incarnation.
    pub fn set_ended(&self) {
        self.ended.store(true, Ordering::Relaxed);
    }

    /// Applies the commands that were accepted and not answered.
    pub fn apply_late(&self) {
        let under_way = std::mem::take(&mut self.log.lock().under_way);
        for command in under_way {
            self.apply(command);
        }
    }

    /// Sets the handler of requests that this node sends to itself.
    pub fn set_peers(&self, peers: Arc<dyn PeerHandler>) {
        assert!(self.peers.set(peers).is_ok(), "a node answers in one way");
    }

    fn need_leader(&self) -> Result<(), SubmitError> {
        if self.leaderless.load(Ordering::Relaxed) { Err(SubmitError::Unknown) } else { Ok(()) }
    }

    /// Lets time pass on the leader's clock, and carries out what is due.
    pub fn pass(&self, time: Duration) {
        let step = Duration::from_millis(500);
        for _ in 0..time.as_millis().div_ceil(step.as_millis()) {
            self.apply_after(step, Command::Tick);
        }
    }

    /// Waits for effects, and returns them in order.
    pub async fn next_effects(&self) -> Vec<(EffectId, Effect)> {
        loop {
            let applied = self.applied.notified();
            let effects = std::mem::take(&mut self.log.lock().effects);
            if !effects.is_empty() {
                return effects;
            }
            applied.await;
        }
    }

    fn apply_after(&self, elapsed: Duration, command: Command) -> Outcome {
        let mut log = self.log.lock();
        log.sequence += 1;
        let NodeLife { node, incarnation } = self.life;
        let submit = SubmitId { node, incarnation, sequence: log.sequence };
        let applied = log.apply(submit, command, elapsed.as_nanos() as u64);
        // Reported under the lock, so that the order is that of the log.
        self.changes.tell(&applied.changes);
        drop(log);
        self.applied.notify_waiters();
        applied.outcome
    }
}

#[async_trait]
impl Cluster for LocalCluster {
    fn life(&self) -> NodeLife {
        self.life
    }

    fn session_prefix(&self) -> u32 {
        self.session_prefix
    }

    fn state(&self) -> Arc<State> {
        self.log.lock().state.clone()
    }

    fn applied(&self) -> u64 {
        self.log.lock().index
    }

    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError> {
        if self.ended.load(Ordering::Relaxed) {
            return Err(SubmitError::Ended);
        }
        self.need_leader()?;
        if self.late.load(Ordering::Relaxed) {
            self.log.lock().under_way.push(command);
            return Err(SubmitError::Unknown);
        }
        if self.forgetful.swap(false, Ordering::Relaxed) {
            return Ok(Outcome::Refused(Refusal::InsufficientResources));
        }
        let outcome = self.apply(command);
        let delay = self.delay.lock().take();
        if let Some(delay) = delay {
            delay.wait().await;
        }
        Ok(outcome)
    }

    async fn settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError> {
        loop {
            let applied = self.applied.notified();
            match self.state().outcome_of(wait) {
                Some(Outcome::Waiting(_)) => applied.await,
                Some(outcome) => return Ok(outcome.clone()),
                None => return Err(SubmitError::Unknown),
            }
        }
    }

    async fn allows_transient(&self, command: &Command) -> Result<bool, SubmitError> {
        self.need_leader()?;
        let open = TransientOpen::of(command);
        Ok(open.is_some_and(|open| self.state().allows_transient(self.life, open)))
    }

    /// This cluster delegates no directory.
    fn may_end_later(&self, _duty: DutyId) -> bool {
        false
    }

    /// This cluster decides everything in its log.
    async fn give_back(&self, _dir: FileKey) -> Result<(), SubmitError> {
        Ok(())
    }

    async fn read_index(&self) -> Result<(), SubmitError> {
        self.need_leader()
    }

    async fn wait_applied(&self, index: u64) {
        while self.applied() < index {
            self.applied.notified().await;
        }
    }

    async fn ask(
        &self,
        peer: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerReply, PeerSilent> {
        match self.peers.get().filter(|_| peer == self.life.node) {
            Some(peers) => tokio::time::timeout(timeout, peers.handle(self.life, request))
                .await
                .map_err(|_| PeerSilent(peer)),
            None => Err(PeerSilent(peer)),
        }
    }

    fn report_stuck(&self, life: NodeLife) {
        self.reported.lock().push(life);
    }

    async fn hand_over(&self) {}

    fn members(&self) -> Vec<Member> {
        vec![Member { node: self.life.node, address: String::new(), votes: true, arbiter: false }]
    }

    /// This cluster has no leader that could change its members.
    async fn change_members(&self, _change: MemberChange) -> Option<ChangeStep> {
        None
    }

    fn changes(&self) -> &ChangeFeed {
        &self.changes
    }

    fn node_lease(&self) -> &Arc<NodeLease> {
        &self.lease
    }
}
