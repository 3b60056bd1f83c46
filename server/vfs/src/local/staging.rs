//! Objects that are complete before they have a name, and the marks that name their intents.
//!
//! A staged object has the name of its intent. The node that finishes the intent therefore finds it, in whichever
//! node's staging directory it is.
//!
//! A mark is bound to the object that carries it, so that a copy of the file has no valid one.

use std::os::fd::AsFd;

use holdfast_proto::types::{FileKey, NodeId};
use rustix::fs::{Mode, OFlags, XattrFlags};

use super::create::take_away;
use super::errno::on;
use super::inherited::{NewObject, Origin, ParentDirectory};
use super::journal::device_of;
use super::node_staging::{NodeStaging, remove_staged};
use super::sync_group::sync_failed;
use super::target::Target;
use super::volume::{Volume, beneath, kind_of};
use super::walk::each_name;
use crate::{
    DirRef, FileKind, FileRef, IntentMark, Marked, NewNode, Staged, VfsError, VfsResult, is_stream,
};

/// Attribute for the mark: version, the intent, the id of the file.
const MARK_ATTRIBUTE: &str = "user.holdfast.intent";
const MARK_VERSION: u8 = 1;
const MARK_LEN: usize = 33;

impl Volume {
    /// Makes a complete, marked object in the staging directory of `node`.
    pub(super) fn stage(&self, node: NodeId, mark: IntentMark, new: &NewNode) -> VfsResult<Staged> {
        let name = staged_name(mark);
        let (staging, fd) = match self.make_staged(node, &name, new.kind) {
            Err(VfsError::AlreadyExists) => {
                self.discard_staged(node, mark)?;
                self.make_staged(node, &name, new.kind)?
            }
            other => other?,
        };
        let complete = || {
            let target = Target::Open(fd.as_fd());
            let statx = target.statx().map_err(on("statx"))?;
            let key = self.key_of_new(&target, &statx)?;
            target
                .set_attribute(MARK_ATTRIBUTE, &encode_mark(mark, key), XattrFlags::empty())
                .map_err(on("mark a new file"))?;
            self.furnish(&fd, &statx, new)?;
            Ok(Staged { mark, key, kind: new.kind, mode: new.mode, stable: new.stable })
        };
        let staged = complete();
        if staged.is_err() {
            take_away(staging.fd(), &name, new.kind);
        }
        staged
    }

    /// Gives an object its name that `node` has staged.
    pub(super) fn put_in_place(
        &self,
        node: NodeId,
        staged: &Staged,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<FileKey> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        let parent = ParentDirectory { fd: fd.as_fd(), statx: &statx };
        let staging = self.staging_of(node)?;
        self.inherit_staged(&staging, staged, parent)?;
        staging.move_out(&staged_name(staged.mark), staged.kind, parent.fd, name)?;
        if !staged.stable {
            staging.flush_journal_later(false);
        }
        Ok(staged.key)
    }

    /// Sets group, mode and ACLs of a staged object that is about to be moved to `parent`. Fails if another attempt has
    /// replaced the object.
    fn inherit_staged(
        &self,
        staging: &NodeStaging,
        staged: &Staged,
        parent: ParentDirectory<'_>,
    ) -> VfsResult<()> {
        let fd = beneath(staging.fd(), &staged_name(staged.mark), OFlags::RDONLY, Mode::empty())
            .map_err(on("open a staged file"))?;
        let target = Target::Open(fd.as_fd());
        let statx = &target.statx().map_err(on("statx"))?;
        let found = self.key_of(&target, statx)?;
        if found != staged.key {
            return Err(VfsError::Replaced { expected: staged.key, found: Some(found) });
        }
        let origin = Origin::Staging(staging);
        let object =
            NewObject { fd: fd.as_fd(), statx, kind: staged.kind, mode: staged.mode, origin };
        if object.inherit_from(parent) && staged.stable && self.journaled != Some(device_of(statx))
        {
            rustix::fs::fsync(&fd).map_err(sync_failed)?;
        }
        Ok(())
    }

    /// The mark of the object that a name denotes.
    pub(super) fn find_mark(&self, dir: &DirRef, name: &str) -> VfsResult<Option<Marked>> {
        if is_stream(name) {
            return self.find_stream_mark(dir, name);
        }
        let parent = self.open_dir(dir)?;
        if self.is_hidden(dir.key, name) {
            return Ok(None);
        }
        let Some((key, kind)) = self.denoted(parent.as_fd(), name)? else { return Ok(None) };
        let Some(kind @ (FileKind::File | FileKind::Directory)) = kind else { return Ok(None) };
        let mark = self.mark_of(&Target::Child(parent.as_fd(), name), key)?;
        Ok(mark.map(|mark| Marked { mark, key, kind }))
    }

    /// The mark of the object at a place.
    pub(super) fn find_mark_by_key(&self, place: &FileRef) -> VfsResult<Option<IntentMark>> {
        if place.stream().is_some() {
            return self.stream_mark(place);
        }
        let (handle, statx) = self.open_handle(place)?;
        match kind_of(&statx) {
            Some(FileKind::File | FileKind::Directory) => {}
            _ => return Ok(None),
        }
        self.mark_of(&Target::Handle(handle.as_fd()), place.key)
    }

    /// Removes a mark, if it is the given one.
    pub(super) fn clear_mark(&self, place: &FileRef, mark: IntentMark) -> VfsResult<()> {
        if place.stream().is_some() {
            return self.clear_stream_mark(place, mark);
        }
        let (handle, _) = self.open_handle(place)?;
        let target = Target::Handle(handle.as_fd());
        if self.mark_of(&target, place.key)? == Some(mark) {
            target.remove_attribute(MARK_ATTRIBUTE).map_err(on("clear a mark"))?;
        }
        Ok(())
    }

    /// Removes what an intent has staged. Unless `node` has done that itself, it is taking over from any other node.
    pub(super) fn discard_staged(&self, node: NodeId, mark: IntentMark) -> VfsResult<()> {
        let name = staged_name(mark);
        let own = self.node_stagings.lock().get(&node).cloned();
        if let Some(own) = own
            && remove_staged(own.fd(), &name)?
        {
            return Ok(());
        }
        self.for_each_staging(|directory| remove_staged(directory, &name).map(drop))
    }

    /// The intents that have a staged object.
    pub(super) fn staged_marks(&self, limit: usize) -> VfsResult<Vec<IntentMark>> {
        let mut marks = std::collections::BTreeSet::new();
        self.for_each_staging(|directory| {
            each_name(directory, |name| {
                let mark = (name.len() == 32).then(|| u128::from_str_radix(name, 16).ok());
                if let Some(mark) = mark.flatten() {
                    marks.insert(IntentMark(mark));
                    if marks.len() > limit {
                        marks.pop_last();
                    }
                }
            })
        })?;
        Ok(marks.into_iter().collect())
    }

    fn mark_of(&self, target: &Target<'_>, key: FileKey) -> VfsResult<Option<IntentMark>> {
        let value = target.attribute(MARK_ATTRIBUTE).map_err(on("read a mark"))?;
        Ok(value.and_then(|value| read_mark(&value, key)))
    }
}

fn staged_name(mark: IntentMark) -> String {
    format!("{:032x}", mark.0)
}

/// Encodes a mark for the object `key`.
pub(super) fn encode_mark(mark: IntentMark, key: FileKey) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MARK_LEN);
    bytes.push(MARK_VERSION);
    bytes.extend_from_slice(&mark.0.to_le_bytes());
    bytes.extend_from_slice(&key.file.to_le_bytes());
    bytes
}

/// Decodes a mark that was found with the object `key`. `None` if the mark is bound to another object.
pub(super) fn read_mark(value: &[u8], key: FileKey) -> Option<IntentMark> {
    decode(value).filter(|(_, file)| *file == key.file).map(|(mark, _)| mark)
}

fn decode(bytes: &[u8]) -> Option<(IntentMark, u128)> {
    let bytes: &[u8; MARK_LEN] = bytes.try_into().ok()?;
    let half = |at: usize| bytes[at..at + 16].try_into().ok().map(u128::from_le_bytes);
    (bytes[0] == MARK_VERSION).then_some(())?;
    Some((IntentMark(half(1)?), half(17)?))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    #[test]
    fn marks_round_trip_and_refuse_foreign_bytes() {
        let key = FileKey { volume: VolumeId(3), file: 9 };
        assert_eq!(decode(&encode_mark(IntentMark(7), key)), Some((IntentMark(7), 9)));
        assert_eq!(decode(&[1; 32]), None);
        assert_eq!(decode(&[1; 34]), None);
        assert_eq!(decode(&[2; 33]), None);
        assert_eq!(decode(b""), None);
    }
}
