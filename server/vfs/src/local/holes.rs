//! Reads the extents of a file, to find its holes or its unshared data. `SEEK_HOLE` takes reserved space for a hole, and ends with the
//! file's size. Numbers and layouts are those of `linux/fiemap.h`.

use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, opcode};

const FS_IOC_FIEMAP: Opcode = opcode::read_write::<Header>(b'f', 11);
/// Number of extents that one call returns.
const BATCH_SIZE: usize = 64;
/// The flags `LAST`, `MERGED` and `SHARED`. Any other one says that the disk does not have the data as it is, at that place.
const PLAIN_FLAGS: u32 = 0x1 | 0x1000 | EXTENT_SHARED;
/// The data is part of the metadata, whose sharing is not reported.
const EXTENT_INLINE: u32 = 0x200;
const EXTENT_SHARED: u32 = 0x2000;

#[repr(C)]
struct Header {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved: [u64; 2],
    flags: u32,
    more_reserved: [u32; 3],
}

#[repr(C)]
struct ExtentMap {
    header: Header,
    extents: [Extent; BATCH_SIZE],
}

/// Calls `visit` with each hole within `range`, in order. EOPNOTSUPP if the file system does not report its extents.
pub(super) fn for_each_hole(
    fd: BorrowedFd<'_>,
    mut range: Range<u64>,
    mut visit: impl FnMut(Range<u64>) -> Result<(), Errno>,
) -> Result<(), Errno> {
    while !range.is_empty() {
        let map = read_extents(fd, &range)?;
        let extents = &map.extents[..BATCH_SIZE.min(map.header.mapped_extents as usize)];
        if extents.is_empty() {
            return visit(range);
        }
        for extent in extents {
            let hole = range.start..extent.logical.min(range.end);
            if !hole.is_empty() {
                visit(hole)?;
            }
            range.start = range.start.max(extent.logical.saturating_add(extent.length));
        }
    }
    Ok(())
}

/// The address of the file's first byte. `None` unless it is stored there as it is.
pub(super) fn first_physical_offset(fd: BorrowedFd<'_>) -> Result<Option<u64>, Errno> {
    let ExtentMap { header, extents: [extent, ..] } = read_extents(fd, &(0..1))?;
    let is_plain = header.mapped_extents > 0 && extent.flags & !PLAIN_FLAGS == 0;
    Ok(is_plain.then_some(extent.physical))
}

/// The bytes of a file that no other file or snapshot shares.
pub(super) fn unshared_bytes(fd: BorrowedFd<'_>) -> Result<u64, Errno> {
    let mut start = 0;
    let mut bytes = 0;
    loop {
        let map = read_extents(fd, &(start..i64::MAX.cast_unsigned()))?;
        let extents = &map.extents[..BATCH_SIZE.min(map.header.mapped_extents as usize)];
        let is_own = |extent: &&Extent| extent.flags & (EXTENT_INLINE | EXTENT_SHARED) == 0;
        bytes += extents.iter().filter(is_own).map(|extent| extent.length).sum::<u64>();
        match extents.get(BATCH_SIZE - 1) {
            Some(last) => start = last.logical.saturating_add(last.length),
            None => return Ok(bytes),
        }
    }
}

/// The first extents that overlap `range`.
#[expect(unsafe_code, reason = "rustix has no wrapper for this call")]
fn read_extents(fd: BorrowedFd<'_>, range: &Range<u64>) -> Result<ExtentMap, Errno> {
    let header = Header {
        start: range.start,
        length: range.end - range.start,
        flags: 0,
        mapped_extents: 0,
        extent_count: BATCH_SIZE as u32,
        reserved: 0,
    };
    let mut map = ExtentMap { header, extents: [Extent::default(); _] };
    // SAFETY: the kernel writes the header and at most `extent_count` extents, for which `map` has room.
    unsafe { rustix::ioctl::ioctl(fd, Updater::<FS_IOC_FIEMAP, _>::new(&mut map)) }?;
    Ok(map)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    #[test]
    fn space_that_is_reserved_beyond_the_end_is_no_hole() {
        const UNIT: u64 = 64 << 10;
        // The directory for temporary files may be a tmpfs, which reports no extents.
        let directory = std::env::current_exe().unwrap().with_file_name("");
        let file = tempfile::tempfile_in(directory).unwrap();
        let unit = |number: u64| number * UNIT..(number + 1) * UNIT;
        let pairs = 2 * BATCH_SIZE as u64;
        for pair in 0..pairs {
            fallocate(&file, FallocateFlags::KEEP_SIZE, unit(2 * pair + 1).start, UNIT).unwrap();
        }
        let mut holes = Vec::new();
        let collect = |hole| {
            holes.push(hole);
            Ok(())
        };
        for_each_hole(file.as_fd(), 0..unit(2 * pairs).end, collect).unwrap();
        assert_eq!(holes, Vec::from_iter((0..=pairs).map(|pair| unit(2 * pair))));
    }
}
