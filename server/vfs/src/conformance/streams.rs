//! Named streams.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileKey};

use super::{ISSUER, TestVolume, entry_ref};
use crate::{
    DirRef, FileKind, IntentMarker, MarkedObject, OpenAccess, OverwriteParams, RemoveResult,
    RenameMode, RenameResult, Vfs, VfsError, VfsFile,
};

/// A file with a stream `:a` that holds `data`.
async fn with_stream(fixture: &TestVolume, data: &str) -> (DirRef, FileKey) {
    let key = fixture.create_file(&fixture.root, "f", "own").await;
    let file = fixture.root.child_dir("f", key);
    let stream = fixture.vfs.create_stream(ISSUER, &file, ":a", None).await.unwrap();
    write(&*fixture.open(&file.child(":a", stream)).await, 0, data).await;
    (file, stream)
}

async fn write(file: &dyn VfsFile, offset: u64, data: &str) {
    file.write_at(offset, Bytes::copy_from_slice(data.as_bytes()), false).await.unwrap();
}

async fn names(fixture: &TestVolume, file: &DirRef) -> Vec<String> {
    let open = fixture.vfs.open(ISSUER, &file.file_ref(), OpenAccess::METADATA).await.unwrap();
    open.streams().await.unwrap().into_iter().map(|stream| stream.name).collect()
}

pub(crate) async fn a_stream_is_an_object_of_its_own(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "beside").await;
    assert_ne!(stream, file.key);
    let found = fixture.vfs.lookup(ISSUER, &file, ":A").await.unwrap().unwrap();
    assert_eq!((found.name.as_str(), found.stat.key, found.stat.len), (":a", stream, 6));
    assert_eq!(found.stat.kind, FileKind::File);
    let own = fixture.vfs.stat(ISSUER, &file.file_ref()).await.unwrap();
    assert_eq!(found.stat.index_number(), own.index_number());
    assert_eq!(found.stat.attributes, own.attributes);
    assert_eq!(fixture.vfs.stat(ISSUER, &file.child(":a", stream)).await, Ok(found.stat));
    assert_eq!(fixture.content(&file.child(":a", stream)).await, "beside");
    assert_eq!(fixture.content(&file.file_ref()).await, "own");
    assert_eq!(names(&fixture, &file).await, [":", ":a"]);
    let again = fixture.vfs.create_stream(ISSUER, &file, ":a", None).await;
    assert_eq!(again, Err(VfsError::AlreadyExists));
    assert_eq!(fixture.vfs.lookup(ISSUER, &file, ":b").await, Ok(None));
    assert_eq!(fixture.names(&fixture.root).await, ["f"]);
}

pub(crate) async fn a_directory_and_its_streams_have_one_link(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    fixture.create_dir(&dir, "below").await;
    let stream = fixture.vfs.create_stream(ISSUER, &dir, ":a", None).await.unwrap();
    for location in [dir.file_ref(), dir.child(":a", stream)] {
        assert_eq!(fixture.vfs.stat(ISSUER, &location).await.unwrap().links, 1);
    }
}

pub(crate) async fn zeroing_never_undoes_the_truncation_of_a_stream(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "0123456789").await;
    let location = file.child(":a", stream);
    let zeroed = fixture.open(&location).await;
    let truncated = fixture.open(&location).await;
    for len in [10, 5000] {
        write(&*zeroed, 0, &"x".repeat(len)).await;
        let (zeroing, truncation) = tokio::join!(zeroed.zero_range(2..8), truncated.set_len(4));
        assert_eq!((zeroing, truncation), (Ok(()), Ok(())));
        assert_eq!(fixture.content(&location).await, "xx\0\0");
    }
}

pub(crate) async fn streams_hold_as_much_as_files(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "0123456789").await;
    let location = file.child(":a", stream);
    let first = fixture.open(&location).await;
    let second = fixture.open(&location).await;
    assert_eq!(second.read_at(3, 4).await.unwrap(), "3456");
    write(&*first, 12, "x").await;
    assert_eq!(second.read_at(8, 10).await.unwrap(), &b"89\0\0x"[..]);
    let big: Bytes = (0..50_000u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>().into();
    first.write_at(5, big.clone(), true).await.unwrap();
    assert_eq!(second.stat().await.unwrap().len, 200_005);
    assert_eq!(second.read_at(0, 5).await.unwrap(), "01234");
    assert_eq!(second.read_at(5, 1 << 20).await.unwrap(), big);
    assert_eq!(second.read_at(1 << 30, 5).await.unwrap(), "");
    assert_eq!(first.append_at(5, Bytes::from_static(b"+"), true).await, Err(VfsError::EndMoved));
    assert_eq!(second.append_at(200_005, Bytes::from_static(b"+"), true).await, Ok(200_005));
    second.set_len(4).await.unwrap();
    first.sync().await.unwrap();
    assert_eq!(fixture.content(&location).await, "0123");
    assert_eq!(fixture.vfs.stat(ISSUER, &location).await.unwrap().len, 4);
    // The back end hides the file in which it stores the stream.
    assert_eq!(fixture.names(&fixture.root).await, ["f"]);
    let reading = fixture.vfs.open(ISSUER, &location, OpenAccess::READ).await.unwrap();
    let refused = reading.write_at(0, Bytes::from_static(b"x"), false).await;
    assert_eq!(refused, Err(VfsError::AccessDenied));
}

pub(crate) async fn a_renamed_stream_keeps_its_key(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "first").await;
    let open = fixture.open(&file.child(":a", stream)).await;
    let from = entry_ref(&file, ":a", stream);
    let rename = async |name, mode| fixture.vfs.rename(ISSUER, from, &file, name, mode).await;
    assert_eq!(rename(":b", RenameMode::NeverReplace).await, Ok(RenameResult::Moved));
    assert_eq!(rename(":b", RenameMode::NeverReplace).await, Ok(RenameResult::AlreadyMoved));
    assert_eq!(fixture.key(&file, ":b").await, Some(stream));
    write(&*open, 5, "!").await;
    assert_eq!(fixture.content(&file.child(":b", stream)).await, "first!");
    let other = fixture.vfs.create_stream(ISSUER, &file, ":a", None).await.unwrap();
    assert_ne!(other, stream);
    write(&*fixture.open(&file.child(":a", other)).await, 0, "second").await;
    let onto = |mode| fixture.vfs.rename(ISSUER, entry_ref(&file, ":a", other), &file, ":b", mode);
    assert_eq!(onto(RenameMode::NeverReplace).await, Err(VfsError::AlreadyExists));
    let replaced = VfsError::Replaced { expected: other, found: Some(stream) };
    assert_eq!(onto(RenameMode::Replace(other)).await, Err(replaced));
    assert_eq!(onto(RenameMode::Replace(stream)).await, Ok(RenameResult::Moved));
    assert_eq!(names(&fixture, &file).await, [":", ":b"]);
    assert_eq!(fixture.content(&file.child(":b", other)).await, "second");
    let to_file = fixture.vfs.rename(
        ISSUER,
        entry_ref(&file, ":b", other),
        &fixture.root,
        "g",
        RenameMode::NeverReplace,
    );
    assert_eq!(to_file.await, Err(VfsError::NotSupported));
}

pub(crate) async fn streams_move_and_go_with_their_file(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, &"long".repeat(10_000)).await;
    let root = &fixture.root;
    let from = entry_ref(root, "f", file.key);
    fixture.vfs.rename(ISSUER, from, root, "g", RenameMode::NeverReplace).await.unwrap();
    let moved = root.child_dir("g", file.key);
    assert_eq!(fixture.vfs.stat(ISSUER, &moved.child(":a", stream)).await.unwrap().len, 40_000);
    let gone = VfsError::Replaced { expected: stream, found: None };
    assert_eq!(fixture.vfs.stat(ISSUER, &file.child(":a", stream)).await, Err(gone));
    fixture.vfs.remove(ISSUER, entry_ref(root, "g", file.key)).await.unwrap();
    let key = fixture.create_file(root, "g", "").await;
    assert_eq!(names(&fixture, &root.child_dir("g", key)).await, [":"]);
}

pub(crate) async fn streams_are_removed(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "a").await;
    let other = entry_ref(&file, ":a", file.key);
    let replaced = VfsError::Replaced { expected: file.key, found: Some(stream) };
    assert_eq!(fixture.vfs.remove(ISSUER, other).await, Err(replaced));
    let entry = entry_ref(&file, ":a", stream);
    assert_eq!(fixture.vfs.remove(ISSUER, entry).await, Ok(RemoveResult::Removed));
    assert_eq!(fixture.vfs.remove(ISSUER, entry).await, Ok(RemoveResult::AlreadyRemoved));
    fixture.vfs.sync_dir(ISSUER, &file).await.unwrap();
    assert_eq!(names(&fixture, &file).await, [":"]);
    assert_eq!(fixture.content(&file.file_ref()).await, "own");
}

pub(crate) async fn overwriting_takes_streams_that_nobody_has_open(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, &"a".repeat(5000)).await;
    let kept = fixture.vfs.create_stream(ISSUER, &file, ":kept", None).await.unwrap();
    write(&*fixture.open(&file.child(":kept", kept)).await, 0, "kept").await;
    let params = |streams_in_use| OverwriteParams {
        attributes: FileAttributes::HIDDEN,
        supersede: false,
        allocation: 0,
        extended_attributes: Vec::new(),
        streams_in_use,
        stable: true,
    };
    let open = fixture.open(&file.child(":kept", kept)).await;
    open.overwrite(&params(Vec::new())).await.unwrap();
    assert_eq!(open.stat().await.unwrap().len, 0);
    assert_eq!(names(&fixture, &file).await, [":", ":a", ":kept"]);
    assert_eq!(open.stat().await.unwrap().attributes, FileAttributes::ARCHIVE);
    assert_eq!(fixture.content(&file.file_ref()).await, "own");
    fixture.open(&file.file_ref()).await.overwrite(&params(vec![kept])).await.unwrap();
    assert_eq!(names(&fixture, &file).await, [":", ":kept"]);
    assert_eq!(fixture.vfs.lookup(ISSUER, &file, ":a").await, Ok(None));
    let again = fixture.vfs.create_stream(ISSUER, &file, ":a", None).await.unwrap();
    assert_eq!(fixture.content(&file.child(":a", again)).await, "");
    let _ = stream;
}

pub(crate) async fn marks_tell_who_made_a_stream(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, plain) = with_stream(&fixture, "a").await;
    assert_eq!(fixture.vfs.find_marker(ISSUER, &file, ":a").await, Ok(None));
    let marker = IntentMarker(0xfeed);
    let key = fixture.vfs.create_stream(ISSUER, &file, ":b", Some(marker)).await.unwrap();
    let marked = MarkedObject { marker, key, kind: FileKind::File };
    assert_eq!(fixture.vfs.find_marker(ISSUER, &file, ":b").await, Ok(Some(marked)));
    let location = file.child(":b", key);
    fixture.vfs.clear_marker(ISSUER, &location, IntentMarker(1)).await.unwrap();
    assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &location).await, Ok(Some(marker)));
    for _ in 0..2 {
        fixture.vfs.clear_marker(ISSUER, &location, marker).await.unwrap();
        assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &location).await, Ok(None));
    }
    assert_eq!(fixture.vfs.find_marker(ISSUER, &file, ":none").await, Ok(None));
    assert_eq!(fixture.vfs.find_marker_by_key(ISSUER, &file.child(":a", plain)).await, Ok(None));
}

pub(crate) async fn streams_share_what_is_about_their_file(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let (file, stream) = with_stream(&fixture, "a").await;
    let own = fixture.open(&file.file_ref()).await;
    let named_stream = fixture.open(&file.child(":a", stream)).await;
    named_stream.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    named_stream.set_security_descriptor(Bytes::from_static(b"sd")).await.unwrap();
    named_stream.set_extended_attribute("EA", Bytes::from_static(b"1")).await.unwrap();
    assert_eq!(own.stat().await.unwrap().attributes, FileAttributes::HIDDEN);
    assert_eq!(own.security_descriptor().await, Ok(Some(Bytes::from_static(b"sd"))));
    assert_eq!(own.extended_attributes().await, named_stream.extended_attributes().await);
    assert_eq!(own.extended_attributes().await.unwrap().len(), 1);
    let before = own.stat().await.unwrap().times;
    write(&*named_stream, 0, "b").await;
    assert!(own.stat().await.unwrap().times.write >= before.write);
    assert_eq!(own.stat().await.unwrap().times, named_stream.stat().await.unwrap().times);
}

pub(crate) async fn directories_have_named_streams_alone(vfs: Arc<dyn Vfs>) {
    let fixture = TestVolume::new(vfs).await;
    let dir = fixture.create_dir(&fixture.root, "d").await;
    let stream = fixture.vfs.create_stream(ISSUER, &dir, ":a", None).await.unwrap();
    write(&*fixture.open(&dir.child(":a", stream)).await, 0, &"a".repeat(9000)).await;
    assert_eq!(names(&fixture, &dir).await, [":a"]);
    assert_eq!(fixture.names(&dir).await, Vec::<String>::new());
    let entry = entry_ref(&fixture.root, "d", dir.key);
    assert_eq!(fixture.vfs.remove(ISSUER, entry).await, Ok(RemoveResult::Removed));
}
