//! Whether this node and its log are fit to lead, and which commands the free disk space allows.
//!
//! A log that has not failed can still be in trouble:
//! - *Slow*: what was handed to it is not durable for longer than an election takes.
//! - *Low on space*: indispensable writes succeed, but nothing new should be started.
//! - *Full*: a write waits for space.
//!
//! The process itself can *stall*, too (`stalls`). A leader in trouble hands leadership over if another node is known
//! to be fit. A leader without space proposes only commands that end something, or that restore what was promised
//! before. A full node accepts no entries, so that the others go on without it. None of this is stored: it ends with
//! its cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::command::Command;
use crate::durations::DurationHistogram;
use crate::wal::{SpaceStatus, Wal, WalError};

/// The condition of this node's log.
pub struct LogHealth {
    pub(super) wal: Wal,
    /// Set by the log monitor while a write takes longer than an election.
    pub(super) slow: AtomicBool,
    /// Set by the log monitor while the process is stalled for more than half of the time.
    pub(super) stalled: AtomicBool,
}

impl LogHealth {
    /// The condition of an open log.
    pub fn new(wal: Wal) -> Arc<LogHealth> {
        Arc::new(LogHealth { wal, slow: AtomicBool::new(false), stalled: AtomicBool::new(false) })
    }

    /// Why this node should not lead, for administrators.
    pub fn unfit_reason(&self) -> Option<String> {
        match self.wal.space().trouble() {
            Some(reason) => Some(format!(
                "{reason}; new opens, locks and settings are refused until there is free space"
            )),
            None if self.slow.load(Ordering::Acquire) => Some(
                "a write to the Raft log takes longer than an election, because its disk is slow: this \
                 node leads only if no other can"
                    .to_owned(),
            ),
            None if self.stalled.load(Ordering::Acquire) => Some(
                "this process is stalled more than half of the time: this node leads only if no \
                 other can"
                    .to_owned(),
            ),
            None => None,
        }
    }

    /// Whether `command` may be proposed. With enough space, every command may. With little space, only one that ends
    /// something or restores what was promised before. With almost none, only one that ends something.
    pub fn has_space_for_command(&self, command: &Command) -> bool {
        self.has_ample_space()
            || command.only_winds_down()
            || command.restores_state() && self.wal.has_space_above_critical()
    }

    /// Whether there is space for more than indispensable writes.
    pub fn has_ample_space(&self) -> bool {
        self.wal.space() == SpaceStatus::Ample
    }

    /// Whether there is space for a snapshot of that many bytes. The store may keep it more than once while saving it,
    /// and fails for good if it finds no space.
    pub fn has_space_for_snapshot(&self, bytes: u64) -> bool {
        self.wal.has_space_for(bytes.saturating_mul(4))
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
    pub fn sync_latencies(&self) -> Arc<DurationHistogram> {
        self.wal.sync_latencies()
    }

    /// Why this node accepts no entries from the leader; none if it does.
    pub fn append_refusal(&self) -> Option<String> {
        match self.wal.space() {
            SpaceStatus::Full(reason) => Some(reason),
            SpaceStatus::Ample | SpaceStatus::Low(_) => None,
        }
    }

    /// Resolves when the log has failed for good: the process must end.
    pub async fn failed(&self) -> WalError {
        self.wal.failed().await
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{NodeId, SessionId};

    use super::*;
    use crate::command::{ClusterCommand, FenceProof, NodeIdentity, SessionEndReason};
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
        wal.refresh_free_space().await.unwrap();
        let health = LogHealth::new(wal);
        let restores = health.has_space_for_command(&Command::Tick);
        let join = Command::Cluster(ClusterCommand::JoinNode {
            node: NodeId(1),
            identity: NodeIdentity::default(),
            proof: FenceProof::Rejoined,
        });
        let end = Command::EndSession { session: SessionId(1), reason: SessionEndReason::LogOff };
        let ends = health.has_space_for_command(&end);
        assert_eq!(
            health.has_space_for_command(&join),
            ends,
            "a join ends the previous incarnation"
        );
        [
            health.has_space_for_command(&Command::Cluster(ClusterCommand::SetEncryption {
                required: true,
                accept_unencrypted: false,
                marked_shares_only: false,
            })),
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
