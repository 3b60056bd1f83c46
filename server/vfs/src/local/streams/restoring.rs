//! Gives the files that were copied out of a snapshot the external streams that they had there.
//!
//! Their pointers lead to the streams of the current files. Each such file therefore gets a directory of streams under a new id.
//! Its content counts as copied, as after the restoration of a whole volume.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::Path;

use rustix::fs::{OFlags, XattrFlags};

use super::attribute::{self, StreamContent, StreamPointer};
use super::external::{FINGERPRINT_ATTRIBUTE, stream_directory_path, stream_file_path};
use crate::local::fs_object::FsObject;
use crate::local::tree_walk::for_each_object;
use crate::local::volume::{DIRECTORY_MODE, FILE_MODE};
use crate::name_rules::STREAMS_DIRECTORY;

/// `tree` is a copy of a directory of `snapshot`, which is one of `volume`, apart from the entries that `is_excluded` names.
/// `salt` must be random. Blocks.
pub fn restore_external_streams(
    volume: &Path,
    snapshot: &Path,
    tree: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    salt: u128,
) -> io::Result<()> {
    // A file with several names is visited again.
    let mut new_owners = BTreeSet::new();
    for_each_object(tree, is_excluded, &mut |object, _| {
        for (attribute, pointer) in pointers_of(object)? {
            if new_owners.contains(&pointer.owner) {
                continue;
            }
            let restored = StreamPointer { owner: pointer.owner ^ salt, ..pointer };
            new_owners.insert(restored.owner);
            // Without content, the file was a copy that a host had made, and had no such stream.
            let content = snapshot.join(stream_file_path(&pointer));
            if content.try_exists()? {
                copy_content(&content, volume, &restored)?;
            }
            let value = StreamContent::External(restored).encode();
            FsObject::Open(object).set_attribute(&attribute, &value, XattrFlags::empty())?;
        }
        Ok(())
    })
}

fn pointers_of(object: BorrowedFd<'_>) -> io::Result<Vec<(String, StreamPointer)>> {
    let object = FsObject::Open(object);
    let mut pointers = Vec::new();
    for name in object.attribute_names()? {
        if attribute::stream_name(&name).is_some()
            && let Some(value) = object.attribute(&name)?
            && let (StreamContent::External(pointer), _) = StreamContent::decode(value)
        {
            pointers.push((name, pointer));
        }
    }
    Ok(pointers)
}

fn copy_content(source: &Path, volume: &Path, pointer: &StreamPointer) -> io::Result<()> {
    let no_link = OFlags::NOFOLLOW.bits().cast_signed();
    let mut source = File::options().read(true).custom_flags(no_link).open(source)?;
    let original = source.metadata()?;
    for directory in [STREAMS_DIRECTORY, &stream_directory_path(pointer.owner)] {
        let path = volume.join(directory);
        match DirBuilder::new().mode(DIRECTORY_MODE.bits()).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => {
                created.and_then(|()| lchown(&path, Some(original.uid()), Some(original.gid())))?
            }
        }
    }
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(FILE_MODE.bits());
    let mut copy = options.open(volume.join(stream_file_path(pointer)))?;
    io::copy(&mut source, &mut copy)?;
    fchown(&copy, Some(original.uid()), Some(original.gid()))?;
    copy.set_modified(original.modified()?)?;
    // No file has this fingerprint, so the content counts as copied.
    Ok(FsObject::Open(copy.as_fd()).set_attribute(
        FINGERPRINT_ATTRIBUTE,
        &[0],
        XattrFlags::empty(),
    )?)
}
