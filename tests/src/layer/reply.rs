//! Converts the results of operations to FUSE replies.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    FileAttr, FileHandle, FopenFlags, Generation, INodeNo, ReplyAttr, ReplyCreate, ReplyData,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, StatxAttr,
};
use rustix::fs::{FileType, StatVfs, Statx, StatxFlags, StatxTimestamp};
use rustix::io::Errno;

/// The kernel caches neither names nor attributes, because other mounts change the same directory.
const NO_CACHING: Duration = Duration::ZERO;
/// An inode's number is not reused while the kernel refers to it, so generations are not needed.
const GENERATION: Generation = Generation(0);

/// Direct I/O lets every READ and WRITE reach the layer. The layer needs no FLUSH.
pub const FILE_FLAGS: FopenFlags = FopenFlags::FOPEN_DIRECT_IO
    .union(FopenFlags::FOPEN_NOFLUSH)
    .union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);

/// The reply to one request. It may be sent later, and by another thread.
pub trait FuseReply: Send + 'static {
    /// What a successful operation returns.
    type Value;

    fn send(self, result: Result<Self::Value, Errno>);
}

/// The value of an extended attribute, or the list of their names.
pub enum XattrValue {
    /// Only the length was requested.
    Length(u32),
    Data(Vec<u8>),
}

/// Implements [`FuseReply`] from the expression that sends a successful result.
macro_rules! fuse_reply {
    ($reply_type:ty, $value_type:ty, |$reply:ident, $value:pat_param| $send:expr) => {
        impl FuseReply for $reply_type {
            type Value = $value_type;

            fn send(self, result: Result<$value_type, Errno>) {
                let $reply = self;
                match result {
                    Ok($value) => $send,
                    Err(errno) => $reply.error(fuse_errno(errno)),
                }
            }
        }
    };
}

fuse_reply!(ReplyEmpty, (), |reply, ()| reply.ok());
fuse_reply!(ReplyData, Vec<u8>, |reply, data| reply.data(&data));
fuse_reply!(ReplyWrite, usize, |reply, length| reply.written(length as u32));
fuse_reply!(ReplyAttr, Statx, |reply, statx| reply.attr(&NO_CACHING, &file_attributes(&statx)));
fuse_reply!(ReplyStatx, Statx, |reply, statx| reply.statx(&NO_CACHING, &with_birth_time(&statx)));
fuse_reply!(ReplyEntry, Statx, |reply, statx| {
    reply.entry(&NO_CACHING, &file_attributes(&statx), GENERATION)
});
fuse_reply!(ReplyOpen, (FileHandle, FopenFlags), |reply, (handle, flags)| {
    reply.opened(handle, flags)
});
fuse_reply!(ReplyCreate, (Statx, FileHandle), |reply, (statx, handle)| {
    reply.created(&NO_CACHING, &file_attributes(&statx), GENERATION, handle, FILE_FLAGS)
});
fuse_reply!(ReplyXattr, XattrValue, |reply, value| match value {
    XattrValue::Length(length) => reply.size(length),
    XattrValue::Data(data) => reply.data(&data),
});
fuse_reply!(ReplyStatfs, StatVfs, |reply, statfs| reply.statfs(
    statfs.f_blocks,
    statfs.f_bfree,
    statfs.f_bavail,
    statfs.f_files,
    statfs.f_ffree,
    statfs.f_bsize as u32,
    statfs.f_namemax as u32,
    statfs.f_frsize as u32,
));

pub fn fuse_errno(errno: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(errno.raw_os_error())
}

pub fn storage_file_type(file_type: fuser::FileType) -> FileType {
    match file_type {
        fuser::FileType::Directory => FileType::Directory,
        fuser::FileType::Symlink => FileType::Symlink,
        fuser::FileType::NamedPipe => FileType::Fifo,
        fuser::FileType::Socket => FileType::Socket,
        fuser::FileType::CharDevice => FileType::CharacterDevice,
        fuser::FileType::BlockDevice => FileType::BlockDevice,
        fuser::FileType::RegularFile => FileType::RegularFile,
    }
}

pub fn fuse_file_type(file_type: FileType) -> fuser::FileType {
    match file_type {
        FileType::Directory => fuser::FileType::Directory,
        FileType::Symlink => fuser::FileType::Symlink,
        FileType::Fifo => fuser::FileType::NamedPipe,
        FileType::Socket => fuser::FileType::Socket,
        FileType::CharacterDevice => fuser::FileType::CharDevice,
        FileType::BlockDevice => fuser::FileType::BlockDevice,
        FileType::RegularFile | FileType::Unknown => fuser::FileType::RegularFile,
    }
}

/// In the reply to a lookup, the inode number also becomes the kernel's node id.
fn file_attributes(statx: &Statx) -> FileAttr {
    FileAttr {
        ino: INodeNo(statx.stx_ino),
        size: statx.stx_size,
        blocks: statx.stx_blocks,
        atime: system_time(statx.stx_atime),
        mtime: system_time(statx.stx_mtime),
        ctime: system_time(statx.stx_ctime),
        crtime: system_time(statx.stx_btime),
        kind: fuse_file_type(FileType::from_raw_mode(statx.stx_mode.into())),
        perm: statx.stx_mode & 0o7777,
        nlink: statx.stx_nlink,
        uid: statx.stx_uid,
        gid: statx.stx_gid,
        rdev: 0,
        blksize: statx.stx_blksize,
        flags: 0,
    }
}

/// Nodes identify files by inode number and birth time.
fn with_birth_time(statx: &Statx) -> StatxAttr {
    let has_birth_time = StatxFlags::from_bits_retain(statx.stx_mask).contains(StatxFlags::BTIME);
    let btime = has_birth_time.then(|| system_time(statx.stx_btime));
    StatxAttr { btime, ..file_attributes(statx).into() }
}

fn system_time(time: StatxTimestamp) -> SystemTime {
    let seconds = Duration::from_secs(time.tv_sec.unsigned_abs());
    let whole_seconds = if time.tv_sec < 0 { UNIX_EPOCH - seconds } else { UNIX_EPOCH + seconds };
    whole_seconds + Duration::from_nanos(time.tv_nsec.into())
}
