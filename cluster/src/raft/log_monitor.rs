//! The task that keeps [`LogHealth`] current, and transfers leadership away from a node that is unfit to lead.
//!
//! The task also bounds the size of the log. Raft itself purges entries by number; this module purges them by bytes,
//! never beyond the saved snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::leadership_transfer;
use super::log_health::LogHealth;
use super::membership::leadership_successors;
use super::node_lease::grantor::LeaseGrantor;
use super::peers::identities::PeerIdentities;
use super::peers::roster::MemberRoster;
use super::stalls::StallDetector;
use super::storage::Raft;
use super::submit::submitter::CommandSubmitter;
use super::version_barrier;
use crate::command::{Command, NodeIncarnation};
use crate::raft::peers::log_ends::NodeProcess;
use crate::{shared_ticks, sometimes};

/// How often the log is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How often a node does so that neither leads nor writes.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often free space and the size of the log are checked.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of these checks after which it is saved how far the other nodes' logs reach.
const SPACE_CHECKS_PER_SAVE: u32 = 120;
/// Number of rounds that another node has to take over leadership.
const TRANSFER_COOLDOWN_CHECKS: u32 = 40;
/// How long Raft may take to accept a request.
const RAFT_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Watches over the log while the node runs.
pub struct LogMonitor {
    pub identities: Arc<PeerIdentities>,
    pub own_process: NodeProcess,
    pub health: Arc<LogHealth>,
    pub submitter: Arc<CommandSubmitter>,
    pub grantor: Arc<LeaseGrantor>,
    pub roster: Arc<MemberRoster>,
    /// The log is slow if a write takes longer than this.
    pub slow_write_threshold: Duration,
    /// True for an arbiter, which leads only as long as no other node can.
    pub arbiter: bool,
    /// True while the node votes without an incarnation. It then leads as an arbiter does.
    pub only_votes: Arc<AtomicBool>,
    /// The size that the log should not exceed, in bytes.
    pub log_bytes: u64,
}

/// A request on its way to the disk. How long it takes shows how fast the disk is.
struct WriteProbe {
    request: u64,
    checks: u32,
}

impl LogMonitor {
    /// Runs until the node closes.
    pub async fn run(self) {
        // Free space is read on a thread that may start late, from a disk that may hang. A leader in trouble must be
        // able to give up meanwhile.
        join(self.watch_fitness(), self.watch_space()).await;
    }

    async fn watch_fitness(&self) {
        let mut probe = None;
        let mut cooldown_checks = 0;
        let mut stall_detector = StallDetector::default();
        loop {
            let started_at = Instant::now();
            let interval = self.check_interval();
            shared_ticks::sleep(interval).await;
            let stalled = stall_detector.record_tick(interval, started_at.elapsed());
            self.health.stalled.store(stalled, Ordering::Release);
            self.check_write_latency(&mut probe);
            cooldown_checks = match self.reason_to_step_down() {
                Some(reason) if cooldown_checks == 0 => {
                    match self.transfer_leadership(&reason).await {
                        true => TRANSFER_COOLDOWN_CHECKS,
                        false => 0,
                    }
                }
                Some(_) | None => cooldown_checks.saturating_sub(1),
            };
        }
    }

    /// The time until the next check. A node that does nothing can wait: its disk shows nothing, and it delays nobody.
    fn check_interval(&self) -> Duration {
        let progress = self.health.wal.progress();
        let is_idle = progress.completed == progress.requested && self.raft().as_leader().is_err();
        match is_idle && !self.health.stalled.load(Ordering::Acquire) {
            true => IDLE_CHECK_INTERVAL,
            false => CHECK_INTERVAL,
        }
    }

    async fn watch_space(&self) {
        for round in (1..=SPACE_CHECKS_PER_SAVE).cycle() {
            self.refresh_free_space().await;
            self.enforce_size_limit().await;
            self.identities.log_ends.record_followers(self.raft(), self.own_process);
            // Release 0.1.0 would take the saved ends for damage.
            if round == SPACE_CHECKS_PER_SAVE
                && !version_barrier::is_closed(&self.submitter.replica.state())
                && let Err(error) = self.identities.save_log_ends().await
            {
                tracing::warn!(%error, "cannot record the replication progress of the other nodes: check the disk of the data directory");
            }
            shared_ticks::sleep(SPACE_CHECK_INTERVAL).await;
        }
    }

    /// Checks whether the disk is slow. Counts rounds instead of time, because the disk is not slow if the process
    /// stood still.
    fn check_write_latency(&self, probe: &mut Option<WriteProbe>) {
        let progress = self.health.wal.progress();
        if probe.as_ref().is_some_and(|probe| probe.request <= progress.completed) {
            *probe = None;
        }
        if let Some(probe) = probe {
            probe.checks += 1;
        } else if progress.completed < progress.requested {
            *probe = Some(WriteProbe { request: progress.requested, checks: 0 });
        }
        let slow = probe
            .as_ref()
            .is_some_and(|probe| CHECK_INTERVAL * probe.checks > self.slow_write_threshold);
        if self.health.slow.swap(slow, Ordering::AcqRel) != slow {
            // A node that cannot save its vote in time would only disturb the others by asking for theirs.
            self.raft().runtime_config().elect(!slow);
            match slow {
                true => tracing::warn!("the Raft log's disk is too slow: this node does not lead"),
                false => tracing::info!("the Raft log's disk is fast enough again"),
            }
        }
    }

    async fn refresh_free_space(&self) {
        if let Err(error) = self.health.wal.refresh_free_space().await {
            tracing::warn!(%error, "cannot read the free space of the Raft log's disk");
        }
    }

    /// Purges entries if the log exceeds its size. Has a snapshot made first if the saved one does not cover them.
    async fn enforce_size_limit(&self) {
        let Some(upto) = self.health.wal.purge_index_for_size(self.log_bytes) else { return };
        let saved = self.raft().metrics().borrow_watched().snapshot.map(|id| id.index());
        let trigger = self.raft().trigger();
        let result = async {
            if saved.is_none_or(|saved| saved < upto) {
                trigger.snapshot().await?;
            }
            trigger.purge_log(upto).await
        };
        if let Ok(Err(fatal)) = timeout(RAFT_REQUEST_TIMEOUT, result).await {
            tracing::debug!(%fatal, "cannot purge the Raft log: Raft has stopped");
        }
    }

    fn reason_to_step_down(&self) -> Option<String> {
        let arbiter =
            || self.arbiter.then(|| "an arbiter leads only while no other node can".to_owned());
        let only_votes = self.only_votes.load(Ordering::Acquire);
        let waiting =
            || only_votes.then(|| "this node waits for its storage, or for an update".to_owned());
        self.health.unfit_reason().or_else(arbiter).or_else(waiting)
    }

    /// Tries to hand leadership over to a fit node. False if this node does not lead, or no other is known to be fit.
    async fn transfer_leadership(&self, reason: &str) -> bool {
        if self.raft().as_leader().is_err() {
            return false;
        }
        let Some(mut successor) = self.successors().pop().map(|(_, it)| it) else { return false };
        if self.health.slow.load(Ordering::Acquire) {
            let Some(faster) = self.find_faster_successor().await else { return true };
            successor = faster;
        }
        sometimes!("unfit_leader_gives_up");
        tracing::warn!(why = %reason, successor =  successor.node.0, "handing leadership over to another node");
        let result = timeout(
            RAFT_REQUEST_TIMEOUT,
            leadership_transfer::start_transfer(self.raft(), successor.node.0),
        )
        .await;
        !matches!(result, Ok(Err(_)))
    }

    /// A successor that makes a new entry durable quickly. Its last renewal is no proof of that: disks on one hypervisor become
    /// slow together, and an election would then take longer than the node leases last.
    async fn find_faster_successor(&self) -> Option<NodeIncarnation> {
        let last_index = self.raft().metrics().borrow_watched().last_log_index;
        let submitter = &self.submitter;
        let time_limit = self.slow_write_threshold / 2;
        let search = async {
            loop {
                shared_ticks::sleep(CHECK_INTERVAL).await;
                submitter.replica.pacer.expedite(|_| true);
                if let Some((_, successor)) =
                    self.successors().pop().filter(|(matched, _)| *matched > last_index)
                {
                    return successor;
                }
            }
        };
        let probe = submitter.submit_as(submitter.next_id(), Command::Tick, time_limit);
        join(probe, timeout(time_limit, search)).await.1.ok()
    }

    /// The live voters with a fit log, and how much of this node's log they have. The best one is last.
    fn successors(&self) -> Vec<(Option<u64>, NodeIncarnation)> {
        let state = self.submitter.replica.state();
        let metrics = self.raft().metrics().borrow_watched().clone();
        let matched = |incarnation: &NodeIncarnation| {
            metrics
                .replication
                .as_ref()
                .and_then(|all| *all.get(&incarnation.node.0)?)
                .map(|id| id.index())
        };
        let mut successors: Vec<_> =
            leadership_successors(&self.roster.members(), &state, self.submitter.node)
                .into_iter()
                .filter(|incarnation| self.grantor.is_fit_to_lead(*incarnation))
                .map(|incarnation| (matched(&incarnation), incarnation))
                .collect();
        successors.sort_by_key(|(matched, _)| *matched);
        successors
    }

    fn raft(&self) -> &Raft {
        &self.submitter.raft
    }
}
