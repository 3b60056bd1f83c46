//! Creating, moving and removing names.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::{ISSUER, TestVolume, entry_ref};
use crate::{
    CreateParams, FileKind, NameError, OpenAccess, RemoveResult, RenameMode, RenameResult,
    SetTimes, Vfs, VfsError,
};

pub(crate) async fn exclusive_creation(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "first").await;
    for kind in [FileKind::File, FileKind::Directory] {
        let mut new = CreateParams::new(kind, FileAttributes::NONE);
        new.stable = true;
        let again = fixture.vfs.create_exclusive(ISSUER, &fixture.root, "a", &new).await;
        assert_eq!(again, Err(VfsError::AlreadyExists));
    }
    assert_eq!(fixture.content(&fixture.root.child("a", key)).await, "first");
    // An object that cannot be completed is not created at all.
    for kind in [FileKind::File, FileKind::Directory] {
        let mut new = CreateParams::new(kind, FileAttributes::NONE);
        new.extended_attributes = vec![("a+b".to_owned(), Bytes::from_static(b"1"))];
        for name in ["a", "b"] {
            let refused = fixture.vfs.create_exclusive(ISSUER, &fixture.root, name, &new).await;
            assert_eq!(refused, Err(VfsError::InvalidName(NameError::ReservedCharacter)));
        }
    }
    assert_eq!(fixture.names(&fixture.root).await, ["a"]);
    fixture.vfs.sync_dir(ISSUER, &fixture.root).await.unwrap();
}

pub(crate) async fn rename_within_and_between(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let key = fixture.create_file(&fixture.root, "a", "data").await;
    let mode = RenameMode::NeverReplace;
    let moved =
        fixture.vfs.rename(ISSUER, entry_ref(&fixture.root, "a", key), &dir, "b", mode).await;
    assert_eq!(moved, Ok(RenameResult::Moved));
    assert_eq!(fixture.key(&fixture.root, "a").await, None);
    assert_eq!(fixture.content(&dir.child("b", key)).await, "data");
    let other = fixture.create_file(&dir, "c", "other").await;
    let taken = fixture.vfs.rename(ISSUER, entry_ref(&dir, "b", key), &dir, "c", mode).await;
    assert_eq!(taken, Err(VfsError::AlreadyExists));
    let gone = fixture.vfs.rename(ISSUER, entry_ref(&dir, "x", key), &dir, "y", mode).await;
    assert_eq!(gone, Err(VfsError::NotFound));
    let foreign = fixture.vfs.rename(ISSUER, entry_ref(&dir, "c", key), &dir, "y", mode).await;
    assert_eq!(foreign, Err(VfsError::Replaced { expected: key, found: Some(other) }));
}

pub(crate) async fn rename_is_idempotent(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let other = fixture.create_file(&fixture.root, "c", "").await;
    let from = entry_ref(&fixture.root, "a", key);
    for mode in [RenameMode::NeverReplace, RenameMode::Replace(other)] {
        fixture.vfs.rename(ISSUER, from, &fixture.root, "b", mode).await.unwrap();
        let again = fixture.vfs.rename(ISSUER, from, &fixture.root, "b", mode).await;
        assert_eq!(again, Ok(RenameResult::AlreadyMoved));
    }
    // The old name may denote another file by now.
    fixture.create_file(&fixture.root, "a", "new").await;
    let mode = RenameMode::NeverReplace;
    let again = fixture.vfs.rename(ISSUER, from, &fixture.root, "b", mode).await;
    assert_eq!(again, Ok(RenameResult::AlreadyMoved));
    let same = fixture
        .vfs
        .rename(ISSUER, entry_ref(&fixture.root, "b", key), &fixture.root, "b", mode)
        .await;
    assert_eq!(same, Ok(RenameResult::AlreadyMoved));
}

pub(crate) async fn rename_replaces_only_what_was_meant(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let key = fixture.create_file(root, "a", "source").await;
    let target = fixture.create_file(root, "b", "target").await;
    let from = entry_ref(root, "a", key);
    let wrong = fixture.vfs.rename(ISSUER, from, root, "b", RenameMode::Replace(key)).await;
    assert_eq!(wrong, Err(VfsError::Replaced { expected: key, found: Some(target) }));
    let done = fixture.vfs.rename(ISSUER, from, root, "b", RenameMode::Replace(target)).await;
    assert_eq!(done, Ok(RenameResult::Moved));
    assert_eq!(fixture.content(&root.child("b", key)).await, "source");
    assert_eq!(fixture.names(root).await, ["b"]);
    let dir = fixture.create_dir(root, "d").await;
    let from = entry_ref(root, "b", key);
    let over = fixture.vfs.rename(ISSUER, from, root, "d", RenameMode::Replace(dir.key)).await;
    assert_eq!(over, Err(VfsError::IsADirectory));
    let from = entry_ref(root, "d", dir.key);
    let done = fixture.vfs.rename(ISSUER, from, root, "b", RenameMode::Replace(key)).await;
    assert_eq!(done, Ok(RenameResult::Moved));
    assert_eq!(fixture.names(root).await, ["b"]);
    assert_eq!(fixture.key(root, "b").await, Some(dir.key));
}

pub(crate) async fn rename_changes_case_alone(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "readme", "").await;
    let from = entry_ref(&fixture.root, "readme", key);
    let mode = RenameMode::NeverReplace;
    fixture.vfs.rename(ISSUER, from, &fixture.root, "README", mode).await.unwrap();
    assert_eq!(fixture.names(&fixture.root).await, ["README"]);
    assert_eq!(fixture.key(&fixture.root, "readme").await, Some(key));
}

pub(crate) async fn a_name_that_exists_in_another_case_is_taken(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "draft", "").await;
    fixture.create_file(&fixture.root, "Report", "").await;
    let from = entry_ref(&fixture.root, "draft", key);
    let mode = RenameMode::NeverReplace;
    let renamed = fixture.vfs.rename(ISSUER, from, &fixture.root, "REPORT", mode).await;
    assert_eq!(renamed, Err(VfsError::AlreadyExists));
    let linked = fixture.vfs.link(ISSUER, from, &fixture.root, "report", mode).await;
    assert_eq!(linked, Err(VfsError::AlreadyExists));
    assert_eq!(fixture.names(&fixture.root).await, ["draft", "Report"]);
}

pub(crate) async fn an_exclusive_name_collides_with_the_links_of_its_own_file(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let from = entry_ref(root, "a", fixture.create_file(root, "a", "").await);
    let mode = RenameMode::Exclusive;
    fixture.vfs.link(ISSUER, from, root, "b", mode).await.unwrap();
    for name in ["a", "A", "b", "B"] {
        let linked = fixture.vfs.link(ISSUER, from, root, name, mode).await;
        assert_eq!(linked, Err(VfsError::AlreadyExists), "{name}");
    }
    let renamed = fixture.vfs.rename(ISSUER, from, root, "b", mode).await;
    assert_eq!(renamed, Err(VfsError::AlreadyExists));
    fixture.vfs.rename(ISSUER, from, root, "A", mode).await.unwrap();
    assert_eq!(fixture.names(root).await, ["A", "b"]);
}

pub(crate) async fn directories_do_not_move_into_themselves(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let a = fixture.create_dir(&fixture.root, "a").await;
    let b = fixture.create_dir(&a, "b").await;
    let from = entry_ref(&fixture.root, "a", a.key);
    for into in [&a, &b] {
        let refused = fixture.vfs.rename(ISSUER, from, into, "x", RenameMode::NeverReplace).await;
        assert_eq!(refused, Err(VfsError::IntoItself));
    }
    fixture.vfs.rename(ISSUER, from, &fixture.root, "z", RenameMode::NeverReplace).await.unwrap();
    let found = fixture.vfs.resolve(ISSUER, &fixture.root, &["z", "b"]).await.unwrap();
    assert_eq!(found.leaf.unwrap().stat.key, b.key);
}

pub(crate) async fn remove_is_idempotent_and_checks_the_key(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let key = fixture.create_file(root, "a", "").await;
    assert_eq!(
        fixture.vfs.remove(ISSUER, entry_ref(root, "a", key)).await,
        Ok(RemoveResult::Removed)
    );
    assert_eq!(
        fixture.vfs.remove(ISSUER, entry_ref(root, "a", key)).await,
        Ok(RemoveResult::AlreadyRemoved)
    );
    let other = fixture.create_file(root, "a", "another").await;
    assert_ne!(other, key);
    let refused = fixture.vfs.remove(ISSUER, entry_ref(root, "a", key)).await;
    assert_eq!(refused, Err(VfsError::Replaced { expected: key, found: Some(other) }));
    assert_eq!(fixture.names(root).await, ["a"]);
}

pub(crate) async fn a_full_directory_stays(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let key = fixture.create_file(&dir, "a", "").await;
    let entry = entry_ref(&fixture.root, "d", dir.key);
    assert_eq!(fixture.vfs.remove(ISSUER, entry).await, Err(VfsError::DirectoryNotEmpty));
    fixture.vfs.remove(ISSUER, entry_ref(&dir, "a", key)).await.unwrap();
    assert_eq!(fixture.vfs.remove(ISSUER, entry).await, Ok(RemoveResult::Removed));
}

pub(crate) async fn reopening_finds_the_same_file_or_none(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let key = fixture.create_file(root, "a", "first").await;
    let location = root.child("a", key);
    let opened = fixture.open(&location).await;
    assert_eq!(opened.key(), key);
    assert_eq!(fixture.vfs.stat(ISSUER, &location).await, opened.stat().await);
    fixture.vfs.remove(ISSUER, entry_ref(root, "a", key)).await.unwrap();
    let gone = VfsError::Replaced { expected: key, found: None };
    let refused =
        fixture.vfs.open(ISSUER, &location, OpenAccess::READ).await.map(|file| file.key());
    assert_eq!(refused, Err(gone.clone()));
    assert_eq!(fixture.vfs.stat(ISSUER, &location).await, Err(gone));
    let other = fixture.create_file(&fixture.root, "a", "second").await;
    let replaced = VfsError::Replaced { expected: key, found: Some(other) };
    let refused =
        fixture.vfs.open(ISSUER, &location, OpenAccess::READ).await.map(|file| file.key());
    assert_eq!(refused, Err(replaced.clone()));
    assert_eq!(fixture.vfs.stat(ISSUER, &location).await, Err(replaced));
    let file = fixture.open(&fixture.root.child("a", other)).await;
    file.write_at(0, Bytes::from_static(b"third"), true).await.unwrap();
}

pub(crate) async fn a_file_has_several_names(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let dir = fixture.create_dir(root, "d").await;
    let key = fixture.create_file(root, "a", "data").await;
    let from = entry_ref(root, "a", key);
    let never = RenameMode::NeverReplace;
    let file = fixture.open(&root.child("a", key)).await;
    let long_ago = FileTime(1);
    file.set_times(SetTimes { change: Some(long_ago), ..SetTimes::default() }).await.unwrap();
    for _ in 0..2 {
        assert_eq!(fixture.vfs.link(ISSUER, from, &dir, "b", never).await, Ok(()));
    }
    assert_ne!(file.stat().await.unwrap().times.change, long_ago, "a link is a change");
    let other = fixture.create_file(root, "c", "other").await;
    let taken = fixture.vfs.link(ISSUER, from, root, "c", never).await;
    assert_eq!(taken, Err(VfsError::AlreadyExists));
    let wrong = fixture.vfs.link(ISSUER, from, root, "c", RenameMode::Replace(key)).await;
    assert_eq!(wrong, Err(VfsError::Replaced { expected: key, found: Some(other) }));
    assert_eq!(fixture.vfs.link(ISSUER, from, root, "c", RenameMode::Replace(other)).await, Ok(()));
    let refused = fixture.vfs.link(ISSUER, entry_ref(root, "d", dir.key), root, "e", never).await;
    assert_eq!(refused, Err(VfsError::IsADirectory));
    let gone = fixture.vfs.link(ISSUER, entry_ref(root, "x", key), root, "e", never).await;
    assert_eq!(gone, Err(VfsError::NotFound));
    let file = fixture.open(&dir.child("b", key)).await;
    assert_eq!(file.stat().await.unwrap().links, 3);
    assert_eq!(fixture.vfs.remove(ISSUER, from).await, Ok(RemoveResult::Removed));
    assert_eq!(fixture.content(&root.child("c", key)).await, "data");
    // Renaming one name of the file to another one of its names leaves only the latter.
    let moved = fixture.vfs.rename(ISSUER, entry_ref(root, "c", key), &dir, "b", never).await;
    assert_eq!(moved, Ok(RenameResult::Moved));
    assert_eq!(fixture.names(root).await, ["d"]);
    assert_eq!(fixture.content(&dir.child("b", key)).await, "data");
    assert_eq!(file.stat().await.unwrap().links, 1);
}

pub(crate) async fn a_nameless_file_is_found_again(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let key = fixture.create_file(root, "a", "old").await;
    let new = fixture.create_file(root, "b", "new").await;
    let orphans = fixture.vfs.orphan_directory(ISSUER, &fixture.root).await.unwrap();
    let never = RenameMode::NeverReplace;
    fixture
        .vfs
        .link(ISSUER, entry_ref(root, "a", key), &orphans, "nameless-1", never)
        .await
        .unwrap();
    fixture.vfs.sync_dir(ISSUER, &orphans).await.unwrap();
    let mode = RenameMode::Replace(key);
    fixture.vfs.rename(ISSUER, entry_ref(root, "b", new), root, "a", mode).await.unwrap();
    assert_eq!(fixture.names(root).await, ["a"]);
    assert_eq!(fixture.content(&orphans.child("nameless-1", key)).await, "old");
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 10).await, Ok(vec![]));
    let removed = fixture.vfs.remove(ISSUER, entry_ref(&orphans, "nameless-1", key)).await;
    assert_eq!(removed, Ok(RemoveResult::Removed));
}
