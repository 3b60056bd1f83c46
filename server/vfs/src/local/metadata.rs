//! Metadata that is stored with a file: attributes, times, extended attributes of clients.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};
use rustix::fs::{AtFlags, Statx, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::dos_attributes::{Changed, DOS_ATTRIBUTE, DosAttributes};
use super::errno::on;
use super::journal::device_of;
use super::reparse;
use super::reservation::reserve;
use super::security::store_security;
use super::sync_group::sync_failed;
use super::target::Target;
use super::volume::{Volume, birth, dos_attributes, last_write, retry};
use crate::name_rules::{check_attribute_name, is_own_attribute};
use crate::{
    FileKind, KEPT_ATTRIBUTES, MARKS, NewNode, Overwrite, SetTimes, VfsError, VfsResult, ea_size,
};

/// Prefix that Linux requires in the names of clients' attributes.
const CLIENT_PREFIX: &str = "user.";

impl Volume {
    /// Stores the metadata of a new object, whose stat data is `statx`, and allocates its space.
    pub(super) fn furnish(&self, fd: &OwnedFd, statx: &Statx, new: &NewNode) -> VfsResult<()> {
        let target = Target::Open(fd.as_fd());
        let dos = DosAttributes {
            attributes: Some(new.attributes.intersection(KEPT_ATTRIBUTES)),
            creation: new.creation.or_else(|| Some(birth(statx))),
            change: Some(Changed { at: now(), written: last_write(statx) }),
            allocation: self.uncounted_allocation(new.allocation),
        };
        store_dos(&target, dos)?;
        if let Some(descriptor) = &new.security {
            store_security(&target, descriptor)?;
        }
        for (name, value) in &new.attributes_extended {
            set_extended(&target, name, value)?;
        }
        if new.kind == FileKind::File && new.allocation > 0 {
            reserve(fd.as_fd(), new.allocation)?;
        }
        if new.stable && self.journaled != Some(device_of(statx)) {
            rustix::fs::fsync(fd).map_err(sync_failed)?;
        }
        Ok(())
    }

    /// Stores attributes, creation time or both. `None` leaves a value unchanged. `change` is used
    /// as in [`Volume::change_dos`].
    pub(super) fn keep_dos(
        &self,
        target: &Target<'_>,
        attributes: Option<FileAttributes>,
        creation: Option<FileTime>,
        change: Option<FileTime>,
    ) -> VfsResult<()> {
        self.change_dos(target, change, |kept| {
            if let Some(attributes) = attributes {
                let marks = kept.attributes.unwrap_or_default() & MARKS;
                kept.attributes = Some(attributes.intersection(KEPT_ATTRIBUTES) | marks);
            }
            if creation.is_some() {
                kept.creation = creation;
            }
        })
    }

    /// Sets or clears one attribute.
    pub(super) fn mark(
        &self,
        target: &Target<'_>,
        mark: FileAttributes,
        is_set: bool,
    ) -> VfsResult<()> {
        self.change_dos(target, None, |kept| {
            let others = kept.attributes.unwrap_or_default().without(mark);
            kept.attributes = Some(if is_set { others | mark } else { others });
        })
    }

    /// Sets the ARCHIVE attribute of a file whose data was changed. Returns true if it was not set
    /// before. Files without stored attributes have it already.
    pub(super) fn mark_to_archive(&self, target: &Target<'_>) -> VfsResult<bool> {
        let kept = dos_attributes(target)?.attributes;
        let unmarked = kept.is_some_and(|kept| !kept.contains(FileAttributes::ARCHIVE));
        if unmarked {
            // ChangeTime stays the time of the write.
            let written = last_write(&target.statx().map_err(on("statx"))?);
            self.change_dos(target, Some(written), |kept| {
                kept.attributes = kept.attributes.map(|kept| kept | FileAttributes::ARCHIVE);
            })?;
        }
        Ok(unmarked)
    }

    /// Edits the stored attributes and times. ChangeTime becomes `change`, or the current time if that is `None`.
    pub(super) fn change_dos(
        &self,
        target: &Target<'_>,
        change: Option<FileTime>,
        edit: impl FnOnce(&mut DosAttributes),
    ) -> VfsResult<()> {
        let _both = self.dos_attributes.lock();
        let statx = target.statx().map_err(on("statx"))?;
        let mut kept = dos_attributes(target)?;
        edit(&mut kept);
        if kept.creation.is_none() {
            // The creation time must not change from now on. Without a birth time, it would follow
            // the time of the last write, which an overwrite changes.
            kept.creation = Some(birth(&statx));
        }
        let at = change.unwrap_or_else(now);
        kept.change = Some(Changed { at, written: last_write(&statx) });
        store_dos(target, kept)
    }

    /// Empties a file and gives it new attributes.
    pub(super) fn overwrite(&self, fd: BorrowedFd<'_>, what: &Overwrite) -> VfsResult<()> {
        let target = Target::Open(fd);
        for (name, _) in &what.attributes_extended {
            check_attribute_name(name)?;
        }
        // This comes first because it takes the file's lock. If another process holds that lock, no data is lost.
        self.remove_streams(fd, &what.streams_in_use)?;
        retry(|| rustix::fs::ftruncate(fd, 0)).map_err(on("truncate"))?;
        for (name, _) in extended(&target)? {
            let full = format!("{CLIENT_PREFIX}{name}");
            target.remove_attribute(&full).map_err(on("remove an attribute"))?;
        }
        self.change_dos(&target, None, |kept| {
            kept.attributes = Some(what.attributes.intersection(KEPT_ATTRIBUTES));
            kept.creation = what.supersede.then(now).or(kept.creation);
            kept.allocation = self.uncounted_allocation(what.allocation);
        })?;
        reparse::forget(&target)?;
        for (name, value) in &what.attributes_extended {
            set_extended(&target, name, value)?;
        }
        if what.allocation > 0 {
            reserve(fd, what.allocation)?;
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
        .map_err(on("set times"))
    }

    /// Sets times. Creation time and ChangeTime are stored with the attributes.
    pub(super) fn set_times(&self, fd: BorrowedFd<'_>, times: SetTimes) -> VfsResult<()> {
        if times.access.is_some() || times.write.is_some() {
            let both = Timestamps {
                last_access: timespec(times.access),
                last_modification: timespec(times.write),
            };
            rustix::fs::futimens(fd, &both).map_err(on("set times"))?;
        }
        self.keep_dos(&Target::Open(fd), None, times.creation, times.change)
    }
}

fn store_dos(target: &Target<'_>, dos: DosAttributes) -> VfsResult<()> {
    target
        .set_attribute(DOS_ATTRIBUTE, &dos.encode(), XattrFlags::empty())
        .map_err(too_much("store attributes"))
}

/// Sets the times of a link. Only those that the file system itself stores can be set.
pub(super) fn set_link_times(link: BorrowedFd<'_>, times: SetTimes) -> VfsResult<()> {
    let both = Timestamps {
        last_access: timespec(times.access),
        last_modification: timespec(times.write),
    };
    rustix::fs::utimensat(link, c"", &both, AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)
        .map_err(on("set times"))
}

/// The name by which clients know an attribute. `None` if it is not an attribute of clients.
fn client_name(full: &str) -> Option<&str> {
    full.strip_prefix(CLIENT_PREFIX).filter(|name| check_attribute_name(name).is_ok())
}

/// The extended attributes of clients, in order of name.
pub(super) fn extended(target: &Target<'_>) -> VfsResult<Vec<(String, Bytes)>> {
    let mut found = Vec::new();
    for full in target.attribute_names().map_err(on("list attributes"))? {
        let Some(name) = client_name(&full) else { continue };
        if let Some(value) = target.attribute(&full).map_err(on("read an attribute"))? {
            found.push((name.to_owned(), Bytes::from(value)));
        }
    }
    Ok(found)
}

/// Size of the extended attributes of clients in a listing.
pub(super) fn room_of_extended(target: &Target<'_>) -> VfsResult<u32> {
    let names = target.attribute_names().map_err(on("list attributes"))?;
    if names.iter().all(|full| client_name(full).is_none()) {
        return Ok(0);
    }
    let all = extended(target)?;
    Ok(ea_size(all.iter().map(|(name, value)| (name.len(), value.len()))))
}

/// Value of one extended attribute of clients, found without case.
pub(super) fn one_extended(target: &Target<'_>, name: &str) -> VfsResult<Bytes> {
    check_attribute_name(name)?;
    let full = spelling(target, name)?.ok_or(VfsError::NoSuchAttribute)?;
    let value = target.attribute(&full).map_err(on("read an attribute"))?;
    value.map(Bytes::from).ok_or(VfsError::NoSuchAttribute)
}

/// Sets or removes one extended attribute of clients. An existing one keeps its spelling.
pub(super) fn set_extended(target: &Target<'_>, name: &str, value: &[u8]) -> VfsResult<()> {
    check_attribute_name(name)?;
    let kept = spelling(target, name)?;
    if value.is_empty() {
        return match kept {
            Some(full) => target.remove_attribute(&full).map_err(on("remove an attribute")),
            None => Ok(()),
        };
    }
    let full = kept.unwrap_or_else(|| format!("{CLIENT_PREFIX}{name}"));
    target.set_attribute(&full, value, XattrFlags::empty()).map_err(too_much("set an attribute"))
}

/// The full name under which a client's attribute is stored, found without case.
fn spelling(target: &Target<'_>, name: &str) -> VfsResult<Option<String>> {
    let names = target.attribute_names().map_err(on("list attributes"))?;
    Ok(names.into_iter().find(|full| {
        let kept = full.strip_prefix(CLIENT_PREFIX);
        kept.is_some_and(|kept| kept.eq_ignore_ascii_case(name) && !is_own_attribute(kept))
    }))
}

/// Converts errors of setting an attribute. File systems report one that does not fit in several ways.
pub(super) fn too_much(operation: &'static str) -> impl Fn(Errno) -> VfsError {
    move |errno| match errno {
        Errno::TOOBIG | Errno::RANGE | Errno::NOSPC => VfsError::TooLarge,
        other => on(operation)(other),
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

/// The time of the host's clock, which its file systems use for timestamps, too.
pub(super) fn now() -> FileTime {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    FileTime::from_unix(now.tv_sec, now.tv_nsec as u32)
}
