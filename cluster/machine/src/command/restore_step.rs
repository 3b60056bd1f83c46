//! What the log knows of a restore. Its files and its plan are on the volume.

use holdfast_proto::types::FileKey;

use super::FileLocation;

/// Puts the staged files of a restore at one location.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RestoreStep {
    /// Names the staged files on the volume.
    pub id: u32,
    /// The file or directory that is at `location` afterwards.
    pub file: FileKey,
    pub location: FileLocation,
    /// What is at `location` before. Equal to `file` for a directory that stays and gets other content.
    pub replace: Option<FileKey>,
    pub directory: bool,
}

impl RestoreStep {
    /// The file that loses its name, if any.
    pub fn displaced_file(&self) -> Option<FileKey> {
        self.replace.filter(|replaced| *replaced != self.file)
    }

    /// The files that are at the location before and afterwards.
    pub fn files(&self) -> impl Iterator<Item = FileKey> + use<> {
        self.displaced_file().into_iter().chain([self.file])
    }
}
