//! The handovers of one planned stop: one for each entrance that the stop takes from this node.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::{ClusterState, OwnerPhase};
use holdfast_cluster::task;
use holdfast_proto::types::VolumeId;
use tokio::time::Instant;
use tracing::info;

use super::departure::Departure;
use super::target::HandoverError;
use super::{DepartureStage, EntranceClaim, transfer};
use crate::Node;
use crate::connection::{Connection, Entrance, StopScope};

/// The pause before nodes are asked again, while the stop waits for clients.
const NEGOTIATION_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Departures<'a> {
    node: &'a Arc<Node>,
    scope: StopScope,
    preparing: BTreeMap<Entrance, Departure>,
    /// Why an entrance has no target, and since when.
    failures: BTreeMap<Entrance, (HandoverError, Instant)>,
    /// An entrance waits for the log to begin the move of its volume.
    awaits_volume: bool,
    /// Raised when the connections that stay may be closed.
    sealed: Arc<OnceSignal>,
}

impl<'a> Departures<'a> {
    pub fn new(node: &'a Arc<Node>, scope: StopScope) -> Departures<'a> {
        Departures {
            node,
            scope,
            preparing: BTreeMap::new(),
            failures: BTreeMap::new(),
            awaits_volume: false,
            sealed: Arc::default(),
        }
    }

    /// Finds targets, and marks the connections that are to move.
    pub async fn review(&mut self) {
        let lost: Vec<_> =
            self.preparing.extract_if(.., |_, departure| !departure.has_target()).collect();
        for (_, departure) in lost {
            departure.abandon().await;
        }
        self.awaits_volume = false;
        for (entrance, volume) in self.entrances() {
            self.negotiate(entrance, volume).await;
        }
        self.preparing.values_mut().for_each(Departure::review);
    }

    async fn negotiate(&mut self, entrance: Entrance, moving_volume: Option<VolumeId>) {
        let node = self.node;
        let failure = self.failures.get(&entrance);
        if failure.is_some_and(|(_, failed_at)| failed_at.elapsed() < NEGOTIATION_INTERVAL) {
            return;
        }
        let state = node.cluster.state();
        if let Some(volume) = moving_volume.and_then(|id| state.moving_volume(id))
            && volume.phase_of(node.cluster.incarnation()) != Some(OwnerPhase::Draining)
        {
            self.awaits_volume |=
                self.scope == StopScope::Node && state.standbys(volume).next().is_some();
            return;
        }
        drop(state);
        let Some(claim) = EntranceClaim::try_new(node, entrance) else { return };
        match Departure::negotiate(claim, moving_volume).await {
            Ok(departure) => {
                self.failures.remove(&entrance);
                self.preparing.insert(entrance, departure);
            }
            Err(error) => self.record_failure(entrance, error),
        }
    }

    fn record_failure(&mut self, entrance: Entrance, error: HandoverError) {
        if !self.failures.contains_key(&entrance) {
            info!(?entrance, reason = %error, "cannot hand connections over");
        }
        self.failures.insert(entrance, (error, Instant::now()));
    }

    /// The entrances that the stop takes from this node, each with the moving volume that it follows.
    fn entrances(&self) -> Vec<(Entrance, Option<VolumeId>)> {
        let Some(ports) = self.node.handovers.ports.get() else { return Vec::new() };
        let state = self.node.cluster.state();
        let all = match ports.mover.relays() {
            [] => self.held_addresses(&state),
            _ => vec![(Entrance::Relay, self.volume_of_relay(&state))],
        };
        let is_in_scope = |(entrance, volume): &(Entrance, Option<VolumeId>)| match self.scope {
            StopScope::Node => true,
            StopScope::Volume(id) => *volume == Some(id),
            StopScope::Address(address) => *entrance == Entrance::Address(address),
            StopScope::Session(_) => false,
        };
        all.into_iter().filter(is_in_scope).collect()
    }

    fn held_addresses(&self, state: &ClusterState) -> Vec<(Entrance, Option<VolumeId>)> {
        let own = Some(self.node.cluster.incarnation());
        let held = self.node.addresses.assigned().into_iter().filter_map(|address| {
            let record = state.addresses().get(address).filter(|record| record.holder == own)?;
            Some((Entrance::Address(address), state.followed_volume(record)))
        });
        held.collect()
    }

    fn volume_of_relay(&self, state: &ClusterState) -> Option<VolumeId> {
        let own = self.node.cluster.incarnation();
        state.moving_volumes().find(|volume| volume.phase_of(own).is_some()).map(|volume| volume.id)
    }

    /// True if a pause that began now would be short.
    pub fn are_prepared(&self) -> bool {
        !self.awaits_volume && self.preparing.values().all(Departure::is_prepared)
    }

    /// True while connections are arriving that the stop has to include, or another stop has connections of this one.
    pub fn are_blocked(&self) -> bool {
        let mut foreign = self
            .entrances()
            .into_iter()
            .filter(|(entrance, _)| !self.preparing.contains_key(entrance));
        let is_receiving =
            !matches!(self.scope, StopScope::Session(_)) && self.node.handovers.is_receiving();
        is_receiving || foreign.any(|(entrance, _)| self.has_sessions_in_use(entrance))
    }

    fn has_sessions_in_use(&self, entrance: Entrance) -> bool {
        self.node
            .handovers
            .stage_of(entrance)
            .is_some_and(|stage| stage < DepartureStage::Suspended)
    }

    /// Why a connection does not move. None on a node that hands nothing over.
    pub fn explain(&self, connection: &Connection) -> Option<String> {
        self.node.handovers.ports.get()?;
        let Some(entrance) = connection.transit.entrance() else {
            let reason = if connection.is_quic() {
                "it uses QUIC"
            } else {
                "it uses the node's own address"
            };
            return Some(reason.to_owned());
        };
        let departure = self.preparing.get(&entrance);
        let obstacle = departure.and_then(|departure| departure.obstacle_of(connection));
        let failure = self.failures.get(&entrance).map(|(error, _)| error.to_string());
        let reason = obstacle.map(|obstacle| obstacle.to_string()).or(failure);
        Some(reason.unwrap_or_else(|| "its address does not move to another node".to_owned()))
    }

    /// Pauses the clients that are to move. False if some have turned out not to, and are served again.
    pub async fn bring_to_rest(&mut self) -> bool {
        let results = join_all(self.preparing.values_mut().map(Departure::bring_to_rest)).await;
        let entrances: Vec<Entrance> = self.preparing.keys().copied().collect();
        let mut are_all_at_rest = true;
        for (entrance, result) in entrances.into_iter().zip(results) {
            are_all_at_rest &= matches!(result, Ok(true));
            if let Err(error) = result
                && let Some(departure) = self.preparing.remove(&entrance)
            {
                departure.abandon().await;
                self.record_failure(entrance, error);
            }
        }
        are_all_at_rest
    }

    /// Serves the paused clients again, until the next attempt.
    pub async fn resume(&mut self) {
        join_all(self.preparing.values_mut().map(Departure::resume)).await;
    }

    /// Hands the paused clients over. Each transfer has a task of its own, because it can outlast the stop.
    pub fn commit(&mut self) {
        for Departure { claim, destination, groups, .. } in take(&mut self.preparing).into_values()
        {
            task::spawn(transfer::run(claim, destination, groups, Arc::clone(&self.sealed)));
        }
    }

    /// True once no session that moves uses a volume of this node.
    pub fn have_let_go(&self) -> bool {
        !self.entrances().into_iter().any(|(entrance, _)| self.has_sessions_in_use(entrance))
    }

    /// Lets the addresses leave, because the connections that stay are at rest.
    pub fn record_sealed(&self) {
        self.sealed.raise();
    }

    /// To be called when the stop is no longer due.
    pub async fn end(self) {
        self.sealed.raise();
        join_all(self.preparing.into_values().map(Departure::abandon)).await;
    }
}
