//! Receives the kernel's requests for one mount. Each is held, refused or passed to the storage.
//!
//! Only `forget`, `release` and `releasedir` bypass [`ProcessIo::admit`], because they do not use the storage. Requests
//! that are not implemented get ENOSYS, after which the kernel does without them.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fuser::{
    FileHandle, Filesystem, FopenFlags, INodeNo, InitFlags, KernelConfig, LockOwner, LockType,
    Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request,
    SecurityContext, SetAttr, StatxMask, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, OFlags, XattrFlags};
use rustix::io::Errno;

use super::operation::StorageOperation;
use super::passthrough::{AttributeChanges, PassthroughFs};
use super::process_io::ProcessIo;
use super::reply::{FILE_FLAGS, FuseReply, fuse_errno, storage_file_type};
use super::unsynced::SyncScope;

/// The longest WRITE and READ, in bytes.
const DATA_MAX: u32 = 1 << 20;
/// The most asynchronous requests that the kernel keeps in flight.
const BACKGROUND_REQUESTS_MAX: u16 = 64;
/// Interval at which a waiting lock request is tried again.
const LOCK_POLL_INTERVAL: Duration = Duration::from_micros(500);

/// Carries out a held operation and sends its reply.
pub type HeldOperation = Box<dyn FnOnce() + Send>;

/// The state of one mount, which its threads share with the runner.
pub struct FileSystemState {
    pub passthrough: PassthroughFs,
    pub process_io: Arc<ProcessIo>,
    /// The held operations, in the order of their arrival. `None` while operations pass.
    pub held: Mutex<Option<Vec<HeldOperation>>>,
}

impl FileSystemState {
    /// Carries an operation out on the storage, unless the process was cut off.
    fn perform<T>(
        &self,
        operation: StorageOperation,
        run: impl FnOnce(&PassthroughFs) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        self.process_io.admit(operation, || run(&self.passthrough))
    }
}

/// The FUSE file system of one mount.
pub struct LayerFileSystem(pub Arc<FileSystemState>);

impl LayerFileSystem {
    /// Performs an operation and replies, unless the operation must be held. Whether the process was cut off is checked
    /// only when a held operation is released.
    fn submit<R: FuseReply>(
        &self,
        operation: StorageOperation,
        reply: R,
        run: impl FnOnce(&PassthroughFs) -> Result<R::Value, Errno> + Send + 'static,
    ) {
        let state = self.0.clone();
        let complete = move || reply.send(state.perform(operation, run));
        if operation.changes_storage()
            && let Some(held) = &mut *self.0.held.lock()
        {
            return held.push(Box::new(complete));
        }
        complete();
    }
}

impl Filesystem for LayerFileSystem {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let capabilities = InitFlags::FUSE_FLOCK_LOCKS
            | InitFlags::FUSE_ASYNC_DIO
            | InitFlags::FUSE_PARALLEL_DIROPS;
        let is_supported = config.add_capabilities(capabilities).is_ok()
            && config.set_max_write(DATA_MAX).is_ok()
            && config.set_max_background(BACKGROUND_REQUESTS_MAX).is_ok()
            && config.set_congestion_threshold(BACKGROUND_REQUESTS_MAX).is_ok();
        if is_supported { Ok(()) } else { Err(Errno::PROTO.into()) }
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.submit(StorageOperation::Lookup, reply, move |fs| fs.lookup(parent, &name));
    }

    fn forget(&self, _: &Request, node: INodeNo, lookups: u64) {
        self.0.passthrough.forget(node, lookups);
    }

    fn getattr(&self, _: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.submit(StorageOperation::Stat, reply, move |fs| fs.stat(node));
    }

    fn statx(
        &self,
        _: &Request,
        node: INodeNo,
        _: Option<FileHandle>,
        _: StatxMask,
        reply: ReplyStatx,
    ) {
        self.submit(StorageOperation::Stat, reply, move |fs| fs.stat(node));
    }

    fn setattr(
        &self,
        _: &Request,
        node: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, atime: accessed, mtime: modified, .. } = changes;
        let mode = mode.map(|mode| mode.bits().into());
        let changes = AttributeChanges { mode, uid, gid, size, accessed, modified, handle };
        self.submit(StorageOperation::SetAttr, reply, move |fs| fs.set_attributes(node, &changes));
    }

    fn readlink(&self, _: &Request, node: INodeNo, reply: ReplyData) {
        self.submit(StorageOperation::ReadLink, reply, move |fs| fs.read_link(node));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: fuser::FileType,
        mode: Mode,
        _umask: Mode,
        device: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.submit(StorageOperation::MkNod, reply, move |fs| {
            fs.make_node(parent, &name, storage_file_type(kind), mode.bits().into(), device)
        });
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.submit(StorageOperation::MkDir, reply, move |fs| {
            fs.make_directory(parent, &name, mode.bits().into())
        });
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.submit(StorageOperation::Unlink, reply, move |fs| fs.unlink(parent, &name));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.submit(StorageOperation::RmDir, reply, move |fs| fs.remove_directory(parent, &name));
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        let target = target.to_owned();
        self.submit(StorageOperation::Symlink, reply, move |fs| fs.symlink(parent, &name, &target));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let name = name.to_owned();
        let new_name = new_name.to_owned();
        let flags = rustix::fs::RenameFlags::from_bits_retain(flags.bits());
        self.submit(StorageOperation::Rename, reply, move |fs| {
            fs.rename((parent, &name), (new_parent, &new_name), flags)
        });
    }

    fn link(&self, _: &Request, node: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.submit(StorageOperation::Link, reply, move |fs| fs.link(node, parent, &name));
    }

    fn open(
        &self,
        _: &Request,
        node: INodeNo,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        reply: ReplyOpen,
    ) {
        self.submit(StorageOperation::Open, reply, move |fs| {
            fs.open(node, open_flags(flags.0)).map(|handle| (handle, FILE_FLAGS))
        });
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        self.submit(StorageOperation::Create, reply, move |fs| {
            fs.create(parent, &name, mode.bits().into(), open_flags(flags.0))
        });
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.submit(StorageOperation::Read, reply, move |fs| {
            fs.read(handle, offset, size.min(DATA_MAX))
        });
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let data = data.to_vec();
        self.submit(StorageOperation::Write, reply, move |fs| {
            fs.write(handle, offset, &data, open_flags(flags.0))
        });
    }

    fn fsync(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        self.submit(StorageOperation::Fsync, reply, move |fs| {
            fs.sync(handle, sync_scope(datasync))
        });
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = FallocateFlags::from_bits_retain(mode.bits().cast_unsigned());
        self.submit(StorageOperation::Fallocate, reply, move |fs| {
            fs.allocate(handle, offset, length, mode)
        });
    }

    fn flock(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: LockOwner,
        lock_type: LockType,
        _pid: u32,
        may_wait: bool,
        reply: ReplyEmpty,
    ) {
        let state = self.0.clone();
        let try_lock =
            move || state.perform(StorageOperation::Lock, |fs| fs.lock(handle, lock_type));
        match try_lock() {
            Err(Errno::AGAIN) if may_wait => retry_in_background(try_lock, reply),
            result => reply.send(result),
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.0.passthrough.close(handle);
        reply.ok();
    }

    fn opendir(&self, _: &Request, node: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.submit(StorageOperation::OpenDir, reply, move |fs| {
            fs.open_directory(node).map(|handle| (handle, FopenFlags::empty()))
        });
    }

    fn readdir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        match self.0.perform(StorageOperation::ReadDir, |fs| fs.list(handle, offset, &mut reply)) {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(fuse_errno(errno)),
        }
    }

    fn fsyncdir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        self.submit(StorageOperation::FsyncDir, reply, move |fs| {
            fs.sync(handle, sync_scope(datasync))
        });
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.0.passthrough.close(handle);
        reply.ok();
    }

    fn statfs(&self, _: &Request, node: INodeNo, reply: ReplyStatfs) {
        self.submit(StorageOperation::StatFs, reply, move |fs| fs.statfs(node));
    }

    fn setxattr(
        &self,
        _: &Request,
        node: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: fuser::XattrFlags,
        _position: u32,
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        let name = name.to_owned();
        let value = value.to_vec();
        let flags = XattrFlags::from_bits_retain(flags.bits().cast_unsigned());
        self.submit(StorageOperation::SetXattr, reply, move |fs| {
            fs.set_xattr(node, &name, &value, flags)
        });
    }

    fn getxattr(&self, _: &Request, node: INodeNo, name: &OsStr, capacity: u32, reply: ReplyXattr) {
        let name = name.to_owned();
        self.submit(StorageOperation::GetXattr, reply, move |fs| {
            fs.get_xattr(node, &name, capacity)
        });
    }

    fn listxattr(&self, _: &Request, node: INodeNo, capacity: u32, reply: ReplyXattr) {
        self.submit(StorageOperation::ListXattr, reply, move |fs| fs.list_xattrs(node, capacity));
    }

    fn removexattr(&self, _: &Request, node: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.submit(StorageOperation::RemoveXattr, reply, move |fs| fs.remove_xattr(node, &name));
    }
}

/// Replies as soon as the lock is free. Other requests and a cut can proceed meanwhile.
#[expect(clippy::disallowed_methods, reason = "the layer has threads, and no runtime")]
fn retry_in_background(
    try_lock: impl Fn() -> Result<(), Errno> + Send + 'static,
    reply: ReplyEmpty,
) {
    let wait = move || loop {
        thread::sleep(LOCK_POLL_INTERVAL);
        match try_lock() {
            Err(Errno::AGAIN) => {}
            result => return reply.send(result),
        }
    };
    if let Err(error) = thread::Builder::new().name("layer-lock".to_owned()).spawn(wait) {
        eprintln!("cannot wait for a lock: {error}");
    }
}

fn open_flags(flags: i32) -> OFlags {
    OFlags::from_bits_retain(flags.cast_unsigned())
}

fn sync_scope(datasync: bool) -> SyncScope {
    if datasync { SyncScope::Data } else { SyncScope::All }
}
