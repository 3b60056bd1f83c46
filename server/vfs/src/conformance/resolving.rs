//! Resolution of clients' paths.

use std::sync::Arc;

use super::{ISSUER, TestVolume, entry_ref};
use crate::name_rules::{DOCTOR_DIRECTORY, STAGING_DIRECTORY};
use crate::short_names::short_name;
use crate::{FileKind, MAX_DEPTH, NameError, RenameMode, Vfs, VfsError, VolumePath};

pub(crate) async fn exact_and_folded(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let docs = fixture.create_dir(&fixture.root, "Документы").await;
    let key = fixture.create_file(&docs, "Straße.TXT", "x").await;
    for path in [["Документы", "Straße.TXT"], ["ДОКУМЕНТЫ", "straße.txt"]] {
        let found = fixture.vfs.resolve(ISSUER, &fixture.root, &path).await.unwrap();
        assert_eq!(found.parent, docs);
        assert_eq!(found.name, path[1]);
        let location = found.file_ref().unwrap();
        assert_eq!((location.path.as_str(), location.key), ("Документы/Straße.TXT", key));
        assert_eq!(found.leaf.unwrap().stat.kind, FileKind::File);
    }
    let missing = fixture.vfs.resolve(ISSUER, &fixture.root, &["документы", "b"]).await.unwrap();
    assert_eq!((missing.parent, missing.leaf), (docs, None));
}

pub(crate) async fn short_names(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let short = |name| short_name(name).unwrap();
    let docs = fixture.create_dir(&fixture.root, "Annual reports").await;
    let key = fixture.create_file(&docs, "Last year.docx", "x").await;
    let path = [short("Annual reports"), short("Last year.docx").to_lowercase()];
    for components in [[&*path[0], "last YEAR.docx"], [&*path[0], &*path[1]]] {
        let found = fixture.vfs.resolve(ISSUER, &fixture.root, &components).await.unwrap();
        assert_eq!(found.parent, docs);
        let location = found.file_ref().unwrap();
        assert_eq!((location.path.as_str(), location.key), ("Annual reports/Last year.docx", key));
    }
    assert_eq!(fixture.key(&docs, &path[1]).await, Some(key));
    // A file that really has this name comes first.
    let own = fixture.create_file(&docs, &path[1], "y").await;
    assert_eq!(fixture.key(&docs, &path[1]).await, Some(own));
    for hidden in [STAGING_DIRECTORY, DOCTOR_DIRECTORY] {
        fixture.vfs.doctor_directory(ISSUER).await.unwrap();
        assert_eq!(fixture.key(&fixture.root, &short(hidden)).await, None);
        let beneath = fixture.vfs.resolve(ISSUER, &fixture.root, &[&*short(hidden), "b"]).await;
        assert_eq!(beneath, Err(VfsError::PathNotFound));
    }
}

pub(crate) async fn missing_parts_on_the_way(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    fixture.create_file(&fixture.root, "file", "x").await;
    for path in [["none", "b"], ["file", "b"], ["FILE", "b"]] {
        let refused = fixture.vfs.resolve(ISSUER, &fixture.root, &path).await;
        assert_eq!(refused, Err(VfsError::PathNotFound), "{path:?}");
    }
    assert_eq!(fixture.vfs.resolve(ISSUER, &fixture.root, &[]).await, Err(VfsError::InvalidPath));
}

pub(crate) async fn paths_have_a_depth(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let share = fixture.create_dir(&fixture.root, "share").await;
    let path = ["a"; MAX_DEPTH];
    let deepest = fixture.vfs.resolve(ISSUER, &fixture.root, &path).await;
    assert_eq!(deepest, Err(VfsError::PathNotFound));
    // Components above the share's root count, too.
    let deepest = fixture.vfs.resolve(ISSUER, &share, &path[1..]).await;
    assert_eq!(deepest, Err(VfsError::PathNotFound));
    assert_eq!(fixture.vfs.resolve(ISSUER, &share, &path).await, Err(VfsError::TooDeep));
    assert_eq!(VolumePath::parse(&["a"; MAX_DEPTH + 1].join("/")), Err(VfsError::TooDeep));
}

pub(crate) async fn refused_names(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    fixture.create_dir(&fixture.root, "a").await;
    for (path, expected) in [
        (["..", "a"], NameError::DotName),
        (["a", ".."], NameError::DotName),
        (["a", ""], NameError::Empty),
        (["a/../..", "b"], NameError::ReservedCharacter),
        (["a", "b\0"], NameError::ReservedCharacter),
        (["a", "*"], NameError::ReservedCharacter),
        (["a", "b:s"], NameError::ReservedCharacter),
    ] {
        let refused = fixture.vfs.resolve(ISSUER, &fixture.root, &path).await;
        assert_eq!(refused, Err(VfsError::InvalidName(expected)), "{path:?}");
    }
}

pub(crate) async fn hidden_staging(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    for name in [".holdfast", ".HoldFast", ".holdfast-doctor", ".Holdfast-Doctor"] {
        assert_eq!(fixture.key(&fixture.root, name).await, None);
        let beneath = fixture.vfs.resolve(ISSUER, &fixture.root, &[name, "b"]).await;
        assert_eq!(beneath, Err(VfsError::PathNotFound));
        let key = fixture.create_file(&fixture.root, "f", "").await;
        let rename = fixture.vfs.rename(
            ISSUER,
            entry_ref(&fixture.root, "f", key),
            &fixture.root,
            name,
            RenameMode::NeverReplace,
        );
        assert_eq!(rename.await, Err(VfsError::InvalidName(NameError::Reserved)));
        fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "f", key)).await.unwrap();
    }
    let share = fixture.vfs.share_root(ISSUER, &VolumePath::parse(".holdfast").unwrap()).await;
    assert_eq!(share, Err(VfsError::PathNotFound));
    assert_eq!(fixture.names(&fixture.root).await, Vec::<String>::new());
    let below = fixture.create_dir(&fixture.root, "a").await;
    fixture.create_file(&below, ".holdfast", "an ordinary name here").await;
}

pub(crate) async fn trials_have_a_hidden_directory(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let trials = fixture.vfs.doctor_directory(ISSUER).await.unwrap();
    assert_eq!(fixture.vfs.doctor_directory(ISSUER).await.unwrap(), trials);
    assert_eq!(trials.ancestors, [fixture.root.key]);
    assert_eq!(fixture.names(&fixture.root).await, Vec::<String>::new());
    let inner = fixture.create_dir(&trials, "run").await;
    fixture.create_file(&inner, "a", "text").await;
    assert_eq!(fixture.names(&inner).await, ["a"]);
    let beneath = fixture.vfs.resolve(ISSUER, &fixture.root, &[trials.path.as_str(), "run"]).await;
    assert_eq!(beneath, Err(VfsError::PathNotFound));
}

pub(crate) async fn ancestors_reach_the_root_of_the_volume(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let a = fixture.create_dir(&fixture.root, "a").await;
    let b = fixture.create_dir(&a, "b").await;
    fixture.create_dir(&b, "c").await;
    let share = fixture.vfs.share_root(ISSUER, &VolumePath::parse("/a/b").unwrap()).await.unwrap();
    assert_eq!(share, b);
    assert_eq!(share.ancestors, [fixture.root.key, a.key]);
    let found = fixture.vfs.resolve(ISSUER, &share, &["C", "d"]).await.unwrap();
    assert_eq!(found.parent.ancestors, [fixture.root.key, a.key, b.key]);
    assert_eq!(found.parent.path.as_str(), "a/b/c");
    let none = fixture.vfs.share_root(ISSUER, &VolumePath::parse("a/x").unwrap()).await;
    assert_eq!(none, Err(VfsError::PathNotFound));
}

pub(crate) async fn a_moved_directory_is_not_taken_for_another(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let a = fixture.create_dir(&fixture.root, "a").await;
    let from = entry_ref(&fixture.root, "a", a.key);
    fixture.vfs.rename(ISSUER, from, &fixture.root, "b", RenameMode::NeverReplace).await.unwrap();
    let gone = VfsError::Replaced { expected: a.key, found: None };
    assert_eq!(fixture.vfs.lookup(ISSUER, &a, "x").await, Err(gone));
    let other = fixture.create_dir(&fixture.root, "a").await;
    let replaced = VfsError::Replaced { expected: a.key, found: Some(other.key) };
    assert_eq!(fixture.vfs.lookup(ISSUER, &a, "x").await, Err(replaced.clone()));
    assert_eq!(fixture.vfs.sync_dir(ISSUER, &a).await, Err(replaced));
}
