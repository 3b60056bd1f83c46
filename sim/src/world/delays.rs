//! Delays between steps that usually follow each other at once. Nodes apply the log late, some of their tasks
//! are slow, or they stop where they reach a rare coverage mark.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::change::ChangeFeed;
use holdfast_cluster::command::{Command, DutyId, NodeLife, SubmitId};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::handle::{Cluster, NodeLease, SubmitError};
use holdfast_cluster::mark;
use holdfast_cluster::members::{ChangeStep, Member, MemberChange};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::peer::{PeerHandler, PeerReply, PeerRequest, PeerSilent};
use holdfast_cluster::state::State;
use holdfast_proto::types::{FileKey, NodeId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{World, reply_faults};
use crate::event::At;

/// A mark is rare until it was reached this often in the run.
const RARE: u64 = 3;

/// The mark that a node reaches when it removes a part of its log.
const REMOVES_LOG: &str = "part_of_the_log_is_removed";

/// Entries that come so soon after a late node has caught up with the log are applied without another delay.
const CATCHES_UP: Duration = Duration::from_millis(1);

/// A node that applies the log late.
#[derive(Clone, Copy)]
struct Late {
    until: At,
    by: Duration,
    /// When it has caught up with the log, or will have.
    up_to_date: At,
}

/// Delays of a node's tasks.
#[derive(Clone, Copy)]
struct Slow {
    until: At,
    one_in: u64,
    by: Duration,
}

/// A stop at a rare mark.
#[derive(Clone, Copy)]
struct Stop {
    skip: u32,
    lasts: Duration,
    cut_clients: bool,
}

impl Late {
    /// Returns how long the node waits before it applies what comes now. Entries that come during a delay are applied
    /// together at its end: a node that waited for each of them would fall behind for ever, and be fenced.
    fn delay(&mut self, now: At) -> Duration {
        if now <= self.up_to_date + CATCHES_UP {
            return Duration::ZERO;
        }
        self.up_to_date = now + self.by;
        self.by
    }
}

#[derive(Default)]
struct Plans {
    late: BTreeMap<u64, Late>,
    slow: BTreeMap<u64, Slow>,
    stops: Vec<Stop>,
    /// Nodes that are stopped at a mark. It is unknown between which steps they are.
    stopped: BTreeSet<u64>,
}

/// All present delays. They have random numbers of their own, which are drawn only while there are delays.
pub struct Delays {
    plans: Mutex<Plans>,
    random: Mutex<SimRandom>,
}

impl Delays {
    pub fn new(seed: u64) -> Delays {
        Delays { plans: Mutex::default(), random: Mutex::new(SimRandom::new(seed ^ 0x00de_1a15)) }
    }

    fn apply_late(&self, node: u64, until: At, by: Duration) {
        self.plans.lock().late.insert(node, Late { until, by, up_to_date: At::ZERO });
    }

    fn slow_down(&self, node: u64, until: At, one_in: u32, by: Duration) {
        let one_in = u64::from(one_in.max(1));
        self.plans.lock().slow.insert(node, Slow { until, one_in, by });
    }

    pub fn stop_at_mark(&self, skip: u32, lasts: Duration, cut_clients: bool) {
        self.plans.lock().stops.push(Stop { skip, lasts, cut_clients });
    }

    /// Ends all delays.
    pub fn end(&self) {
        let mut plans = self.plans.lock();
        let stopped = std::mem::take(&mut plans.stopped);
        *plans = Plans { stopped, ..Plans::default() };
    }

    /// Lets a node continue. Returns true if it was stopped at a mark.
    pub fn goes_on(&self, node: u64) -> bool {
        self.plans.lock().stopped.remove(&node)
    }

    /// How long a task of a node waits at a gap. Zero for most tasks.
    pub fn at(&self, node: u64, gap: Gap, now: At) -> Duration {
        let mut plans = self.plans.lock();
        if gap == Gap::LogToState {
            let late = plans.late.get_mut(&node).filter(|late| now < late.until);
            return late.map_or(Duration::ZERO, |late| late.delay(now));
        }
        let slow = plans.slow.get(&node).filter(|slow| now < slow.until);
        let Some(Slow { one_in, by, .. }) = slow.copied() else { return Duration::ZERO };
        drop(plans);
        let mut random = self.random.lock();
        match random.below(one_in) {
            0 => Duration::from_micros(random.below(1 + by.as_micros() as u64)),
            _ => Duration::ZERO,
        }
    }

    /// The stop that begins at a mark, if there is one. `times`: how often the mark was reached.
    fn stop(&self, times: u64) -> Option<Stop> {
        let mut plans = self.plans.lock();
        let stop = plans.stops.first_mut().filter(|_| times <= RARE)?;
        if stop.skip > 0 {
            stop.skip -= 1;
            return None;
        }
        Some(plans.stops.remove(0))
    }
}

impl World {
    /// For a while, a node applies log entries late.
    pub fn apply_late(&self, node: u64, by: Duration, lasts: Duration) {
        let until = self.recorder.now() + lasts;
        self.recorder.fault(format!("node {node} applies the log {by:?} late for {lasts:?}"));
        self.delays.apply_late(node, until, by);
    }

    /// For a while, one in so many steps of a node's tasks takes up to `by` longer.
    pub fn slow_down(&self, node: u64, one_in: u32, by: Duration, lasts: Duration) {
        let until = self.recorder.now() + lasts;
        let what = format!("one in {one_in} steps of node {node} takes up to {by:?} longer");
        self.recorder.fault(format!("{what} for {lasts:?}"));
        self.delays.slow_down(node, until, one_in, by);
    }
}

/// Makes nodes stop at marks. A task that reaches a mark may hold any lock. Therefore the rest runs outside the
/// node.
pub fn install(world: &Arc<World>) {
    let weak = Arc::downgrade(world);
    mark::set_watcher(Rc::new(move |name, times| {
        let Some(world) = weak.upgrade() else { return };
        let Some(number) = world.here().map(|machine| machine.number) else { return };
        if name == REMOVES_LOG {
            world.removes_log(number);
        }
        let Some(stop) = world.delays.stop(times) else { return };
        let since = world.recorder.now();
        if !world.freezer.begin(number, since) {
            return;
        }
        world.delays.plans.lock().stopped.insert(number);
        world.handle.pause(world.machine(number).id());
        let outside = weak.clone();
        world.on_the_outside(async move {
            let Some(world) = outside.upgrade() else { return };
            world
                .recorder
                .fault(format!("node {number} stands still at {name} for {:?}", stop.lasts));
            world.recorder.count("frozen_at_marks", 1);
            world.stood_still(number, since, stop.lasts, stop.cut_clients);
        });
    }));
}

/// The moment before a command is submitted. It has a kind of its own for each command.
struct Submits<'a>(&'a Command);

impl fmt::Debug for Submits<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "submits_{:?}", self.0)
    }
}

/// The moment after a command was decided, by the name of the command.
struct Decided(String);

impl fmt::Debug for Decided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "decided_{}", self.0)
    }
}

/// The cluster as the tasks of a node use it. Some calls take longer than others.
pub struct Slowed<C> {
    pub inner: Arc<C>,
    pub world: std::sync::Weak<World>,
    pub node: u64,
}

impl<C> Slowed<C> {
    async fn step(&self) {
        let delay = self.world.upgrade().map_or(Duration::ZERO, |world| {
            world.delays.at(self.node, Gap::Queued, world.recorder.now())
        });
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }
}

#[async_trait]
impl<C: Cluster> Cluster for Slowed<C> {
    fn life(&self) -> NodeLife {
        self.inner.life()
    }

    fn session_prefix(&self) -> u32 {
        self.inner.session_prefix()
    }

    fn state(&self) -> Arc<State> {
        self.inner.state()
    }

    fn applied(&self) -> u64 {
        self.inner.applied()
    }

    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError> {
        self.step().await;
        reply_faults::passed(&self.world, &Submits(&command)).await;
        let decided = Decided(reply_faults::first_word(&command));
        let outcome = self.inner.submit(command).await;
        reply_faults::passed_if_named(&self.world, &decided).await;
        self.step().await;
        outcome
    }

    async fn settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError> {
        let outcome = self.inner.settled(wait).await;
        reply_faults::passed(&self.world, &"settled").await;
        self.step().await;
        outcome
    }

    async fn allows_transient(&self, command: &Command) -> Result<bool, SubmitError> {
        let allowed = self.inner.allows_transient(command).await;
        self.step().await;
        allowed
    }

    fn may_end_later(&self, duty: DutyId) -> bool {
        self.inner.may_end_later(duty)
    }

    async fn give_back(&self, dir: FileKey) -> Result<(), SubmitError> {
        self.inner.give_back(dir).await
    }

    async fn read_index(&self) -> Result<(), SubmitError> {
        let read = self.inner.read_index().await;
        self.step().await;
        read
    }

    async fn wait_applied(&self, index: u64) {
        self.inner.wait_applied(index).await;
        reply_faults::passed(&self.world, &"applied").await;
        self.step().await;
    }

    async fn ask(
        &self,
        peer: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerReply, PeerSilent> {
        self.step().await;
        let reply = self.inner.ask(peer, request, timeout).await;
        self.step().await;
        reply
    }

    fn report_stuck(&self, life: NodeLife) {
        self.inner.report_stuck(life);
    }

    async fn hand_over(&self) {
        self.inner.hand_over().await;
    }

    fn members(&self) -> Vec<Member> {
        self.inner.members()
    }

    async fn change_members(&self, change: MemberChange) -> Option<ChangeStep> {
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
pub struct SlowToAnswer<H> {
    pub inner: Arc<H>,
    pub world: std::sync::Weak<World>,
}

#[async_trait]
impl<H: PeerHandler> PeerHandler for SlowToAnswer<H> {
    async fn handle(&self, from: NodeLife, request: PeerRequest) -> PeerReply {
        reply_faults::passed(&self.world, &request).await;
        self.inner.handle(from, request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_while_a_node_is_late_waits_no_longer() {
        let ms = Duration::from_millis;
        let delays = Delays::new(1);
        delays.apply_late(1, ms(1_000), ms(100));
        let at = |now| delays.at(1, Gap::LogToState, ms(now));
        assert_eq!(at(10), ms(100));
        assert_eq!(at(110), Duration::ZERO, "it came at 50");
        assert_eq!(at(200), ms(100));
        assert_eq!(at(1_000), Duration::ZERO);
    }
}
