//! Metadata that is stored with a file: attributes, times, extended attributes of clients.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};
use rustix::fs::{AtFlags, Statx, StatxFlags, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::dos_attributes::{DOS_ATTRIBUTE, DosAttributes, StoredChangeTime};
use super::errno::os_error;
use super::fs_object::FsObject;
use super::journal::device_of;
use super::reparse;
use super::reservation::reserve;
use super::security::store_descriptor;
use super::sync_calls;
use super::volume::{VolumeState, birth_time, dos_attributes, last_write, retry};
use crate::name_rules::{check_attribute_name, is_internal_attribute};
use crate::{
    CreateParams, FSCTL_ATTRIBUTES, FileKind, OverwriteParams, SETTABLE_ATTRIBUTES, SetTimes,
    VfsError, VfsResult, ea_size,
};

/// Prefix that Linux requires in the names of clients' attributes.
const CLIENT_PREFIX: &str = "user.";

/// Linux lists the names of a file's attributes only up to this size, although XFS and btrfs store more.
const ATTRIBUTE_LIST_MAX: usize = 64 << 10;
/// The part of [`ATTRIBUTE_LIST_MAX`] that is kept for the server's own attributes, and for those that it cannot see.
const ATTRIBUTE_LIST_RESERVE: usize = 4 << 10;

impl VolumeState {
    /// Stores the metadata of a new object, whose stat data is `statx`, and allocates its space.
    pub(super) fn store_initial_metadata(
        &self,
        fd: &OwnedFd,
        statx: &Statx,
        params: &CreateParams,
    ) -> VfsResult<()> {
        let target = FsObject::Open(fd.as_fd());
        let integrity = super::integrity::initialize(fd.as_fd(), params.attributes)?;
        let dos = DosAttributes {
            attributes: Some(params.attributes.intersection(SETTABLE_ATTRIBUTES) | integrity),
            creation: params.creation.or_else(|| Some(birth_time(statx))),
            change: Some(StoredChangeTime {
                change_time: now(),
                last_write_time: last_write(statx),
            }),
            allocation: self.uncounted_allocation(params.allocation),
        };
        store_dos_attributes(&target, dos)?;
        if let Some(descriptor) = &params.security {
            store_descriptor(&target, descriptor)?;
        }
        for (name, value) in &params.extended_attributes {
            set_extended_attribute(&target, name, value)?;
        }
        if params.kind == FileKind::File && params.allocation > 0 {
            reserve(fd.as_fd(), params.allocation)?;
        }
        if params.stable && self.journaled_device != Some(device_of(statx)) {
            sync_calls::fsync(fd)?;
        }
        Ok(())
    }

    /// Stores attributes, creation time or both. `None` leaves a value unchanged. `change` is used
    /// as in [`VolumeState::update_dos_attributes`].
    pub(super) fn set_dos_attributes(
        &self,
        target: &FsObject<'_>,
        attributes: Option<FileAttributes>,
        creation: Option<FileTime>,
        change: Option<FileTime>,
    ) -> VfsResult<()> {
        self.update_dos_attributes(target, change, |stored| {
            if let Some(attributes) = attributes {
                let fsctl_attributes = stored.attributes.unwrap_or_default() & FSCTL_ATTRIBUTES;
                stored.attributes =
                    Some(attributes.intersection(SETTABLE_ATTRIBUTES) | fsctl_attributes);
            }
            if creation.is_some() {
                stored.creation = creation;
            }
        })
    }

    /// Sets ChangeTime to the current time.
    pub(super) fn touch_change_time(&self, target: &FsObject<'_>) -> VfsResult<()> {
        self.set_dos_attributes(target, None, None, None)
    }

    /// Sets or clears one attribute.
    pub(super) fn set_attribute_flag(
        &self,
        target: &FsObject<'_>,
        flag: FileAttributes,
        is_set: bool,
    ) -> VfsResult<()> {
        self.update_dos_attributes(target, None, |stored| {
            let others = stored.attributes.unwrap_or_default().without(flag);
            stored.attributes = Some(if is_set { others | flag } else { others });
        })
    }

    /// Sets the ARCHIVE attribute of a file whose data was changed. Returns true if it was not set
    /// before. Files without stored attributes have it already.
    pub(super) fn set_archive_flag(&self, target: &FsObject<'_>) -> VfsResult<bool> {
        let lacks_archive = lacks_archive_flag(target)?;
        if lacks_archive {
            // ChangeTime stays the time of the write.
            let written = last_write(&target.statx().map_err(os_error("statx"))?);
            self.update_dos_attributes(target, Some(written), |stored| {
                stored.attributes =
                    stored.attributes.map(|stored| stored | FileAttributes::ARCHIVE);
            })?;
        }
        Ok(lacks_archive)
    }

    /// Edits the stored attributes and times. ChangeTime becomes `change`, or the current time if that is `None`.
    pub(super) fn update_dos_attributes(
        &self,
        target: &FsObject<'_>,
        change: Option<FileTime>,
        edit: impl FnOnce(&mut DosAttributes),
    ) -> VfsResult<()> {
        let _guard = self.dos_attributes_mutex.lock();
        let statx = target.statx().map_err(os_error("statx"))?;
        let mut stored = dos_attributes(target)?;
        edit(&mut stored);
        if stored.creation.is_none() {
            // The creation time must not change from now on. Without a birth time, it would follow
            // the time of the last write, which an overwrite changes.
            stored.creation = Some(birth_time(&statx));
        }
        let change_time = change.unwrap_or_else(now);
        stored.change = Some(StoredChangeTime { change_time, last_write_time: last_write(&statx) });
        store_dos_attributes(target, stored)
    }

    /// Empties a file and gives it new attributes.
    pub(super) fn overwrite(&self, fd: BorrowedFd<'_>, params: &OverwriteParams) -> VfsResult<()> {
        let target = FsObject::Open(fd);
        for (name, _) in &params.extended_attributes {
            check_attribute_name(name)?;
        }
        // This comes first because it takes the file's lock. If another process holds that lock, no data is lost.
        self.remove_streams(fd, &params.streams_in_use)?;
        retry(|| rustix::fs::ftruncate(fd, 0)).map_err(os_error("truncate"))?;
        for (name, _) in extended_attributes(&target)? {
            let full_name = format!("{CLIENT_PREFIX}{name}");
            target.remove_attribute(&full_name).map_err(os_error("remove an attribute"))?;
        }
        self.update_dos_attributes(&target, None, |stored| {
            // The integrity setting stays, and so does its attribute.
            let integrity =
                stored.attributes.unwrap_or_default() & FileAttributes::INTEGRITY_STREAM;
            stored.attributes =
                Some(params.attributes.intersection(SETTABLE_ATTRIBUTES) | integrity);
            stored.creation = params.supersede.then(now).or(stored.creation);
            stored.allocation = self.uncounted_allocation(params.allocation);
        })?;
        reparse::remove_reparse_data(&target)?;
        for (name, value) in &params.extended_attributes {
            set_extended_attribute(&target, name, value)?;
        }
        if params.allocation > 0 {
            reserve(fd, params.allocation)?;
        }
        // Truncating an empty file does not change the time of its last write.
        let unchanged = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT };
        let write = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_NOW };
        let times = Timestamps { last_access: unchanged, last_modification: write };
        match rustix::fs::futimens(fd, &times) {
            // Only the owner may set one time alone. Every writer may set both to the current time.
            Err(Errno::PERM) => {
                rustix::fs::futimens(fd, &Timestamps { last_access: write, ..times })
            }
            result => result,
        }
        .map_err(os_error("set times"))
    }

    /// Sets times. Creation time and ChangeTime are stored with the attributes.
    pub(super) fn set_times(&self, fd: BorrowedFd<'_>, times: SetTimes) -> VfsResult<()> {
        if times.access.is_some() || times.write.is_some() {
            let timestamps = Timestamps {
                last_access: timespec(times.access),
                last_modification: timespec(times.write),
            };
            rustix::fs::futimens(fd, &timestamps).map_err(os_error("set times"))?;
        }
        self.set_dos_attributes(&FsObject::Open(fd), None, times.creation, times.change)
    }
}

fn store_dos_attributes(target: &FsObject<'_>, dos: DosAttributes) -> VfsResult<()> {
    target
        .set_attribute(DOS_ATTRIBUTE, &dos.encode(), XattrFlags::empty())
        .map_err(attribute_error("store attributes"))
}

/// True if the access time lies in the current second.
pub(super) fn is_access_time_current(fd: BorrowedFd<'_>) -> VfsResult<bool> {
    // Asking for the other times would make the next write store a new one (multigrain timestamps).
    let statx = rustix::fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::ATIME);
    let statx = statx.map_err(os_error("statx"))?;
    Ok(statx.stx_atime.tv_sec == timespec(Some(now())).tv_sec)
}

pub(super) fn lacks_archive_flag(target: &FsObject<'_>) -> VfsResult<bool> {
    let stored = dos_attributes(target)?.attributes;
    Ok(stored.is_some_and(|stored| !stored.contains(FileAttributes::ARCHIVE)))
}

pub(super) fn touch_access_time(fd: BorrowedFd<'_>) -> VfsResult<()> {
    let timestamps =
        Timestamps { last_access: timespec(Some(now())), last_modification: timespec(None) };
    match rustix::fs::futimens(fd, &timestamps) {
        // Others than the owner may write a file, but not set its times.
        Err(rustix::io::Errno::PERM) => Ok(()),
        result => result.map_err(os_error("set the access time")),
    }
}

/// Sets the times of a link. Only those that the file system itself stores can be set.
pub(super) fn set_link_times(link: BorrowedFd<'_>, times: SetTimes) -> VfsResult<()> {
    let timestamps = Timestamps {
        last_access: timespec(times.access),
        last_modification: timespec(times.write),
    };
    rustix::fs::utimensat(link, c"", &timestamps, AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)
        .map_err(os_error("set times"))
}

/// The name of an attribute as clients see it. `None` if it is hidden from clients.
fn client_name(full_name: &str) -> Option<&str> {
    full_name.strip_prefix(CLIENT_PREFIX).filter(|name| check_attribute_name(name).is_ok())
}

/// The extended attributes of clients, in order of name.
pub(super) fn extended_attributes(target: &FsObject<'_>) -> VfsResult<Vec<(String, Bytes)>> {
    let mut found = Vec::new();
    for full_name in target.attribute_names().map_err(os_error("list attributes"))? {
        let Some(name) = client_name(&full_name) else { continue };
        if let Some(value) = target.attribute(&full_name).map_err(os_error("read an attribute"))? {
            found.push((name.to_owned(), Bytes::from(value)));
        }
    }
    Ok(found)
}

/// Size of the extended attributes of clients in a listing.
pub(super) fn read_ea_size(target: &FsObject<'_>) -> VfsResult<u32> {
    let names = target.attribute_names().map_err(os_error("list attributes"))?;
    if names.iter().all(|full_name| client_name(full_name).is_none()) {
        return Ok(0);
    }
    let all = extended_attributes(target)?;
    Ok(ea_size(all.iter().map(|(name, value)| (name.len(), value.len()))))
}

/// Value of one extended attribute of clients, found case-insensitively.
pub(super) fn extended_attribute(target: &FsObject<'_>, name: &str) -> VfsResult<Bytes> {
    check_attribute_name(name)?;
    let names = target.attribute_names().map_err(os_error("list attributes"))?;
    let full_name = stored_attribute_name(&names, name).ok_or(VfsError::NoSuchAttribute)?;
    let value = target.attribute(full_name).map_err(os_error("read an attribute"))?;
    value.map(Bytes::from).ok_or(VfsError::NoSuchAttribute)
}

/// Sets or removes one extended attribute of clients. An existing one keeps its spelling.
pub(super) fn set_extended_attribute(
    target: &FsObject<'_>,
    name: &str,
    value: &[u8],
) -> VfsResult<()> {
    check_attribute_name(name)?;
    let names = target.attribute_names().map_err(os_error("list attributes"))?;
    let stored = stored_attribute_name(&names, name);
    if value.is_empty() {
        return match stored {
            Some(full_name) => {
                target.remove_attribute(full_name).map_err(os_error("remove an attribute"))
            }
            None => Ok(()),
        };
    }
    let full_name = stored.map_or_else(|| format!("{CLIENT_PREFIX}{name}"), str::to_owned);
    if stored.is_none() && !has_room_for_attribute(&names, &full_name) {
        return Err(VfsError::TooLarge);
    }
    target
        .set_attribute(&full_name, value, XattrFlags::empty())
        .map_err(attribute_error("set an attribute"))
}

/// True if a client may add the attribute `new` to a file that has those with the full names `names`.
pub(super) fn has_room_for_attribute(names: &[String], new: &str) -> bool {
    let size: usize =
        names.iter().map(String::as_str).chain([new]).map(|name| name.len() + 1).sum();
    size <= ATTRIBUTE_LIST_MAX - ATTRIBUTE_LIST_RESERVE
}

/// The one of the full names `names` under which a client's attribute is stored, found case-insensitively.
fn stored_attribute_name<'n>(names: &'n [String], name: &str) -> Option<&'n str> {
    names.iter().map(String::as_str).find(|full_name| {
        let stored = full_name.strip_prefix(CLIENT_PREFIX);
        stored.is_some_and(|stored| {
            stored.eq_ignore_ascii_case(name) && !is_internal_attribute(stored)
        })
    })
}

/// Converts errors of setting an attribute. File systems have several errors for a value that does not fit.
pub(super) fn attribute_error(operation: &'static str) -> impl Fn(Errno) -> VfsError {
    move |errno| match errno {
        Errno::TOOBIG | Errno::RANGE | Errno::NOSPC => VfsError::TooLarge,
        other => os_error(operation)(other),
    }
}

fn timespec(time: Option<FileTime>) -> Timespec {
    match time {
        None => Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT },
        Some(time) => {
            let (seconds, nanos) = time.to_unix();
            Timespec { tv_sec: seconds, tv_nsec: nanos.into() }
        }
    }
}

/// The time of the kernel's clock, which its file systems use for timestamps, too.
///
/// The C library may report another time, as with libfaketime. The clock of rustix panics if the vDSO lacks `getcpu`.
#[expect(unsafe_code, reason = "no library makes this system call directly")]
pub(super) fn now() -> FileTime {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec` to the pointer, which is valid for the call.
    let status =
        unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_REALTIME, &raw mut now) };
    assert_eq!(status, 0, "the real-time clock can always be read");
    FileTime::from_unix(now.tv_sec, now.tv_nsec as u32)
}
