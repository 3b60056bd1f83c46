//! Ranges of a file that are to read as zeros.

use std::ops::Range;

/// The part of `range` that lies within a file of this size.
pub(super) fn clamp_to_len(range: &Range<u64>, len: u64) -> Range<u64> {
    range.start.min(len)..range.end.min(len)
}
