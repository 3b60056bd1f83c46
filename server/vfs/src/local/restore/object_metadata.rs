//! Everything about a file or directory except its content.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{Gid, Mode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::byte_names::{decode_name, encode_name};
use crate::local::dos_attributes::{DOS_ATTRIBUTE, DosAttributes, StoredChangeTime};
use crate::local::fs_object::FsObject;
use crate::local::identity::ID_ATTRIBUTE;
use crate::local::reparse::REPARSE_ATTRIBUTE;
use crate::local::volume::{birth_time, last_change, last_write};
use crate::local::volume_id_file::INODE_IDS_ATTRIBUTE;

/// XATTR_SIZE_MAX and XATTR_LIST_MAX of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// The attributes with ACLs, streams and other metadata of clients.
const CLIENT_PREFIXES: [&str; 3] = ["user.", "security.NTACL", "system.posix_acl_"];
/// The attributes that only one kind of file system has: the ACL of NFS, and the compression of btrfs.
const FILE_SYSTEM_PREFIXES: [&str; 2] = ["system.nfs4_acl", "btrfs."];
/// Markers that name a step of the log.
const MARKER_PREFIX: &str = "user.holdfast.intent";

/// Owner, mode, times and extended attributes, without those that identify the object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectMetadata {
    pub user: u32,
    pub group: u32,
    mode: u32,
    /// Seconds and nanoseconds.
    accessed: (i64, i64),
    modified: (i64, i64),
    pub(in crate::local) attributes: BTreeMap<String, Vec<u8>>,
}

impl ObjectMetadata {
    pub fn read(object: impl AsFd) -> Result<ObjectMetadata, Errno> {
        let object = object.as_fd();
        let stat = rustix::fs::fstat(object)?;
        Ok(ObjectMetadata {
            user: stat.st_uid,
            group: stat.st_gid,
            mode: stat.st_mode & 0o7777,
            accessed: (stat.st_atime, stat.st_atime_nsec as i64),
            modified: (stat.st_mtime, stat.st_mtime_nsec as i64),
            attributes: read_attributes(object)?,
        })
    }

    /// Stores the CreationTime and ChangeTime that clients see of `object`. A file that the host has created has them from its
    /// inode, and a copy gets another one.
    pub fn keep_times_of(&mut self, object: BorrowedFd<'_>) -> Result<(), Errno> {
        let statx = FsObject::Open(object).statx()?;
        let stored = self.attributes.get(DOS_ATTRIBUTE);
        let stored = stored.and_then(|value| DosAttributes::decode(value)).unwrap_or_default();
        let change = StoredChangeTime {
            change_time: last_change(&statx),
            last_write_time: last_write(&statx),
        };
        let complete = DosAttributes {
            creation: stored.creation.or(Some(birth_time(&statx))),
            change: stored.change.or(Some(change)),
            ..stored
        };
        if complete != stored {
            self.attributes.insert(DOS_ATTRIBUTE.to_owned(), complete.encode());
        }
        Ok(())
    }

    /// Without what a faithful copy on another file system may lack, or what reading it changes.
    pub fn portable(mut self) -> ObjectMetadata {
        self.attributes
            .retain(|name, _| !FILE_SYSTEM_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        ObjectMetadata { accessed: (0, 0), modified: self.modified.max((0, 0)), ..self }
    }

    /// True for a link that a client has made, or another reparse point.
    pub fn is_reparse_point(&self) -> bool {
        self.attributes.contains_key(REPARSE_ATTRIBUTE)
    }

    /// Changes only what differs, so that a node needs no privilege for what stays.
    pub fn write(&self, object: impl AsFd) -> Result<(), Errno> {
        let object = object.as_fd();
        let present = ObjectMetadata::read(object)?;
        if (present.user, present.group) != (self.user, self.group) {
            rustix::fs::fchown(
                object,
                Some(Uid::from_raw(self.user)),
                Some(Gid::from_raw(self.group)),
            )?;
        }
        for name in present.attributes.keys().filter(|name| !self.attributes.contains_key(*name)) {
            rustix::fs::fremovexattr(object, &*encode_name(name))?;
        }
        for (name, value) in &self.attributes {
            if present.attributes.get(name) != Some(value) {
                rustix::fs::fsetxattr(object, &*encode_name(name), value, XattrFlags::empty())?;
            }
        }
        // The owner and a POSIX ACL change the mode.
        if rustix::fs::fstat(object)?.st_mode & 0o7777 != self.mode {
            rustix::fs::fchmod(object, Mode::from_raw_mode(self.mode))?;
        }
        let time = |(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec };
        let times =
            Timestamps { last_access: time(self.accessed), last_modification: time(self.modified) };
        match rustix::fs::futimens(object, &times) {
            // A node may serve a directory that it does not own. Each of its changes there sets the time, too.
            Err(Errno::PERM) if !rustix::process::geteuid().is_root() => Ok(()),
            result => result,
        }
    }
}

fn read_attributes(object: BorrowedFd<'_>) -> Result<BTreeMap<String, Vec<u8>>, Errno> {
    let mut list = Vec::with_capacity(ATTRIBUTE_BYTES_MAX);
    match rustix::fs::flistxattr(object, rustix::buffer::spare_capacity(&mut list)) {
        Ok(_) | Err(Errno::OPNOTSUPP) => {}
        Err(errno) => return Err(errno),
    }
    let mut attributes = BTreeMap::new();
    let mut value = Vec::with_capacity(ATTRIBUTE_BYTES_MAX);
    for stored_name in list.split(|byte| *byte == 0) {
        let name = decode_name(stored_name);
        let identifies =
            name == ID_ATTRIBUTE || name.starts_with(MARKER_PREFIX) || name == INODE_IDS_ATTRIBUTE;
        if !identifies
            && CLIENT_PREFIXES
                .iter()
                .chain(&FILE_SYSTEM_PREFIXES)
                .any(|prefix| name.starts_with(prefix))
        {
            value.clear();
            rustix::fs::fgetxattr(object, stored_name, rustix::buffer::spare_capacity(&mut value))?;
            attributes.insert(name.into_owned(), value.clone());
        }
    }
    Ok(attributes)
}
