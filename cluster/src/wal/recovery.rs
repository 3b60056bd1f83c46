//! Creates logs, and replays them.
//!
//! Recovery changes only two things: it cuts a torn tail of the last segment, and it removes a segment that was being
//! made. Both changes, and every segment, are synced before anything relies on what was found. After a process died
//! without a power cut, what is read may not be durable yet.
//!
//! - The last group is written once more before that sync. If its first sync failed, the kernel reported the error once
//!   and then treated the pages as clean. They can still be read from memory, but another sync alone would not write
//!   them, and the next power cut would destroy them.
//! - A torn tail is overwritten with zeros before it is cut. Its records carry the segment's salt and their own offset.
//!   If the file got these blocks back behind a later write, the records would be valid.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::index::{LogIndex, SegmentOffset};
use super::record::{DecodedRecord, WalRecord};
use super::segment::{self, SegmentEnd};
use super::writer::{LogMetadata, SegmentWriter, create_segment, sync_directory};
use super::{WalConfig, WalError, WalIdentity, reserve};
use crate::disk::{Disk, DiskFile};
use crate::sometimes;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Makes the first segment in an empty directory.
pub(super) async fn create(disk: &dyn Disk, identity: WalIdentity) -> Result<(), WalError> {
    let names = list(disk).await?;
    if let Some(file) = names.iter().find(|name| *name != segment::UNFINISHED_FILE) {
        return Err(WalError::NotEmpty { file: file.clone() });
    }
    remove_unfinished(disk, &names).await?;
    create_segment(disk, identity, 1, &LogMetadata::default()).await?;
    Ok(())
}

/// Replays a log. Returns its contents, and a writer that continues at its end.
pub(super) async fn open(
    disk: Arc<dyn Disk>,
    identity: WalIdentity,
    config: &WalConfig,
) -> Result<(LogIndex, SegmentWriter), WalError> {
    let names = list(disk.as_ref()).await?;
    let sequences = segments_of(&names)?;
    let Some(&last) = sequences.last() else { return Err(WalError::NotCreated) };
    let mut replay = LogReplay::new(LogIndex::new(config.cache_bytes), sequences[0]);
    let mut end = None;
    for &sequence in &sequences {
        let is_last = sequence == last;
        end = Some(replay.replay_segment(disk.as_ref(), identity, sequence, is_last).await?);
    }
    let Some((file, length)) = end else { return Err(WalError::NotCreated) };
    remove_unfinished(disk.as_ref(), &names).await?;
    sync_directory(disk.as_ref()).await?;
    let LogReplay { index, segments, metadata, .. } = replay.finish()?;
    let writer = SegmentWriter::new(disk, identity, *config, segments, file, length, metadata);
    Ok((index, writer))
}

async fn list(disk: &dyn Disk) -> Result<Vec<String>, WalError> {
    disk.list().await.map_err(WalError::io("listing the log's directory"))
}

async fn remove_unfinished(disk: &dyn Disk, names: &[String]) -> Result<(), WalError> {
    if names.iter().any(|name| name == segment::UNFINISHED_FILE) {
        let removing = WalError::io("removing an unfinished segment");
        disk.remove(segment::UNFINISHED_FILE).await.map_err(removing)?;
    }
    Ok(())
}

/// The segments' numbers, ascending, which must have no gap.
fn segments_of(names: &[String]) -> Result<Vec<u64>, WalError> {
    let mut sequences = Vec::new();
    let is_auxiliary_file =
        |name: &str| name == segment::UNFINISHED_FILE || reserve::is_reserve_file(name);
    for name in names.iter().filter(|name| !is_auxiliary_file(name)) {
        match segment::sequence(name) {
            Some(sequence) => sequences.push(sequence),
            None => return Err(WalError::UnknownFile { file: name.clone() }),
        }
    }
    sequences.sort_unstable();
    for pair in sequences.windows(2) {
        if pair[0] + 1 != pair[1] {
            let missing = segment::name(pair[0] + 1);
            return Err(WalError::corrupt(&missing, 0, "the segment is missing"));
        }
    }
    Ok(sequences)
}

/// Builds the state from the records, segment by segment.
struct LogReplay {
    index: LogIndex,
    segments: BTreeMap<u64, Option<u64>>,
    metadata: LogMetadata,
    first_segment: u64,
    /// The last entry in segments before the first one that exists, unless it was truncated since. All entries up to it
    /// must have been purged.
    last_in_removed_segments: Option<u64>,
    /// Where the group of the record that was read last begins, in its segment.
    last_group: usize,
}

impl LogReplay {
    fn new(index: LogIndex, first_segment: u64) -> Self {
        let segments = BTreeMap::new();
        let metadata = LogMetadata::default();
        Self {
            index,
            segments,
            metadata,
            first_segment,
            last_in_removed_segments: None,
            last_group: segment::HEADER_BYTES,
        }
    }

    /// Syncs and replays one segment. Returns its file and its length, after a torn tail was cut.
    async fn replay_segment(
        &mut self,
        disk: &dyn Disk,
        identity: WalIdentity,
        sequence: u64,
        last: bool,
    ) -> Result<(Arc<dyn DiskFile>, u64), WalError> {
        let name = segment::name(sequence);
        let file = disk.open(&name).await.map_err(WalError::io(format!("opening {name}")))?;
        let bytes = read_whole(file.as_ref(), &name).await?;
        self.segments.insert(sequence, None);
        self.last_group = segment::HEADER_BYTES;
        let end = segment::walk(&bytes, identity, sequence, last, |at, decoded| {
            self.replay_record(sequence, at, decoded)
        })?;
        let mut valid_length = bytes.len();
        if let SegmentEnd::Torn { at } = end {
            // A tail of zeros is no incomplete write: the writer puts zeros ahead of the log's end.
            if bytes[at..].iter().any(|&byte| byte != 0) {
                sometimes!("torn_tail_is_cut");
                tracing::warn!(
                    segment = %name, at, length = valid_length,
                    "removing an incomplete write from the end of the Raft log: it was never \
                     acknowledged"
                );
            }
            valid_length = at;
            truncate_torn_tail(file.as_ref(), &name, at, bytes.len()).await?;
        }
        if last {
            let last_group = &bytes[self.last_group.min(valid_length)..valid_length];
            file.write_at((valid_length - last_group.len()) as u64, last_group)
                .await
                .map_err(WalError::io(format!("writing the end of {name} once more")))?;
        }
        let length = valid_length as u64;
        file.sync_data().await.map_err(WalError::io(format!("syncing {name}")))?;
        let highest = self.segments.get(&sequence).copied().flatten();
        self.index.sizes.insert(sequence, (length, highest));
        self.index.files.insert(sequence, file.clone());
        Ok((file, length))
    }

    fn replay_record(
        &mut self,
        sequence: u64,
        at: usize,
        decoded: DecodedRecord,
    ) -> Result<(), WalError> {
        self.metadata.apply(&decoded.record);
        self.last_group = decoded.group_start;
        match decoded.record {
            WalRecord::Entry(entry) => {
                let highest = self.segments.entry(sequence).or_default();
                *highest = (*highest).max(Some(entry.position.index));
                let location = SegmentOffset { segment: sequence, offset: at as u64 };
                self.index.replay(entry, location).map_err(|hole| {
                    WalError::corrupt(&segment::name(sequence), at as u64, hole.to_string())
                })?;
            }
            WalRecord::Vote(vote) => self.index.vote = Some(vote),
            WalRecord::Truncate { first } => {
                self.index.truncate_from(first);
                self.last_in_removed_segments =
                    self.last_in_removed_segments.min(first.checked_sub(1));
            }
            WalRecord::Purge(upto) => self.index.purge(upto),
            WalRecord::Commit(upto) => self.index.committed = Some(upto),
            WalRecord::Tail { index } => {
                if sequence == self.first_segment {
                    self.last_in_removed_segments = Some(index);
                }
            }
        }
        Ok(())
    }

    /// Checks that nothing is missing before the first segment.
    fn finish(mut self) -> Result<Self, WalError> {
        let expected = self.index.first_after_purge();
        let first_needed = self.index.first_entry();
        let starts_too_late = first_needed.is_some_and(|first| first > expected);
        let hole = match self.index.purged {
            Some(_) => starts_too_late,
            // Without a purge, a log may begin with any index, but its first segment must exist.
            None => self.first_segment > 1,
        };
        if hole || self.last_in_removed_segments.is_some_and(|missing| missing >= expected) {
            let file = segment::name(self.first_segment.saturating_sub(1));
            let reason = format!("the segment is missing, and entry {expected} with it");
            return Err(WalError::corrupt(&file, 0, reason));
        }
        self.drop_dangling_commit();
        self.metadata.committed = self.index.committed;
        Ok(self)
    }

    /// Drops a commit mark that does not name an entry of this log. A commit mark is only a hint.
    fn drop_dangling_commit(&mut self) {
        let Some(committed) = self.index.committed else { return };
        let purged = self.index.purged.is_some_and(|purged| committed.index <= purged.index);
        if !purged && self.index.position_at(committed.index) != Some(committed) {
            self.index.committed = None;
        }
    }
}

/// Cuts a torn tail, from `at` to `end`, so that nothing of it can come back.
async fn truncate_torn_tail(
    file: &dyn DiskFile,
    name: &str,
    at: usize,
    end: usize,
) -> Result<(), WalError> {
    let cutting = || format!("cutting {name}");
    for from in (at..end).step_by(ZEROS.len()) {
        let zeros = &ZEROS[..ZEROS.len().min(end - from)];
        file.write_at(from as u64, zeros).await.map_err(WalError::io(cutting()))?;
    }
    file.sync_data().await.map_err(WalError::io(cutting()))?;
    file.set_len(at as u64).await.map_err(WalError::io(cutting()))
}

async fn read_whole(file: &dyn DiskFile, name: &str) -> Result<Vec<u8>, WalError> {
    let reading = || format!("reading {name}");
    let length = file.length().await.map_err(WalError::io(reading()))?;
    let length = usize::try_from(length)
        .map_err(|_| WalError::corrupt(name, length, "the segment is impossibly large"))?;
    file.read_at(0, length).await.map_err(WalError::io(reading()))
}
