//! Follows the verdict of this host's node, and sends the notifications that fall to this host.

use std::time::Duration;

use futures::future::join_all;
use holdfast_admin::health::HealthState;
use holdfast_admin::{AdminError, pb};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_doctor::reachability;
use holdfast_host::config::NodeConfig;
use holdfast_system::schedule::age;
use holdfast_terminal::CommandResult;

use super::message::Verdict;
use crate::incident::{Incident, Occasion, TopicHistory, elect};
use crate::state_directory::StateDirectory;

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub struct Notifier<'s> {
    state: &'s StateDirectory,
    history: TopicHistory,
    incident: Option<Incident>,
    is_down: bool,
    /// On the boot clock: no delivery is tried before.
    retry_at: Duration,
}

impl Notifier<'_> {
    pub fn resume(state: &StateDirectory) -> Notifier<'_> {
        let incident = state.incident();
        let history = TopicHistory::resume(incident.as_ref(), HostClock.wall());
        Notifier { state, history, incident, is_down: false, retry_at: Duration::ZERO }
    }

    /// What the hosts compare to elect the sender.
    pub fn candidacy(&self) -> pb::Notifier {
        pb::Notifier {
            failure: self.state.delivery_failure(),
            notified_micros: self
                .incident
                .as_ref()
                .map_or(0, |it| it.notified_at.as_micros() as u64),
            is_down: self.is_down,
        }
    }

    pub async fn poll(
        &mut self,
        config: &NodeConfig,
        status: Result<&pb::StatusReply, &AdminError>,
    ) {
        let now = HostClock.wall();
        let patience = config.maintenance.notify_after;
        let verdict = Verdict::of(config, status, now);
        self.is_down = verdict.state == HealthState::Down;
        self.history.observe(verdict.topics(), patience, now);
        if !config.maintenance.notifies() {
            return;
        }
        self.drop_superseded_incident(config, status.ok());
        let Some(occasion) = self.history.occasion(self.incident.as_ref(), patience, now) else {
            return;
        };
        if HostClock.boot() >= self.retry_at && self.is_sender(config, status.ok()).await {
            self.send(config, &verdict, occasion, now).await;
        }
    }

    /// Another host that has sent a later message also reports the end. A time in the future would supersede every message.
    fn drop_superseded_incident(&mut self, config: &NodeConfig, status: Option<&pb::StatusReply>) {
        let own = self.candidacy().notified_micros;
        let mut others = status.into_iter().flat_map(|status| other_notifiers(config, status));
        let is_later =
            |micros| micros > own && age(Duration::from_micros(micros), HostClock.wall()).is_some();
        if own > 0 && others.any(|(_, other)| is_later(other.notified_micros)) {
            self.set_incident(None);
        }
    }

    /// In doubt a host sends: a second message is better than none.
    async fn is_sender(&self, config: &NodeConfig, status: Option<&pb::StatusReply>) -> bool {
        let Some(status) = status.filter(|status| !status.nodes.is_empty()) else {
            // There are no reports. A node that waits to join may have peers that wait, too, of which the first must send.
            let takes_precedence = |id| id != config.id && (status.is_none() || id < config.id);
            let peers = config.peers.iter().filter(|(id, _)| takes_precedence(**id));
            let probes = join_all(peers.map(|(id, address)| reachability::probe(*id, address)));
            return probes.await.iter().all(|probe| probe.connected.is_err());
        };
        let own = self.candidacy();
        elect(other_notifiers(config, status).chain([(config.id.0, &own)])) == Some(config.id.0)
    }

    async fn send(
        &mut self,
        config: &NodeConfig,
        verdict: &Verdict,
        occasion: Occasion,
        now: Duration,
    ) {
        let notification = verdict.notification(config, self.incident.as_ref(), occasion, now);
        let deliveries = notification.deliver(&config.maintenance).await;
        for delivery in &deliveries {
            match delivery {
                Ok(done) => tracing::info!(subject = notification.subject, "{done}"),
                Err(failure) => tracing::error!("cannot send a notification: {failure}"),
            }
        }
        log_failure(self.state.record_deliveries(&deliveries));
        if deliveries.iter().all(Result::is_err) {
            self.retry_at = HostClock.boot() + RETRY_INTERVAL;
            return;
        }
        let topics = self.history.current().clone();
        self.set_incident((!topics.is_empty()).then_some(Incident { topics, notified_at: now }));
    }

    fn set_incident(&mut self, incident: Option<Incident>) {
        log_failure(self.state.record_incident(incident.as_ref()));
        self.incident = incident;
    }
}

fn other_notifiers<'s>(
    config: &NodeConfig,
    status: &'s pb::StatusReply,
) -> impl Iterator<Item = (u64, &'s pb::Notifier)> {
    status.notifiers().filter(|(node, _)| *node != config.id.0)
}

/// A full disk is when notifications matter, so they go on without their records.
fn log_failure(recorded: CommandResult) {
    if let Err(error) = recorded {
        tracing::error!("cannot record a notification: {error}");
    }
}
