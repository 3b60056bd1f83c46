//! The file in which a moving volume keeps its generation.
//!
//! The file has a fixed size within one sector, and is overwritten in place. So a crash leaves the old or the new content,
//! and XFS and ext4 need no free space for it.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use holdfast_device::GenerationStamp;
use holdfast_vfs::local::wait_for_mirror;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::fs::OFlags;

const FILE_NAME: &str = "generation";
/// Two numbers of 16 hexadecimal digits, each followed by a separator.
const FILE_BYTES: u64 = 34;
const NO_GENERATION: &str = "----------------";

pub fn path(root: &Path) -> PathBuf {
    root.join(STAGING_DIRECTORY).join(FILE_NAME)
}

pub(super) fn options() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o644).custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed());
    options
}

/// `None` if the file is missing or damaged.
pub fn read(root: &Path) -> io::Result<Option<GenerationStamp>> {
    let file = match options().read(true).open(path(root)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(str::from_utf8(&bytes).ok().and_then(parse))
}

fn parse(text: &str) -> Option<GenerationStamp> {
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let (current, previous) = text.strip_suffix('\n')?.split_once(' ')?;
    let previous = if previous == NO_GENERATION { None } else { Some(number(previous)?) };
    Some(GenerationStamp { current: number(current)?, previous })
}

/// Returns when the stamp is stable.
pub fn write(root: &Path, stamp: GenerationStamp) -> io::Result<()> {
    let previous = stamp.previous.map_or(NO_GENERATION.to_owned(), |it| format!("{it:016x}"));
    let file = options().write(true).create(true).open(path(root))?;
    file.write_all_at(format!("{:016x} {previous}\n", stamp.current).as_bytes(), 0)?;
    file.sync_all()?;
    // The name may be new, or stem from an attempt that has failed.
    if stamp.previous.is_none() {
        File::open(root.join(STAGING_DIRECTORY))?.sync_all()?;
    }
    wait_for_mirror(root)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_stamp_replaces_the_one_before_it_in_place() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir(root.join(STAGING_DIRECTORY)).unwrap();
        assert_eq!(read(root).unwrap(), None);
        for previous in [Some(u64::MAX), None, Some(0)] {
            let stamp = GenerationStamp { current: 7, previous };
            write(root, stamp).unwrap();
            assert_eq!(read(root).unwrap(), Some(stamp));
            assert_eq!(fs::metadata(path(root)).unwrap().len(), FILE_BYTES);
        }
        for damaged in [&b""[..], b"7\n", b"7 x\n", b"\xff \xff\n", &[0; 4096]] {
            fs::write(path(root), damaged).unwrap();
            assert_eq!(read(root).unwrap(), None);
        }
    }

    #[test]
    fn a_bare_mount_point_gets_no_stamp() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), GenerationStamp { current: 7, previous: None }).unwrap_err();
    }
}
