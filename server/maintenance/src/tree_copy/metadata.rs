//! Owner, mode, times and extended attributes of a directory that stays in place.

use std::fs::{File, FileTimes};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use rustix::fs::XattrFlags;

/// XATTR_SIZE_MAX and XATTR_LIST_MAX of Linux.
pub const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The extended attributes with the ACLs, streams and other metadata of clients. The id that a volume without birth times gives
/// an object is none of them: connected clients know the directory by it.
pub fn client_attributes(object: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = rustix::fs::flistxattr(object, &mut list[..])?;
    let is_of_clients = |name: &&[u8]| {
        let prefixes = [&b"user."[..], b"security.NTACL", b"system.posix_acl_"];
        prefixes.iter().any(|it| name.starts_with(it))
            && *name != holdfast_vfs::local::ID_ATTRIBUTE.as_bytes()
    };
    Ok(list[..length].split(|byte| *byte == 0).filter(is_of_clients).map(<[u8]>::to_vec).collect())
}

pub fn copy_metadata(source: &Path, destination: &Path) -> io::Result<()> {
    let source = File::open(source)?;
    let destination = File::open(destination)?;
    let metadata = source.metadata()?;
    fchown(&destination, Some(metadata.uid()), Some(metadata.gid()))?;
    destination.set_permissions(metadata.permissions())?;
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    for name in client_attributes(&source)? {
        let length = rustix::fs::fgetxattr(&source, &name[..], &mut value[..])?;
        rustix::fs::fsetxattr(&destination, name, &value[..length], XattrFlags::empty())?;
    }
    destination.set_times(FileTimes::new().set_modified(metadata.modified()?))
}
