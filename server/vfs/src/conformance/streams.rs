//! Named streams.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileKey};

use super::{BY, Bench, named};
use crate::{
    DirRef, FileKind, IntentMark, Marked, OpenAccess, Overwrite, Removed, RenameMode, Renamed, Vfs,
    VfsError, VfsFile,
};

/// A file with a stream `:a` that holds `data`.
async fn with_stream(bench: &Bench, data: &str) -> (DirRef, FileKey) {
    let key = bench.file(&bench.root, "f", "own").await;
    let file = bench.root.child_dir("f", key);
    let stream = bench.vfs.create_stream(BY, &file, ":a", None).await.unwrap();
    write(&*bench.open(&file.child(":a", stream)).await, 0, data).await;
    (file, stream)
}

async fn write(file: &dyn VfsFile, offset: u64, data: &str) {
    file.write_at(offset, Bytes::copy_from_slice(data.as_bytes()), false).await.unwrap();
}

async fn names(bench: &Bench, file: &DirRef) -> Vec<String> {
    let open = bench.vfs.open(BY, &file.place(), OpenAccess::METADATA).await.unwrap();
    open.streams().await.unwrap().into_iter().map(|stream| stream.name).collect()
}

pub(crate) async fn a_stream_is_an_object_of_its_own(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, "beside").await;
    assert_ne!(stream, file.key);
    let found = bench.vfs.lookup(BY, &file, ":A").await.unwrap().unwrap();
    assert_eq!((found.name.as_str(), found.stat.key, found.stat.len), (":a", stream, 6));
    assert_eq!(found.stat.kind, FileKind::File);
    let own = bench.vfs.stat(BY, &file.place()).await.unwrap();
    assert_eq!(found.stat.index_number(), own.index_number());
    assert_eq!(found.stat.attributes, own.attributes);
    assert_eq!(bench.vfs.stat(BY, &file.child(":a", stream)).await, Ok(found.stat));
    assert_eq!(bench.content(&file.child(":a", stream)).await, "beside");
    assert_eq!(bench.content(&file.place()).await, "own");
    assert_eq!(names(&bench, &file).await, [":", ":a"]);
    let again = bench.vfs.create_stream(BY, &file, ":a", None).await;
    assert_eq!(again, Err(VfsError::AlreadyExists));
    assert_eq!(bench.vfs.lookup(BY, &file, ":b").await, Ok(None));
    assert_eq!(bench.names(&bench.root).await, ["f"]);
}

pub(crate) async fn streams_hold_as_much_as_files(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, "0123456789").await;
    let place = file.child(":a", stream);
    let first = bench.open(&place).await;
    let second = bench.open(&place).await;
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
    assert_eq!(bench.content(&place).await, "0123");
    assert_eq!(bench.vfs.stat(BY, &place).await.unwrap().len, 4);
    // The back end hides the file in which it stores the stream.
    assert_eq!(bench.names(&bench.root).await, ["f"]);
    let reading = bench.vfs.open(BY, &place, OpenAccess::READ).await.unwrap();
    let refused = reading.write_at(0, Bytes::from_static(b"x"), false).await;
    assert_eq!(refused, Err(VfsError::AccessDenied));
}

pub(crate) async fn a_renamed_stream_keeps_its_key(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, "first").await;
    let open = bench.open(&file.child(":a", stream)).await;
    let from = named(&file, ":a", stream);
    let rename = async |name, mode| bench.vfs.rename(BY, from, &file, name, mode).await;
    assert_eq!(rename(":b", RenameMode::NeverReplace).await, Ok(Renamed::Moved));
    assert_eq!(rename(":b", RenameMode::NeverReplace).await, Ok(Renamed::AlreadyThere));
    assert_eq!(bench.key(&file, ":b").await, Some(stream));
    write(&*open, 5, "!").await;
    assert_eq!(bench.content(&file.child(":b", stream)).await, "first!");
    let other = bench.vfs.create_stream(BY, &file, ":a", None).await.unwrap();
    assert_ne!(other, stream);
    write(&*bench.open(&file.child(":a", other)).await, 0, "second").await;
    let onto = |mode| bench.vfs.rename(BY, named(&file, ":a", other), &file, ":b", mode);
    assert_eq!(onto(RenameMode::NeverReplace).await, Err(VfsError::AlreadyExists));
    let replaced = VfsError::Replaced { expected: other, found: Some(stream) };
    assert_eq!(onto(RenameMode::Replace(other)).await, Err(replaced));
    assert_eq!(onto(RenameMode::Replace(stream)).await, Ok(Renamed::Moved));
    assert_eq!(names(&bench, &file).await, [":", ":b"]);
    assert_eq!(bench.content(&file.child(":b", other)).await, "second");
    let to_file =
        bench.vfs.rename(BY, named(&file, ":b", other), &bench.root, "g", RenameMode::NeverReplace);
    assert_eq!(to_file.await, Err(VfsError::NotSupported));
}

pub(crate) async fn streams_move_and_go_with_their_file(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, &"long".repeat(10_000)).await;
    let root = &bench.root;
    let from = named(root, "f", file.key);
    bench.vfs.rename(BY, from, root, "g", RenameMode::NeverReplace).await.unwrap();
    let moved = root.child_dir("g", file.key);
    assert_eq!(bench.vfs.stat(BY, &moved.child(":a", stream)).await.unwrap().len, 40_000);
    let gone = VfsError::Replaced { expected: stream, found: None };
    assert_eq!(bench.vfs.stat(BY, &file.child(":a", stream)).await, Err(gone));
    bench.vfs.remove(BY, named(root, "g", file.key)).await.unwrap();
    let key = bench.file(root, "g", "").await;
    assert_eq!(names(&bench, &root.child_dir("g", key)).await, [":"]);
}

pub(crate) async fn streams_are_removed(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, "a").await;
    let other = named(&file, ":a", file.key);
    let replaced = VfsError::Replaced { expected: file.key, found: Some(stream) };
    assert_eq!(bench.vfs.remove(BY, other).await, Err(replaced));
    let what = named(&file, ":a", stream);
    assert_eq!(bench.vfs.remove(BY, what).await, Ok(Removed::Gone));
    assert_eq!(bench.vfs.remove(BY, what).await, Ok(Removed::AlreadyGone));
    bench.vfs.sync_dir(BY, &file).await.unwrap();
    assert_eq!(names(&bench, &file).await, [":"]);
    assert_eq!(bench.content(&file.place()).await, "own");
}

pub(crate) async fn overwriting_takes_streams_that_nobody_has_open(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, &"a".repeat(5000)).await;
    let kept = bench.vfs.create_stream(BY, &file, ":kept", None).await.unwrap();
    write(&*bench.open(&file.child(":kept", kept)).await, 0, "kept").await;
    let what = |streams_in_use| Overwrite {
        attributes: FileAttributes::HIDDEN,
        supersede: false,
        allocation: 0,
        attributes_extended: Vec::new(),
        streams_in_use,
        stable: true,
    };
    let open = bench.open(&file.child(":kept", kept)).await;
    open.overwrite(&what(Vec::new())).await.unwrap();
    assert_eq!(open.stat().await.unwrap().len, 0);
    assert_eq!(names(&bench, &file).await, [":", ":a", ":kept"]);
    assert_eq!(open.stat().await.unwrap().attributes, FileAttributes::ARCHIVE);
    assert_eq!(bench.content(&file.place()).await, "own");
    bench.open(&file.place()).await.overwrite(&what(vec![kept])).await.unwrap();
    assert_eq!(names(&bench, &file).await, [":", ":kept"]);
    assert_eq!(bench.vfs.lookup(BY, &file, ":a").await, Ok(None));
    let again = bench.vfs.create_stream(BY, &file, ":a", None).await.unwrap();
    assert_eq!(bench.content(&file.child(":a", again)).await, "");
    let _ = stream;
}

pub(crate) async fn marks_tell_who_made_a_stream(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, plain) = with_stream(&bench, "a").await;
    assert_eq!(bench.vfs.find_mark(BY, &file, ":a").await, Ok(None));
    let mark = IntentMark(0xfeed);
    let key = bench.vfs.create_stream(BY, &file, ":b", Some(mark)).await.unwrap();
    let marked = Marked { mark, key, kind: FileKind::File };
    assert_eq!(bench.vfs.find_mark(BY, &file, ":b").await, Ok(Some(marked)));
    let place = file.child(":b", key);
    bench.vfs.clear_mark(BY, &place, IntentMark(1)).await.unwrap();
    assert_eq!(bench.vfs.find_mark_by_key(BY, &place).await, Ok(Some(mark)));
    for _ in 0..2 {
        bench.vfs.clear_mark(BY, &place, mark).await.unwrap();
        assert_eq!(bench.vfs.find_mark_by_key(BY, &place).await, Ok(None));
    }
    assert_eq!(bench.vfs.find_mark(BY, &file, ":none").await, Ok(None));
    assert_eq!(bench.vfs.find_mark_by_key(BY, &file.child(":a", plain)).await, Ok(None));
}

pub(crate) async fn streams_share_what_is_about_their_file(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let (file, stream) = with_stream(&bench, "a").await;
    let own = bench.open(&file.place()).await;
    let beside = bench.open(&file.child(":a", stream)).await;
    beside.set_attributes(FileAttributes::HIDDEN).await.unwrap();
    beside.set_security(Bytes::from_static(b"sd")).await.unwrap();
    beside.set_extended_attribute("EA", Bytes::from_static(b"1")).await.unwrap();
    assert_eq!(own.stat().await.unwrap().attributes, FileAttributes::HIDDEN);
    assert_eq!(own.security().await, Ok(Some(Bytes::from_static(b"sd"))));
    assert_eq!(own.extended_attributes().await, beside.extended_attributes().await);
    assert_eq!(own.extended_attributes().await.unwrap().len(), 1);
    let before = own.stat().await.unwrap().times;
    write(&*beside, 0, "b").await;
    assert!(own.stat().await.unwrap().times.write >= before.write);
    assert_eq!(own.stat().await.unwrap().times, beside.stat().await.unwrap().times);
}

pub(crate) async fn directories_have_named_streams_alone(vfs: Arc<dyn Vfs>) {
    let bench = Bench::new(vfs).await;
    let dir = bench.dir(&bench.root, "d").await;
    let stream = bench.vfs.create_stream(BY, &dir, ":a", None).await.unwrap();
    write(&*bench.open(&dir.child(":a", stream)).await, 0, &"a".repeat(9000)).await;
    assert_eq!(names(&bench, &dir).await, [":a"]);
    assert_eq!(bench.names(&dir).await, Vec::<String>::new());
    let what = named(&bench.root, "d", dir.key);
    assert_eq!(bench.vfs.remove(BY, what).await, Ok(Removed::Gone));
}
