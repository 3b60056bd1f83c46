//! Writing: groups to the last segment, new segments, and the removal of old ones.
//!
//! Used only by the flusher. After any error but `Full`, the writer must not be used again, because the contents of the
//! disk are unknown. A write that found no space was never synced. The same bytes may therefore be written to the same
//! place again. A sync is never repeated, whatever its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::index::SegmentOffset;
use super::record::{self, WalRecord};
use super::shared::WalShared;
use super::{LogPosition, StoredVote, WalConfig, WalError, WalIdentity, segment};
use crate::blocking::drop_in_background;
use crate::disk::{Disk, DiskFile};
use crate::sometimes;

/// What the disk holds besides entries: what a new segment begins with.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogMetadata {
    pub(super) vote: Option<StoredVote>,
    pub(super) purged: Option<LogPosition>,
    pub(super) committed: Option<LogPosition>,
    /// Index of the last entry.
    pub(super) tail: Option<u64>,
}

impl LogMetadata {
    /// Updates the marks with one more record.
    pub(super) fn apply(&mut self, record: &WalRecord) {
        match record {
            WalRecord::Entry(entry) => self.tail = Some(entry.position.index),
            WalRecord::Vote(vote) => self.vote = Some(*vote),
            WalRecord::Truncate { first } => {
                self.tail = self.tail.min(first.checked_sub(1));
            }
            WalRecord::Purge(upto) => {
                self.purged = Some(*upto);
                self.tail = self.tail.filter(|&tail| tail > upto.index);
            }
            WalRecord::Commit(upto) => self.committed = Some(*upto),
            WalRecord::Tail { .. } => {}
        }
    }
}

/// Records on their way to the disk: one write, one sync.
pub(super) struct WriteGroup {
    bytes: Vec<u8>,
    base: u64,
    salt: u32,
    metadata: LogMetadata,
    highest: Option<u64>,
    locations: Vec<(LogPosition, SegmentOffset)>,
    segment: u64,
}

impl WriteGroup {
    pub(super) fn push(&mut self, record: &WalRecord) {
        let offset = record::encode(&mut self.bytes, self.base, self.base, self.salt, record);
        self.metadata.apply(record);
        if let WalRecord::Entry(entry) = record {
            self.highest = self.highest.max(Some(entry.position.index));
            self.locations.push((entry.position, SegmentOffset { segment: self.segment, offset }));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn metadata(&self) -> &LogMetadata {
        &self.metadata
    }
}

pub(super) struct SegmentWriter {
    disk: Arc<dyn Disk>,
    identity: WalIdentity,
    config: WalConfig,
    /// All segments, with the highest index of an entry in each.
    segments: BTreeMap<u64, Option<u64>>,
    active: u64,
    file: Arc<dyn DiskFile>,
    length: u64,
    /// Where the zeros end that were written ahead in the active segment.
    zeros_end: u64,
    metadata: LogMetadata,
}

impl SegmentWriter {
    /// Continues a log that was recovered: `segments` is not empty, and its last one, `file`, ends at `length`.
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        identity: WalIdentity,
        config: WalConfig,
        segments: BTreeMap<u64, Option<u64>>,
        file: Arc<dyn DiskFile>,
        length: u64,
        metadata: LogMetadata,
    ) -> Self {
        let active = segments.last_key_value().map_or(1, |(&last, _)| last);
        Self { disk, identity, config, segments, active, file, length, zeros_end: 0, metadata }
    }

    /// Begins a group, in a new segment if the last one is full.
    pub(super) async fn start_group(&mut self, shared: &WalShared) -> Result<WriteGroup, WalError> {
        if self.length >= self.config.segment_bytes {
            self.rotate_segment(shared).await?;
        }
        Ok(WriteGroup {
            bytes: Vec::new(),
            base: self.length,
            salt: segment::salt(self.identity, self.active),
            metadata: self.metadata,
            highest: None,
            locations: Vec::new(),
            segment: self.active,
        })
    }

    /// Writes a group behind the last one. It is not durable yet.
    pub(super) async fn write(&mut self, group: &WriteGroup) -> Result<(), WalError> {
        debug_assert_eq!(group.base, self.length);
        if let Some(padded) = self.with_zeros_ahead(&group.bytes) {
            self.zeros_end = self.length + padded.len() as u64;
            match self.write_at_end(&padded).await {
                // The group alone may still fit.
                Err(WalError::Full { .. }) => {}
                written => return written,
            }
        }
        self.write_at_end(&group.bytes).await
    }

    /// A group followed by new zeros, if it uses up the old ones. A large group gains nothing from them.
    ///
    /// The zeros never reach beyond the size at which a segment is full. So a segment that has a successor ends with
    /// its last record.
    fn with_zeros_ahead(&self, group: &[u8]) -> Option<Vec<u8>> {
        let end = self.length + group.len() as u64;
        let zeros_end = self.config.segment_bytes.min(end + self.config.zeros_ahead as u64);
        let is_large = group.len() > self.config.zeros_ahead / 2;
        if end <= self.zeros_end || zeros_end <= end || is_large {
            return None;
        }
        let mut padded = group.to_vec();
        padded.resize((zeros_end - self.length) as usize, 0);
        Some(padded)
    }

    async fn write_at_end(&self, bytes: &[u8]) -> Result<(), WalError> {
        let operation = || format!("writing {}", segment::name(self.active));
        let written = self.file.write_at(self.length, bytes).await;
        written.map_err(|error| WalError::io_or_full(operation())(error))
    }

    /// Makes the group that was written durable, and returns where its entries stand.
    pub(super) async fn sync(
        &mut self,
        shared: &WalShared,
        group: WriteGroup,
    ) -> Result<Vec<(LogPosition, SegmentOffset)>, WalError> {
        let operation = || format!("syncing {}", segment::name(self.active));
        self.file.sync_data().await.map_err(|error| WalError::io(operation())(error))?;
        self.length += group.bytes.len() as u64;
        self.metadata = group.metadata;
        let highest = self.segments.entry(self.active).or_default();
        *highest = (*highest).max(group.highest);
        shared.index.lock().sizes.insert(self.active, (self.length, *highest));
        Ok(group.locations)
    }

    /// The directory that is written to.
    pub(super) fn disk(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    async fn rotate_segment(&mut self, shared: &WalShared) -> Result<(), WalError> {
        let next = self.active + 1;
        let (file, length) =
            create_segment(self.disk.as_ref(), self.identity, next, &self.metadata).await?;
        {
            let mut index = shared.index.lock();
            index.files.insert(next, file.clone());
            index.sizes.insert(next, (length, None));
        }
        self.segments.insert(next, None);
        self.active = next;
        self.file = file;
        self.length = length;
        self.zeros_end = 0;
        Ok(())
    }

    /// Removes the segments, oldest first, whose entries are all purged. Each removal is durable
    /// before the next begins: whatever a power cut leaves has no gap.
    pub(super) async fn remove_purged(&mut self, shared: &WalShared) -> Result<(), WalError> {
        while let Some((&oldest, &highest)) = self.segments.first_key_value() {
            let purged = self.metadata.purged.map(|purged| purged.index);
            if oldest == self.active || highest > purged {
                return Ok(());
            }
            sometimes!("part_of_the_log_is_removed");
            let name = segment::name(oldest);
            self.disk.remove(&name).await.map_err(WalError::io(format!("removing {name}")))?;
            sync_directory(self.disk.as_ref()).await?;
            self.segments.remove(&oldest);
            let mut index = shared.index.lock();
            let file = index.files.remove(&oldest);
            index.sizes.remove(&oldest);
            if self.disk.is_blocking() {
                // The last close frees the blocks and cached pages of the segment, and commits must not wait for that.
                drop_in_background(file);
            }
        }
        Ok(())
    }
}

/// Makes the segment `sequence`, which begins with `metadata`; it is durable on return, and never seen
/// half made. Returns its file and length.
pub(super) async fn create_segment(
    disk: &dyn Disk,
    identity: WalIdentity,
    sequence: u64,
    metadata: &LogMetadata,
) -> Result<(Arc<dyn DiskFile>, u64), WalError> {
    let mut bytes = vec![0; segment::HEADER_BYTES];
    let salt = segment::salt(identity, sequence);
    let first = [
        metadata.vote.map(WalRecord::Vote),
        metadata.purged.map(WalRecord::Purge),
        metadata.tail.map(|index| WalRecord::Tail { index }),
        metadata.committed.map(WalRecord::Commit),
    ];
    for record in first.iter().flatten() {
        record::encode(&mut bytes, 0, segment::HEADER_BYTES as u64, salt, record);
    }
    let opening = (bytes.len() - segment::HEADER_BYTES) as u32;
    bytes[..segment::HEADER_BYTES].copy_from_slice(&segment::header(identity, sequence, opening));
    let name = segment::name(sequence);
    match write_segment(disk, &name, &bytes).await {
        Ok(file) => Ok((file, bytes.len() as u64)),
        Err(error) => {
            if matches!(error, WalError::Full { .. })
                && let Err(remove_error) = disk.remove(segment::UNFINISHED_FILE).await
                && remove_error.kind() != std::io::ErrorKind::NotFound
            {
                return Err(WalError::io("removing an unfinished segment")(remove_error));
            }
            Err(error)
        }
    }
}

async fn write_segment(
    disk: &dyn Disk,
    name: &str,
    bytes: &[u8],
) -> Result<Arc<dyn DiskFile>, WalError> {
    let making = || format!("making {name}");
    let full = || WalError::io_or_full(making());
    let file = disk.create(segment::UNFINISHED_FILE).await.map_err(full())?;
    file.write_at(0, bytes).await.map_err(full())?;
    file.sync_data().await.map_err(WalError::io(making()))?;
    disk.rename(segment::UNFINISHED_FILE, name).await.map_err(full())?;
    sync_directory(disk).await?;
    Ok(file)
}

pub(super) async fn sync_directory(disk: &dyn Disk) -> Result<(), WalError> {
    disk.sync_dir().await.map_err(WalError::io("syncing the log's directory"))
}
