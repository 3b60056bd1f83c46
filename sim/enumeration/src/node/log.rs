//! One incarnation's access to the log and to its node lease.

use std::sync::Arc;
use std::time::Duration;

use holdfast_keeper::ports::Log;
use holdfast_machine::command::{Command, NodeIncarnation};
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::ClusterState;

use super::Node;
use crate::runtime::now;
use crate::runtime::time::{sleep, timeout};
use crate::world::{self, World};

/// The way to the leader, and the way back.
const MESSAGE_TIME: Duration = Duration::from_millis(3);
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    async fn reach_leader(&self) {
        sleep(MESSAGE_TIME).await;
        let is_current = |world: &mut World| {
            world.is_in_contact(self.host)
                && Arc::ptr_eq(&world.log.replicas[self.host], &world.log.state)
        };
        world::until(is_current).await;
    }
}

impl Log for Node {
    fn incarnation(&self) -> NodeIncarnation {
        self.incarnation
    }

    fn state(&self) -> Arc<ClusterState> {
        world::with(|world| Arc::clone(&world.log.replicas[self.host]))
    }

    async fn catch_up(&self) -> bool {
        timeout(READ_INDEX_TIMEOUT, self.reach_leader()).await.is_ok()
    }

    /// The model loses no command and no outcome.
    async fn submit_once(&self, command: Command) -> Option<Outcome> {
        self.submit(command).await
    }

    async fn submit(&self, command: Command) -> Option<Outcome> {
        self.reach_leader().await;
        let outcome = world::with(|world| {
            let is_active = world.log.state.is_active(self.incarnation);
            is_active.then(|| world.commit(self.host, self.incarnation, command))
        });
        self.reach_leader().await;
        outcome
    }

    fn report_stuck(&self, incarnation: NodeIncarnation) {
        world::with(|world| {
            if world.is_in_contact(self.host) {
                world.log.member(incarnation).is_condemned = true;
                world.step(self.host, format_args!("reports node {} as stuck", incarnation.node));
            }
        });
    }

    fn has_lease_at(&self, time: Duration) -> bool {
        world::with(|world| world.log.member(self.incarnation).has_lease_at(time))
    }

    async fn wait_for_lease(&self) -> bool {
        world::until(|world| {
            world.log.member(self.incarnation).has_lease_at(now())
                || world.log.replicas[self.host].has_ended(self.incarnation)
        })
        .await;
        !self.is_fenced()
    }

    fn is_fenced(&self) -> bool {
        self.state().has_ended(self.incarnation)
    }
}
