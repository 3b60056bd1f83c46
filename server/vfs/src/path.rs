//! Paths inside a volume, and references to the files and directories at them.
//!
//! Invariant: a [`VolumePath`] contains no empty component, no `.` and no `..`, so that it can only lead down. A path
//! spells names as the storage does. Names are matched case-insensitively only when a client's path is resolved.

use core::fmt;

use holdfast_proto::types::FileKey;

use super::name_rules::is_stream;
use super::{VfsError, VfsResult};

/// Maximum depth of a path, in components from the root of the volume. The replicated state stores the ancestors of
/// each open, so this bounds the size of an open there.
pub const MAX_DEPTH: usize = 255;

/// A path from the root of a volume, in the storage's own spelling, its components joined by `/`.
/// The empty path is the root.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct VolumePath(String);

impl VolumePath {
    /// The root of the volume.
    pub const fn root() -> VolumePath {
        VolumePath(String::new())
    }

    /// Parses a path from the configuration or the log. Leading and trailing separators are allowed.
    pub fn parse(text: &str) -> VfsResult<VolumePath> {
        let trimmed = text.trim_matches('/');
        if trimmed.is_empty() {
            return Ok(VolumePath::root());
        }
        let is_invalid = |part: &str| matches!(part, "" | "." | "..") || part.contains('\0');
        if trimmed.split('/').any(is_invalid) {
            return Err(VfsError::InvalidPath);
        }
        if trimmed.split('/').count() > MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        Ok(VolumePath(trimmed.to_owned()))
    }

    /// The path of `name` in this directory. `name` is one component that the storage has returned
    /// or that has passed the name rules.
    pub fn join(&self, name: &str) -> VolumePath {
        debug_assert!(!name.is_empty() && !name.contains('/') && name != "." && name != "..");
        if self.0.is_empty() {
            VolumePath(name.to_owned())
        } else {
            VolumePath(format!("{}/{name}", self.0))
        }
    }

    /// The text, without a leading separator.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for the root of the volume.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The components from the top down.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter(|part| !part.is_empty())
    }

    /// True if the path is `other` or lies below it.
    pub fn is_within(&self, other: &VolumePath) -> bool {
        let rest = self.0.strip_prefix(&other.0);
        rest.is_some_and(|rest| other.is_root() || rest.is_empty() || rest.starts_with('/'))
    }

    /// The directory above and the last component; `None` for the root.
    pub fn split_last(&self) -> Option<(VolumePath, &str)> {
        if self.0.is_empty() {
            return None;
        }
        Some(match self.0.rsplit_once('/') {
            Some((parent, name)) => (VolumePath(parent.to_owned()), name),
            None => (VolumePath::root(), &self.0),
        })
    }
}

impl fmt::Debug for VolumePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.0)
    }
}

impl fmt::Display for VolumePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A file or directory, with the path at which it was last seen. Any node of the cluster can open
/// it, and checks that the path still leads to the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileRef {
    /// The path at which the object was last seen.
    pub path: VolumePath,
    /// Identity of the object.
    pub key: FileKey,
}

impl FileRef {
    /// The path of the file and the name of the stream, if the path leads to a stream.
    pub fn stream(&self) -> Option<(VolumePath, &str)> {
        self.path.split_last().filter(|(_, name)| is_stream(name))
    }
}

/// A directory in which a name is looked up, created, moved or removed. Each such step opens the
/// directory by its path and checks its key. The step fails with [`VfsError::Replaced`] if the path
/// leads to another directory by now. For the names of streams, this is the file to which they belong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirRef {
    /// Identity of the directory.
    pub key: FileKey,
    /// Path of the directory.
    pub path: VolumePath,
    /// The keys of the directories above it, from the root of the volume down to its parent.
    /// Empty for the root of the volume.
    pub ancestors: Vec<FileKey>,
}

impl DirRef {
    /// Number of components from the root of the volume to the directory.
    pub fn depth(&self) -> usize {
        self.path.components().count()
    }

    /// Path and key of the directory, for opening it.
    pub fn file_ref(&self) -> FileRef {
        FileRef { path: self.path.clone(), key: self.key }
    }

    /// Path and key of an object in this directory. `name` is in the storage's spelling.
    pub fn child(&self, name: &str, key: FileKey) -> FileRef {
        FileRef { path: self.path.join(name), key }
    }

    /// Reference to a directory in this directory.
    pub fn child_dir(&self, name: &str, key: FileKey) -> DirRef {
        let mut ancestors = Vec::with_capacity(self.ancestors.len() + 1);
        ancestors.extend_from_slice(&self.ancestors);
        ancestors.push(self.key);
        DirRef { key, path: self.path.join(name), ancestors }
    }
}
