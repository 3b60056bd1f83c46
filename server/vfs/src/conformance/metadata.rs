//! Metadata of files.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::{ISSUER, TestVolume};
use crate::{NameError, PathSecurity, SetTimes, Vfs, VfsError};

pub(crate) async fn attributes_and_times(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "x").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    let before = file.stat().await.unwrap();
    assert_eq!(before.attributes, FileAttributes::ARCHIVE);
    assert!(before.times.creation.0 > 130_000_000_000_000_000);
    let all = FileAttributes::HIDDEN | FileAttributes::READONLY;
    file.set_attributes(all | FileAttributes::NORMAL | FileAttributes::DIRECTORY).await.unwrap();
    assert_eq!(file.stat().await.unwrap().attributes, all);
    let at = |n: u64| FileTime(132_000_000_000_000_000 + n);
    let times = SetTimes {
        creation: Some(at(1)),
        access: Some(at(20)),
        write: Some(at(300)),
        change: Some(at(5)),
    };
    file.set_times(times).await.unwrap();
    assert_eq!(file.stat().await.unwrap().times.change, at(5));
    fixture.vfs.find_marker_by_key(ISSUER, &fixture.root.child("a", key)).await.unwrap();
    assert_eq!(file.stat().await.unwrap().times.change, at(5), "a look changes nothing");
    file.write_at(0, Bytes::from_static(b"y"), false).await.unwrap();
    let written = file.stat().await.unwrap();
    assert_eq!(written.attributes, all | FileAttributes::ARCHIVE, "for backups to find");
    let written = written.times;
    assert!(written.change >= before.times.change && written.change == written.write);
    file.set_times(SetTimes { write: Some(at(400)), ..SetTimes::default() }).await.unwrap();
    file.set_attributes(FileAttributes::NONE).await.unwrap();
    let after = file.stat().await.unwrap();
    assert_eq!(after.attributes, FileAttributes::NORMAL);
    assert_eq!(after.times.creation, at(1));
    assert_eq!(after.times.access, at(20));
    assert_eq!(after.times.write, at(400));
    assert!(after.times.change >= before.times.change);
    let entry = fixture.vfs.lookup(ISSUER, &fixture.root, "A").await.unwrap().unwrap();
    assert_eq!((entry.name.as_str(), entry.stat), ("a", after));
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let open = fixture.open_dir(&dir).await;
    open.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    let expected = FileAttributes::HIDDEN | FileAttributes::DIRECTORY;
    assert_eq!(open.stat().await.unwrap().attributes, expected);
}

pub(crate) async fn extended_attributes(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    let value = |text: &'static str| Bytes::from_static(text.as_bytes());
    file.set_extended_attribute("Second", value("2")).await.unwrap();
    file.set_extended_attribute("First", value("1")).await.unwrap();
    file.set_extended_attribute("SECOND", value("3")).await.unwrap();
    let all = vec![("First".to_owned(), value("1")), ("Second".to_owned(), value("3"))];
    assert_eq!(file.extended_attributes().await, Ok(all));
    let listed = fixture.open_dir(&fixture.root).await.list(None, 10).await.unwrap();
    assert_eq!(listed.entries[0].ea_size, 4 + (5 + 5 + 1) + (5 + 6 + 1));
    assert_eq!(file.extended_attribute("first").await, Ok(value("1")));
    file.set_extended_attribute("FIRST", Bytes::new()).await.unwrap();
    file.set_extended_attribute("FIRST", Bytes::new()).await.unwrap();
    assert_eq!(file.extended_attribute("first").await, Err(VfsError::NoSuchAttribute));
    for (name, expected) in [
        ("", NameError::Empty),
        ("dosattrib", NameError::Reserved),
        ("holdfast.intent", NameError::Reserved),
        ("a/b", NameError::ReservedCharacter),
        ("a=b", NameError::ReservedCharacter),
    ] {
        let refused = file.set_extended_attribute(name, value("x")).await;
        assert_eq!(refused, Err(VfsError::InvalidName(expected)), "{name}");
    }
    file.set_extended_attribute("ä", value("umlaut")).await.unwrap();
    assert_eq!(file.extended_attribute("ä").await.unwrap(), "umlaut");
    let large = Bytes::from(vec![1; 1 << 20]);
    assert_eq!(file.set_extended_attribute("LARGE", large).await, Err(VfsError::TooLarge));
}

pub(crate) async fn security_descriptors(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let open = fixture.open_dir(&dir).await;
    for descriptor in [vec![1u8; 300], vec![2; 20]] {
        let descriptor = Bytes::from(descriptor);
        open.set_security_descriptor(descriptor.clone()).await.unwrap();
        assert_eq!(open.security_descriptor().await, Ok(Some(descriptor)));
    }
    assert_eq!(open.extended_attributes().await, Ok(vec![]));
    // Resolving a path returns the descriptors of the directory and of the object in it.
    let key = fixture.create_file(&dir, "f", "").await;
    let file = fixture.open(&dir.child("f", key)).await;
    file.set_security_descriptor(Bytes::from_static(b"sd")).await.unwrap();
    let resolve =
        async |name| fixture.vfs.resolve(ISSUER, &fixture.root, &["d", name]).await.unwrap();
    let parent = Some(Bytes::from(vec![2; 20]));
    let leaf = Some(Bytes::from_static(b"sd"));
    assert_eq!(
        resolve("F").await.security,
        PathSecurity { traversed: vec![], parent: parent.clone(), leaf }
    );
    assert_eq!(
        resolve("none").await.security,
        PathSecurity { traversed: vec![], parent, leaf: None }
    );
}

pub(crate) async fn statistics(vfs: Arc<dyn Vfs>) {
    let statistics = vfs.statistics(ISSUER).await.unwrap();
    assert!(statistics.total >= statistics.free && statistics.free >= statistics.available);
    assert!(statistics.available > 0 && statistics.block_size >= 512);
}
