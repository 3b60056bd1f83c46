//! Attributes of files: modes, owners, times, sizes, extended attributes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::UNIX_EPOCH;

use fuser::{FileHandle, INodeNo, TimeOrNow};
use rustix::fs::{
    self, AtFlags, CWD, Mode, OFlags, Statx, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT,
    XattrFlags,
};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};

use super::{PassthroughFs, proc_fd_path};
use crate::layer::reply::XattrValue;

/// Largest value of an extended attribute in Linux, in bytes.
const ATTRIBUTE_MAX: usize = 1 << 16;

/// The attributes that a SETATTR request sets. `None` leaves one unchanged.
pub struct AttributeChanges {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub accessed: Option<TimeOrNow>,
    pub modified: Option<TimeOrNow>,
    /// The open file, if the request was made through one.
    pub handle: Option<FileHandle>,
}

impl PassthroughFs {
    pub fn set_attributes(
        &self,
        node: INodeNo,
        changes: &AttributeChanges,
    ) -> Result<Statx, Errno> {
        let fd = self.inodes.get(node)?;
        let path = proc_fd_path(&fd);
        if let Some(mode) = changes.mode {
            fs::chmod(&path, Mode::from_raw_mode(mode))?;
        }
        if changes.uid.is_some() || changes.gid.is_some() {
            fs::chown(&path, changes.uid.map(Uid::from_raw), changes.gid.map(Gid::from_raw))?;
        }
        match (changes.size, changes.handle) {
            (Some(size), Some(handle)) => self.resize(&self.handles.get(handle)?.fd, size)?,
            (Some(size), None) => {
                let file = fs::open(&path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
                self.resize(&file, size)?;
            }
            (None, _) => {}
        }
        if changes.accessed.is_some() || changes.modified.is_some() {
            let times = Timestamps {
                last_access: timespec(changes.accessed)?,
                last_modification: timespec(changes.modified)?,
            };
            fs::utimensat(CWD, &path, &times, AtFlags::empty())?;
        }
        self.stat(node)
    }

    pub fn get_xattr(
        &self,
        node: INodeNo,
        name: &OsStr,
        capacity: u32,
    ) -> Result<XattrValue, Errno> {
        let mut value = vec![0; ATTRIBUTE_MAX];
        let length = fs::getxattr(self.path(node)?, name, &mut value[..])?;
        value.truncate(length);
        fit_into(value, capacity)
    }

    pub fn set_xattr(
        &self,
        node: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
    ) -> Result<(), Errno> {
        let object = self.inodes.get(node)?;
        self.change_contents(
            &object,
            |contents| contents.before_attribute_change(name.as_bytes()),
            || fs::setxattr(proc_fd_path(&object), name, value, flags),
        )
    }

    pub fn list_xattrs(&self, node: INodeNo, capacity: u32) -> Result<XattrValue, Errno> {
        let mut names = vec![0; ATTRIBUTE_MAX];
        let length = fs::listxattr(self.path(node)?, &mut names[..])?;
        names.truncate(length);
        fit_into(names, capacity)
    }

    pub fn remove_xattr(&self, node: INodeNo, name: &OsStr) -> Result<(), Errno> {
        let object = self.inodes.get(node)?;
        self.change_contents(
            &object,
            |contents| contents.before_attribute_change(name.as_bytes()),
            || fs::removexattr(proc_fd_path(&object), name),
        )
    }
}

/// Returns the value if it fits into `capacity` bytes. A capacity of 0 requests only its length.
fn fit_into(value: Vec<u8>, capacity: u32) -> Result<XattrValue, Errno> {
    match capacity {
        0 => Ok(XattrValue::Length(value.len() as u32)),
        capacity if value.len() > capacity as usize => Err(Errno::RANGE),
        _ => Ok(XattrValue::Data(value)),
    }
}

/// A time in the form of utimensat(2).
fn timespec(time: Option<TimeOrNow>) -> Result<Timespec, Errno> {
    let convert = |duration| Timespec::try_from(duration).map_err(|_| Errno::OVERFLOW);
    match time {
        None => Ok(Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }),
        Some(TimeOrNow::Now) => Ok(Timespec { tv_sec: 0, tv_nsec: UTIME_NOW }),
        Some(TimeOrNow::SpecificTime(time)) => match time.duration_since(UNIX_EPOCH) {
            Ok(after) => convert(after),
            Err(before) => Ok(-convert(before.duration())?),
        },
    }
}
