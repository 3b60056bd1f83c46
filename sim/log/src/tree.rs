//! The names on the storage. Files have no content.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::FileLocation;
use holdfast_cluster::outcome::DutyKind;
use holdfast_proto::types::{FileKey, VolumeId};

const ROOT: u128 = 1;
/// The directory of files that were replaced while they were open.
const HIDDEN_DIRECTORY: u128 = 2;

#[derive(Default)]
pub struct NameTree {
    /// By directory, or by file for a stream.
    names: BTreeMap<(FileKey, String), FileKey>,
    directories: BTreeSet<FileKey>,
    files_created: u128,
}

/// The root of a volume, and its location.
pub fn root(volume: VolumeId) -> (FileKey, FileLocation) {
    let key = FileKey { volume, file: ROOT };
    (key, FileLocation { parent: key, ..FileLocation::default() })
}

/// The location of `name` in the directory or file `parent`, which is at `location`.
pub fn child(parent: FileKey, location: &FileLocation, name: &str) -> FileLocation {
    if location.path.is_empty() {
        return FileLocation { parent, ancestors: [].into(), path: name.to_owned() };
    }
    let ancestors = directories_above(location).collect();
    FileLocation { parent, ancestors, path: format!("{}/{name}", location.path) }
}

pub fn hidden_location(volume: VolumeId) -> FileLocation {
    let (key, location) = root(volume);
    child(FileKey { volume, file: HIDDEN_DIRECTORY }, &child(key, &location, "hidden"), "replaced-")
}

/// From the root on. For a stream, the last one is its file.
pub fn directories_above(location: &FileLocation) -> impl Iterator<Item = FileKey> {
    location.ancestors.iter().copied().chain([location.parent])
}

pub fn is_same_name(one: &FileLocation, other: &FileLocation) -> bool {
    one.parent == other.parent && one.name() == other.name()
}

fn name_of(location: &FileLocation) -> (FileKey, String) {
    (location.parent, location.name().to_owned())
}

impl NameTree {
    /// A file that has no name yet.
    pub fn new_file(&mut self, volume: VolumeId, is_directory: bool) -> FileKey {
        self.files_created += 1;
        let key = FileKey { volume, file: HIDDEN_DIRECTORY + self.files_created };
        self.directories.extend(is_directory.then_some(key));
        key
    }

    pub fn is_directory(&self, file: FileKey) -> bool {
        file.file == ROOT || self.directories.contains(&file)
    }

    pub fn file_at(&self, location: &FileLocation) -> Option<FileKey> {
        match location.path.is_empty() {
            true => Some(location.parent),
            false => self.names.get(&name_of(location)).copied(),
        }
    }

    /// The file to which the whole path leads.
    pub fn resolve(&self, location: &FileLocation) -> Option<FileKey> {
        let mut names = location.path.split('/').filter(|name| !name.is_empty());
        names.try_fold(root(location.parent.volume).0, |parent, name| {
            self.names.get(&(parent, name.to_owned())).copied()
        })
    }

    /// The keys and names of the directories in `dir`.
    pub fn subdirectories(&self, dir: FileKey) -> Vec<(FileKey, String)> {
        let names = self
            .names
            .iter()
            .filter(|((parent, _), file)| *parent == dir && self.is_directory(**file));
        names.map(|((_, name), file)| (*file, name.clone())).collect()
    }

    pub fn link_count(&self, file: FileKey) -> usize {
        self.names.values().filter(|named| **named == file).count()
    }

    /// False if the name exists, or its directory is gone.
    pub fn link(&mut self, location: &FileLocation, file: FileKey) -> bool {
        let is_possible = self.has_directory_of(location) && self.file_at(location).is_none();
        self.names.extend(is_possible.then(|| (name_of(location), file)));
        is_possible
    }

    fn has_directory_of(&self, location: &FileLocation) -> bool {
        self.resolve(&location.parent_location()) == Some(location.parent)
    }

    /// Empties a directory, so that the link counts of its files fall.
    fn remove_beneath(&mut self, top: Option<FileKey>) {
        let mut emptied = Vec::from_iter(top.filter(|top| self.is_directory(*top)));
        while let Some(dir) = emptied.pop() {
            let removed = self.names.extract_if(.., |(parent, _), _| *parent == dir);
            emptied.extend(
                removed.map(|(_, file)| file).filter(|file| self.directories.contains(file)),
            );
        }
    }

    /// False if the storage refuses the step.
    pub fn perform(&mut self, duty: &DutyKind) -> bool {
        match duty {
            DutyKind::CheckEmpty { file, .. } => {
                return self.names.keys().all(|(parent, _)| parent != file);
            }
            DutyKind::Delete { file, location, directory } => {
                let is_full = *directory && self.names.keys().any(|(parent, _)| parent == file);
                if is_full || self.file_at(location) != Some(*file) {
                    return false;
                }
                self.names.remove(&name_of(location));
            }
            DutyKind::Restore { step } => {
                if self.resolve(&step.location) != step.replace
                    || !self.has_directory_of(&step.location)
                {
                    return false;
                }
                if step.replace != Some(step.file) {
                    self.names.insert(name_of(&step.location), step.file);
                }
                self.remove_beneath(step.replace);
            }
            DutyKind::Rename { file, from, to, replace, hidden_location, link, .. } => {
                let is_as_decided = self.file_at(from) == Some(*file)
                    && self.file_at(to) == *replace
                    && self.has_directory_of(to);
                if !is_as_decided {
                    return false;
                }
                self.names.extend(hidden_location.as_ref().map(name_of).zip(*replace));
                self.names.insert(name_of(to), *file);
                if !link {
                    self.names.remove(&name_of(from));
                }
            }
        }
        true
    }
}
