//! The segmented write-ahead log that holds Raft's entries, votes and marks.
//!
//! A log is a directory of segments, and only the last one is appended to. Entries, votes, truncations, purges and
//! commit marks are all records. Replaying the segments in their order therefore gives the state. A single flusher
//! writes the records in groups, each with one write and one sync. Over a real disk it is a thread of its own, in the
//! simulator a task.
//!
//! Invariants:
//! - What was reported as durable is in the log after any power cut. Otherwise opening fails with `Corrupt`.
//! - At most one group is not synced at any time, and each record says where its group begins. This distinguishes two
//!   kinds of bad records at recovery. If only records of its own group follow, it is the torn tail of a write that was
//!   never reported, and is cut. If a record of a later group follows, durable data is damaged, which is never cut.
//! - Records are only appended, except for that cut. In the last segment, zeros may follow them: later records replace
//!   these, and recovery cuts them.
//! - Only the last segment may have a bad record. A segment gets a successor only once it is synced.
//! - A new segment begins with vote, purge mark and commit mark. Older segments are therefore needed only for their
//!   entries, and may be removed once these are purged.
//! - A write or sync that failed is final: the log refuses everything from then on. The process must end, because the
//!   contents of the disk are unknown (see [`Wal::failed`]). The one exception is a write that found no space: it was
//!   never synced and is repeated (see [`Wal::space`]).
//! - A directory is bound to one node of one cluster. Every segment names both, `create` is explicit, and a foreign or
//!   empty directory is refused.
//!
//! Assumed of the disk: writing a part of a sector does not damage the rest of it. A group usually begins within the
//! sector where the last one ended. One kind of damage cannot be distinguished from a torn tail: decay within the very
//! last group, before anything was written behind it.
//!
//! Sizes are in bytes. The log is bounded by purging: segments whose entries are all purged go.

mod error;
mod flusher;
mod index;
mod operation;
mod record;
mod recovery;
mod reserve;
mod segment;
mod shared;
mod space;
mod writer;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

pub use error::WalError;
pub use operation::WalCompletion;
pub use record::MAX_BODY;
pub use space::SpaceStatus;

use crate::disk::Disk;
use crate::durations::DurationHistogram;
use index::{LogIndex, SlotBody};
use operation::{WalOperation, WalRequest};
use shared::WalShared;

/// Which node of which cluster a log belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalIdentity {
    /// The cluster's id, drawn once when the cluster is bootstrapped.
    pub cluster: [u8; 16],
    /// The node's number in the cluster.
    pub node: u64,
}

impl fmt::Display for WalIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {:032x}", self.node, u128::from_be_bytes(self.cluster))
    }
}

/// Sizes of a log. They may change from one open to the next.
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// Size at which a segment is full and the next is started. A segment may exceed it by one group.
    pub segment_bytes: u64,
    /// How many bytes of entry bodies are kept in memory; older ones are read back from the disk.
    pub cache_bytes: usize,
    /// Size at which a group takes no further requests. A group may exceed it by one request.
    pub group_bytes: usize,
    /// How many requests may wait for the flusher before callers wait.
    pub queue: usize,
    /// Space that is set aside for when the disk is full; 0 for none. Should hold a group at least.
    pub reserve_bytes: u64,
    /// The log counts as low on space while its disk has less left than this.
    pub low_bytes: u64,
    /// How many zeros are written ahead of the log's end; 0 for none. A sync of a write that replaces them has neither
    /// a new length nor new blocks to record, which saves a commit of the file system's journal.
    pub zeros_ahead: usize,
}

impl Default for WalConfig {
    fn default() -> Self {
        // The simulator keeps many disks in memory. Even short runs should end segments and read entries back.
        let (segment_bytes, cache_bytes, reserve_bytes, low_bytes) = if cfg!(madsim) {
            (96 << 10, 32 << 10, 16 << 10, 128 << 10)
        } else {
            (64 << 20, 16 << 20, 8 << 20, 64 << 20)
        };
        Self {
            segment_bytes,
            cache_bytes,
            group_bytes: 4 << 20,
            queue: 1024,
            reserve_bytes,
            low_bytes,
            zeros_ahead: if cfg!(madsim) { 1 << 10 } else { 256 << 10 },
        }
    }
}

/// The position of an entry in the log. Two entries with equal positions are the same entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term of the leader that proposed it.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
}

/// One entry. The log does not look into the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Term and index of the entry.
    pub position: LogPosition,
    /// At most [`MAX_BODY`] bytes.
    pub body: Bytes,
}

/// A vote that this node gave, or the leadership that a quorum confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredVote {
    /// The term voted in.
    pub term: u64,
    /// The node voted for.
    pub node: u64,
    /// Whether a quorum gave the same vote.
    pub committed: bool,
}

/// What a log holds, without the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalState {
    /// The last vote.
    pub vote: Option<StoredVote>,
    /// The last commit mark: some entry known to be committed, not necessarily the newest such.
    pub committed: Option<LogPosition>,
    /// The last entry that was purged.
    pub purged: Option<LogPosition>,
    /// The last entry, or the purge mark if there is none.
    pub last: Option<LogPosition>,
}

/// An open log. Clones are the same log.
#[derive(Clone)]
pub struct Wal {
    shared: Arc<WalShared>,
    requests: mpsc::Sender<WalRequest>,
    low_bytes: u64,
}

/// How far writing has come, in requests since the log was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteProgress {
    /// Requests that were made.
    pub requested: u64,
    /// Requests that are durable or have failed, counted from the first without a gap.
    pub completed: u64,
}

impl Wal {
    /// Makes an empty log in an empty directory. It is durable on return; [`open`](Self::open) it.
    ///
    /// # Errors
    /// `NotEmpty` if anything is there, `Io` for errors of the operating system.
    pub async fn create(disk: Arc<dyn Disk>, identity: WalIdentity) -> Result<(), WalError> {
        shared::run_on_disk(
            disk.clone(),
            async move { recovery::create(disk.as_ref(), identity).await },
        )
        .await?
    }

    /// Opens a log: replays it, cuts a torn tail, syncs everything once more, and starts the flusher.
    ///
    /// # Errors
    /// `NotCreated`, `Foreign` and `UnknownFile` for a directory that is not this node's log,
    /// `Corrupt` for one that lost something durable, `Io` for errors of the operating system. Nothing but a torn
    /// tail is changed when this fails.
    pub async fn open(
        disk: Arc<dyn Disk>,
        identity: WalIdentity,
        config: WalConfig,
    ) -> Result<Wal, WalError> {
        let (requests, received) = mpsc::channel(config.queue.max(1));
        let (opened_tx, opened_rx) = oneshot::channel();
        flusher::start(disk, identity, config, received, opened_tx)?;
        let shared = opened_rx.await.map_err(|_| WalError::Closed)??;
        Ok(Wal { shared, requests, low_bytes: config.low_bytes })
    }

    /// What the log holds now, durable or not.
    pub fn state(&self) -> WalState {
        self.shared.index.lock().state()
    }

    /// How far writing has come.
    pub fn progress(&self) -> WriteProgress {
        let completed = self.shared.completed_requests();
        WriteProgress { requested: self.shared.index.lock().requests(), completed }
    }

    /// How long the disk takes to write and sync a group, averaged over the last dozen.
    pub fn sync_time(&self) -> Duration {
        self.shared.sync_time()
    }

    /// How long writing and syncing each group took since the log was opened.
    pub fn sync_latencies(&self) -> Arc<DurationHistogram> {
        self.shared.sync_latencies.clone()
    }

    /// Whether the disk has space, as far as writes and [`Self::refresh_free_space`] know.
    pub fn space(&self) -> SpaceStatus {
        self.shared.space.get()
    }

    /// Whether the disk has space for that many bytes of other data.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.shared.space.is_ample_for(bytes)
    }

    /// Whether the disk has space beyond what is kept for indispensable writes. False while a write waits for space,
    /// while the reserve is in use, or with less than a quarter of [`WalConfig::low_bytes`] free.
    pub fn has_space_above_critical(&self) -> bool {
        self.shared.space.is_above_critical()
    }

    /// Reads how much space the disk has, for [`space`](Self::space).
    ///
    /// # Errors `Io` if the disk does not report it.
    pub async fn refresh_free_space(&self) -> Result<(), WalError> {
        self.shared.space.record_free_bytes(self.shared.free_bytes().await?, self.low_bytes);
        Ok(())
    }

    /// How many bytes the segments take.
    pub fn bytes(&self) -> u64 {
        self.shared.index.lock().sizes.values().map(|(bytes, _)| bytes).sum()
    }

    /// The entry up to which the log must be purged to take at most `limit` bytes, if it takes more.
    /// The last segment stays in any case.
    pub fn purge_index_for_size(&self, limit: u64) -> Option<u64> {
        self.shared.index.lock().purge_index_for_size(limit)
    }

    /// Appends entries. They can be read when this returns; `done` is called once they are durable,
    /// or with the reason for which they never will be. An empty append is durable once everything
    /// before it is.
    ///
    /// # Errors
    /// `NonContiguous` if the first does not follow the last entry, `TooLarge`, or the log's final failure.
    /// `done` is dropped uncalled then.
    pub async fn append(
        &self,
        entries: Vec<LogEntry>,
        done: WalCompletion,
    ) -> Result<(), WalError> {
        if let Some(entry) = entries.iter().find(|e| e.body.len() > MAX_BODY) {
            return Err(WalError::TooLarge { bytes: entry.body.len() });
        }
        let queued = entries.clone();
        self.submit(WalOperation::Entries(queued), done, move |index| index.append(entries)).await
    }

    /// Saves a vote; it is durable on return.
    ///
    /// # Errors
    /// The log's final failure.
    pub async fn save_vote(&self, vote: StoredVote) -> Result<(), WalError> {
        self.submit_and_wait(WalOperation::Vote(vote), move |index| {
            index.vote = Some(vote);
            Ok(())
        })
        .await
    }

    /// Notes that everything up to `position` is committed. Costs no sync: the mark goes out with
    /// the next group, behind its entries, and is lost if none follows before a crash.
    pub fn set_committed(&self, position: LogPosition) {
        self.shared.index.lock().set_committed(position);
    }

    /// Removes the entries from `first` on. Visible at once; durable with the next group.
    ///
    /// # Errors
    /// The log's final failure.
    pub async fn truncate_from(&self, first: u64) -> Result<(), WalError> {
        self.submit(WalOperation::Truncate { first }, operation::no_op_completion(), move |index| {
            index.truncate_from(first);
            Ok(())
        })
        .await
    }

    /// Removes the entries up to and including `upto`, which may lie beyond the last. Visible at
    /// once; segments are removed once the purge mark is durable.
    ///
    /// # Errors
    /// The log's final failure.
    pub async fn purge(&self, upto: LogPosition) -> Result<(), WalError> {
        self.submit(WalOperation::Purge(upto), operation::no_op_completion(), move |index| {
            index.purge(upto);
            Ok(())
        })
        .await
    }

    /// Waits until everything submitted so far is durable.
    ///
    /// # Errors
    /// The log's final failure.
    pub async fn flush(&self) -> Result<(), WalError> {
        self.submit_and_wait(WalOperation::Entries(Vec::new()), |_| Ok(())).await
    }

    /// The entries from `from` to `to`, `to` excluded, that the log holds. Bodies that are no longer
    /// in memory are read from the disk. At least one entry is returned if there is any; beyond
    /// that, reading stops before the bodies exceed `limit` bytes.
    ///
    /// # Errors
    /// `Corrupt` if the disk gives something else than what was written, `Io`.
    pub async fn read(&self, from: u64, to: u64, limit: usize) -> Result<Vec<LogEntry>, WalError> {
        let found = self.shared.index.lock().collect(from, to, limit);
        let mut entries = Vec::with_capacity(found.len());
        for (position, body) in found {
            let body = match body {
                SlotBody::Cached(body) => body,
                SlotBody::OnDisk { location: offset, file } => {
                    self.shared.read_back(position, offset, file).await?
                }
            };
            entries.push(LogEntry { position, body });
        }
        Ok(entries)
    }

    /// The position of the entry at `index`, if the log holds it.
    pub fn position_at(&self, index: u64) -> Option<LogPosition> {
        self.shared.index.lock().position_at(index)
    }

    /// Makes everything durable, commit mark included, and ends the flusher. The log refuses
    /// everything afterwards, through all clones.
    ///
    /// # Errors
    /// The log's final failure.
    pub async fn close(&self) -> Result<(), WalError> {
        self.submit_and_wait(WalOperation::Close, |_| Ok(())).await
    }

    /// Resolves with the reason when the log has failed for good; otherwise never. The process must then end.
    pub async fn failed(&self) -> WalError {
        self.shared.failed().await
    }

    /// Changes the state in memory and queues the operation, both under one lock, so that the disk
    /// sees what readers see in the same order.
    async fn submit(
        &self,
        operation: WalOperation,
        done: WalCompletion,
        change: impl FnOnce(&mut LogIndex) -> Result<(), WalError>,
    ) -> Result<(), WalError> {
        let Ok(permit) = self.requests.reserve().await else {
            return Err(self.shared.failure().unwrap_or(WalError::Closed));
        };
        let mut index = self.shared.index.lock();
        if let Some(failure) = self.shared.failure() {
            return Err(failure);
        }
        change(&mut index)?;
        let number = index.next_request();
        permit.send(WalRequest { operation, number, done });
        Ok(())
    }

    async fn submit_and_wait(
        &self,
        operation: WalOperation,
        change: impl FnOnce(&mut LogIndex) -> Result<(), WalError>,
    ) -> Result<(), WalError> {
        let (tx, rx) = oneshot::channel();
        let done: WalCompletion = Box::new(move |outcome| {
            // The caller may have been dropped. The operation is carried out all the same.
            let _ = tx.send(outcome);
        });
        self.submit(operation, done, change).await?;
        match rx.await {
            Ok(outcome) => outcome,
            Err(_) => Err(self.shared.failure().unwrap_or(WalError::Closed)),
        }
    }
}

/// The index, which the handles and the flusher share.
type SharedIndex = Mutex<LogIndex>;

#[cfg(all(test, madsim))]
mod simulated_tests;
#[cfg(all(test, not(madsim)))]
mod tests;
