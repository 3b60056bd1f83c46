//! Attributes of files: modes, owners, times, sizes, extended attributes.

use rustix::fs::{
    self, AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, XattrFlags,
};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};

use super::{PassthroughFs, answer, proc_fd_path};
use crate::layer::wire::{Answer, Body};

/// Largest value of an extended attribute in Linux, in bytes.
const ATTRIBUTE_MAX: usize = 1 << 16;

impl PassthroughFs {
    pub(super) fn set_attributes(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        const MODE: u32 = 1;
        const UID: u32 = 1 << 1;
        const GID: u32 = 1 << 2;
        const SIZE: u32 = 1 << 3;
        const ACCESS: u32 = 1 << 4;
        const MODIFICATION: u32 = 1 << 5;
        const HANDLE: u32 = 1 << 6;
        const ACCESS_NOW: u32 = 1 << 7;
        const MODIFICATION_NOW: u32 = 1 << 8;
        let valid = body.u32()?;
        body.u32()?;
        let handle = body.u64()?;
        let size = body.u64()?;
        let _lock_owner = body.u64()?;
        let access = body.u64()?;
        let modification = body.u64()?;
        let _change = body.u64()?;
        let access_nanos = body.u32()?;
        let modification_nanos = body.u32()?;
        let _change = body.u32()?;
        let (mode, _, uid, gid) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
        let has = |bit: u32| valid & bit != 0;
        let fd = self.inodes.get(node)?;
        let path = proc_fd_path(&fd);
        if has(MODE) {
            fs::chmod(&path, Mode::from_raw_mode(mode))?;
        }
        if has(UID | GID) {
            let uid = has(UID).then(|| Uid::from_raw(uid));
            let gid = has(GID).then(|| Gid::from_raw(gid));
            fs::chown(&path, uid, gid)?;
        }
        if has(SIZE) && has(HANDLE) {
            self.resize(&self.handles.get(handle)?.fd, size)?;
        } else if has(SIZE) {
            let file = fs::open(&path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
            self.resize(&file, size)?;
        }
        if has(ACCESS | MODIFICATION) {
            let time = |set, now, seconds: u64, nanos: u32| match (has(set), has(now)) {
                (true, true) => Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
                (true, false) => Timespec { tv_sec: seconds as i64, tv_nsec: nanos.into() },
                (false, _) => Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            };
            let times = Timestamps {
                last_access: time(ACCESS, ACCESS_NOW, access, access_nanos),
                last_modification: time(
                    MODIFICATION,
                    MODIFICATION_NOW,
                    modification,
                    modification_nanos,
                ),
            };
            fs::utimensat(CWD, &path, &times, AtFlags::empty())?;
        }
        self.attributes(node)
    }

    pub(super) fn attribute(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let room = body.u32()?;
        let _padding = body.u32()?;
        let mut value = vec![0; ATTRIBUTE_MAX];
        let path = self.path(node)?;
        let length = fs::getxattr(path, body.name()?, &mut value[..])?;
        value.truncate(length);
        sized(value, room)
    }

    pub(super) fn set_attribute(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let size = body.u32()?;
        let flags = XattrFlags::from_bits_retain(body.u32()?);
        let name = body.name()?;
        let value = body.bytes(size as usize)?;
        let object = self.inodes.get(node)?;
        let path = self.path(node)?;
        self.changing(
            &object,
            |contents| contents.before_attribute_change(name.to_bytes()),
            || fs::setxattr(path, name, value, flags),
        )?;
        Ok(Answer::default())
    }

    pub(super) fn list_attributes(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let room = body.u32()?;
        let mut names = vec![0; ATTRIBUTE_MAX];
        let length = fs::listxattr(self.path(node)?, &mut names[..])?;
        names.truncate(length);
        sized(names, room)
    }

    pub(super) fn remove_attribute(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let object = self.inodes.get(node)?;
        let path = self.path(node)?;
        let name = body.name()?;
        self.changing(
            &object,
            |contents| contents.before_attribute_change(name.to_bytes()),
            || fs::removexattr(path, name),
        )?;
        Ok(Answer::default())
    }
}

/// Returns the value if it fits into `room` bytes. A `room` of 0 asks only for its length.
fn sized(value: Vec<u8>, room: u32) -> Result<Answer, Errno> {
    match room {
        0 => Ok(answer(|answer| {
            answer.u32(value.len() as u32).u32(0);
        })),
        room if value.len() > room as usize => Err(Errno::RANGE),
        _ => Ok(Answer::of_bytes(value)),
    }
}
