//! The holder's side: renews the lease at the leader at regular intervals.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::grantor::LeaseGrantor;
use super::timing::{DISCONNECTED_AFTER, LEADER_LEASE_LENGTH, RENEWAL_INTERVAL};
use crate::command::NodeIncarnation;
use crate::handle::NODE_LEASE_LENGTH;
use crate::planted::{self, PlantedBug};
use crate::ports::Clock;
use crate::raft::log_health::LogHealth;
use crate::raft::network::{FrameBody, RenewalHealth, RenewalVerdict, encode_incarnation, pb};
use crate::raft::submit::submitter::{CommandSubmitter, LeaderReply};
use crate::shared_ticks;
use crate::sometimes;
use crate::task;

/// Timeout of one renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(700);

/// Renews one incarnation's lease.
pub struct LeaseRenewer {
    pub incarnation: NodeIncarnation,
    pub submitter: Arc<CommandSubmitter>,
    /// Decides the renewals while this node is the leader itself.
    pub grantor: Arc<LeaseGrantor>,
    /// Whether this node's log disk is fit to lead. Each renewal reports that, so that the leader can choose a
    /// successor.
    pub log_health: Arc<LogHealth>,
    pub clock: Arc<dyn Clock>,
}

impl LeaseRenewer {
    /// Renews until the incarnation is fenced.
    pub async fn run(self) {
        let renewer = Arc::new(self);
        let lease = renewer.submitter.lease.clone();
        let started_at = renewer.clock.boot();
        while !lease.is_fenced() {
            // With timed volumes, the watchdog must end this process if storage operations outlast the lease.
            lease.set_takeover_needs_proof(
                renewer.submitter.replica.state().timed_volumes().is_empty(),
            );
            // A slow renewal must not delay the next one. Each lease counts from when its own renewal was sent.
            task::spawn(renewer.clone().renew());
            shared_ticks::sleep(RENEWAL_INTERVAL).await;
            if renewer.clock.boot() > lease.deadline().max(started_at) + DISCONNECTED_AFTER {
                lease.set_connected(false);
            }
        }
        lease.set_connected(false);
    }

    async fn renew(self: Arc<Self>) {
        let lease = &self.submitter.lease;
        let sent_at = self.clock.boot();
        let (verdict, length) = match self.request_renewal().await {
            Some(LeaderReply::Local(verdict)) if planted::is(PlantedBug::LeaderLeaseWhole) => {
                (verdict, NODE_LEASE_LENGTH)
            }
            Some(LeaderReply::Local(verdict)) => (verdict, LEADER_LEASE_LENGTH),
            Some(LeaderReply::Remote(FrameBody::Renewed(renewed))) => {
                (RenewalVerdict::from_wire(renewed.verdict()), NODE_LEASE_LENGTH)
            }
            Some(LeaderReply::Remote(_)) | None => return,
        };
        match verdict {
            RenewalVerdict::Granted => {
                let valid_from = match planted::is(PlantedBug::LeaseFromReply) {
                    true => self.clock.boot(),
                    false => sent_at,
                };
                lease.renew(valid_from, length);
                lease.set_connected(true);
            }
            RenewalVerdict::Ended => {
                tracing::error!(
                    "the cluster has fenced this node, or has begun to: it must restart"
                );
                lease.set_fenced();
                lease.set_connected(false);
            }
            // The leader has seen a longer silence than this node's clock shows: the host has paused the virtual
            // machine and its clock. The lease may have expired for all other nodes, so it must expire here, too.
            RenewalVerdict::Suspected
                if sent_at < lease.last_renewal_sent_at() + 2 * RENEWAL_INTERVAL =>
            {
                sometimes!("node_hears_that_it_was_away");
                lease.expire_at(self.clock.boot());
            }
            RenewalVerdict::Suspected | RenewalVerdict::Behind | RenewalVerdict::NotLeading => {}
        }
    }

    /// Sends one renewal to the leader, which may be this node. None if no leader has replied in time.
    async fn request_renewal(&self) -> Option<LeaderReply<RenewalVerdict>> {
        let is_unfit = self.log_health.unfit_reason().is_some();
        let applied = self.submitter.replica.applied_index();
        let health = RenewalHealth { fit_to_lead: !is_unfit, applied_index: Some(applied) };
        self.submitter
            .call_leader(
                Instant::now() + RENEWAL_TIMEOUT,
                async |incarnation| self.grantor.renew(incarnation, health).await,
                self.incarnation,
                FrameBody::Renew(pb::Renew {
                    life: Some(encode_incarnation(self.incarnation)),
                    log_troubled: is_unfit,
                    applied: Some(applied),
                }),
            )
            .await
    }
}
