//! Contents of directories.

use std::mem::MaybeUninit;

use rustix::fs::{self, Mode, OFlags, RawDir, SeekFrom};
use rustix::io::Errno;

use super::PassthroughFs;
use super::answer;
use crate::layer::wire::{Answer, Body};

/// Bytes of a directory that are read at a time.
const LISTING: usize = 32 << 10;

impl PassthroughFs {
    pub(super) fn open_directory(&self, node: u64) -> Result<Answer, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = fs::openat(&*self.inodes.get(node)?, c".", flags, Mode::empty())?;
        Ok(answer(|answer| {
            answer.opened_directory(self.handles.add(fd));
        }))
    }

    pub(super) fn list(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        let handle = self.handles.get(body.u64()?)?;
        let offset = body.u64()?;
        let room = body.u32()?;
        let _turn = handle.readdir_lock.lock();
        fs::seek(&handle.fd, SeekFrom::Start(offset))?;
        let mut buffer = vec![MaybeUninit::uninit(); LISTING];
        let mut directory = RawDir::new(&handle.fd, &mut buffer);
        let mut listing = Answer::default();
        while let Some(entry) = directory.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            let padding = name.len().next_multiple_of(8) - name.len();
            if listing.len() + 24 + name.len() + padding > room as usize {
                break;
            }
            // A DT_* value is the file type of a mode, shifted.
            let kind = entry.file_type().as_raw_mode() >> 12;
            listing.u64(entry.ino()).u64(entry.next_entry_cookie());
            listing.u32(name.len() as u32).u32(kind).bytes(name).zeros(padding);
        }
        Ok(listing)
    }
}
