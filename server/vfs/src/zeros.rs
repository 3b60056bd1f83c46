//! Writes zeros where the storage has no operation of its own for that.

use std::ops::Range;

use bytes::Bytes;

use super::{VfsFile, VfsResult};

/// Number of bytes that are written at once.
pub(super) const CHUNK_SIZE: u64 = 1 << 20;

/// The part of `range` that lies within a file of this size.
pub(super) fn clamp_to_len(range: &Range<u64>, len: u64) -> Range<u64> {
    range.start.min(len)..range.end.min(len)
}

/// The writes that fill `range` with zeros: their offsets and data.
pub(super) fn chunks(range: Range<u64>) -> impl Iterator<Item = (u64, Bytes)> {
    let end = range.end;
    let length_at = move |offset: u64| CHUNK_SIZE.min(end - offset) as usize;
    let zeros = Bytes::from(vec![0; length_at(range.start)]);
    range.step_by(CHUNK_SIZE as usize).map(move |offset| (offset, zeros.slice(..length_at(offset))))
}

/// Writes zeros over `range`, up to the end of the file. A file that is truncated meanwhile grows again.
pub(super) async fn write<F: VfsFile + ?Sized>(file: &F, range: Range<u64>) -> VfsResult<()> {
    for (offset, zeros) in chunks(clamp_to_len(&range, file.stat().await?.len)) {
        file.write_at(offset, zeros, false).await?;
    }
    Ok(())
}
