//! Staged creates and their intent markers.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::{ISSUER, TestVolume, entry_ref};
use crate::{
    CreateParams, FileKind, IntentMarker, MarkedObject, OpenAccess, RenameMode, Vfs, VfsError,
};

const MARKER: IntentMarker = IntentMarker(0xfeed_0000_0000_0001);

fn new_file() -> CreateParams {
    CreateParams { stable: true, ..CreateParams::new(FileKind::File, FileAttributes::ARCHIVE) }
}

pub(crate) async fn a_staged_file_is_put_in_place_once(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let staged = fixture.vfs.stage(ISSUER, MARKER, &fixture.root, &new_file()).await.unwrap();
    assert_eq!(fixture.names(root).await, Vec::<String>::new());
    let other = fixture.create_file(root, "taken", "kept").await;
    let refused = fixture.vfs.publish_staged(ISSUER, &staged, root, "taken").await;
    assert_eq!(refused.unwrap_err(), VfsError::AlreadyExists);
    assert_eq!(fixture.content(&root.child("taken", other)).await, "kept");
    let key = fixture.vfs.publish_staged(ISSUER, &staged, root, "mine").await.unwrap().key;
    assert_eq!(key, staged.key);
    assert_eq!(fixture.key(root, "MINE").await, Some(key));
    let again = fixture.vfs.publish_staged(ISSUER, &staged, root, "mine").await;
    assert_eq!(again.unwrap_err(), VfsError::NotFound);
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 10).await, Ok(vec![]));
    fixture.vfs.sync_dir(ISSUER, root).await.unwrap();

    let unmarked =
        fixture.vfs.stage_unmarked(ISSUER, MARKER, &fixture.root, &new_file()).await.unwrap();
    fixture.vfs.sync_staged(ISSUER, &unmarked).await.unwrap();
    assert_eq!(
        fixture.vfs.publish_staged(ISSUER, &unmarked, root, "unmarked").await.unwrap().key,
        unmarked.key
    );
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "unmarked").await, Ok(None));
}

pub(crate) async fn directories_are_staged_too(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let new = CreateParams::new(FileKind::Directory, FileAttributes::HIDDEN);
    let staged = fixture.vfs.stage(ISSUER, MARKER, &fixture.root, &new).await.unwrap();
    let taken = fixture.create_dir(root, "taken").await;
    let refused = fixture.vfs.publish_staged(ISSUER, &staged, root, "taken").await;
    assert_eq!(refused.unwrap_err(), VfsError::AlreadyExists);
    assert_eq!(fixture.key(root, "taken").await, Some(taken.key));
    let key = fixture.vfs.publish_staged(ISSUER, &staged, root, "d").await.unwrap().key;
    let entry = fixture.vfs.lookup(ISSUER, root, "d").await.unwrap().unwrap();
    let expected = FileAttributes::HIDDEN | FileAttributes::DIRECTORY;
    assert_eq!((entry.stat.key, entry.stat.attributes), (key, expected));
    let marked = MarkedObject { marker: MARKER, key, kind: FileKind::Directory };
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "d").await, Ok(Some(marked)));
}

pub(crate) async fn marks_tell_who_made_a_file(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    fixture.create_file(root, "plain", "").await;
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "plain").await, Ok(None));
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "none").await, Ok(None));
    let staged = fixture.vfs.stage(ISSUER, MARKER, &fixture.root, &new_file()).await.unwrap();
    let key = fixture.vfs.publish_staged(ISSUER, &staged, root, "a").await.unwrap().key;
    let marked = MarkedObject { marker: MARKER, key, kind: FileKind::File };
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "a").await, Ok(Some(marked)));
    let from = entry_ref(root, "a", key);
    fixture.vfs.rename(ISSUER, from, root, "b", RenameMode::NeverReplace).await.unwrap();
    assert_eq!(fixture.vfs.find_marker(ISSUER, root, "a").await, Ok(None));
    let location = root.child("b", key);
    assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &location).await, Ok(Some(MARKER)));
    let file = fixture.open(&location).await;
    assert_eq!(file.extended_attributes().await, Ok(vec![]));
}

pub(crate) async fn marks_are_cleared_once(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let staged = fixture.vfs.stage(ISSUER, MARKER, &fixture.root, &new_file()).await.unwrap();
    let key = fixture.vfs.publish_staged(ISSUER, &staged, root, "a").await.unwrap().key;
    let location = root.child("a", key);
    fixture.vfs.clear_marker(ISSUER, &location, IntentMarker(2)).await.unwrap();
    assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &location).await, Ok(Some(MARKER)));
    for _ in 0..2 {
        fixture.vfs.clear_marker(ISSUER, &location, MARKER).await.unwrap();
        assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &location).await, Ok(None));
    }
}

pub(crate) async fn leftovers_are_found_and_discarded(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = CreateParams::new(FileKind::Directory, FileAttributes::NONE);
    for marker in [3, 1, u128::MAX] {
        let _ = fixture
            .vfs
            .stage(ISSUER, IntentMarker(marker), &fixture.root, &new_file())
            .await
            .unwrap();
    }
    let first = fixture.vfs.stage(ISSUER, IntentMarker(2), &fixture.root, &dir).await.unwrap();
    let second = fixture.vfs.stage(ISSUER, IntentMarker(2), &fixture.root, &dir).await.unwrap();
    assert_ne!(first.key, second.key);
    let old = fixture.vfs.publish_staged(ISSUER, &first, &fixture.root, "a").await;
    let found = Some(second.key);
    assert_eq!(old.unwrap_err(), VfsError::Replaced { expected: first.key, found });
    let all = [1, 2, 3, u128::MAX].map(IntentMarker);
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 10).await.unwrap(), all);
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 2).await.unwrap(), all[..2]);
    for marker in all {
        fixture.vfs.discard_staged(ISSUER, marker).await.unwrap();
        fixture.vfs.discard_staged(ISSUER, marker).await.unwrap();
    }
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 10).await, Ok(vec![]));
}

pub(crate) async fn a_staged_file_is_complete(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let new = CreateParams {
        owner: None,
        kind: FileKind::File,
        attributes: FileAttributes::READONLY | FileAttributes::SYSTEM,
        creation: Some(FileTime(131_000_000_000_000_000)),
        allocation: 1 << 20,
        security: Some(Bytes::from_static(b"descriptor")),
        extended_attributes: vec![("AUTHOR".into(), Bytes::from_static(b"me"))],
        mode: None,
        stable: true,
        for_quota: false,
        marker: None,
        in_own_directory: false,
    };
    let staged = fixture.vfs.stage(ISSUER, MARKER, &fixture.root, &new).await.unwrap();
    let key = fixture.vfs.publish_staged(ISSUER, &staged, root, "a").await.unwrap().key;
    let location = root.child("a", key);
    let file = fixture.vfs.open(ISSUER, &location, OpenAccess::METADATA).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.attributes, FileAttributes::READONLY | FileAttributes::SYSTEM);
    assert_eq!(stat.times.creation, FileTime(131_000_000_000_000_000));
    assert_eq!((stat.len, stat.links), (0, 1));
    assert!(stat.allocated >= 1 << 20);
    assert_eq!(file.security_descriptor().await, Ok(Some(Bytes::from_static(b"descriptor"))));
    assert_eq!(file.extended_attribute("author").await, Ok(Bytes::from_static(b"me")));
}
