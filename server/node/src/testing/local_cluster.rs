//! A cluster of one node for tests: every command is applied to the state at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, DutyId, FenceProof, IntentId, NodeIdentity,
    NodeIncarnation, SubmitId,
};
use holdfast_cluster::command::{FileLocation, LocatedDirectory, OpenTerms};
use holdfast_cluster::effect::{Effect, EffectId};
use holdfast_cluster::members::{MemberChange, MemberChangeStatus, MemberInfo};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::peer::{NoPeerReply, PeerReply, PeerRequest};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::{ApplyResult, ClusterState, CommandEntry, NameHolder, TransientOpen};
use holdfast_cluster::version;
use holdfast_proto::types::{FileKey, Guid, Incarnation, NodeId, OpenId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ports::{ChangeFeed, Cluster, NodeLease, PeerHandler, SubmitError};

/// The cluster as its only node sees it.
pub struct SingleNodeCluster {
    own: NodeIncarnation,
    session_prefix: u32,
    log: Mutex<TestLog>,
    applied: Notify,
    changes: ChangeFeed,
    lease: Arc<NodeLease>,
    leaderless: AtomicBool,
    replies_late: AtomicBool,
    ended: AtomicBool,
    forgets_next_outcome: AtomicBool,
    /// The next submit is applied only after this signal is raised.
    submit_delay: Mutex<Option<Arc<OnceSignal>>>,
    /// The next submit returns its outcome only after this signal is raised.
    delay: Mutex<Option<Arc<OnceSignal>>>,
    /// The next deferred end of a storage step is submitted only after this signal is raised.
    end_delay: Mutex<Option<Arc<OnceSignal>>>,
    reported_stuck: Mutex<Vec<NodeIncarnation>>,
    /// Answers requests that this node sends to itself.
    peers: Mutex<Option<Arc<dyn PeerHandler>>>,
}

#[derive(Default)]
struct TestLog {
    state: Arc<ClusterState>,
    index: u64,
    sequence: u64,
    effects: Vec<(EffectId, Effect)>,
    /// Commands that were submitted and not yet applied.
    unapplied: Vec<Command>,
    /// Commands that the next read index applies.
    committed: Vec<Command>,
}

impl TestLog {
    fn apply(&mut self, submit: SubmitId, command: Command, elapsed_nanos: u64) -> ApplyResult {
        self.index += 1;
        let entry = CommandEntry { elapsed_nanos, submit, command };
        let applied = Arc::make_mut(&mut self.state).apply(self.index, &entry);
        let index = self.index;
        let numbered = (0..).zip(applied.effects.iter().cloned());
        self.effects.extend(numbered.map(|(ordinal, e)| (EffectId { index, ordinal }, e)));
        applied
    }
}

impl Default for SingleNodeCluster {
    fn default() -> SingleNodeCluster {
        SingleNodeCluster::new()
    }
}

impl SingleNodeCluster {
    /// Creates a cluster that its node has joined.
    pub fn new() -> SingleNodeCluster {
        let node = NodeId(1);
        let mut log = TestLog::default();
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: 1 };
        let command = Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: ClusterTimers::default(),
        });
        log.apply(submit, command, 0);
        let identity = NodeIdentity {
            name: "one".to_owned(),
            smb_address: "127.0.0.1:445".to_owned(),
            peer_address: "127.0.0.1:4450".to_owned(),
            boot_id: "boot".to_owned(),
            machine_version: version::NEWEST,
            ..NodeIdentity::default()
        };
        let command = Command::Cluster(ClusterCommand::JoinNode {
            node,
            identity,
            proof: FenceProof::Rejoined,
        });
        let submit = SubmitId { sequence: 2, ..submit };
        let Outcome::Joined { incarnation: number, session_prefix } =
            log.apply(submit, command, 0).outcome
        else {
            panic!("the first node joins");
        };
        let lease = Arc::new(NodeLease::default());
        lease.extend_to(Duration::from_secs(u64::from(u32::MAX)));
        lease.set_connected(true);
        let own = NodeIncarnation { node, number };
        let cluster = SingleNodeCluster {
            own,
            session_prefix,
            log: Mutex::new(log),
            applied: Notify::new(),
            changes: ChangeFeed::default(),
            lease,
            leaderless: AtomicBool::new(false),
            replies_late: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            forgets_next_outcome: AtomicBool::new(false),
            delay: Mutex::default(),
            submit_delay: Mutex::default(),
            end_delay: Mutex::default(),
            reported_stuck: Mutex::default(),
            peers: Mutex::default(),
        };
        cluster
            .apply(Command::Cluster(ClusterCommand::ActivateVersion { version: version::NEWEST }));
        cluster
    }

    /// Applies a command of the node.
    pub fn apply(&self, command: Command) -> Outcome {
        self.apply_after(Duration::ZERO, command)
    }

    /// Lets another node join with a new incarnation. That node never replies to requests.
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

    /// Like [`SingleNodeCluster::join`], on the host with this boot id.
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
        let command = Command::Cluster(ClusterCommand::JoinNode {
            node,
            identity,
            proof: FenceProof::Rejoined,
        });
        let outcome = log.apply(SubmitId { node, incarnation, sequence }, command, 0).outcome;
        assert!(matches!(outcome, Outcome::Joined { .. }), "{outcome:?}");
    }

    /// Treats the next submit as one whose outcome the cluster has forgotten.
    pub fn forget_next_outcome(&self) {
        self.forgets_next_outcome.store(true, Ordering::Relaxed);
    }

    /// Keeps the next submit from the log until the returned signal is raised. Later ones overtake it.
    pub fn delay_next_submit(&self) -> Arc<OnceSignal> {
        Arc::clone(self.submit_delay.lock().insert(Arc::default()))
    }

    /// Applies the next submit at once, but delays its task until the returned signal is raised.
    pub fn delay_next_outcome(&self) -> Arc<OnceSignal> {
        Arc::clone(self.delay.lock().insert(Arc::default()))
    }

    /// Keeps the next deferred end of a storage step from the log until the returned signal is raised.
    pub fn delay_next_step_end(&self) -> Arc<OnceSignal> {
        Arc::clone(self.end_delay.lock().insert(Arc::default()))
    }

    /// The nodes that were reported as stuck, in order.
    pub fn reported_stuck(&self) -> Vec<NodeIncarnation> {
        self.reported_stuck.lock().clone()
    }

    /// Removes the leader, or restores it. Without a leader nothing is decided, and the outcome of
    /// a submit is unknown.
    pub fn set_leaderless(&self, leaderless: bool) {
        self.leaderless.store(leaderless, Ordering::Relaxed);
    }

    /// Sets whether commands are accepted, but their submits time out.
    /// [`SingleNodeCluster::apply_late`] applies them.
    pub fn set_late(&self, replies_late: bool) {
        self.replies_late.store(replies_late, Ordering::Relaxed);
    }

    /// Ends the node's incarnation.
    pub fn set_ended(&self) {
        self.ended.store(true, Ordering::Relaxed);
    }

    /// Applies the commands whose submits have timed out.
    pub fn apply_late(&self) {
        let unapplied = std::mem::take(&mut self.log.lock().unapplied);
        for command in unapplied {
            self.apply(command);
        }
    }

    /// Commits a command, but lets the replica lag behind it until the node asks for a read index.
    pub fn commit_without_applying(&self, command: Command) {
        self.log.lock().committed.push(command);
    }

    /// Sets the handler of requests that this node sends to itself.
    pub fn set_peers(&self, peers: Arc<dyn PeerHandler>) {
        *self.peers.lock() = Some(peers);
    }

    fn require_leader(&self) -> Result<(), SubmitError> {
        if self.leaderless.load(Ordering::Relaxed) { Err(SubmitError::Unknown) } else { Ok(()) }
    }

    /// Lets time pass on the leader's clock, and carries out what is due.
    pub fn advance_time(&self, time: Duration) {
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
        let NodeIncarnation { node, number } = self.own;
        let submit = SubmitId { node, incarnation: number, sequence: log.sequence };
        let applied = log.apply(submit, command, elapsed.as_nanos() as u64);
        // Reported under the lock, so that the order is that of the log.
        self.changes.notify(&applied.changes);
        drop(log);
        self.applied.notify_waiters();
        applied.outcome
    }
}

#[async_trait]
impl Cluster for SingleNodeCluster {
    fn incarnation(&self) -> NodeIncarnation {
        self.own
    }

    fn session_prefix(&self) -> u32 {
        self.session_prefix
    }

    fn state(&self) -> Arc<ClusterState> {
        self.log.lock().state.clone()
    }

    fn state_changed(&self) -> &Notify {
        &self.applied
    }

    fn applied_index(&self) -> u64 {
        self.log.lock().index
    }

    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError> {
        if self.ended.load(Ordering::Relaxed) {
            return Err(SubmitError::Ended);
        }
        self.require_leader()?;
        if self.replies_late.load(Ordering::Relaxed) {
            self.log.lock().unapplied.push(command);
            return Err(SubmitError::Unknown);
        }
        if self.forgets_next_outcome.swap(false, Ordering::Relaxed) {
            return Ok(Outcome::Refused(CommandRefusal::InsufficientResources));
        }
        let submit_delay = self.submit_delay.lock().take();
        if let Some(delay) = submit_delay {
            delay.wait().await;
        }
        let outcome = self.apply(command);
        let delay = self.delay.lock().take();
        if let Some(delay) = delay {
            delay.wait().await;
        }
        Ok(outcome)
    }

    async fn wait_settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError> {
        loop {
            let applied = self.applied.notified();
            match self.state().outcome_of(wait) {
                Some(Outcome::Waiting(_)) => applied.await,
                Some(outcome) => return Ok(outcome.clone()),
                None => return Err(SubmitError::Unknown),
            }
        }
    }

    async fn allows_transient_open(&self, command: &Command) -> Result<bool, SubmitError> {
        self.require_leader()?;
        let open = TransientOpen::from_command(command);
        Ok(open.is_some_and(|open| self.state().allows_transient(self.own, open)))
    }

    /// This cluster delegates no directory.
    async fn may_create_without_log(
        &self,
        _terms: &OpenTerms,
        _location: &FileLocation,
    ) -> Result<bool, SubmitError> {
        Ok(false)
    }

    /// This cluster delegates no directory.
    fn record_listing(&self, _listed: &LocatedDirectory, _subdirectories: &[(FileKey, String)]) {}

    /// This cluster delegates no directory.
    fn delegation_covers_open(&self, _open: OpenId) -> bool {
        false
    }

    /// This cluster delegates no directory.
    fn may_respond_before_end_duty(&self, _duty: DutyId) -> bool {
        false
    }

    /// This cluster has no other node to forward to.
    async fn forward_staged_create(&self, intent: IntentId) -> Result<bool, SubmitError> {
        let state = self.state();
        Ok(state.intent(intent).is_none_or(|intent| !state.is_in_watched_tree(&intent.location)))
    }

    fn defer_end(&self, _step: NameHolder) -> BoxFuture<'static, ()> {
        let delay = self.end_delay.lock().take();
        Box::pin(async move {
            if let Some(delay) = delay {
                delay.wait().await;
            }
        })
    }

    /// This cluster decides everything in its log.
    async fn return_delegation(&self, _dir: FileKey) -> Result<(), SubmitError> {
        Ok(())
    }

    async fn read_index(&self) -> Result<(), SubmitError> {
        self.require_leader()?;
        let committed = std::mem::take(&mut self.log.lock().committed);
        for command in committed {
            self.apply(command);
        }
        Ok(())
    }

    async fn wait_applied(&self, index: u64) {
        while self.applied_index() < index {
            self.applied.notified().await;
        }
    }

    async fn request_peer(
        &self,
        peer: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerReply, NoPeerReply> {
        let peers = self.peers.lock().clone();
        match peers.filter(|_| peer == self.own.node) {
            Some(peers) => tokio::time::timeout(timeout, peers.handle(self.own, request))
                .await
                .map_err(|_| NoPeerReply(peer)),
            None => Err(NoPeerReply(peer)),
        }
    }

    fn report_stuck(&self, peer: NodeIncarnation) {
        self.reported_stuck.lock().push(peer);
    }

    async fn transfer_leadership(&self) {}

    fn members(&self) -> Vec<MemberInfo> {
        vec![MemberInfo {
            node: self.own.node,
            address: String::new(),
            is_voter: true,
            is_arbiter: false,
        }]
    }

    /// This cluster has no leader that could change its members.
    async fn change_members(&self, _change: MemberChange) -> Option<MemberChangeStatus> {
        None
    }

    fn changes(&self) -> &ChangeFeed {
        &self.changes
    }

    fn node_lease(&self) -> &Arc<NodeLease> {
        &self.lease
    }
}
