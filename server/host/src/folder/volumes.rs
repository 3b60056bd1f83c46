//! Checks that a directory is the expected volume, by its mark and by notes in the node's data directory.
//!
//! If storage is not mounted, there is an empty directory of the host, which could pass as a
//! volume. Every file would seem to be gone, and new ones would be written to the wrong place.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_proto::types::{Guid, VolumeId};
use holdfast_vfs::local::VolumeMark;

use super::write_whole;

/// How certain it is that a directory is the expected volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recognised {
    /// This node has served the directory before, or the cluster has accepted its mark.
    Known,
    /// Nothing is wrong with the directory. Only the cluster can decide whether it is the volume.
    New,
}

/// Notes about one volume in a node's data directory.
#[derive(Clone, Debug)]
pub struct VolumeNotes {
    cluster: Guid,
    volume: VolumeId,
    path: PathBuf,
    /// Path of the note about the root of a volume without a mark: its inode and its path.
    root: PathBuf,
    /// Path of the note about the last mark on which the cluster has decided: whether it is the volume's.
    mark: PathBuf,
}

impl VolumeNotes {
    /// The notes in `folder` about the volume that is expected at `path`.
    pub fn of(folder: &Path, cluster: Guid, volume: VolumeId, path: &Path) -> VolumeNotes {
        VolumeNotes {
            cluster,
            volume,
            path: path.to_owned(),
            root: folder.join(format!("volume-{}", volume.0)),
            mark: folder.join(format!("volume-{}-mark", volume.0)),
        }
    }

    /// Checks the directory, and changes nothing there.
    ///
    /// # Errors
    /// The reason why this is not the expected volume, as text for people.
    pub fn recognise(&self) -> Result<Recognised, String> {
        let told = read(&self.mark)?;
        let root = self.describe_root();
        let found = VolumeMark::read(&self.path);
        let found = found.map_err(|error| format!("is not there: {error}. Is it mounted?"))?;
        let adopt = format!("«holdfast cluster adopt-volume {}»", self.volume.0);
        let Some(found) = found else {
            if !told.is_empty() {
                return Err(format!(
                    "is not this cluster's volume: is it mounted? It has no mark. If it was restored without its \
                     folder .holdfast, {adopt} marks it anew"
                ));
            }
            return self.recognise_root(&root?);
        };
        if found.cluster != self.cluster {
            return Err(format!(
                "is not this cluster's volume: it belongs to cluster {}. If no node of that cluster will ever \
                 start again, {adopt} takes it over",
                found.cluster
            ));
        }
        if found.volume != self.volume {
            return Err(format!(
                "is not this cluster's volume {}: it is volume {}. Are the mounts mixed up?",
                self.volume.0, found.volume.0
            ));
        }
        if told == refused(Some(found.mark)) {
            return Err(format!(
                "is not this cluster's volume: is it mounted? The other nodes have seen another \
                 mark on the volume. If this is the right one, run {adopt}. Never do that if «holdfast cluster \
                 recover» has made a cluster without this node: replace its data directory"
            ));
        }
        Ok(if told == accepted(found.mark) { Recognised::Known } else { Recognised::New })
    }

    /// Compares the root of a volume without a mark with the one that was served before.
    fn recognise_root(&self, root: &str) -> Result<Recognised, String> {
        let known = read(&self.root)?;
        let path = |note: &str| note.split_once(' ').map(|(_, path)| path.to_owned());
        if known == root {
            return Ok(Recognised::Known);
        }
        if path(&known).is_some_and(|before| Some(before) == path(root)) {
            return Err(format!(
                "is not the directory that was served from there before: is it mounted? If it was replaced on \
                 purpose, remove {}",
                self.root.display()
            ));
        }
        Ok(Recognised::New)
    }

    fn describe_root(&self) -> Result<String, String> {
        let root = std::fs::metadata(&self.path).map_err(|error| error.to_string())?;
        Ok(format!("{} {}\n", root.ino(), self.path.display()))
    }

    /// Records which directory is served, as long as the volume has no mark.
    ///
    /// # Errors
    /// The data directory cannot be used. The error is text for people.
    pub fn note_root(&self) -> Result<(), String> {
        if !read(&self.mark)?.is_empty() {
            return Ok(());
        }
        self.write(&self.root, &self.describe_root()?)
    }

    /// True if the cluster has accepted this mark for the volume.
    ///
    /// # Errors
    /// The data directory cannot be used. The error is text for people.
    pub fn has_accepted(&self, mark: Guid) -> Result<bool, String> {
        Ok(read(&self.mark)? == accepted(mark))
    }

    /// Records that the cluster has accepted this mark for the volume.
    ///
    /// # Errors
    /// The data directory cannot be used. The error is text for people.
    pub fn accept(&self, mark: Guid) -> Result<(), String> {
        self.write(&self.mark, &accepted(mark))?;
        self.forget_root()
    }

    /// Records that the directory, with this mark or without one, is not the cluster's volume.
    ///
    /// # Errors
    /// The data directory cannot be used. The error is text for people.
    pub fn refuse(&self, mark: Option<Guid>) -> Result<(), String> {
        self.write(&self.mark, &refused(mark))?;
        self.forget_root()
    }

    fn forget_root(&self) -> Result<(), String> {
        match std::fs::remove_file(&self.root) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(format!("{}: {error}", self.root.display()))
            }
            _ => Ok(()),
        }
    }

    fn write(&self, note: &Path, text: &str) -> Result<(), String> {
        if read(note)? == text {
            return Ok(());
        }
        write_whole(note, text.as_bytes(), 0o600)
            .map_err(|error| format!("{}: {error}", note.display()))
    }
}

/// True if the notes in `folder` show that the volume has a mark, but the directory at `path` has none.
pub fn lacks_mark(folder: &Path, volume: VolumeId, path: &Path) -> bool {
    let notes = VolumeNotes::of(folder, Guid::ZERO, volume, path);
    let has_seen = read(&notes.mark).is_ok_and(|note| !note.is_empty());
    has_seen && !matches!(VolumeMark::read(path), Ok(Some(_)))
}

fn accepted(mark: Guid) -> String {
    format!("is {mark}\n")
}

fn refused(mark: Option<Guid>) -> String {
    format!("is not {}\n", mark.map_or("unmarked".to_owned(), |mark| mark.to_string()))
}

/// Content of a note. Empty if there is none.
fn read(note: &Path) -> Result<String, String> {
    match std::fs::read_to_string(note) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| format!("{}: {error}", note.display())),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const OWN: Guid = Guid([1; 16]);
    const ID: VolumeId = VolumeId(1);

    fn notes(scratch: &TempDir, volume: &str) -> (VolumeNotes, PathBuf) {
        let path = scratch.path().join(volume);
        std::fs::create_dir_all(&path).unwrap();
        (VolumeNotes::of(scratch.path(), OWN, ID, &path), path)
    }

    #[test]
    fn another_directory_under_the_same_path_is_refused_before_there_are_marks() {
        let scratch = TempDir::new().unwrap();
        let (notes, path) = notes(&scratch, "a b");
        assert_eq!(notes.recognise(), Ok(Recognised::New));
        notes.note_root().unwrap();
        assert_eq!(notes.recognise(), Ok(Recognised::Known));
        std::fs::rename(&path, scratch.path().join("moved")).unwrap();
        assert!(notes.recognise().unwrap_err().contains("Is it mounted?"));
        std::fs::create_dir(&path).unwrap();
        assert!(notes.recognise().unwrap_err().contains("volume-1"));
        let moved = VolumeNotes { path: scratch.path().join("moved"), ..notes };
        assert_eq!(moved.recognise(), Ok(Recognised::New));
    }

    #[test]
    fn an_empty_mount_point_is_not_taken_for_the_volume() {
        let scratch = TempDir::new().unwrap();
        let (notes, path) = notes(&scratch, "mounted");
        let mark = Guid([2; 16]);
        VolumeMark::begin(&path, OWN, ID, mark).unwrap();
        assert_eq!(notes.recognise(), Ok(Recognised::New), "the cluster may know better");
        notes.accept(mark).unwrap();
        assert_eq!(notes.recognise(), Ok(Recognised::Known));
        let away = scratch.path().join("away");
        std::fs::rename(&path, &away).unwrap();
        std::fs::create_dir(&path).unwrap();
        assert!(
            notes.recognise().unwrap_err().contains("not this cluster's volume: is it mounted?")
        );
        assert!(std::fs::read_dir(&path).unwrap().next().is_none(), "nothing is written there");
        assert!(lacks_mark(scratch.path(), ID, &path) && !lacks_mark(scratch.path(), ID, &away));
        std::fs::remove_dir(&path).unwrap();
        std::fs::rename(&away, &path).unwrap();
        assert_eq!(notes.recognise(), Ok(Recognised::Known));
        // A mark that the cluster has refused stays refused until there is another one.
        notes.refuse(Some(mark)).unwrap();
        assert!(notes.recognise().unwrap_err().contains("another mark"));
        VolumeMark::adopt(&path, OWN, ID, Guid([3; 16])).unwrap();
        assert_eq!(notes.recognise(), Ok(Recognised::New));
    }

    #[test]
    fn volumes_of_other_clusters_or_ids_are_refused() {
        let scratch = TempDir::new().unwrap();
        let (notes, path) = notes(&scratch, "volume");
        VolumeMark::adopt(&path, Guid([9; 16]), ID, OWN).unwrap();
        assert!(notes.recognise().unwrap_err().contains("adopt-volume 1"));
        VolumeMark::adopt(&path, OWN, VolumeId(2), OWN).unwrap();
        assert!(notes.recognise().unwrap_err().contains("it is volume 2"));
    }
}
