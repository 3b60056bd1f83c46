//! The holder's side: renews the lease at the leader at regular intervals.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proto::types::NodeId;
use tokio::time::Instant;

use super::grantor::LeaseGrantor;
use super::timing::{CONNECTION_GRACE, DISCONNECTED_AFTER, LEADER_LEASE_LENGTH, RENEWAL_INTERVAL};
use crate::command::NodeIncarnation;
use crate::handle::NODE_LEASE_LENGTH;
use crate::ports::Clock;
use crate::raft::log_health::LogHealth;
use crate::raft::network::{FrameBody, RenewalHealth, RenewalVerdict, encode_incarnation, pb};
use crate::raft::peers::roster::MemberRoster;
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
    pub roster: Arc<MemberRoster>,
    pub clock: Arc<dyn Clock>,
}

impl LeaseRenewer {
    /// Renews until the incarnation is fenced.
    pub async fn run(self) {
        let renewer = Arc::new(self);
        let lease = renewer.submitter.lease.clone();
        let started_at = renewer.clock.boot();
        renewer.submitter.tasks.spawn(renewer.clone().watch_outages());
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

    /// Keeps [`crate::handle::NodeLease::keeps_connections`] current while the lease has expired.
    async fn watch_outages(self: Arc<Self>) {
        let lease = &self.submitter.lease;
        while !lease.is_fenced() {
            shared_ticks::sleep(RENEWAL_INTERVAL).await;
            let outage = self.clock.boot().saturating_sub(lease.deadline());
            let is_cluster_wide = !outage.is_zero()
                && outage < CONNECTION_GRACE
                && self.are_all_peers_without_lease().await;
            sometimes!("all_nodes_wait_for_a_leader", is_cluster_wide);
            lease.set_outage_cluster_wide(is_cluster_wide);
        }
    }

    /// False if a peer does not reply: it may serve clients with a quorum that this node cannot reach.
    async fn are_all_peers_without_lease(&self) -> bool {
        let lacks_lease = async |node: NodeId| {
            let Some(link) = self.submitter.links.get(node.0) else { return false };
            let reply = link
                .call(FrameBody::ReadIndex(pb::ReadIndex { is_lease_query: true }), RENEWAL_TIMEOUT)
                .await;
            matches!(reply, Ok(FrameBody::ReadAt(reply)) if reply.lacks_node_lease)
        };
        let peers = self
            .roster
            .members()
            .into_iter()
            .map(|member| member.node)
            .filter(|node| *node != self.submitter.node);
        join_all(peers.map(&lacks_lease)).await.into_iter().all(|lacks| lacks)
    }

    async fn renew(self: Arc<Self>) {
        let lease = &self.submitter.lease;
        let sent_at = self.clock.boot();
        let (verdict, length) = match self.request_renewal().await {
            Some(LeaderReply::Local(verdict)) => (verdict, LEADER_LEASE_LENGTH),
            Some(LeaderReply::Remote(FrameBody::Renewed(renewed))) => {
                (RenewalVerdict::from_wire(renewed.verdict()), NODE_LEASE_LENGTH)
            }
            Some(LeaderReply::Remote(_)) | None => return,
        };
        match verdict {
            RenewalVerdict::Granted => {
                lease.renew(sent_at, length);
                lease.set_connected(true);
            }
            RenewalVerdict::Ended => {
                // A renewal that follows this node's own leave gets the same verdict.
                if !self.submitter.is_leaving.load(Ordering::Relaxed) {
                    tracing::error!(
                        "the cluster has fenced this node, or has begun to: it must restart"
                    );
                }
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
