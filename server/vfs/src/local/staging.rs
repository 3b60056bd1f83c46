//! Staged objects, which are complete before they have a name, and their intent markers.
//!
//! A staged object is named after its intent. The node that finishes the intent can therefore find it in any node's
//! staging directory.
//!
//! A marker is bound to the object that carries it, so that it is invalid on a copy of the file.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use holdfast_proto::types::{FileKey, NodeId};
use rustix::fs::{Mode, OFlags, XattrFlags};

use super::create::{NamedObject, remove_leftover};
use super::errno::os_error;
use super::fs_object::FsObject;
use super::inheritance::{CreationSite, NewObject, ParentDirectory};
use super::journal::device_of;
use super::node_staging::{FlushTiming, NodeStaging, remove_staged};
use super::sync_calls;
use super::volume::{VolumeState, kind_of, open_beneath};
use super::walk::for_each_name;
use crate::{
    CreateParams, DirRef, FileKind, FileRef, IntentMarker, MarkedObject, StagedObject, VfsError,
    VfsResult, is_stream,
};

/// Attribute for the marker: version, the intent, the id of the file.
const MARKER_ATTRIBUTE: &str = "user.holdfast.intent";
const MARKER_VERSION: u8 = 1;
const MARKER_LEN: usize = 33;

/// Which existing names keep an object from getting its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TakenSpellings {
    Exact,
    Any,
}

impl VolumeState {
    /// Creates a complete object with an intent marker in the staging directory of `node`.
    pub(super) fn stage(
        &self,
        node: NodeId,
        marker: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        self.stage_as(node, marker, dir, &CreateParams { marker: Some(marker), ..params.clone() })
    }

    pub(super) fn stage_unmarked(
        &self,
        node: NodeId,
        name: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        let staged =
            self.stage_as(node, name, dir, &CreateParams { stable: false, ..params.clone() })?;
        Ok(StagedObject { stable: params.stable, ..staged })
    }

    pub(super) fn sync_staged(&self, node: NodeId, staged: &StagedObject) -> VfsResult<()> {
        let staging = self.staging_with(node, staged)?;
        sync_calls::fsync(open_staged(&staging, staged.marker, OFlags::RDONLY)?)
    }

    fn staging_with(&self, node: NodeId, staged: &StagedObject) -> VfsResult<Arc<NodeStaging>> {
        self.staging_of(node, self.subvolume_staging(staged.subvolume.clone())?)
    }

    /// Creates an object that is named after `marker`. Only the marker in `params` is stored with it.
    fn stage_as(
        &self,
        node: NodeId,
        marker: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        let name = staged_name(marker);
        let (staging, fd) = match self.create_in_staging(node, dir, &name, params.kind) {
            Err(VfsError::AlreadyExists) => {
                self.discard_staged(node, marker)?;
                self.create_in_staging(node, dir, &name, params.kind)?
            }
            other => other?,
        };
        let complete = || {
            let target = FsObject::Open(fd.as_fd());
            let statx = target.statx().map_err(os_error("statx"))?;
            let key = self.key_of_new(&target, &statx)?;
            if let Some(marker) = params.marker {
                store_marker(&target, marker, key)?;
            }
            self.store_initial_metadata(&fd, &statx, params)?;
            Ok(StagedObject {
                marker,
                key,
                kind: params.kind,
                mode: params.mode,
                owner: params.owner,
                stable: params.stable,
                subvolume: staging.subvolume.clone(),
            })
        };
        let staged = complete();
        if staged.is_err() {
            remove_leftover(staging.fd(), &name, params.kind);
        }
        staged
    }

    /// Moves an object that `node` has staged to its final name.
    pub(super) fn publish_staged(
        &self,
        node: NodeId,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
        spellings: TakenSpellings,
    ) -> VfsResult<NamedObject> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        let parent = ParentDirectory { fd: fd.as_fd(), statx: &statx };
        if spellings == TakenSpellings::Any && self.lookup_in(parent.fd, dir.key, name)?.is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let staging = self.staging_with(node, staged)?;
        let stays_open = self.stays_open_when_moved(staged.kind);
        let access =
            if stays_open && !self.has_metadata_in_memory { OFlags::RDWR } else { OFlags::RDONLY };
        let object = open_staged(&staging, staged.marker, access)?;
        self.inherit_staged(&staging, staged, &object, parent)?;
        let object = stays_open.then_some(object);
        staging.move_out(&staged_name(staged.marker), staged.kind, parent.fd, name)?;
        let object =
            object.and_then(|object| self.descriptor_after_naming(object, parent.fd, name));
        if !staged.stable {
            staging.flush_journal_later(FlushTiming::Immediate);
        }
        let is_name_stable = staged.stable && self.try_sync_in_job(dir.key, parent.fd);
        Ok(NamedObject { key: staged.key, fd: object, is_name_stable })
    }

    /// Sets group, mode and ACLs of a staged object that is about to be moved to `parent`. Fails if another attempt has
    /// replaced the object.
    fn inherit_staged(
        &self,
        staging: &NodeStaging,
        staged: &StagedObject,
        fd: &OwnedFd,
        parent: ParentDirectory<'_>,
    ) -> VfsResult<()> {
        let target = FsObject::Open(fd.as_fd());
        let statx = &target.statx().map_err(os_error("statx"))?;
        let found = self.key_of(&target, statx)?;
        if found != staged.key {
            return Err(VfsError::Replaced { expected: staged.key, found: Some(found) });
        }
        let site = CreationSite::Staging(staging);
        let object = NewObject {
            fd: fd.as_fd(),
            statx,
            kind: staged.kind,
            mode: staged.mode,
            owner: staged.owner,
            site,
            may_have_acls: self.may_have_posix_acl(statx),
        };
        if object.inherit_from(parent)?
            && staged.stable
            && self.journaled_device != Some(device_of(statx))
        {
            sync_calls::fsync(fd)?;
        }
        Ok(())
    }

    /// The marker of the object that a name denotes.
    pub(super) fn find_marker(&self, dir: &DirRef, name: &str) -> VfsResult<Option<MarkedObject>> {
        if is_stream(name) {
            return self.find_stream_marker(dir, name);
        }
        let parent = self.open_dir(dir)?;
        if self.is_hidden(dir.key, name) {
            return Ok(None);
        }
        let Some((key, kind)) = self.key_and_kind(parent.as_fd(), name)? else { return Ok(None) };
        let Some(kind @ (FileKind::File | FileKind::Directory)) = kind else { return Ok(None) };
        let marker = self.marker_of(&FsObject::Child(parent.as_fd(), name), key)?;
        Ok(marker.map(|marker| MarkedObject { marker, key, kind }))
    }

    /// The marker of the object at `location`.
    pub(super) fn find_marker_by_key(&self, location: &FileRef) -> VfsResult<Option<IntentMarker>> {
        if location.stream().is_some() {
            return self.stream_marker(location);
        }
        let (handle, statx) = self.open_handle(location)?;
        match kind_of(&statx) {
            Some(FileKind::File | FileKind::Directory) => {}
            _ => return Ok(None),
        }
        self.marker_of(&FsObject::Handle(handle.as_fd()), location.key)
    }

    /// Removes a marker, if it is the given one.
    pub(super) fn clear_marker(&self, location: &FileRef, marker: IntentMarker) -> VfsResult<()> {
        if location.stream().is_some() {
            return self.clear_stream_marker(location, marker);
        }
        let (handle, _) = self.open_handle(location)?;
        let target = FsObject::Handle(handle.as_fd());
        if self.marker_of(&target, location.key)? == Some(marker) {
            target
                .remove_attribute(MARKER_ATTRIBUTE)
                .map_err(os_error("clear an intent marker"))?;
        }
        Ok(())
    }

    /// Removes the staged object of an intent. If it is not in the staging directory of `node`, all others are
    /// searched: `node` is then taking over from another node.
    pub(super) fn discard_staged(&self, node: NodeId, marker: IntentMarker) -> VfsResult<()> {
        let name = staged_name(marker);
        let own = self.node_stagings.lock().get(&node).cloned();
        if let Some(own) = own
            && remove_staged(own.fd(), &name)?
        {
            return Ok(());
        }
        self.for_each_staging(|directory| remove_staged(directory, &name).map(drop))
    }

    /// The intents that have a staged object.
    pub(super) fn staged_markers(&self, limit: usize) -> VfsResult<Vec<IntentMarker>> {
        let mut markers = std::collections::BTreeSet::new();
        self.for_each_staging(|directory| {
            for_each_name(directory, |name| {
                let marker = (name.len() == 32).then(|| u128::from_str_radix(name, 16).ok());
                if let Some(marker) = marker.flatten() {
                    markers.insert(IntentMarker(marker));
                    if markers.len() > limit {
                        markers.pop_last();
                    }
                }
            })
        })?;
        Ok(markers.into_iter().collect())
    }

    fn marker_of(&self, target: &FsObject<'_>, key: FileKey) -> VfsResult<Option<IntentMarker>> {
        let value =
            target.attribute(MARKER_ATTRIBUTE).map_err(os_error("read an intent marker"))?;
        Ok(value.and_then(|value| decode_marker(&value, key)))
    }
}

fn open_staged(staging: &NodeStaging, name: IntentMarker, access: OFlags) -> VfsResult<OwnedFd> {
    open_beneath(staging.fd(), &staged_name(name), access, Mode::empty())
        .map_err(os_error("open a staged file"))
}

fn staged_name(marker: IntentMarker) -> String {
    format!("{:032x}", marker.0)
}

/// Encodes a marker for the object `key`.
pub(super) fn encode_marker(marker: IntentMarker, key: FileKey) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MARKER_LEN);
    bytes.push(MARKER_VERSION);
    bytes.extend_from_slice(&marker.0.to_le_bytes());
    bytes.extend_from_slice(&key.file.to_le_bytes());
    bytes
}

/// Decodes a marker that was found with the object `key`. `None` if the marker is bound to another object.
pub(super) fn decode_marker(value: &[u8], key: FileKey) -> Option<IntentMarker> {
    decode(value).filter(|(_, file)| *file == key.file).map(|(marker, _)| marker)
}

fn decode(bytes: &[u8]) -> Option<(IntentMarker, u128)> {
    let bytes: &[u8; MARKER_LEN] = bytes.try_into().ok()?;
    let u128_at = |at: usize| bytes[at..at + 16].try_into().ok().map(u128::from_le_bytes);
    (bytes[0] == MARKER_VERSION).then_some(())?;
    Some((IntentMarker(u128_at(1)?), u128_at(17)?))
}

pub(super) fn store_marker(
    target: &FsObject<'_>,
    marker: IntentMarker,
    key: FileKey,
) -> VfsResult<()> {
    target
        .set_attribute(MARKER_ATTRIBUTE, &encode_marker(marker, key), XattrFlags::empty())
        .map_err(os_error("store an intent marker"))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    #[test]
    fn marks_round_trip_and_refuse_foreign_bytes() {
        let key = FileKey { volume: VolumeId(3), file: 9 };
        assert_eq!(decode(&encode_marker(IntentMarker(7), key)), Some((IntentMarker(7), 9)));
        assert_eq!(decode(&[1; 32]), None);
        assert_eq!(decode(&[1; 34]), None);
        assert_eq!(decode(&[2; 33]), None);
        assert_eq!(decode(b""), None);
    }
}
