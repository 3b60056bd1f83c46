//! Whether this node and its log are fit to lead, and what is done if they are not.
//!
//! A log that has not failed can still be in trouble:
//! - *Slow*: what was handed to it is not durable for longer than an election takes.
//! - *Low on space*: indispensable writes succeed, but nothing new should be begun.
//! - *Full*: a write waits for room.
//!
//! The process itself can *stall*, too (`stalls`). A leader in trouble hands leadership over if another node is known
//! to be fit. A leader without room proposes only commands that end something, or that restore what was promised
//! before. A full node accepts no entries, so that the others go on without it. None of this is stored: it ends with
//! its cause.
//!
//! This module also bounds the log. Raft itself purges entries by number. This module purges them by bytes, never
//! beyond the saved snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::node_lease::lessor::Lessor;
use super::stalls::Stalls;
use super::{Raft, leadership_transfer};
use crate::command::{Command, NodeLife};
use crate::durations::Durations;
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::raft::membership::{Roster, heirs};
use crate::raft::submit::submitter::Submitter;
use crate::shared_ticks;
use crate::sometimes;
use crate::wal::{Space, Wal, WalError};

/// How often the log is checked.
const ROUND: Duration = Duration::from_millis(25);
/// How often a node does so that neither leads nor writes.
const CALM_ROUND: Duration = Duration::from_millis(100);
/// How often free space and the size of the log are checked.
const SPACE_ROUND: Duration = Duration::from_millis(500);
/// Number of these checks after which it is saved how far the other nodes' logs reach.
const SPACE_ROUNDS_OF_A_SAVE: u32 = 120;
/// Number of rounds that another node has to take over leadership.
const HEIR_ROUNDS: u32 = 40;
/// How long Raft may take to accept a request.
const TELL_LIMIT: Duration = Duration::from_secs(1);

/// The condition of this node's log.
pub struct LogHealth {
    wal: Wal,
    slow: AtomicBool,
    stalled: AtomicBool,
}

impl LogHealth {
    /// The condition of an open log.
    pub fn new(wal: Wal) -> Arc<LogHealth> {
        Arc::new(LogHealth { wal, slow: AtomicBool::new(false), stalled: AtomicBool::new(false) })
    }

    /// Why this node should not lead, for administrators.
    pub fn trouble(&self) -> Option<String> {
        match self.wal.space().trouble() {
            Some(why) => Some(format!(
                "{why}; new opens, locks and settings are refused until there is free space"
            )),
            None if self.slow.load(Ordering::Acquire) => Some(
                "a write to the Raft log takes longer than an election, because its disk is slow: this \
                 node leads only if no other can"
                    .to_owned(),
            ),
            None if self.stalled.load(Ordering::Acquire) => Some(
                "this process stands still more than half of the time: this node leads only if no \
                 other can"
                    .to_owned(),
            ),
            None => None,
        }
    }

    /// Whether `command` may be proposed. With enough room, every command may. With little room, only one that ends
    /// something or restores what was promised before. With almost none, only one that ends something.
    pub fn lets_pass(&self, command: &Command) -> bool {
        self.has_room() || command.only_ends() || command.restores() && self.wal.has_some_room()
    }

    /// Whether there is room for more than indispensable writes.
    pub fn has_room(&self) -> bool {
        self.wal.space() == Space::Ample
    }

    /// Whether there is room for a snapshot of that many bytes. The store may keep it more than once while saving it,
    /// and fails for good if it finds no room.
    pub fn has_room_for_snapshot(&self, bytes: u64) -> bool {
        self.wal.has_room_for(bytes.saturating_mul(4))
    }

    /// Returns once everything that was handed to the log so far is durable.
    ///
    /// # Errors
    /// The log has failed for good.
    pub async fn flush(&self) -> Result<(), WalError> {
        self.wal.flush().await
    }

    /// How long a sync has taken lately.
    pub fn sync_time(&self) -> Duration {
        self.wal.sync_time()
    }

    /// How long all syncs took.
    pub fn syncs(&self) -> Arc<Durations> {
        self.wal.syncs()
    }

    /// Why this node accepts no entries from the leader; none if it does.
    pub fn refuses_entries(&self) -> Option<String> {
        match self.wal.space() {
            Space::Full(why) => Some(why),
            Space::Ample | Space::Low(_) => None,
        }
    }

    /// Resolves when the log has failed for good: the process must end.
    pub async fn failed(&self) -> WalError {
        self.wal.failed().await
    }
}

/// Watches over the log while the node runs.
pub struct LogWatch {
    pub known: Arc<FolderIdentities>,
    /// This node's id, and a number that identifies its process.
    pub own: (u64, u64),
    pub health: Arc<LogHealth>,
    pub submitter: Arc<Submitter>,
    pub grants: Arc<Lessor>,
    pub roster: Arc<Roster>,
    /// The log is slow if a write takes longer than this.
    pub patience: Duration,
    /// True for an arbiter, which leads only as long as no other node can.
    pub arbiter: bool,
    /// True while the node votes without a life. It then leads as an arbiter does.
    pub waits_for_storage: Arc<AtomicBool>,
    /// The size that the log should not exceed, in bytes.
    pub log_bytes: u64,
}

/// A request on its way to the disk. How long it takes shows how fast the disk is.
struct Probe {
    request: u64,
    rounds: u32,
}

impl LogWatch {
    /// Runs until the node closes.
    pub async fn run(self) {
        // Free space is read on a thread that may start late, from a disk that may hang. A leader in trouble must be
        // able to give up meanwhile.
        join(self.watch_fitness(), self.watch_space()).await;
    }

    async fn watch_fitness(&self) {
        let mut probe = None;
        let mut heir_rounds = 0;
        let mut stalls = Stalls::default();
        loop {
            let begun = Instant::now();
            let round = self.round();
            shared_ticks::sleep(round).await;
            let stalled = stalls.count(round, begun.elapsed());
            self.health.stalled.store(stalled, Ordering::Release);
            self.measure(&mut probe);
            heir_rounds = match self.reason_to_give_up() {
                Some(why) if heir_rounds == 0 => match self.give_up_leadership(&why).await {
                    true => HEIR_ROUNDS,
                    false => 0,
                },
                Some(_) | None => heir_rounds.saturating_sub(1),
            };
        }
    }

    /// The time until the next check. A node that does nothing can wait: its disk shows nothing, and it delays nobody.
    fn round(&self) -> Duration {
        let progress = self.health.wal.progress();
        let is_idle = progress.settled == progress.requested && self.raft().as_leader().is_err();
        match is_idle && !self.health.stalled.load(Ordering::Acquire) {
            true => CALM_ROUND,
            false => ROUND,
        }
    }

    async fn watch_space(&self) {
        for round in 1u32.. {
            self.look_at_space().await;
            self.keep_to_size().await;
            self.known.logs.note_followers(self.raft(), self.own);
            if round.is_multiple_of(SPACE_ROUNDS_OF_A_SAVE)
                && let Err(error) = self.known.save_logs().await
            {
                tracing::warn!(%error, "cannot save how far the logs of the other nodes reach");
            }
            shared_ticks::sleep(SPACE_ROUND).await;
        }
    }

    /// Checks whether the disk is slow. Counts rounds instead of time, because the disk is not slow if the process
    /// stood still.
    fn measure(&self, probe: &mut Option<Probe>) {
        let progress = self.health.wal.progress();
        if probe.as_ref().is_some_and(|probe| probe.request <= progress.settled) {
            *probe = None;
        }
        if let Some(probe) = probe {
            probe.rounds += 1;
        } else if progress.settled < progress.requested {
            *probe = Some(Probe { request: progress.requested, rounds: 0 });
        }
        let slow = probe.as_ref().is_some_and(|probe| ROUND * probe.rounds > self.patience);
        if self.health.slow.swap(slow, Ordering::AcqRel) != slow {
            // A node that cannot save its vote in time would only disturb the others by asking for theirs.
            self.raft().runtime_config().elect(!slow);
            match slow {
                true => tracing::warn!("the Raft log's disk is too slow: this node does not lead"),
                false => tracing::info!("the Raft log's disk is fast enough again"),
            }
        }
    }

    async fn look_at_space(&self) {
        if let Err(error) = self.health.wal.look_at_space().await {
            tracing::warn!(%error, "cannot read the free space of the Raft log's disk");
        }
    }

    /// Purges entries if the log exceeds its size. Has a snapshot made first if the saved one does not cover them.
    async fn keep_to_size(&self) {
        let Some(upto) = self.health.wal.purge_for_size(self.log_bytes) else { return };
        let saved = self.raft().metrics().borrow_watched().snapshot.map(|id| id.index());
        let trigger = self.raft().trigger();
        let told = async {
            if saved.is_none_or(|saved| saved < upto) {
                trigger.snapshot().await?;
            }
            trigger.purge_log(upto).await
        };
        if let Ok(Err(fatal)) = timeout(TELL_LIMIT, told).await {
            tracing::debug!(%fatal, "cannot purge the Raft log: Raft has stopped");
        }
    }

    fn reason_to_give_up(&self) -> Option<String> {
        let arbiter =
            || self.arbiter.then(|| "an arbiter leads only while no other node can".to_owned());
        let waits = self.waits_for_storage.load(Ordering::Acquire);
        let without_storage = || waits.then(|| "this node waits for its storage".to_owned());
        self.health.trouble().or_else(arbiter).or_else(without_storage)
    }

    /// Hands leadership over to a fit node. False if this node does not lead, or no other is known to be fit.
    async fn give_up_leadership(&self, why: &str) -> bool {
        if self.raft().as_leader().is_err() {
            return false;
        }
        let Some(heir) = self.heir() else { return false };
        sometimes!("unfit_leader_gives_up");
        tracing::warn!(%why, heir = heir.node.0, "handing leadership over to another node");
        let told = timeout(TELL_LIMIT, leadership_transfer::begin(self.raft(), heir.node.0)).await;
        !matches!(told, Ok(Err(_)))
    }

    /// The next leader: of the live voters with a fit log, the one that has most of this node's log.
    fn heir(&self) -> Option<NodeLife> {
        let state = self.submitter.replica.state();
        let metrics = self.raft().metrics().borrow_watched().clone();
        let matched = |life: &NodeLife| {
            metrics
                .replication
                .as_ref()
                .and_then(|all| *all.get(&life.node.0)?)
                .map(|id| id.index())
        };
        heirs(&self.roster.members(), &state, self.submitter.node)
            .into_iter()
            .filter(|life| self.grants.is_fit(*life))
            .max_by_key(matched)
    }

    fn raft(&self) -> &Raft {
        &self.submitter.raft
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{NodeId, SessionId};

    use super::*;
    use crate::command::{EndHow, FenceProof, NodeIdentity};
    use crate::disk::sim::{SimDisk, SimLatency};
    use crate::wal::{WalConfig, WalIdentity};

    const LOW: u64 = 64 << 10;

    /// Whether commands that begin, restore and end something may be proposed with `free` bytes left on the disk.
    async fn passes(free: u64) -> [bool; 3] {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let identity = WalIdentity { cluster: [1; 16], node: 7 };
        Wal::create(disk.boot(), identity).await.unwrap();
        let config = WalConfig { low_bytes: LOW, reserve_bytes: 0, ..WalConfig::default() };
        let wal = Wal::open(disk.boot(), identity, config).await.unwrap();
        wal.flush().await.unwrap();
        disk.set_capacity(disk.files().iter().map(|(_, length)| length).sum::<u64>() + free);
        wal.look_at_space().await.unwrap();
        let health = LogHealth::new(wal);
        let restores = health.lets_pass(&Command::Tick);
        let join = Command::JoinNode {
            node: NodeId(1),
            identity: NodeIdentity::default(),
            proof: FenceProof::Rejoined,
        };
        let end = Command::EndSession { session: SessionId(1), how: EndHow::LogOff };
        let ends = health.lets_pass(&end);
        assert_eq!(health.lets_pass(&join), ends, "a join ends the life before");
        [
            health.lets_pass(&Command::SetEncryption { required: true, accept_unencrypted: false }),
            restores,
            ends,
        ]
    }

    #[tokio::test]
    async fn low_disk_space_allows_fewer_kinds_of_commands() {
        assert_eq!(passes(LOW).await, [true, true, true]);
        assert_eq!(passes(LOW - 1).await, [false, true, true]);
        assert_eq!(passes(LOW / 4).await, [false, true, true]);
        assert_eq!(passes(LOW / 4 - 1).await, [false, false, true]);
    }
}
