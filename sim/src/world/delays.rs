//! Delays between steps that usually follow each other at once. Nodes apply the log late, some of their tasks are
//! slow, or they freeze when they reach a rare coverage point.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_cluster::change::ChangeFeed;
use holdfast_cluster::command::{Command, DutyId, IntentId, NodeIncarnation, SubmitId};
use holdfast_cluster::command::{FileLocation, LocatedDirectory, OpenTerms};
use holdfast_cluster::coverage;
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::handle::{Cluster, NodeLease, SubmitError};
use holdfast_cluster::members::{MemberChange, MemberChangeStatus, MemberInfo};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::peer::{NoPeerReply, PeerHandler, PeerReply, PeerRequest};
use holdfast_cluster::state::{ClusterState, NameHolder};
use holdfast_proto::types::{FileKey, NodeId, OpenId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::step_stall::StallPoint;
use super::{SimWorld, race_schedule, reply_faults, step_failure, step_stall};
use crate::event::SimTime;
use crate::plan::Plan;
use crate::plan::step_kinds::{AFTER_DECISION, BEFORE_SUBMIT};
use crate::random_stream::RandomStream;

/// A coverage point is rare until it was reached this often in the run.
const RARE_HITS_MAX: u64 = 3;

/// The coverage point that a node reaches when it removes a segment of its log.
const LOG_REMOVAL_POINT: &str = "part_of_the_log_is_removed";

/// Entries that come so soon after a late node has caught up with the log are applied without another delay.
const CATCH_UP_WINDOW: Duration = Duration::from_millis(1);

/// The delays of every task in a plan with jitter. Several requests in a row take less than the longest one.
const JITTER: TaskSlowdown =
    TaskSlowdown { until: SimTime::MAX, one_in: 20, max_delay: Duration::from_millis(250) };

/// A node that applies the log late.
#[derive(Clone, Copy)]
struct ApplyLag {
    until: SimTime,
    lag: Duration,
    /// When it has caught up with the log, or will have.
    caught_up_at: SimTime,
}

/// Delays of a node's tasks.
#[derive(Clone, Copy)]
struct TaskSlowdown {
    until: SimTime,
    one_in: u64,
    max_delay: Duration,
}

/// A freeze at a rare coverage point.
#[derive(Clone, Copy)]
struct CoverageFreeze {
    skip: u32,
    lasts: Duration,
    cut_clients: bool,
}

impl ApplyLag {
    /// Returns how long the node waits before it applies what comes now. Entries that come during a delay are applied
    /// together at its end: a node that waited for each of them would fall behind for ever, and be fenced.
    fn delay(&mut self, now: SimTime) -> Duration {
        if now <= self.caught_up_at + CATCH_UP_WINDOW {
            return Duration::ZERO;
        }
        self.caught_up_at = now + self.lag;
        self.lag
    }
}

#[derive(Default)]
struct DelayState {
    apply_lags: BTreeMap<u64, ApplyLag>,
    slowdowns: BTreeMap<u64, TaskSlowdown>,
    armed_freezes: Vec<CoverageFreeze>,
    /// Nodes that are frozen at a coverage point. It is unknown between which steps their other tasks are.
    frozen_at_point: BTreeSet<u64>,
}

/// All current delays. They have random numbers of their own, which are drawn only while there are delays.
pub struct DelayInjector {
    state: Mutex<DelayState>,
    random: Mutex<SimRandom>,
    /// Applies to nodes without a slowdown of their own.
    jitter: Option<TaskSlowdown>,
    has_races: bool,
    has_pairs: bool,
    has_failure_case: bool,
}

impl DelayInjector {
    pub fn new(plan: &Plan) -> DelayInjector {
        DelayInjector {
            state: Mutex::default(),
            random: Mutex::new(RandomStream::TaskDelays.generator(plan.seed)),
            jitter: plan.options.jitter.then_some(JITTER),
            has_races: plan.races,
            has_pairs: plan.pairs,
            has_failure_case: plan.options.failure_case.is_some(),
        }
    }

    fn apply_late(&self, node: u64, until: SimTime, lag: Duration) {
        self.state
            .lock()
            .apply_lags
            .insert(node, ApplyLag { until, lag, caught_up_at: SimTime::ZERO });
    }

    fn slow_down(&self, node: u64, until: SimTime, one_in: u32, max_delay: Duration) {
        let one_in = u64::from(one_in.max(1));
        self.state.lock().slowdowns.insert(node, TaskSlowdown { until, one_in, max_delay });
    }

    pub fn arm_coverage_freeze(&self, skip: u32, lasts: Duration, cut_clients: bool) {
        self.state.lock().armed_freezes.push(CoverageFreeze { skip, lasts, cut_clients });
    }

    /// Ends all delays.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        let frozen_at_point = std::mem::take(&mut state.frozen_at_point);
        *state = DelayState { frozen_at_point, ..DelayState::default() };
    }

    /// Lets a node continue. Returns true if it was frozen at a coverage point.
    pub fn take_frozen_at_point(&self, node: u64) -> bool {
        self.state.lock().frozen_at_point.remove(&node)
    }

    /// How long a task of a node waits at a gap. Zero for most tasks.
    pub fn delay_at_gap(&self, node: u64, gap: Gap, now: SimTime) -> Duration {
        self.delay_at(node, StallPoint::Gap(gap), now)
    }

    fn delay_at(&self, node: u64, point: StallPoint, now: SimTime) -> Duration {
        let mut state = self.state.lock();
        if point == StallPoint::Gap(Gap::LogToState) {
            let late = state.apply_lags.get_mut(&node).filter(|late| now < late.until);
            return late.map_or(Duration::ZERO, |late| late.delay(now));
        }
        let slow = state.slowdowns.get(&node).filter(|slow| now < slow.until);
        let Some(TaskSlowdown { one_in, max_delay, .. }) = slow.copied().or(self.jitter) else {
            return self.stall_at(point, now);
        };
        drop(state);
        let mut random = self.random.lock();
        match random.below(one_in) {
            0 => Duration::from_micros(random.below(1 + max_delay.as_micros() as u64)),
            _ => Duration::ZERO,
        }
    }

    /// How long a reply of the storage stalls.
    pub fn race_stall(&self, now: SimTime) -> Duration {
        self.stall_at(StallPoint::StorageReply, now)
    }

    /// How long a step stalls so that other requests overtake it. Zero in plans without races, pairs or a failure case.
    fn stall_at(&self, point: StallPoint, now: SimTime) -> Duration {
        if self.has_pairs {
            step_stall::count_step(now, point)
        } else if self.has_failure_case {
            step_failure::count_step(now, point)
        } else if self.has_races {
            race_schedule::draw_stall(now, &mut self.random.lock())
        } else {
            Duration::ZERO
        }
    }

    /// The freeze that begins at a coverage point, if there is one. `hits`: how often the coverage point was
    /// reached.
    fn take_due_freeze(&self, hits: u64) -> Option<CoverageFreeze> {
        let mut state = self.state.lock();
        let freeze = state.armed_freezes.first_mut().filter(|_| hits <= RARE_HITS_MAX)?;
        if freeze.skip > 0 {
            freeze.skip -= 1;
            return None;
        }
        Some(state.armed_freezes.remove(0))
    }
}

impl SimWorld {
    /// For a while, a node applies log entries late.
    pub fn apply_late(&self, node: u64, by: Duration, lasts: Duration) {
        let until = self.recorder.now() + lasts;
        self.recorder
            .record_fault(format!("node {node} applies the log {by:?} late for {lasts:?}"));
        self.delays.apply_late(node, until, by);
    }

    /// For a while, one in this many steps of a node's tasks takes up to a given time longer.
    pub fn slow_down(&self, node: u64, one_in: u32, by: Duration, lasts: Duration) {
        let until = self.recorder.now() + lasts;
        let description = format!("one in {one_in} steps of node {node} takes up to {by:?} longer");
        self.recorder.record_fault(format!("{description} for {lasts:?}"));
        self.delays.slow_down(node, until, one_in, by);
    }
}

/// Makes nodes freeze at coverage points. A task that reaches a coverage point may hold any lock. Therefore the rest
/// runs outside the node.
pub fn install(world: &Arc<SimWorld>) {
    let weak = Arc::downgrade(world);
    coverage::set_hit_observer(Rc::new(move |name, hits| {
        let Some(world) = weak.upgrade() else { return };
        let Some(number) = world.current_machine().map(|machine| machine.number) else { return };
        if name == LOG_REMOVAL_POINT {
            world.on_log_removal(number);
        }
        let Some(freeze) = world.delays.take_due_freeze(hits) else { return };
        let since = world.recorder.now();
        if !world.freezer.try_freeze(number, since) {
            return;
        }
        world.delays.state.lock().frozen_at_point.insert(number);
        world.handle.pause(world.machine(number).id());
        let weak_world = weak.clone();
        world.spawn_outside_nodes(async move {
            let Some(world) = weak_world.upgrade() else { return };
            world
                .recorder
                .record_fault(format!("node {number} freezes at {name} for {:?}", freeze.lasts));
            world.recorder.count("frozen_at_marks", 1);
            world.schedule_thaw(number, since, freeze.lasts, freeze.cut_clients);
        });
    }));
}

/// The moment before a command is submitted. It has a kind of its own for each command.
struct BeforeSubmit<'a>(&'a Command);

impl fmt::Debug for BeforeSubmit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BEFORE_SUBMIT}{:?}", self.0.as_named())
    }
}

/// The moment after a command was decided, by the name of the command.
struct AfterDecision(String);

impl fmt::Debug for AfterDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{AFTER_DECISION}{}", self.0)
    }
}

/// The cluster as the tasks of a node use it. Some calls take longer than others.
pub struct DelayedCluster<C> {
    pub inner: Arc<C>,
    pub world: std::sync::Weak<SimWorld>,
    pub node: u64,
}

impl<C> DelayedCluster<C> {
    async fn maybe_delay(&self) {
        let delay = self.world.upgrade().map_or(Duration::ZERO, |world| {
            world.delays.delay_at(self.node, StallPoint::ClusterCall, world.recorder.now())
        });
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }
}

#[async_trait]
impl<C: Cluster> Cluster for DelayedCluster<C> {
    fn incarnation(&self) -> NodeIncarnation {
        self.inner.incarnation()
    }

    fn session_prefix(&self) -> u32 {
        self.inner.session_prefix()
    }

    fn state(&self) -> Arc<ClusterState> {
        self.inner.state()
    }

    fn state_changed(&self) -> &Notify {
        self.inner.state_changed()
    }

    fn applied_index(&self) -> u64 {
        self.inner.applied_index()
    }

    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError> {
        self.maybe_delay().await;
        reply_faults::after_reply(&self.world, &BeforeSubmit(&command)).await;
        let decided = AfterDecision(reply_faults::first_word(command.as_named()));
        let outcome = self.inner.submit(command).await;
        reply_faults::delay_if_targeted(&self.world, &decided).await;
        self.maybe_delay().await;
        outcome
    }

    async fn wait_settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError> {
        let outcome = self.inner.wait_settled(wait).await;
        reply_faults::after_reply(&self.world, &"settled").await;
        self.maybe_delay().await;
        outcome
    }

    async fn allows_transient_open(&self, command: &Command) -> Result<bool, SubmitError> {
        let allowed = self.inner.allows_transient_open(command).await;
        self.maybe_delay().await;
        allowed
    }

    async fn may_create_without_log(
        &self,
        terms: &OpenTerms,
        location: &FileLocation,
    ) -> Result<bool, SubmitError> {
        self.inner.may_create_without_log(terms, location).await
    }

    fn record_listing(&self, listed: &LocatedDirectory, subdirectories: &[(FileKey, String)]) {
        self.inner.record_listing(listed, subdirectories);
    }

    fn delegation_covers_open(&self, open: OpenId) -> bool {
        self.inner.delegation_covers_open(open)
    }

    fn may_respond_before_end_duty(&self, duty: DutyId) -> bool {
        self.inner.may_respond_before_end_duty(duty)
    }

    async fn forward_staged_create(&self, intent: IntentId) -> Result<bool, SubmitError> {
        self.inner.forward_staged_create(intent).await
    }

    fn defer_end(&self, step: NameHolder) -> BoxFuture<'static, ()> {
        self.inner.defer_end(step)
    }

    async fn return_delegation(&self, dir: FileKey) -> Result<(), SubmitError> {
        self.inner.return_delegation(dir).await
    }

    async fn read_index(&self) -> Result<(), SubmitError> {
        let read = self.inner.read_index().await;
        self.maybe_delay().await;
        read
    }

    async fn wait_applied(&self, index: u64) {
        self.inner.wait_applied(index).await;
        reply_faults::after_reply(&self.world, &"applied").await;
        self.maybe_delay().await;
    }

    async fn request_peer(
        &self,
        peer: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerReply, NoPeerReply> {
        self.maybe_delay().await;
        let reply = self.inner.request_peer(peer, request, timeout).await;
        self.maybe_delay().await;
        reply
    }

    fn report_stuck(&self, incarnation: NodeIncarnation) {
        self.inner.report_stuck(incarnation);
    }

    async fn transfer_leadership(&self) {
        self.inner.transfer_leadership().await;
    }

    fn members(&self) -> Vec<MemberInfo> {
        self.inner.members()
    }

    async fn change_members(&self, change: MemberChange) -> Option<MemberChangeStatus> {
        self.inner.change_members(change).await
    }

    fn changes(&self) -> &ChangeFeed {
        self.inner.changes()
    }

    fn node_lease(&self) -> &Arc<NodeLease> {
        self.inner.node_lease()
    }
}

/// A node's side of requests from other nodes, which may be delayed on their way.
pub struct DelayedPeerHandler<H> {
    pub inner: Arc<H>,
    pub world: std::sync::Weak<SimWorld>,
}

#[async_trait]
impl<H: PeerHandler> PeerHandler for DelayedPeerHandler<H> {
    async fn handle(&self, from: NodeIncarnation, request: PeerRequest) -> PeerReply {
        reply_faults::after_reply(&self.world, &request).await;
        self.inner.handle(from, request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_while_a_node_is_late_waits_no_longer() {
        let ms = Duration::from_millis;
        let delays = DelayInjector::new(&Plan::from_seed(1, None));
        delays.apply_late(1, ms(1_000), ms(100));
        let at = |now| delays.delay_at_gap(1, Gap::LogToState, ms(now));
        assert_eq!(at(10), ms(100));
        assert_eq!(at(110), Duration::ZERO, "it came at 50");
        assert_eq!(at(200), ms(100));
        assert_eq!(at(1_000), Duration::ZERO);
    }
}
