//! Contents of directories.

use std::ffi::OsStr;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;

use fuser::{FileHandle, INodeNo, ReplyDirectory};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RawDir, SeekFrom};
use rustix::io::Errno;

use super::PassthroughFs;
use crate::layer::reply::fuse_file_type;

/// Bytes of a directory that are read at a time.
const BUFFER_SIZE: usize = 32 << 10;

impl PassthroughFs {
    pub fn open_directory(&self, node: INodeNo) -> Result<FileHandle, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(self.handles.add(fs::openat(&*self.inodes.get(node)?, c".", flags, Mode::empty())?))
    }

    /// Adds the entries from `offset` on to `reply`, as many as fit.
    pub fn list(
        &self,
        handle: FileHandle,
        offset: u64,
        reply: &mut ReplyDirectory,
    ) -> Result<(), Errno> {
        let directory = self.handles.get(handle)?;
        let _position = directory.readdir_lock.lock();
        fs::seek(&directory.fd, SeekFrom::Start(offset))?;
        let mut buffer = vec![MaybeUninit::uninit(); BUFFER_SIZE];
        let mut entries = RawDir::new(&directory.fd, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            let mut file_type = entry.file_type();
            // Some file systems list no types, but the reply needs one.
            if file_type == FileType::Unknown
                && let Ok(stat) = fs::statat(&directory.fd, name, AtFlags::SYMLINK_NOFOLLOW)
            {
                file_type = FileType::from_raw_mode(stat.st_mode);
            }
            let next_offset = entry.next_entry_cookie();
            let is_full =
                reply.add(INodeNo(entry.ino()), next_offset, fuse_file_type(file_type), name);
            if is_full {
                break;
            }
        }
        Ok(())
    }
}
