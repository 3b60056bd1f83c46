//! Reads a range of a file without trusting a stale end of file.
//!
//! The kernel's CephFS client can end a read at the size that it has cached, although another host has extended the
//! file. Linux 6.1 can also fail such a read with `ENOENT`. `fstat` fetches the current size. After a short read it takes
//! the place of the read that would return 0.

use rustix::io::Errno;

/// Fills `buffer` from `offset` on, and returns the number of bytes, which is smaller only at the end of the file.
/// `read` works as `pread` does. `ends_at` is true if the file's current size is at most the given offset.
pub(super) fn read_range(
    buffer: &mut [u8],
    offset: u64,
    mut read: impl FnMut(&mut [u8], u64) -> Result<usize, Errno>,
    mut ends_at: impl FnMut(u64) -> bool,
) -> Result<usize, Errno> {
    let mut filled = 0;
    let mut size_is_fresh = false;
    while filled < buffer.len() {
        let position = offset + filled as u64;
        let count = match read(&mut buffer[filled..], position) {
            Err(Errno::NOENT) if !size_is_fresh || ends_at(position) => 0,
            count => count?,
        };
        filled += count;
        // With a fresh size, an empty read means that the file was truncated meanwhile.
        let is_truncated = count == 0 && size_is_fresh;
        if filled == buffer.len() || is_truncated || ends_at(offset + filled as u64) {
            break;
        }
        size_is_fresh = true;
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Reads 20 bytes from a file of `size` bytes through a client that has cached the size `cached`. Returns the number
    /// of bytes and of calls.
    fn read_through_cache(size: u64, cached: u64, offset: u64) -> (usize, u32) {
        let cached = Cell::new(cached);
        let calls = Cell::new(0);
        let read = |into: &mut [u8], at: u64| {
            calls.set(calls.get() + 1);
            Ok(into.len().min(cached.get().saturating_sub(at) as usize))
        };
        let ends_at = |at| {
            calls.set(calls.get() + 1);
            cached.set(size);
            size <= at
        };
        (read_range(&mut [0; 20], offset, read, ends_at).unwrap(), calls.get())
    }

    #[test]
    fn an_end_of_file_from_a_stale_size_is_not_believed() {
        assert_eq!(read_through_cache(110, 100, 100).0, 10);
        assert_eq!(read_through_cache(200, 100, 95).0, 20);
    }

    #[test]
    fn enoent_is_believed_only_within_a_fresh_size() {
        let is_fresh = Cell::new(false);
        let read = |into: &mut [u8], _| is_fresh.get().then_some(into.len()).ok_or(Errno::NOENT);
        let ends_at = |_| {
            is_fresh.set(true);
            false
        };
        assert_eq!(read_range(&mut [0; 20], 2, read, ends_at), Ok(20));
        let always_missing = |_: &mut [u8], _| Err(Errno::NOENT);
        assert_eq!(read_range(&mut [0; 20], 2, always_missing, |_| true), Ok(0));
        assert_eq!(read_range(&mut [0; 20], 2, always_missing, |_| false), Err(Errno::NOENT));
    }

    #[test]
    fn a_full_read_takes_one_call_and_a_short_one_two() {
        assert_eq!(read_through_cache(100, 100, 0), (20, 1));
        assert_eq!(read_through_cache(100, 100, 95), (5, 2));
        assert_eq!(read_through_cache(100, 100, 100), (0, 2));
    }

    #[test]
    fn a_size_that_no_read_confirms_ends_the_read() {
        assert_eq!(read_range(&mut [0; 20], 0, |_, _| Ok(0), |_| false), Ok(0));
    }
}
