//! Brings clients to rest before their connections are closed on purpose: for a drain, a shutdown, the move of an
//! address or a volume, or the end of a Mac's ticket. Connections that can be [handed over](crate::handover) are not closed.
//! `docs/design/planned-stops.md` has the reasons.
//!
//! Invariant: once a stop is ready, every request on its connections was either carried out and answered, or will never
//! be carried out. The exceptions are the clients that the stop names as cut off.

mod obstacle;
mod phases;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use holdfast_cluster::state::OwnerPhase;
use holdfast_cluster::task;
use holdfast_proto::types::SessionId;
use parking_lot::Mutex;

use crate::Node;
pub use crate::connection::StopScope;
use crate::connection::{Connection, HoldReason, RequestHold};

/// How far a stop is, for administrators. Each client is described with the reason.
#[derive(Clone, Default, Debug)]
pub struct StopProgress {
    pub awaited_clients: Vec<String>,
    pub cut_off_clients: Vec<String>,
    /// Clients whose connections cannot be handed over.
    pub unmoved_clients: Vec<String>,
    is_ready: bool,
}

/// The stops that are under way.
#[derive(Default, Debug)]
pub struct PlannedStops(Mutex<BTreeMap<StopScope, StopProgress>>);

impl PlannedStops {
    /// The progress of all stops together.
    pub fn progress(&self) -> StopProgress {
        let stops = self.0.lock();
        StopProgress {
            awaited_clients: stops.values().flat_map(|it| it.awaited_clients.clone()).collect(),
            cut_off_clients: stops.values().flat_map(|it| it.cut_off_clients.clone()).collect(),
            unmoved_clients: stops.values().flat_map(|stop| stop.unmoved_clients.clone()).collect(),
            is_ready: stops.values().all(|it| it.is_ready),
        }
    }

    fn update(&self, scope: StopScope, change: impl FnOnce(&mut StopProgress)) {
        self.0.lock().entry(scope).and_modify(change);
    }
}

impl Node {
    /// True once the connections of `scope` may be closed. The first call begins the stop, which lasts as long as its cause.
    pub fn are_clients_at_rest(self: &Arc<Node>, scope: StopScope) -> bool {
        let widest = scope.widest(self);
        let mut stops = self.planned_stops.0.lock();
        // A stop that has begun before a wider one must not keep its clients waiting for that.
        let scope = if stops.contains_key(&scope) { scope } else { widest };
        match stops.entry(scope) {
            Entry::Occupied(stop) => stop.get().is_ready,
            Entry::Vacant(stop) => {
                stop.insert(StopProgress::default());
                task::spawn(run(Arc::clone(self), scope));
                false
            }
        }
    }

    /// Brings the client of a session whose ticket has expired to rest, and closes its connections.
    pub fn stop_session(self: &Arc<Node>, session: SessionId) {
        self.are_clients_at_rest(StopScope::Session(session));
    }

    /// True if a stop may close a connection that has no tree connect yet.
    pub(crate) fn is_stop_due_for(&self, connection: &Connection) -> bool {
        let address = connection.path.map(|path| StopScope::Address(path.address));
        let volumes = self.storage_health.moving_volumes().into_iter().map(StopScope::Volume);
        volumes.chain(address).chain([StopScope::Node]).any(|scope| scope.is_due(self))
    }
}

async fn run(node: Arc<Node>, scope: StopScope) {
    phases::run(&node, scope).await;
    for connection in node.connections() {
        connection.intake.set_hold(HoldReason::Stop(scope), RequestHold::Nothing);
        if connection.intake.has_dropped_requests() {
            connection.close("a planned stop has left requests unanswered");
        }
    }
    node.planned_stops.0.lock().remove(&scope);
}

impl StopScope {
    /// The stop that this one is a part of. An address must not leave before the volume that it follows, nor a volume
    /// before its node's other clients are at rest: both would only lengthen a pause.
    fn widest(self, node: &Node) -> StopScope {
        if StopScope::Node.is_due(node) {
            return StopScope::Node;
        }
        let StopScope::Address(address) = self else { return self };
        let volume = node.volume_followed_by(address).map(StopScope::Volume);
        volume.filter(|volume| volume.is_due(node)).unwrap_or(self)
    }

    /// False once the move is complete, or the stop is cancelled.
    fn is_due(self, node: &Node) -> bool {
        let state = node.cluster.state();
        let own = node.cluster.incarnation();
        let has_cause = match self {
            StopScope::Node => node.service.is_draining(),
            StopScope::Volume(id) => {
                state.moving_volume(id).and_then(|it| it.phase_of(own))
                    == Some(OwnerPhase::Draining)
            }
            StopScope::Address(address) => {
                let record = state.addresses().get(address);
                record.is_some_and(|it| it.holder == Some(own) && it.moving_to.is_some())
            }
            StopScope::Session(id) => node.sessions.get(id).is_some_and(|session| {
                !session.is_closing() && session.time_since_ticket_expiry(node).is_some()
            }),
        };
        has_cause && !node.cluster.node_lease().is_fenced()
    }

    fn connections(self, node: &Node) -> Vec<Arc<Connection>> {
        let mut connections = node.connections();
        connections.retain(|connection| {
            let address = connection.path.map(|path| path.address);
            match self {
                StopScope::Node => true,
                StopScope::Volume(id) => {
                    address.and_then(|address| node.volume_followed_by(address)) == Some(id)
                        || connection.sessions().iter().any(|session| session.uses_volume(id))
                        || connection.is_reconnect_under_way()
                }
                StopScope::Address(moving) => address == Some(moving),
                StopScope::Session(id) => connection.session(id).is_some(),
            }
        });
        connections
    }
}
