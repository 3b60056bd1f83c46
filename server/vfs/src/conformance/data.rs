//! Bytes of files.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::FileAttributes;

use super::{ISSUER, TestVolume, entry_ref};
use crate::{FileKind, OpenAccess, OverwriteParams, Vfs, VfsError, VfsFile};

fn overwrite(attributes: FileAttributes) -> OverwriteParams {
    OverwriteParams {
        attributes,
        supersede: false,
        allocation: 0,
        extended_attributes: Vec::new(),
        streams_in_use: Vec::new(),
        stable: true,
    }
}

pub(crate) async fn reads_and_writes(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello world").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    assert_eq!(file.kind(), FileKind::File);
    file.write_at(6, Bytes::from_static(b"there"), true).await.unwrap();
    assert_eq!(file.read_at(0, 100).await.unwrap(), "hello there");
    assert_eq!(file.read_at(6, 3).await.unwrap(), "the");
    assert_eq!(file.read_at(9, 100).await.unwrap(), "re");
    assert_eq!(file.read_at(11, 100).await.unwrap(), "");
    assert_eq!(file.read_at(1 << 40, 100).await.unwrap(), "");
    assert_eq!(file.read_at(0, 0).await.unwrap(), "");
    file.write_at(3, Bytes::new(), true).await.unwrap();
    file.sync().await.unwrap();
    let big: Bytes = (0..100_000u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>().into();
    file.write_at(4093, big.clone(), false).await.unwrap();
    assert_eq!(file.read_at(4093, big.len() as u32).await.unwrap(), big);
}

pub(crate) async fn appends(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "one").await;
    let location = fixture.root.child("a", key);
    let first = fixture.open(&location).await;
    let second = fixture.open(&location).await;
    let at = async |file: &Arc<dyn VfsFile>, offset| {
        file.append_at(offset, Bytes::from_static(b"+two"), true).await
    };
    assert_eq!(at(&first, 2).await, Err(VfsError::EndMoved));
    assert_eq!(at(&first, 4).await, Err(VfsError::EndMoved));
    // Of several appends at the same offset, only one finds the end there.
    let tried =
        tokio::join!(at(&first, 3), at(&second, 3), at(&first, 3), at(&second, 3), at(&second, 3));
    let tried: [_; 5] = tried.into();
    assert_eq!(tried.iter().filter(|tried| tried.is_ok()).count(), 1, "{tried:?}");
    assert_eq!(fixture.content(&location).await, "one+two");
}

pub(crate) async fn copies(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let a = fixture.create_file(&fixture.root, "a", "0123456789").await;
    let b = fixture.create_file(&fixture.root, "b", "").await;
    let from = fixture.open(&fixture.root.child("a", a)).await;
    let to = fixture.open(&fixture.root.child("b", b)).await;
    // A back end that cannot copy has changed nothing. The caller then reads and writes.
    if to.copy_from(&*from, 2, 3, 5).await.unwrap() {
        assert_eq!(to.read_at(0, 20).await.unwrap(), &b"\x00\x00\x0023456"[..]);
        assert!(!to.copy_from(&*from, 8, 0, 5).await.unwrap(), "there is less");
    } else {
        assert_eq!(to.stat().await.unwrap().len, 0);
    }
    assert_eq!(from.copy_from(&*from, 0, 2, 5).await, Ok(false), "the ranges overlap");
    assert_eq!(from.read_at(0, 20).await.unwrap(), "0123456789");
}

pub(crate) async fn holes_read_as_zeros(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "ab").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    file.write_at(10_000, Bytes::from_static(b"z"), false).await.unwrap();
    let all = file.read_at(0, 20_000).await.unwrap();
    assert_eq!(all.len(), 10_001);
    assert!(all[2..10_000].iter().all(|byte| *byte == 0));
    assert_eq!((&all[..2], &all[10_000..]), (&b"ab"[..], &b"z"[..]));
    // Data that was cut off does not come back.
    file.set_len(1).await.unwrap();
    file.set_len(3).await.unwrap();
    assert_eq!(file.read_at(0, 10).await.unwrap(), &b"a\0\0"[..]);
}

pub(crate) async fn zeroed_ranges(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "0123456789").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    for sparse in [false, true] {
        file.set_sparse(sparse).await.unwrap();
        file.write_at(0, Bytes::from_static(b"0123456789"), false).await.unwrap();
        for (range, remaining) in [
            (3..3, &b"0123456789"[..]),
            (20..30, b"0123456789"),
            (3..5, b"012\0\x0056789"),
            (8..1 << 50, b"012\0\x00567\0\0"),
        ] {
            file.zero_range(range).await.unwrap();
            assert_eq!(file.read_at(0, 100).await.unwrap(), remaining);
        }
    }
    let location = fixture.root.child("a", key);
    let reader = fixture.vfs.open(ISSUER, &location, OpenAccess::READ).await.unwrap();
    assert_eq!(reader.zero_range(0..1).await, Err(VfsError::AccessDenied));
}

pub(crate) async fn sparse_files(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let location = fixture.root.child("a", key);
    let file = fixture.open(&location).await;
    let chunk = 1 << 20;
    file.write_at(0, Bytes::from(vec![1; 3 * chunk]), false).await.unwrap();
    let all = 0..3 * chunk as u64;
    let ranges = async |range| file.allocated_ranges(range, 10).await.unwrap();
    let one = async |range| ranges(range).await.into_iter().next().unwrap();
    assert_eq!((one(0..1 << 40).await, one(5..9).await), (all.clone(), 5..9));
    assert_eq!(ranges(all.end..all.end + 1).await, []);
    // A descriptor for metadata is enough to make the file sparse. Setting other attributes does not undo that.
    let metadata = fixture.vfs.open(ISSUER, &location, OpenAccess::METADATA).await.unwrap();
    metadata.set_sparse(true).await.unwrap();
    file.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    let attributes = async || file.stat().await.unwrap().attributes;
    assert_eq!(attributes().await, FileAttributes::HIDDEN | FileAttributes::SPARSE_FILE);
    file.zero_range(chunk as u64..2 * chunk as u64).await.unwrap();
    // A back end need not release space, but the ranges that it reports must contain everything that is not zero.
    let remaining = ranges(all.clone()).await;
    let holes = [0..chunk as u64, 2 * chunk as u64..all.end];
    assert!(remaining == holes || remaining == [all.clone()], "{remaining:?}");
    assert_eq!(file.allocated_ranges(all.clone(), 1).await.unwrap(), remaining[..1]);
    metadata.set_sparse(false).await.unwrap();
    assert_eq!(attributes().await, FileAttributes::HIDDEN | FileAttributes::ARCHIVE);
    assert_eq!(ranges(all.clone()).await, [all]);
    file.set_sparse(true).await.unwrap();
    file.overwrite(&overwrite(FileAttributes::NONE)).await.unwrap();
    assert_eq!(attributes().await, FileAttributes::NORMAL, "it begins anew");
}

pub(crate) async fn sizes(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    for len in [3, 0, 70_000] {
        file.set_len(len).await.unwrap();
        assert_eq!(file.stat().await.unwrap().len, len);
        assert_eq!(file.read_at(0, 100_000).await.unwrap().len() as u64, len);
    }
}

pub(crate) async fn allocation(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    file.allocate(1 << 20).await.unwrap();
    let stat = file.stat().await.unwrap();
    assert_eq!(stat.len, 5);
    assert!(stat.allocated >= 1 << 20);
    file.allocate(2).await.unwrap();
    assert_eq!(file.stat().await.unwrap().len, 2);
    file.allocate(0).await.unwrap();
    assert_eq!(file.stat().await.unwrap().len, 0);
    file.allocate(0).await.unwrap();
}

pub(crate) async fn refused_offsets(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    let data = Bytes::from_static(b"data");
    for offset in [u64::MAX, 1 << 63, i64::MAX as u64] {
        assert_eq!(file.write_at(offset, data.clone(), false).await, Err(VfsError::TooLarge));
        assert_eq!(file.read_at(offset, 4).await, Err(VfsError::TooLarge));
    }
    assert_eq!(file.set_len(u64::MAX).await, Err(VfsError::TooLarge));
    assert_eq!(file.allocate(u64::MAX).await, Err(VfsError::TooLarge));
    assert_eq!(file.stat().await.unwrap().len, 5);
}

pub(crate) async fn overwriting(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    file.set_extended_attribute("EA", Bytes::from_static(b"1")).await.unwrap();
    file.set_security_descriptor(Bytes::from_static(b"sd")).await.unwrap();
    let before = file.stat().await.unwrap();
    file.overwrite(&overwrite(FileAttributes::HIDDEN)).await.unwrap();
    let after = file.stat().await.unwrap();
    assert_eq!((after.key, after.len), (key, 0));
    assert_eq!(after.attributes, FileAttributes::HIDDEN);
    assert_eq!(after.times.creation, before.times.creation);
    assert_eq!(file.extended_attributes().await, Ok(vec![]));
    assert_eq!(file.security_descriptor().await, Ok(Some(Bytes::from_static(b"sd"))));
    file.set_times(crate::SetTimes {
        creation: Some(holdfast_proto::types::FileTime(131_000_000_000_000_000)),
        ..Default::default()
    })
    .await
    .unwrap();
    let mut params = overwrite(FileAttributes::NONE);
    params.supersede = true;
    params.extended_attributes = vec![("NEW".into(), Bytes::from_static(b"2"))];
    file.overwrite(&params).await.unwrap();
    let after = file.stat().await.unwrap();
    assert_eq!(after.attributes, FileAttributes::NORMAL);
    assert_ne!(after.times.creation.0, 131_000_000_000_000_000);
    assert_eq!(file.security_descriptor().await, Ok(Some(Bytes::from_static(b"sd"))));
    assert_eq!(file.extended_attribute("NEW").await, Ok(Bytes::from_static(b"2")));
}

pub(crate) async fn a_removed_file_lives_until_it_is_closed(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "a", key)).await.unwrap();
    file.write_at(5, Bytes::from_static(b"!"), true).await.unwrap();
    assert_eq!(file.read_at(0, 10).await.unwrap(), "hello!");
    assert_eq!(file.stat().await.unwrap().links, 0);
}

pub(crate) async fn directories_hold_no_data(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let refused = fixture.vfs.open(ISSUER, &dir.file_ref(), OpenAccess::READ_WRITE).await;
    assert_eq!(refused.map(|file| file.key()), Err(VfsError::IsADirectory));
    let open = fixture.open_dir(&dir).await;
    assert_eq!(open.kind(), FileKind::Directory);
    assert_eq!(open.read_at(0, 10).await, Err(VfsError::IsADirectory));
    assert_eq!(
        open.write_at(0, Bytes::from_static(b"x"), false).await,
        Err(VfsError::IsADirectory)
    );
    assert_eq!(open.set_len(0).await, Err(VfsError::IsADirectory));
    let key = fixture.create_file(&fixture.root, "f", "").await;
    let file = fixture.open(&fixture.root.child("f", key)).await;
    assert_eq!(file.list(None, 10).await, Err(VfsError::NotADirectory));
}

pub(crate) async fn a_descriptor_for_reading_does_not_write(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "hello").await;
    let location = fixture.root.child("a", key);
    for access in [OpenAccess::READ, OpenAccess::METADATA] {
        let file = fixture.vfs.open(ISSUER, &location, access).await.unwrap();
        let data = Bytes::from_static(b"x");
        assert_eq!(file.write_at(0, data, false).await, Err(VfsError::AccessDenied));
        assert_eq!(file.set_len(0).await, Err(VfsError::AccessDenied));
        assert_eq!(file.allocate(0).await, Err(VfsError::AccessDenied));
        let params = overwrite(FileAttributes::NONE);
        assert_eq!(file.overwrite(&params).await, Err(VfsError::AccessDenied));
    }
    assert_eq!(fixture.content(&location).await, "hello");
}
