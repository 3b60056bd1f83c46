//! Creating, moving and removing names.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::{BY, Bench, named};
use crate::{
    FileKind, NameRefusal, NewNode, OpenAccess, Removed, RenameMode, Renamed, SetTimes, Vfs,
    VfsError,
};

pub(crate) async fn exclusive_creation(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "a", "first").await;
    for kind in [FileKind::File, FileKind::Directory] {
        let mut new = NewNode::new(kind, FileAttributes::NONE);
        new.stable = true;
        let again = bench.vfs.create_exclusive(BY, &bench.root, "a", &new).await;
        assert_eq!(again, Err(VfsError::AlreadyExists));
    }
    assert_eq!(bench.content(&bench.root.child("a", key)).await, "first");
    // An object that cannot be completed is not created at all.
    for kind in [FileKind::File, FileKind::Directory] {
        let mut new = NewNode::new(kind, FileAttributes::NONE);
        new.attributes_extended = vec![("a+b".to_owned(), Bytes::from_static(b"1"))];
        for name in ["a", "b"] {
            let refused = bench.vfs.create_exclusive(BY, &bench.root, name, &new).await;
            assert_eq!(refused, Err(VfsError::InvalidName(NameRefusal::ReservedCharacter)));
        }
    }
    assert_eq!(bench.names(&bench.root).await, ["a"]);
    bench.vfs.sync_dir(BY, &bench.root).await.unwrap();
}

pub(crate) async fn rename_within_and_between(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let dir = bench.dir(&bench.root, "d").await;
    let key = bench.file(&bench.root, "a", "data").await;
    let mode = RenameMode::NeverReplace;
    let moved = bench.vfs.rename(BY, named(&bench.root, "a", key), &dir, "b", mode).await;
    assert_eq!(moved, Ok(Renamed::Moved));
    assert_eq!(bench.key(&bench.root, "a").await, None);
    assert_eq!(bench.content(&dir.child("b", key)).await, "data");
    let other = bench.file(&dir, "c", "other").await;
    let taken = bench.vfs.rename(BY, named(&dir, "b", key), &dir, "c", mode).await;
    assert_eq!(taken, Err(VfsError::AlreadyExists));
    let gone = bench.vfs.rename(BY, named(&dir, "x", key), &dir, "y", mode).await;
    assert_eq!(gone, Err(VfsError::NotFound));
    let foreign = bench.vfs.rename(BY, named(&dir, "c", key), &dir, "y", mode).await;
    assert_eq!(foreign, Err(VfsError::Replaced { expected: key, found: Some(other) }));
}

pub(crate) async fn rename_is_idempotent(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "a", "").await;
    let other = bench.file(&bench.root, "c", "").await;
    let from = named(&bench.root, "a", key);
    for mode in [RenameMode::NeverReplace, RenameMode::Replace(other)] {
        bench.vfs.rename(BY, from, &bench.root, "b", mode).await.unwrap();
        let again = bench.vfs.rename(BY, from, &bench.root, "b", mode).await;
        assert_eq!(again, Ok(Renamed::AlreadyThere));
    }
    // The old name may denote another file by now.
    bench.file(&bench.root, "a", "new").await;
    let mode = RenameMode::NeverReplace;
    let again = bench.vfs.rename(BY, from, &bench.root, "b", mode).await;
    assert_eq!(again, Ok(Renamed::AlreadyThere));
    let same = bench.vfs.rename(BY, named(&bench.root, "b", key), &bench.root, "b", mode).await;
    assert_eq!(same, Ok(Renamed::AlreadyThere));
}

pub(crate) async fn rename_replaces_only_what_was_meant(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let root = &bench.root;
    let key = bench.file(root, "a", "source").await;
    let target = bench.file(root, "b", "target").await;
    let from = named(root, "a", key);
    let wrong = bench.vfs.rename(BY, from, root, "b", RenameMode::Replace(key)).await;
    assert_eq!(wrong, Err(VfsError::Replaced { expected: key, found: Some(target) }));
    let done = bench.vfs.rename(BY, from, root, "b", RenameMode::Replace(target)).await;
    assert_eq!(done, Ok(Renamed::Moved));
    assert_eq!(bench.content(&root.child("b", key)).await, "source");
    assert_eq!(bench.names(root).await, ["b"]);
    let dir = bench.dir(root, "d").await;
    let from = named(root, "b", key);
    let over = bench.vfs.rename(BY, from, root, "d", RenameMode::Replace(dir.key)).await;
    assert_eq!(over, Err(VfsError::IsADirectory));
    let from = named(root, "d", dir.key);
    let done = bench.vfs.rename(BY, from, root, "b", RenameMode::Replace(key)).await;
    assert_eq!(done, Ok(Renamed::Moved));
    assert_eq!(bench.names(root).await, ["b"]);
    assert_eq!(bench.key(root, "b").await, Some(dir.key));
}

pub(crate) async fn rename_changes_case_alone(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "readme", "").await;
    let from = named(&bench.root, "readme", key);
    let mode = RenameMode::NeverReplace;
    bench.vfs.rename(BY, from, &bench.root, "README", mode).await.unwrap();
    assert_eq!(bench.names(&bench.root).await, ["README"]);
    assert_eq!(bench.key(&bench.root, "readme").await, Some(key));
}

pub(crate) async fn a_name_that_exists_in_another_case_is_taken(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let key = bench.file(&bench.root, "draft", "").await;
    bench.file(&bench.root, "Report", "").await;
    let from = named(&bench.root, "draft", key);
    let mode = RenameMode::NeverReplace;
    let renamed = bench.vfs.rename(BY, from, &bench.root, "REPORT", mode).await;
    assert_eq!(renamed, Err(VfsError::AlreadyExists));
    let linked = bench.vfs.link(BY, from, &bench.root, "report", mode).await;
    assert_eq!(linked, Err(VfsError::AlreadyExists));
    assert_eq!(bench.names(&bench.root).await, ["draft", "Report"]);
}

pub(crate) async fn directories_do_not_move_into_themselves(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let a = bench.dir(&bench.root, "a").await;
    let b = bench.dir(&a, "b").await;
    let from = named(&bench.root, "a", a.key);
    for into in [&a, &b] {
        let refused = bench.vfs.rename(BY, from, into, "x", RenameMode::NeverReplace).await;
        assert_eq!(refused, Err(VfsError::IntoItself));
    }
    bench.vfs.rename(BY, from, &bench.root, "z", RenameMode::NeverReplace).await.unwrap();
    let found = bench.vfs.resolve(BY, &bench.root, &["z", "b"]).await.unwrap();
    assert_eq!(found.leaf.unwrap().stat.key, b.key);
}

pub(crate) async fn remove_is_idempotent_and_checks_the_key(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let root = &bench.root;
    let key = bench.file(root, "a", "").await;
    assert_eq!(bench.vfs.remove(BY, named(root, "a", key)).await, Ok(Removed::Gone));
    assert_eq!(bench.vfs.remove(BY, named(root, "a", key)).await, Ok(Removed::AlreadyGone));
    let other = bench.file(root, "a", "another").await;
    assert_ne!(other, key);
    let refused = bench.vfs.remove(BY, named(root, "a", key)).await;
    assert_eq!(refused, Err(VfsError::Replaced { expected: key, found: Some(other) }));
    assert_eq!(bench.names(root).await, ["a"]);
}

pub(crate) async fn a_full_directory_stays(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let dir = bench.dir(&bench.root, "d").await;
    let key = bench.file(&dir, "a", "").await;
    let what = named(&bench.root, "d", dir.key);
    assert_eq!(bench.vfs.remove(BY, what).await, Err(VfsError::DirectoryNotEmpty));
    bench.vfs.remove(BY, named(&dir, "a", key)).await.unwrap();
    assert_eq!(bench.vfs.remove(BY, what).await, Ok(Removed::Gone));
}

pub(crate) async fn reopening_finds_the_same_file_or_none(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let root = &bench.root;
    let key = bench.file(root, "a", "first").await;
    let place = root.child("a", key);
    let opened = bench.open(&place).await;
    assert_eq!(opened.key(), key);
    assert_eq!(bench.vfs.stat(BY, &place).await, opened.stat().await);
    bench.vfs.remove(BY, named(root, "a", key)).await.unwrap();
    let gone = VfsError::Replaced { expected: key, found: None };
    let refused = bench.vfs.open(BY, &place, OpenAccess::READ).await.map(|file| file.key());
    assert_eq!(refused, Err(gone.clone()));
    assert_eq!(bench.vfs.stat(BY, &place).await, Err(gone));
    let other = bench.file(&bench.root, "a", "second").await;
    let replaced = VfsError::Replaced { expected: key, found: Some(other) };
    let refused = bench.vfs.open(BY, &place, OpenAccess::READ).await.map(|file| file.key());
    assert_eq!(refused, Err(replaced.clone()));
    assert_eq!(bench.vfs.stat(BY, &place).await, Err(replaced));
    let file = bench.open(&bench.root.child("a", other)).await;
    file.write_at(0, Bytes::from_static(b"third"), true).await.unwrap();
}

pub(crate) async fn a_file_has_several_names(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let root = &bench.root;
    let dir = bench.dir(root, "d").await;
    let key = bench.file(root, "a", "data").await;
    let from = named(root, "a", key);
    let never = RenameMode::NeverReplace;
    let file = bench.open(&root.child("a", key)).await;
    let long_ago = FileTime(1);
    file.set_times(SetTimes { change: Some(long_ago), ..SetTimes::default() }).await.unwrap();
    for _ in 0..2 {
        assert_eq!(bench.vfs.link(BY, from, &dir, "b", never).await, Ok(()));
    }
    assert_ne!(file.stat().await.unwrap().times.change, long_ago, "a link is a change");
    let other = bench.file(root, "c", "other").await;
    let taken = bench.vfs.link(BY, from, root, "c", never).await;
    assert_eq!(taken, Err(VfsError::AlreadyExists));
    let wrong = bench.vfs.link(BY, from, root, "c", RenameMode::Replace(key)).await;
    assert_eq!(wrong, Err(VfsError::Replaced { expected: key, found: Some(other) }));
    assert_eq!(bench.vfs.link(BY, from, root, "c", RenameMode::Replace(other)).await, Ok(()));
    let refused = bench.vfs.link(BY, named(root, "d", dir.key), root, "e", never).await;
    assert_eq!(refused, Err(VfsError::IsADirectory));
    let gone = bench.vfs.link(BY, named(root, "x", key), root, "e", never).await;
    assert_eq!(gone, Err(VfsError::NotFound));
    let file = bench.open(&dir.child("b", key)).await;
    assert_eq!(file.stat().await.unwrap().links, 3);
    assert_eq!(bench.vfs.remove(BY, from).await, Ok(Removed::Gone));
    assert_eq!(bench.content(&root.child("c", key)).await, "data");
    // Renaming one name of the file to another one of its names leaves only the latter.
    let moved = bench.vfs.rename(BY, named(root, "c", key), &dir, "b", never).await;
    assert_eq!(moved, Ok(Renamed::Moved));
    assert_eq!(bench.names(root).await, ["d"]);
    assert_eq!(bench.content(&dir.child("b", key)).await, "data");
    assert_eq!(file.stat().await.unwrap().links, 1);
}

pub(crate) async fn a_nameless_file_is_found_again(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let root = &bench.root;
    let key = bench.file(root, "a", "old").await;
    let new = bench.file(root, "b", "new").await;
    let aside = bench.vfs.folder_aside(BY).await.unwrap();
    let never = RenameMode::NeverReplace;
    bench.vfs.link(BY, named(root, "a", key), &aside, "nameless-1", never).await.unwrap();
    bench.vfs.sync_dir(BY, &aside).await.unwrap();
    let mode = RenameMode::Replace(key);
    bench.vfs.rename(BY, named(root, "b", new), root, "a", mode).await.unwrap();
    assert_eq!(bench.names(root).await, ["a"]);
    assert_eq!(bench.content(&aside.child("nameless-1", key)).await, "old");
    assert_eq!(bench.vfs.staged_marks(BY, 10).await, Ok(vec![]));
    let removed = bench.vfs.remove(BY, named(&aside, "nameless-1", key)).await;
    assert_eq!(removed, Ok(Removed::Gone));
}
