//! Holdfast's recycle bin, as `docs/shares.md` promises it.
//!
//! A file whose name is deleted keeps a link in the bin, under its last path. Directories, streams, temporary files and
//! files that are replaced get none.

use super::ServerModel;
use super::step::ModelStep;
use super::tree::{FileLink, ROOT, StreamId};
use crate::event::RecycledFile;
use crate::operation::ModelFileKind;

impl ModelStep<'_> {
    /// Called before a deletion removes `link`.
    pub(super) fn recycle(&mut self, link: FileLink) {
        let is_kept = self.tolerances.recycle_bin
            && !link.is_temporary
            && self.tree.files[&link.file].kind == ModelFileKind::File;
        if is_kept && let Some(path) = self.tree.path_from(ROOT, &link) {
            let entry = (link.file, path.folded());
            // A file with several names can lose the same one twice. The bin has it under that path already.
            if !self.tree.recycled.contains(&entry) || self.either_way() {
                self.tree.recycled.push(entry);
                self.tree.recycled.sort();
            }
        }
    }
}

impl ServerModel {
    /// The content of the recycle bin, sorted.
    pub fn recycled_files(&self) -> Vec<RecycledFile> {
        let files = self.tree.recycled.iter().map(|(file, path)| RecycledFile {
            path: path.clone(),
            blocks: self.tree.streams[&StreamId::main(*file)].blocks.clone(),
        });
        let mut files: Vec<RecycledFile> = files.collect();
        files.sort();
        files
    }
}
