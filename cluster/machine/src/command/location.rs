//! The location of a file in the directory tree.

use std::sync::Arc;

use holdfast_proto::types::{FileKey, FoldedName};

use crate::state::{WaitNumber, limits};

/// How many changes of names a node knew of before it looked a path up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct NameVersion {
    /// Changes in the log.
    pub replicated: u64,
    /// Changes that the node itself has decided under delegations.
    pub delegated: u64,
    /// The [`super::Command::ReservePath`] under which the path was looked up. Set only since version 23.
    pub reservation: Option<WaitNumber>,
}

/// Changes with each create that begins in a directory while an open could delete the directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct DirectoryVersion(pub u32);

/// The location of a file in the directory tree. A named stream lies beneath its file, as if the file were a directory.
/// Its name begins with a colon.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FileLocation {
    /// The directory that holds the name. For the root of the volume: the root itself.
    pub parent: FileKey,
    /// The directories above `parent`, beginning with the root of the volume. `parent` is not among them.
    /// Shared with other locations, so that the memory of an open does not grow with the list.
    pub ancestors: Arc<[FileKey]>,
    /// Path from the root of the volume, spelt as on the storage, with `/` between components. Empty for the root.
    /// Another node opens the file by this path and then checks the FileKey.
    pub path: String,
}

/// A directory with its own location.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LocatedDirectory {
    pub dir: FileKey,
    pub location: FileLocation,
}

impl LocatedDirectory {
    /// The location of `name` in this directory.
    pub fn child(&self, name: &str) -> FileLocation {
        let LocatedDirectory { dir, location } = self;
        if location.path.is_empty() {
            return FileLocation { parent: *dir, ancestors: Arc::default(), path: name.to_owned() };
        }
        let path = format!("{}/{name}", location.path);
        FileLocation { parent: *dir, ancestors: location.enclosing_directories().collect(), path }
    }
}

impl FileLocation {
    /// The last component as it is spelt on the storage.
    pub fn name(&self) -> &str {
        // A command asks dozens of times, and `rsplit` is slow for short names.
        let separator = self.path.bytes().rposition(|byte| byte == b'/');
        &self.path[separator.map_or(0, |position| position + 1)..]
    }

    /// True for a named stream: `parent` is its file.
    pub fn is_stream(&self) -> bool {
        self.name().starts_with(':')
    }

    /// The location of the directory that this lies in, or of the file that the stream belongs to.
    pub fn parent_location(&self) -> FileLocation {
        let (parent, ancestors) = match self.ancestors.split_last() {
            Some((parent, above)) => (*parent, above.into()),
            None => (self.parent, Arc::default()),
        };
        let path = self.path.rsplit_once('/').map_or("", |(file, _)| file).to_owned();
        FileLocation { parent, ancestors, path }
    }

    /// The directories above the name, beginning with the root of the volume. For a stream, the last one is its file.
    pub fn enclosing_directories(&self) -> impl Iterator<Item = FileKey> {
        self.ancestors.iter().copied().chain([self.parent])
    }

    /// The root of the volume.
    pub fn volume_root(&self) -> LocatedDirectory {
        let dir = *self.ancestors.first().unwrap_or(&self.parent);
        LocatedDirectory { dir, location: FileLocation { parent: dir, ..FileLocation::default() } }
    }

    /// The directory whose listing shows changes at this location. For a stream that is the directory of its file,
    /// whose times change too.
    pub fn listing_directory(&self) -> FileKey {
        match self.ancestors.last() {
            Some(above) if self.is_stream() => *above,
            _ => self.parent,
        }
    }

    /// This location after the directory `dir` has moved to `to`. None if it is not beneath `dir`.
    pub(crate) fn after_move_of(&self, dir: FileKey, to: &FileLocation) -> Option<FileLocation> {
        let directories = self.enclosing_directories();
        let from_dir: Vec<FileKey> = directories.skip_while(|ancestor| *ancestor != dir).collect();
        let (parent, between) = from_dir.split_last()?;
        // Each of these directories contributes the name of one entry to the path.
        let mut names: Vec<&str> = self.path.rsplit('/').take(from_dir.len()).collect();
        names.push(&to.path);
        names.reverse();
        let ancestors = [&to.ancestors[..], &[to.parent], between].concat().into();
        Some(FileLocation { parent: *parent, ancestors, path: names.join("/") })
    }

    /// Approximate memory that an open needs for its location, in bytes.
    pub fn approximate_size(&self) -> usize {
        self.path.len() + limits::ANCESTOR_BYTES * self.ancestors.len()
    }

    /// True if entries about delegations have room for this location.
    pub fn fits_delegation(&self) -> bool {
        self.path.len() + limits::ENCODED_KEY_BYTES * self.ancestors.len()
            <= limits::DELEGATED_LOCATION_BYTES
    }

    /// The location of the file itself, also if this is the location of one of its streams.
    pub fn without_stream(&self) -> FileLocation {
        if self.is_stream() { self.parent_location() } else { self.clone() }
    }

    /// The last component, case-folded. Together with `parent` it is the key of reservations.
    pub fn folded_name(&self) -> FoldedName {
        FoldedName::new(self.name())
    }
}
