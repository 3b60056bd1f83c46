//! Disk space that is reserved for records which must be written even when the disk is full. These are votes, marks
//! that allow segments to be removed, and commands that end promises.
//!
//! The reserve is a file beside the segments. Its bytes do not compress, because some file systems do not store zeros.
//! When a write finds no space, the file is removed and the write is repeated. Once there is space, the file is made
//! again. Until then, the log counts as low on space. No promise depends on the reserve: without it, a log only stops
//! earlier.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::WalError;
use super::error::is_full;
use super::writer::sync_directory;
use crate::disk::Disk;

/// File name of the reserve.
pub(super) const RESERVE_FILE: &str = "reserve";
/// File name of the reserve until it is complete.
pub(super) const UNFINISHED_FILE: &str = "reserve.tmp";

/// Bytes that are written at once.
const PIECE_BYTES: u64 = 64 << 10;

/// Whether a file in the log's directory belongs to the reserve.
pub(super) fn is_reserve_file(name: &str) -> bool {
    name == RESERVE_FILE || name == UNFINISHED_FILE
}

/// The reserve of one log. Used by the flusher only.
pub(super) struct SpaceReserve {
    bytes: u64,
    allocated: bool,
    /// When the reserve was given up, or last found no space.
    missing_since: Instant,
}

impl SpaceReserve {
    /// A reserve of `bytes`, which may not exist yet. 0: no reserve.
    pub(super) fn new(bytes: u64) -> Self {
        Self { bytes, allocated: false, missing_since: Instant::now() }
    }

    /// True if the reserve exists, or if there is to be none.
    pub(super) fn is_allocated(&self) -> bool {
        self.allocated || self.bytes == 0
    }

    /// How long ago the reserve was given up, or last found no space.
    pub(super) fn missing_for(&self) -> Duration {
        self.missing_since.elapsed()
    }

    /// Makes the reserve if it is not there. Returns why there is no space for it, if there is none.
    ///
    /// # Errors
    /// `Io` for anything but a full disk.
    pub(super) async fn allocate(
        &mut self,
        disk: &dyn Disk,
    ) -> Result<Option<io::Error>, WalError> {
        if self.is_allocated() {
            return Ok(None);
        }
        let io_error = || WalError::io("making the log's reserve");
        if self.is_intact(disk).await.map_err(io_error())? {
            self.allocated = true;
            return Ok(None);
        }
        match self.write(disk).await {
            Ok(()) => {
                sync_directory(disk).await?;
                self.allocated = true;
                Ok(None)
            }
            Err(error) if is_full(&error) => {
                remove(disk, UNFINISHED_FILE).await.map_err(io_error())?;
                self.missing_since = Instant::now();
                Ok(Some(error))
            }
            Err(error) => Err(io_error()(error)),
        }
    }

    async fn is_intact(&self, disk: &dyn Disk) -> io::Result<bool> {
        match disk.open(RESERVE_FILE).await {
            // Older versions filled the file with zeros.
            Ok(file) => Ok(file.length().await? == self.bytes
                && file.read_at(0, self.piece(0).len()).await? == self.piece(0)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The contents of the reserve from offset `at` on. No part repeats another (SplitMix64).
    fn piece(&self, at: u64) -> Vec<u8> {
        let end = self.bytes.min(at + PIECE_BYTES);
        let words = (at / 8 + 1..=end.div_ceil(8)).map(|number| {
            let mut word = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
            word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            word ^ (word >> 31)
        });
        let mut piece: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        piece.truncate((end - at) as usize);
        piece
    }

    async fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        // An old file of another size or content only takes up space.
        remove(disk, RESERVE_FILE).await?;
        remove(disk, UNFINISHED_FILE).await?;
        let file = disk.create(UNFINISHED_FILE).await?;
        let mut at = 0;
        while at < self.bytes {
            let piece = self.piece(at);
            file.write_at(at, &piece).await?;
            at += piece.len() as u64;
        }
        // Some file systems allocate blocks only when a file is synced.
        file.sync_data().await?;
        disk.rename(UNFINISHED_FILE, RESERVE_FILE).await
    }

    /// Frees the reserved space. Returns whether there was a reserve.
    ///
    /// # Errors
    /// `Io`.
    pub(super) async fn release(&mut self, disk: &dyn Disk) -> Result<bool, WalError> {
        if !self.allocated {
            return Ok(false);
        }
        self.allocated = false;
        self.missing_since = Instant::now();
        remove(disk, RESERVE_FILE).await.map_err(WalError::io("releasing the log's reserve"))?;
        sync_directory(disk).await?;
        Ok(true)
    }
}

async fn remove(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
