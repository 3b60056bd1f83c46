//! Reads a range of a file without trusting a stale end of file.
//!
//! The kernel's CephFS client can end a read at the size that it has cached, although another host has extended the
//! file. For a read that begins beyond that size, Linux 6.1 returns the negative distance, which looks like an error or a
//! huge count. `fstat` fetches the current size. After a short read it takes the place of the read that would return 0.

use rustix::io::Errno;

/// Fills `buffer` from `offset` on, and returns the number of bytes, which is smaller only at the end of the file.
/// `read` works as one `pread` does. `fetch_size` returns the file's current size.
pub(super) fn read_range(
    buffer: &mut [u8],
    offset: u64,
    mut read: impl FnMut(&mut [u8], u64) -> Result<usize, Errno>,
    mut fetch_size: impl FnMut() -> Result<u64, Errno>,
) -> Result<usize, Errno> {
    let count = match read(buffer, offset) {
        Err(Errno::INTR) => 0,
        result if may_be_distance_to_end(result, offset) => 0,
        count => count?,
    };
    if count == buffer.len() {
        return Ok(count);
    }
    let available = fetch_size()?.saturating_sub(offset).min(buffer.len() as u64) as usize;
    if count >= available {
        return Ok(count);
    }
    // The write that has extended the file may also have changed what was read, so the read starts again.
    let mut filled = 0;
    while filled < available {
        let position = offset + filled as u64;
        match read(&mut buffer[filled..], position) {
            // The file was truncated meanwhile.
            Ok(0) => break,
            result if may_be_distance_to_end(result, position) && fetch_size()? <= position => {
                break;
            }
            Err(Errno::INTR) => {}
            Ok(count) if count > buffer.len() - filled => return Err(Errno::IO),
            count => filled += count?,
        }
    }
    Ok(filled)
}

/// True if the result of a read at `offset` may be the file's cached size minus that offset.
fn may_be_distance_to_end(result: Result<usize, Errno>, offset: u64) -> bool {
    match result {
        Ok(count) => isize::try_from(count).is_err(),
        Err(errno) => errno.raw_os_error() as u64 <= offset,
    }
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
        let fetch_size = || {
            calls.set(calls.get() + 1);
            cached.set(size);
            Ok(size)
        };
        (read_range(&mut [0; 20], offset, read, fetch_size).unwrap(), calls.get())
    }

    #[test]
    fn an_end_of_file_from_a_stale_size_is_not_believed() {
        assert_eq!(read_through_cache(110, 100, 100).0, 10);
        assert_eq!(read_through_cache(200, 100, 95).0, 20);
    }

    #[test]
    fn a_write_that_extends_the_file_during_a_read_is_returned_whole() {
        let content = Cell::new(&b"old"[..]);
        let read = |into: &mut [u8], at: u64| {
            let rest = &content.replace(b"newer")[at as usize..];
            into[..rest.len()].copy_from_slice(rest);
            Ok(rest.len())
        };
        let mut buffer = [0; 20];
        let count = read_range(&mut buffer, 0, read, || Ok(5)).unwrap();
        assert_eq!(&buffer[..count], b"newer");
    }

    #[test]
    fn storage_that_returns_little_at_a_time_fills_the_buffer() {
        let read = |into: &mut [u8], _| Ok(into.len().min(3));
        assert_eq!(read_range(&mut [0; 20], 0, read, || Ok(100)), Ok(20));
    }

    #[test]
    fn enoent_is_believed_only_within_a_fresh_size() {
        let is_fresh = Cell::new(false);
        let read = |into: &mut [u8], _| is_fresh.get().then_some(into.len()).ok_or(Errno::NOENT);
        let fetch_size = || {
            is_fresh.set(true);
            Ok(100)
        };
        assert_eq!(read_range(&mut [0; 20], 2, read, fetch_size), Ok(20));
        let always_missing = |_: &mut [u8], _| Err(Errno::NOENT);
        assert_eq!(read_range(&mut [0; 20], 2, always_missing, || Ok(2)), Ok(0));
        assert_eq!(read_range(&mut [0; 20], 2, always_missing, || Ok(100)), Err(Errno::NOENT));
    }

    #[test]
    fn a_negative_distance_to_the_cached_size_is_neither_an_error_nor_a_count() {
        let huge_count = Ok(5000usize.wrapping_neg());
        for (offset, distance) in [(1, Err(Errno::PERM)), (4, Err(Errno::INTR)), (5000, huge_count)]
        {
            assert_eq!(read_range(&mut [0; 20], offset, |_, _| distance, || Ok(0)), Ok(0));
            let mut results = [distance, Ok(20)].into_iter();
            let read = |_: &mut [u8], _| results.next().unwrap();
            assert_eq!(read_range(&mut [0; 20], offset, read, || Ok(9000)), Ok(20));
        }
        assert_eq!(read_range(&mut [0; 20], 0, |_, _| Err(Errno::IO), || Ok(0)), Err(Errno::IO));
    }

    #[test]
    fn a_full_read_takes_one_call_and_a_short_one_two() {
        assert_eq!(read_through_cache(100, 100, 0), (20, 1));
        assert_eq!(read_through_cache(100, 100, 95), (5, 2));
        assert_eq!(read_through_cache(100, 100, 100), (0, 2));
    }

    #[test]
    fn a_size_that_no_read_confirms_ends_the_read() {
        assert_eq!(read_range(&mut [0; 20], 0, |_, _| Ok(0), || Ok(100)), Ok(0));
    }
}
