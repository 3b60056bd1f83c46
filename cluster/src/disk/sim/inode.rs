//! One file's bytes: the page cache that reads see, and the durable image that a power cut leaves.

use std::collections::BTreeMap;

use super::random::SimRandom;
use super::{SECTOR, SimLosses};

/// How a power cut treats what was not synced. Drawn per cut, so that cuts which keep everything or
/// nothing are as common as mixed ones.
#[derive(Clone, Copy, Debug)]
pub(super) enum CrashMode {
    KeepsAll,
    LosesAll,
    Mixed,
}

impl CrashMode {
    pub(super) fn draw(random: &mut SimRandom) -> CrashMode {
        match random.below(100) {
            0..15 => CrashMode::KeepsAll,
            15..40 => CrashMode::LosesAll,
            _ => CrashMode::Mixed,
        }
    }

    /// Whether one change that was not synced is kept as a whole.
    pub(super) fn keeps(self, random: &mut SimRandom) -> bool {
        match self {
            CrashMode::KeepsAll => true,
            CrashMode::LosesAll => false,
            CrashMode::Mixed => random.percent(50),
        }
    }
}

/// What is being made durable: the bytes as they stood when the sync began.
pub(super) struct SyncSnapshot {
    sectors: Vec<(u64, u64, Vec<u8>)>,
    length: usize,
}

#[derive(Clone, Default)]
pub(super) struct SimInode {
    cache: Vec<u8>,
    durable: Vec<u8>,
    /// Sectors written since the last sync that covered them, with the number of their last write.
    dirty: BTreeMap<u64, u64>,
    /// Contents of the medium before the file was shortened. If the file grows again, it probably gets these blocks
    /// back.
    truncated_contents: Vec<u8>,
}

impl SimInode {
    pub(super) fn cache(&self) -> &[u8] {
        &self.cache
    }

    pub(super) fn truncated_contents(&self) -> &[u8] {
        &self.truncated_contents
    }

    pub(super) fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let from = clamp(offset, self.cache.len());
        let to = from.saturating_add(length).min(self.cache.len());
        self.cache[from..to].to_vec()
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8], write_number: u64) {
        let end = offset + bytes.len();
        if self.cache.len() < end {
            self.set_len(end, write_number);
        }
        self.cache[offset..end].copy_from_slice(bytes);
        self.mark_dirty(offset, end, write_number);
    }

    pub(super) fn set_len(&mut self, length: usize, write_number: u64) {
        let old = self.cache.len();
        self.cache.resize(length, 0);
        if length > old {
            self.mark_dirty(old, length, write_number);
        } else {
            self.dirty.split_off(&(length.div_ceil(SECTOR) as u64));
        }
    }

    fn mark_dirty(&mut self, from: usize, to: usize, write_number: u64) {
        for sector in from / SECTOR..to.div_ceil(SECTOR) {
            self.dirty.insert(sector as u64, write_number);
        }
    }

    /// True if nothing of the file is durable yet.
    pub(super) fn is_new(&self) -> bool {
        self.durable.is_empty()
    }

    pub(super) fn begin_sync(&self) -> SyncSnapshot {
        let sectors = self
            .dirty
            .iter()
            .map(|(&sector, &write_number)| {
                (sector, write_number, self.read(sector * SECTOR as u64, SECTOR))
            })
            .collect();
        SyncSnapshot { sectors, length: self.cache.len() }
    }

    pub(super) fn end_sync(&mut self, snapshot: SyncSnapshot) {
        if snapshot.length < self.durable.len() {
            self.truncated_contents.clone_from(&self.durable);
        }
        self.durable.resize(snapshot.length, 0);
        for (sector, write_number, bytes) in snapshot.sectors {
            let from = sector as usize * SECTOR;
            let to = (from + bytes.len()).min(self.durable.len());
            if from < to {
                self.durable[from..to].copy_from_slice(&bytes[..to - from]);
            }
            self.mark_clean(sector, write_number);
        }
    }

    /// The kernel reports the error once and then treats the pages as clean, so that they are never written.
    pub(super) fn fail_sync(&mut self, snapshot: SyncSnapshot) {
        for (sector, write_number, _) in snapshot.sectors {
            self.mark_clean(sector, write_number);
        }
    }

    fn mark_clean(&mut self, sector: u64, write_number: u64) {
        if self.dirty.get(&sector) == Some(&write_number) {
            self.dirty.remove(&sector);
        }
    }

    pub(super) fn flip(&mut self, offset: u64, mask: u8) -> bool {
        let Some(byte) = self.cache.get_mut(clamp(offset, usize::MAX)) else { return false };
        *byte ^= mask;
        if let Some(byte) = self.durable.get_mut(offset as usize) {
            *byte ^= mask;
        }
        true
    }

    /// Applies a power cut. `stale`: bytes that an unwritten sector may have.
    pub(super) fn crash(
        &mut self,
        mode: CrashMode,
        stale: &[u8],
        random: &mut SimRandom,
        losses: &mut SimLosses,
    ) {
        let length = self.draw_length(mode, random);
        if length != self.cache.len() {
            losses.lengths_lost += 1;
        }
        let mut image = self.durable.clone();
        image.truncate(length);
        let stale = if self.truncated_contents.len() > image.len() {
            &self.truncated_contents
        } else {
            stale
        };
        extend_with_leftovers(&mut image, length, stale, random);
        for &sector in self.dirty.keys() {
            let from = sector as usize * SECTOR;
            let to = (from + SECTOR).min(length).min(self.cache.len());
            if from >= to {
                losses.sectors_lost += 1;
                continue;
            }
            let old = &mut image[from..to];
            let new = &self.cache[from..to];
            crash_sector(old, new, mode, random, losses);
        }
        self.cache.clone_from(&image);
        self.durable = image;
        self.dirty.clear();
    }

    fn draw_length(&self, mode: CrashMode, random: &mut SimRandom) -> usize {
        let old = self.durable.len();
        let new = self.cache.len();
        if old == new || mode.keeps(random) {
            new
        } else if random.percent(50) {
            old
        } else {
            old.min(new) + random.below(old.abs_diff(new) as u64 + 1) as usize
        }
    }
}

/// Applies a power cut to one sector that was not synced.
fn crash_sector(
    old: &mut [u8],
    new: &[u8],
    mode: CrashMode,
    random: &mut SimRandom,
    losses: &mut SimLosses,
) {
    if matches!(mode, CrashMode::Mixed) && random.percent(20) {
        let cut = random.below(new.len() as u64 + 1) as usize;
        if random.percent(50) {
            old[..cut].copy_from_slice(&new[..cut]);
        } else {
            old[cut..].copy_from_slice(&new[cut..]);
        }
        losses.sectors_torn += 1;
    } else if mode.keeps(random) {
        old.copy_from_slice(new);
    } else {
        losses.sectors_lost += 1;
    }
}

/// Extends `image` to `length` with the contents of blocks that the file was given and never wrote.
fn extend_with_leftovers(image: &mut Vec<u8>, length: usize, stale: &[u8], random: &mut SimRandom) {
    let from = image.len();
    image.resize(length.max(from), 0);
    let tail = &mut image[from..];
    match random.below(3) {
        0 => {}
        1 => random.fill(tail),
        _ => {
            // Bytes of other files at their own offsets, which are the hardest to distinguish from valid data.
            let to = stale.len().min(length);
            if from < to {
                tail[..to - from].copy_from_slice(&stale[from..to]);
            }
        }
    }
}

fn clamp(offset: u64, length: usize) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX).min(length)
}
