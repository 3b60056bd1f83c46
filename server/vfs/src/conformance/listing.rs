//! Directories, batch by batch.

use std::sync::Arc;

use super::{ISSUER, TestVolume, entry_ref};
use crate::name_rules::STAGING_DIRECTORY;
use crate::{NameError, Vfs, VfsError};

pub(crate) async fn stable_order_and_batches(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    for name in ["delta", "Alpha", "charlie", "BRAVO"] {
        fixture.create_file(&fixture.root, name, name).await;
    }
    fixture.create_dir(&fixture.root, "Echo").await;
    let sorted = ["Alpha", "BRAVO", "charlie", "delta", "Echo"];
    assert_eq!(fixture.names(&fixture.root).await, sorted);
    let open = fixture.open_dir(&fixture.root).await;
    let mut seen = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let batch = open.list(after.as_deref(), 2).await.unwrap();
        assert!(batch.entries.len() <= 2);
        for entry in &batch.entries {
            let looked_up = fixture.vfs.lookup(ISSUER, &fixture.root, &entry.name).await.unwrap();
            assert_eq!(looked_up.as_ref(), Some(entry));
            seen.push(entry.name.clone());
        }
        if batch.is_at_end {
            break;
        }
        after = seen.last().cloned();
    }
    assert_eq!(seen, sorted);
}

pub(crate) async fn one_name(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    for name in ["Report.txt", "report.doc"] {
        fixture.create_file(&fixture.root, name, "data").await;
    }
    let open = fixture.open_dir(&fixture.root).await;
    for (name, expected) in [
        ("Report.txt", Some("Report.txt")),
        ("REPORT.TXT", Some("Report.txt")),
        ("report", None),
        (STAGING_DIRECTORY, None),
    ] {
        let found = open.find(name).await.unwrap();
        assert_eq!(found.as_ref().map(|entry| entry.name.as_str()), expected, "{name}");
        assert_eq!(found, fixture.vfs.lookup(ISSUER, &fixture.root, name).await.unwrap());
    }
    let wild = open.find("*.txt").await;
    assert_eq!(wild, Err(VfsError::InvalidName(NameError::ReservedCharacter)));
}

pub(crate) async fn resuming_by_name(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    for name in ["a", "c", "E"] {
        fixture.create_file(&fixture.root, name, "").await;
    }
    for (after, rest) in [("a", &["c", "E"][..]), ("B", &["c", "E"]), ("d", &["E"]), ("E", &[])] {
        // Another node resumes with a descriptor of its own.
        let open = fixture.open_dir(&fixture.root).await;
        let batch = open.list(Some(after), 10).await.unwrap();
        let names: Vec<_> = batch.entries.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, rest, "after {after}");
        assert!(batch.is_at_end);
    }
}

pub(crate) async fn changes_while_listing(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let root = &fixture.root;
    let mut keys = Vec::new();
    for name in ["a", "b", "c", "d"] {
        keys.push(fixture.create_file(root, name, "").await);
    }
    let open = fixture.open_dir(root).await;
    let batch = open.list(None, 2).await.unwrap();
    assert_eq!(batch.entries[1].name, "b");
    fixture.vfs.remove(ISSUER, entry_ref(root, "b", keys[1])).await.unwrap();
    fixture.vfs.remove(ISSUER, entry_ref(root, "c", keys[2])).await.unwrap();
    let batch = open.list(Some("b"), 2).await.unwrap();
    let names: Vec<_> = batch.entries.iter().map(|entry| entry.name.as_str()).collect();
    assert_eq!((names, batch.is_at_end), (vec!["d"], true));
}

pub(crate) async fn restarting_looks_anew(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let open = fixture.open_dir(&fixture.root).await;
    let empty = open.list(None, 10).await.unwrap();
    assert!(empty.entries.is_empty() && empty.is_at_end);
    fixture.create_file(&fixture.root, "a", "").await;
    assert_eq!(open.list(None, 10).await.unwrap().entries.len(), 1);
}
