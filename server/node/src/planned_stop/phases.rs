//! The course of one planned stop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::sometimes;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::StopScope;
use super::obstacle::{StopObstacle, needs_all_requests};
use crate::Node;
use crate::connection::{Connection, ConnectionId, HoldReason, RequestHold};
use crate::handover::Departures;

/// Linux closes a file one second after its program has.
const DEFERRED_CLOSE_WAIT: Duration = Duration::from_millis(1300);
/// After a hold of this length, a client whose programs keep waking up need only be silent for [`SILENCE_MIN`].
const SILENCE_WAIT_MAX: Duration = Duration::from_millis(3500);
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// The programs of a Mac get this long to run into a held request.
const MAC_SILENCE: Duration = Duration::from_millis(300);
/// Limits of the phases that follow the administrator's grace period.
const QUIETING_MAX: Duration = Duration::from_secs(5);
const SEALING_MAX: Duration = Duration::from_secs(4);
/// Handovers get this long for their preparation even if the grace period is shorter.
const PREPARATION_MIN: Duration = Duration::from_secs(2);

/// Each of these checks looks at all opens.
const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// All clients wait during these checks.
const SEALING_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The number of clients that a report names.
const CLIENTS_NAMED_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopPhase {
    /// All requests are served, so that clients can finish what they could not continue.
    Finishing,
    /// Linux clients and Macs get no answer to the requests that they repeat, so that their programs come to rest there.
    Quieting {
        since: Instant,
    },
    /// The clients that move to another node are paused. All later phases concern only the others.
    HandingOver,
    /// No request starts, and the running ones are answered.
    Sealing {
        since: Instant,
    },
    Ready,
}

type Obstacles<'a> = Vec<(&'a Connection, StopObstacle)>;

struct PlannedStop<'a> {
    node: &'a Node,
    scope: StopScope,
    grace_ends_at: Instant,
    preparation_ends_at: Instant,
    cut_off: BTreeSet<ConnectionId>,
    departures: Departures<'a>,
}

/// Returns when the stop is no longer due.
pub(super) async fn run(node: &Arc<Node>, scope: StopScope) {
    let grace = node.storage_health.timers().drain_grace;
    let mut stop = PlannedStop {
        node,
        scope,
        grace_ends_at: Instant::now() + grace,
        preparation_ends_at: Instant::now() + grace.max(PREPARATION_MIN),
        cut_off: BTreeSet::new(),
        departures: Departures::new(node, scope),
    };
    let mut phase = StopPhase::Finishing;
    while scope.is_due(node) {
        if matches!(phase, StopPhase::Finishing | StopPhase::Quieting { .. }) {
            stop.departures.review().await;
            stop.report_unmoved();
        }
        let connections = stop.staying_connections();
        let next = match phase {
            StopPhase::Finishing => stop.finish(&connections),
            StopPhase::Quieting { since } => stop.quiet(&connections, since),
            StopPhase::HandingOver => stop.hand_over().await,
            StopPhase::Sealing { since } => stop.seal(&connections, since),
            StopPhase::Ready => stop.keep_sealed(&connections),
        };
        if std::mem::replace(&mut phase, next) == next {
            let is_sealing = matches!(phase, StopPhase::Sealing { .. });
            sleep(if is_sealing { SEALING_POLL_INTERVAL } else { SERVING_POLL_INTERVAL }).await;
        }
    }
    stop.departures.end().await;
}

impl PlannedStop<'_> {
    fn staying_connections(&self) -> Vec<Arc<Connection>> {
        let mut connections = self.scope.connections(self.node);
        connections.retain(|connection| !connection.transit.is_leaving());
        connections
    }

    fn finish(&self, connections: &[Arc<Connection>]) -> StopPhase {
        self.hold_all(connections, RequestHold::Nothing);
        let obstacles = self.obstacles(connections);
        let are_clients_done = obstacles.is_empty() || Instant::now() >= self.grace_ends_at;
        let is_prepared =
            self.departures.are_prepared() || Instant::now() >= self.preparation_ends_at;
        if are_clients_done && is_prepared && !self.departures.are_blocked() {
            return StopPhase::Quieting { since: Instant::now() };
        }
        sometimes!("planned_stop_waits_for_a_client", !are_clients_done);
        self.report_awaited(&obstacles);
        StopPhase::Finishing
    }

    fn quiet(&mut self, connections: &[Arc<Connection>], since: Instant) -> StopPhase {
        let mut obstacles = self.obstacles(connections);
        if !obstacles.is_empty() && Instant::now() < self.grace_ends_at {
            return StopPhase::Finishing;
        }
        let state = self.node.cluster.state();
        let mut restless = Obstacles::new();
        for connection in
            connections.iter().filter(|it| it.is_linux_client() || it.is_apple_client())
        {
            let is_exempt = needs_all_requests(connection, &state);
            let hold = if is_exempt { RequestHold::Nothing } else { RequestHold::Repeatable };
            connection.intake.set_hold(HoldReason::Stop(self.scope), hold);
            if is_exempt || !is_silent(connection, since.elapsed()) {
                restless.push((connection, StopObstacle::NoSilence));
            }
        }
        if !restless.is_empty() && since.elapsed() < QUIETING_MAX {
            self.report_awaited(&restless);
            return StopPhase::Quieting { since };
        }
        obstacles.retain(|(_, obstacle)| !obstacle.is_unanswered());
        obstacles.extend(restless);
        self.record_cut_off(obstacles);
        StopPhase::HandingOver
    }

    async fn hand_over(&mut self) -> StopPhase {
        let are_all_at_rest = self.departures.bring_to_rest().await;
        self.report_unmoved();
        let has_time = Instant::now() < self.grace_ends_at;
        if !are_all_at_rest && has_time || !self.scope.is_due(self.node) {
            self.departures.resume().await;
            return StopPhase::Finishing;
        }
        self.departures.commit();
        StopPhase::Sealing { since: Instant::now() }
    }

    fn seal(&mut self, connections: &[Arc<Connection>], since: Instant) -> StopPhase {
        self.hold_all(connections, RequestHold::Everything);
        let mut obstacles = Obstacles::new();
        for connection in connections {
            let waiting = connection.waiting_requests();
            waiting.iter().for_each(|request| request.withdraw());
            // A request that has waited until now may be granted instead, and is then answered.
            let withdrawing = (!waiting.is_empty()).then_some(StopObstacle::RunningRequest);
            let obstacle = withdrawing.or_else(|| StopObstacle::unanswered(connection));
            obstacles.extend(obstacle.map(|obstacle| (&**connection, obstacle)));
        }
        // All clients pause now, which a connection that has been stalled for long is not worth.
        let may_answer = obstacles.iter().any(|(it, _)| it.intake.activity().silence < SEALING_MAX);
        if may_answer && since.elapsed() < SEALING_MAX {
            sometimes!("planned_stop_waits_for_a_running_request");
            return StopPhase::Sealing { since };
        }
        self.record_cut_off(obstacles);
        self.departures.record_sealed();
        if !self.departures.have_let_go() {
            return StopPhase::Sealing { since };
        }
        info!(scope = ?self.scope, connections = connections.len(), "clients are at rest");
        self.node.planned_stops.update(self.scope, |progress| {
            progress.awaited_clients.clear();
            progress.is_ready = true;
        });
        StopPhase::Ready
    }

    /// Clients can still connect until the address or the listener is gone.
    fn keep_sealed(&self, connections: &[Arc<Connection>]) -> StopPhase {
        self.hold_all(connections, RequestHold::Everything);
        // All other causes close the connections themselves.
        if matches!(self.scope, StopScope::Session(_)) {
            connections
                .iter()
                .for_each(|connection| connection.close("a Mac's ticket has expired"));
        }
        StopPhase::Ready
    }

    fn hold_all(&self, connections: &[Arc<Connection>], hold: RequestHold) {
        connections
            .iter()
            .for_each(|connection| connection.intake.set_hold(HoldReason::Stop(self.scope), hold));
    }

    fn obstacles<'c>(&self, connections: &'c [Arc<Connection>]) -> Obstacles<'c> {
        let state = self.node.cluster.state();
        connections.iter().filter_map(|it| Some((&**it, StopObstacle::find(it, &state)?))).collect()
    }

    fn report_awaited(&self, obstacles: &Obstacles<'_>) {
        let named = obstacles.iter().take(CLIENTS_NAMED_MAX);
        let clients =
            named.map(|(connection, obstacle)| connection.describe_with(obstacle)).collect();
        self.node.planned_stops.update(self.scope, |progress| progress.awaited_clients = clients);
    }

    fn report_unmoved(&self) {
        let connections = self.staying_connections();
        let logged_on = connections.iter().filter(|connection| !connection.sessions().is_empty());
        let described = logged_on.filter_map(|connection| {
            Some(connection.describe_with(self.departures.explain(connection)?))
        });
        let clients = described.take(CLIENTS_NAMED_MAX).collect();
        self.node.planned_stops.update(self.scope, |progress| progress.unmoved_clients = clients);
    }

    fn record_cut_off(&mut self, obstacles: Obstacles<'_>) {
        for (connection, obstacle) in obstacles {
            if !self.cut_off.insert(connection.id) {
                continue;
            }
            let client = connection.describe_with(obstacle);
            warn!(
                client,
                "cutting a client off: the time for a planned stop is over (timers.drain_grace_ms)"
            );
            if self.cut_off.len() <= CLIENTS_NAMED_MAX {
                self.node
                    .planned_stops
                    .update(self.scope, |progress| progress.cut_off_clients.push(client));
            }
        }
    }
}

/// True if the programs of a client, whose requests have been held for `hold_time`, are at rest.
fn is_silent(connection: &Connection, hold_time: Duration) -> bool {
    let activity = connection.intake.activity();
    let awaited = if connection.is_linux_client() { DEFERRED_CLOSE_WAIT } else { MAC_SILENCE };
    let is_at_rest = activity.foreground_silence.min(hold_time) >= awaited;
    (is_at_rest || hold_time >= SILENCE_WAIT_MAX)
        && activity.silence >= SILENCE_MIN
        && StopObstacle::unanswered(connection).is_none()
}
