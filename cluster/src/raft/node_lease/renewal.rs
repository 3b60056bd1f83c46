//! The holder's side: renews the lease at the leader at regular intervals.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::lessor::{Condition, Lessor, Verdict};
use super::{CUT_OFF, LENGTH, OWN_LENGTH, RENEWAL};
use crate::command::NodeLife;
use crate::planted::{self, PlantedBug};
use crate::ports::Clock;
use crate::raft::log_health::LogHealth;
use crate::raft::network::{Body, pb};
use crate::raft::submit::submitter::{Answer, Submitter};
use crate::shared_ticks;
use crate::sometimes;

/// How long one renewal may be under way.
const ANSWER_LIMIT: Duration = Duration::from_millis(700);

/// Renews one incarnation's lease.
pub struct Renewal {
    pub life: NodeLife,
    pub submitter: Arc<Submitter>,
    pub grants: Arc<Lessor>,
    pub log: Arc<LogHealth>,
    pub clock: Arc<dyn Clock>,
}

impl Renewal {
    /// Renews until the incarnation is fenced.
    pub async fn run(self) {
        let renewal = Arc::new(self);
        let lease = renewal.submitter.lease.clone();
        let begun = renewal.clock.boot();
        while !lease.is_fenced() {
            lease.set_takeover_needs_proof(
                renewal.submitter.replica.state().timed_volumes().is_empty(),
            );
            // A renewal that is slow must not hold up the next one: each counts from its own
            // sending.
            tokio::spawn(renewal.clone().renew());
            shared_ticks::sleep(RENEWAL).await;
            if renewal.clock.boot() > lease.deadline().max(begun) + CUT_OFF {
                lease.set_connected(false);
            }
        }
        lease.set_connected(false);
    }

    async fn renew(self: Arc<Self>) {
        let lease = &self.submitter.lease;
        let sent = self.clock.boot();
        let answer = self.ask().await;
        let leads = matches!(answer, Some((_, true))) && !planted::is(PlantedBug::LeaderLeaseWhole);
        let length = if leads { OWN_LENGTH } else { LENGTH };
        match answer.map(|(verdict, _)| verdict) {
            Some(Verdict::Granted) => {
                let from = match planted::is(PlantedBug::LeaseFromReply) {
                    true => self.clock.boot(),
                    false => sent,
                };
                lease.renew(from, length);
                lease.set_connected(true);
            }
            Some(Verdict::Ended) => {
                tracing::error!(
                    life = ?self.life,
                    "this incarnation was fenced, or its fencer is gone: the node has to restart"
                );
                lease.set_fenced();
                lease.set_connected(false);
            }
            // The leader has missed this node for longer than this node's own clock shows. A host that paused the
            // machine has stopped its clock as well. What others were granted meanwhile is unknown here.
            Some(Verdict::Suspected) if sent < lease.renewed() + 2 * RENEWAL => {
                sometimes!("node_hears_that_it_was_away");
                lease.lapse(self.clock.boot());
            }
            Some(Verdict::Suspected | Verdict::Behind | Verdict::NotLeading) | None => {}
        }
    }

    /// The leader's verdict, and whether this node is the leader.
    async fn ask(&self) -> Option<(Verdict, bool)> {
        let troubled = self.log.trouble().is_some();
        let applied = self.submitter.replica.applied();
        let condition = Condition { fit: !troubled, applied: Some(applied) };
        let life = pb::Life { node: self.life.node.0, incarnation: self.life.incarnation.0 };
        let asked = self
            .submitter
            .ask_leader(
                Instant::now() + ANSWER_LIMIT,
                async |life| self.grants.renew(life, condition).await,
                self.life,
                Body::Renew(pb::Renew {
                    life: Some(life),
                    log_troubled: troubled,
                    applied: Some(applied),
                }),
            )
            .await;
        match asked? {
            Answer::Own(verdict) => Some((verdict, true)),
            Answer::Peer(Body::Renewed(renewed)) => {
                Some((Verdict::from_wire(renewed.verdict()), false))
            }
            Answer::Peer(_) => None,
        }
    }
}
