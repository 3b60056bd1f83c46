//! Large streams, which lie outside the folder of their file: which ones a tree needs, and their copies.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use holdfast_terminal::CommandResult;
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::restore::{
    ExternalStream, ObjectMetadata, entry_names, open_directory, stat_entry,
};
use holdfast_vfs::name_rules::STREAMS_DIRECTORY;
use rustix::io::Errno;

use super::content::{Owner, copy_file};
use super::removal::remove_entry;
use super::walk::{Entry, for_each_object, in_path, split_last};

/// The large streams of `path`, of everything beneath it and of the directories above it. `image` looks like the root of a
/// volume, and the results are paths from such a root.
pub fn large_streams(image: &Path, path: &VolumePath) -> anyhow::Result<Vec<VolumePath>> {
    let mut streams = BTreeSet::new();
    let mut collect = |object: BorrowedFd<'_>| {
        streams.extend(
            ExternalStream::all_of(&ObjectMetadata::read(object)?)
                .iter()
                .map(ExternalStream::content_path),
        );
        io::Result::Ok(())
    };
    let (parent, name) = split_last(path.as_str());
    let mut directory = OwnedFd::from(File::open(image)?);
    for name in parent.split('/') {
        directory = open_directory(&directory, name).map_err(|errno| in_path(parent, errno))?;
        collect(directory.as_fd())?;
    }
    let top = (directory.as_fd(), if path.is_root() { "." } else { name });
    for_each_object(top, path.as_str(), |object, _| collect(object))?;
    Ok(streams.iter().map(|stream| VolumePath::parse(stream)).collect::<Result<_, _>>()?)
}

/// Gives copied objects large streams of their own.
pub struct StreamCopier {
    /// The roots in which the content of a stream is looked for, in this order.
    sources: Vec<OwnedFd>,
    /// The root that gets the copies.
    destination: OwnedFd,
    owner: Owner,
    /// The id of the next directory of streams.
    next_id: u128,
}

impl StreamCopier {
    /// The ids of the new directories of streams begin with `prefix`, which must be random.
    pub fn new(
        sources: Vec<OwnedFd>,
        destination: OwnedFd,
        owner: Owner,
        prefix: u64,
    ) -> StreamCopier {
        StreamCopier { sources, destination, owner, next_id: u128::from(prefix) << 64 }
    }

    /// Copies the large streams of an object, and lets its metadata point to the copies.
    pub fn copy_streams_of(&mut self, object: &mut ObjectMetadata) -> io::Result<()> {
        for mut stream in ExternalStream::all_of(object) {
            let Some(content) = self.open_content(&stream.content_path())? else {
                // The object was a copy that a host had made, and had no such stream.
                stream.remove_from(object);
                continue;
            };
            let modified = File::from(content.try_clone()?).metadata()?.modified()?;
            stream.redirect(object, self.next_id);
            let path = stream.content_path();
            let (directory, name) = split_last(&path);
            let directory = self.owner.ensure_directory(&self.destination, directory)?;
            let copy = copy_file(content, (directory.as_fd(), name), || {})?;
            ExternalStream::mark_as_copied(copy.as_fd())?;
            self.owner.take(&copy)?;
            copy.set_modified(modified)?;
        }
        self.next_id += 1;
        Ok(())
    }

    fn open_content(&self, path: &str) -> io::Result<Option<OwnedFd>> {
        let (directory, name) = split_last(path);
        for source in &self.sources {
            let directory = match open_directory(source, directory) {
                Err(Errno::NOENT) => continue,
                opened => opened?,
            };
            let Some(stat) = stat_entry(&directory, name)? else { continue };
            let entry = Entry { parent: directory.as_fd(), name, stat: &stat, path };
            if !entry.kind().is_file() {
                return Err(io::Error::other("the content of one of its streams is no file"));
            }
            return entry.open().map(Some);
        }
        Ok(None)
    }
}

/// Removes what a [`StreamCopier`] with this prefix has put below `root`.
pub fn remove_copied_streams(root: BorrowedFd<'_>, prefix: u64) -> CommandResult {
    let streams = match open_directory(root, STREAMS_DIRECTORY) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let prefix = format!("{prefix:016x}");
    let names = entry_names(streams.as_fd())?;
    let mut copied = names.iter().filter(|name| name.starts_with(&prefix));
    copied.try_for_each(|name| remove_entry(streams.as_fd(), name))
}
