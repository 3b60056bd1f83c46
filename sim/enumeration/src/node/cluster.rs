//! One incarnation's access to the log and to its node lease.

use std::sync::Arc;
use std::time::Duration;

use holdfast_machine::command::{Command, NodeIncarnation};
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::ClusterState;
use holdfast_proto::types::FileKey;

use super::{Clock, Node};
use crate::runtime::now;
use crate::runtime::time::{sleep, timeout};
use crate::world::{self, TICK, World};

/// The way to the leader, and the way back.
const MESSAGE_TIME: Duration = Duration::from_millis(3);
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub struct Cluster {
    host: usize,
    incarnation: NodeIncarnation,
}

/// The incarnation has ended, or reaches no quorum.
#[derive(Debug)]
pub struct Ended;

impl std::fmt::Display for Ended {
    fn fmt(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        formatter.write_str("the incarnation has ended")
    }
}

#[derive(Clone, Copy)]
pub struct NodeLease(Cluster);

impl Cluster {
    pub fn join(host: usize) -> Cluster {
        Cluster { host, incarnation: world::with(|world| world.join(host)) }
    }

    pub fn incarnation(&self) -> NodeIncarnation {
        self.incarnation
    }

    pub fn state(&self) -> Arc<ClusterState> {
        world::with(|world| Arc::clone(&world.log.replicas[self.host]))
    }

    pub fn node_lease(&self) -> NodeLease {
        NodeLease(*self)
    }

    async fn reach_leader(&self) {
        sleep(MESSAGE_TIME).await;
        let is_current = |world: &mut World| {
            world.is_in_contact(self.host)
                && Arc::ptr_eq(&world.log.replicas[self.host], &world.log.state)
        };
        world::until(is_current).await;
    }

    /// Waits for a quorum without a limit. `None` if the incarnation has ended.
    pub async fn submit(&self, command: Command) -> Option<Outcome> {
        self.reach_leader().await;
        let outcome = world::with(|world| {
            let is_active = world.log.state.is_active(self.incarnation);
            is_active.then(|| world.commit(self.host, self.incarnation, command))
        });
        self.reach_leader().await;
        outcome
    }

    pub async fn read_index(&self) -> Result<(), Ended> {
        timeout(READ_INDEX_TIMEOUT, self.reach_leader()).await.map_err(|_| Ended)
    }

    pub fn report_stuck(&self, incarnation: NodeIncarnation) {
        world::with(|world| {
            if world.is_in_contact(self.host) {
                world.log.member(incarnation).is_condemned = true;
                world.step(self.host, format_args!("reports node {} as stuck", incarnation.node));
            }
        });
    }

    pub async fn return_delegation(&self, _: FileKey) -> Result<(), Ended> {
        unreachable!("the client of the search takes no delegation")
    }
}

impl NodeLease {
    pub fn is_fenced(&self) -> bool {
        self.0.state().has_ended(self.0.incarnation)
    }

    pub fn is_valid_at(&self, time: Duration) -> bool {
        world::with(|world| world.log.member(self.0.incarnation).has_lease_at(time))
    }

    /// False if the incarnation has ended.
    pub async fn wait_until_valid(&self, _: &dyn Clock) -> bool {
        let Cluster { host, incarnation } = self.0;
        world::until(|world| {
            world.log.member(incarnation).has_lease_at(now())
                || world.log.replicas[host].has_ended(incarnation)
        })
        .await;
        !self.is_fenced()
    }
}

pub async fn submit_until_decided(node: &Node, command: Command, _what: &str) -> Option<Outcome> {
    node.cluster.submit(command).await
}

/// Stands in for `shared_ticks::sleep`. While no step happens, a poll finds nothing new but the time, so polls are rare then.
pub async fn sleep_until_poll(interval: Duration) {
    let until_next = |period: Duration| {
        period - Duration::from_nanos((now().as_nanos() % period.as_nanos()) as u64)
    };
    let (steps, last_step_at) = world::with(|world| (world.steps, world.last_step_at));
    if interval >= TICK || now() < last_step_at + TICK {
        return sleep(until_next(interval)).await;
    }
    if timeout(until_next(TICK), world::until(|world| world.steps != steps)).await.is_ok() {
        sleep(until_next(interval)).await;
    }
}
