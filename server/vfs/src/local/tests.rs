//! Conformance tests with a directory of this host, and tests that need a real tree.

use std::os::fd::AsFd;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileTime, VolumeId};
use rustix::fs::{FlockOperation, Mode, XattrFlags, flock};
use tempfile::TempDir;

use super::LocalVolume;
use super::dos_attributes::DOS_ATTRIBUTE;
use super::errno::os_error;
use super::fs_object::FsObject;
use super::listing::CACHED_NAMES_HARD_MAX;
use super::volume::{VolumeState, VolumeView};
use crate::conformance::{ISSUER, TestVolume, conformance_suite, entry_ref};
use crate::name_rules::STREAMS_DIRECTORY;
use crate::name_translation::to_client_name;
use crate::{
    CreateParams, DirRef, FileKind, OverwriteParams, RemoveResult, RenameMode, RenameResult,
    SetTimes, Vfs, VfsError, VolumePath, symlink_reparse_point,
};

/// A directory with a volume. It is removed at the end of its test.
pub(crate) struct ScratchDirectory(TempDir);

impl ScratchDirectory {
    pub(crate) fn new() -> ScratchDirectory {
        ScratchDirectory(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Opens the directory as a volume, for tests below the [`Vfs`] trait.
    pub(super) fn volume_state(&self) -> VolumeState {
        VolumeState::open(self.path(), VolumeId(7), VolumeView::Current { snapshots: None })
            .unwrap()
    }

    /// Like [`ScratchDirectory::volume_state`], with the volume's root.
    pub(super) fn volume_state_with_root(&self) -> (VolumeState, DirRef) {
        let volume = self.volume_state();
        let root = volume.share_root(&VolumePath::root()).unwrap();
        (volume, root)
    }

    fn volume(&self) -> Arc<dyn Vfs> {
        Arc::new(LocalVolume::open(self.path(), VolumeId(7)).unwrap())
    }
}

pub(super) fn long_ago() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000)
}

/// Sets the time of the last write to [`long_ago`].
pub(super) fn backdate(path: &Path) {
    std::fs::File::open(path).unwrap().set_modified(long_ago()).unwrap();
}

fn volume() -> (Arc<dyn Vfs>, ScratchDirectory) {
    let scratch = ScratchDirectory::new();
    (scratch.volume(), scratch)
}

conformance_suite!(super::volume());

#[test]
fn a_directory_that_is_removed_during_a_call_is_not_taken_for_a_missing_name() {
    let scratch = ScratchDirectory::new();
    let (volume, root) = scratch.volume_state_with_root();
    let path = scratch.path().join("d");
    std::fs::create_dir(&path).unwrap();
    let dir = root.child_dir("d", volume.lookup(&root, "d").unwrap().unwrap().stat.key);
    assert_eq!(volume.within::<()>(&dir, || Err(VfsError::NotFound)), Err(VfsError::NotFound));
    let created = volume.within(&dir, || {
        let fd = volume.open_dir(&dir)?;
        std::fs::remove_dir(&path).unwrap();
        rustix::fs::mkdirat(fd, "e", Mode::RWXU).map_err(os_error("create"))
    });
    assert_eq!(created, Err(VfsError::Replaced { expected: dir.key, found: None }));
}

#[tokio::test]
async fn agrees_with_the_volume_in_memory() {
    for seed in 0..12 {
        let (vfs, _scratch) = volume();
        let memory = Arc::new(crate::memory::MemoryVolume::new(VolumeId(7)));
        crate::conformance::differential::assert_same_results(vec![vfs, memory], seed, 300).await;
    }
}

#[tokio::test]
async fn a_deleted_file_is_closed_soon_after_its_last_use() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let new = CreateParams::new(FileKind::File, FileAttributes::NONE);
    let created = fixture.vfs.create_new(ISSUER, &fixture.root, "f", &new).await.unwrap();
    let is_open = || {
        let mut all = std::fs::read_dir("/proc/self/fd").unwrap();
        all.any(|fd| {
            // Another test may have closed it meanwhile.
            let path = fd.and_then(|fd| std::fs::read_link(fd.path())).unwrap_or_default();
            path.starts_with(scratch.path()) && path.to_string_lossy().ends_with(" (deleted)")
        })
    };
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "f", created.key)).await.unwrap();
    assert!(is_open());
    drop(created);
    let started_at = tokio::time::Instant::now();
    while is_open() {
        assert!(started_at.elapsed() < Duration::from_secs(30), "the file stays open");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_new_file_of_another_program_is_found_by_the_next_create() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    for _ in 0..3 {
        let missing =
            fixture.vfs.resolve_for_create(ISSUER, &fixture.root, &["new"]).await.unwrap();
        assert!(missing.leaf.is_none());
    }
    std::fs::write(scratch.path().join("new"), "").unwrap();
    assert!(fixture.vfs.lookup(ISSUER, &fixture.root, "new").await.unwrap().is_some());
    assert!(
        fixture
            .vfs
            .resolve_for_create(ISSUER, &fixture.root, &["new"])
            .await
            .unwrap()
            .leaf
            .is_some()
    );
}

#[tokio::test]
async fn a_new_file_stays_open_under_its_name() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let new = CreateParams::new(FileKind::File, FileAttributes::NONE);
    let created = fixture.vfs.create_new(ISSUER, &fixture.root, "new", &new).await.unwrap();
    // Not every file system can name a file later.
    let Some(opened) = created.opened else { return };
    assert_eq!(opened.key(), created.key);
    opened.write_at(0, Bytes::from_static(b"data"), false).await.unwrap();
    assert_eq!(std::fs::read(scratch.path().join("new")).unwrap(), b"data");
}

#[tokio::test]
async fn links_are_shown_and_never_followed() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let target = ScratchDirectory::new();
    std::fs::write(target.path().join("secret"), "secret").unwrap();
    symlink(target.path(), scratch.path().join("out")).unwrap();
    symlink(target.path().join("secret"), scratch.path().join("leaf")).unwrap();
    let through = fixture.vfs.resolve(ISSUER, &fixture.root, &["OUT", "secret"]).await;
    // Targets on this host are not disclosed to clients.
    assert_eq!(through, Err(VfsError::ReparsePointInPath { component: 0, point: None }));
    let leaf = fixture.vfs.resolve(ISSUER, &fixture.root, &["leaf"]).await.unwrap();
    assert_eq!(leaf.reparse_point, None);
    assert_eq!(leaf.leaf.as_ref().unwrap().stat.kind, FileKind::Symlink);
    let opened = fixture.open(&leaf.file_ref().unwrap()).await;
    assert_eq!(opened.read_at(0, 6).await, Err(VfsError::NotAFile));
    assert_eq!(opened.reparse_point().await, Err(VfsError::AccessDenied));
    let share = fixture.vfs.share_root(ISSUER, &VolumePath::parse("out").unwrap()).await;
    assert_eq!(share, Err(VfsError::PathNotFound));
}

#[tokio::test]
async fn a_link_can_be_looked_at_moved_and_removed() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    std::fs::write(scratch.path().join("file"), "content").unwrap();
    symlink("file", scratch.path().join("link")).unwrap();
    let found = fixture.vfs.resolve(ISSUER, &fixture.root, &["LINK"]).await.unwrap();
    let location = found.file_ref().unwrap();
    assert_eq!(found.reparse_point, symlink_reparse_point("file"));
    let link = fixture.open(&location).await;
    assert_eq!(link.reparse_point().await, Ok(symlink_reparse_point("file")));
    let write = FileTime(132_000_000_000_000_000);
    link.set_times(SetTimes { write: Some(write), ..SetTimes::default() }).await.unwrap();
    let stat = link.stat().await.unwrap();
    assert_eq!((stat.times.write, stat.reparse_tag), (write, ReparseTag::SYMLINK));
    assert_eq!((stat.attributes, stat.len), (FileAttributes::REPARSE_POINT, 0));
    // No operation on the link reaches the file.
    let refused = Err(VfsError::NotSupported);
    assert_eq!(link.set_attributes(FileAttributes::HIDDEN).await, refused);
    assert_eq!(link.set_attributes(FileAttributes::NORMAL).await, Ok(()));
    assert_eq!(link.set_security_descriptor(Bytes::new()).await, refused);
    assert_eq!(link.set_extended_attribute("A", Bytes::new()).await, refused);
    assert_eq!(link.set_reparse_point(None).await, refused);
    assert_eq!(link.write_at(0, Bytes::new(), true).await, Err(VfsError::NotAFile));
    assert_eq!((link.security_descriptor().await, link.streams().await), (Ok(None), Ok(vec![])));
    assert_eq!((link.sync().await, link.extended_attributes().await), (Ok(()), Ok(vec![])));
    let from = entry_ref(&fixture.root, "link", location.key);
    fixture
        .vfs
        .rename(ISSUER, from, &fixture.root, "moved", RenameMode::NeverReplace)
        .await
        .unwrap();
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "moved", location.key)).await.unwrap();
    assert_eq!(fixture.names(&fixture.root).await, ["file"]);
    assert_eq!(std::fs::read(scratch.path().join("file")).unwrap(), b"content");
}

#[tokio::test]
async fn unusual_names_can_be_listed_opened_and_removed() {
    use std::os::unix::ffi::OsStrExt;
    let (vfs, scratch) = volume();
    for name in [&b"a:b"[..], b"a\\b", b"star*", b"dot.", b"\xff\xfe", b":stream", b"ok"] {
        let path = scratch.path().join(std::ffi::OsStr::from_bytes(name));
        std::fs::write(path, "").unwrap();
    }
    let pipe = scratch.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
    let fixture = TestVolume::new(vfs).await;
    let names = fixture.names(&fixture.root).await;
    let others = ["\u{ef3a}stream", "\u{efff}\u{effe}"];
    let plain = ["a:b", "a\\b", "dot.", "ok", "pipe", "star*"];
    assert_eq!(names, [&plain[..], &others].concat());
    for name in names {
        let found =
            fixture.vfs.resolve(ISSUER, &fixture.root, &[&*to_client_name(&name)]).await.unwrap();
        let location = found.file_ref().unwrap();
        assert_eq!(location.path.as_str(), name);
        let gone = fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, &name, location.key)).await;
        assert_eq!(gone, Ok(RemoveResult::Removed));
    }
}

#[tokio::test]
async fn large_directories_are_listed_in_parts() {
    let (vfs, scratch) = volume();
    let count = 40_000;
    for n in 0..count {
        std::fs::write(scratch.path().join(format!("file-{n:06}")), "").unwrap();
    }
    let fixture = TestVolume::new(vfs).await;
    let open = fixture.open_dir(&fixture.root).await;
    let mut after: Option<String> = None;
    let mut seen = 0;
    loop {
        let batch = open.list(after.as_deref(), 9_999).await.unwrap();
        for entry in &batch.entries {
            assert_eq!(entry.name, format!("file-{seen:06}"));
            seen += 1;
        }
        if batch.is_at_end {
            break;
        }
        after = batch.entries.last().map(|entry| entry.name.clone());
    }
    assert_eq!(seen, count);
}

#[tokio::test]
async fn listings_keep_no_more_names_than_there_is_room_for() {
    let scratch = ScratchDirectory::new();
    for n in 0..20_000 {
        std::fs::write(scratch.path().join(format!("file-{n:06}")), "").unwrap();
    }
    let volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
    let budget = volume.state.window_budget.clone();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let mut open_listings = Vec::new();
    for _ in 0..20 {
        let open = fixture.open_dir(&fixture.root).await;
        assert_eq!(open.list(None, 10).await.unwrap().entries.len(), 10);
        assert!(
            budget.count() > 0 && budget.count() <= CACHED_NAMES_HARD_MAX,
            "{}",
            budget.count()
        );
        open_listings.push(open);
    }
    // Listings whose window was dropped continue nevertheless.
    for open in open_listings {
        let next = open.list(Some("file-000009"), 10).await.unwrap();
        assert_eq!(next.entries[0].name, "file-000010");
        let last = open.list(Some("file-010000"), 10_000).await.unwrap();
        assert_eq!((last.entries.len(), last.is_at_end), (9_999, true));
    }
    assert_eq!(budget.count(), 0, "nothing is left of a listing that came to its end");
}

#[tokio::test]
async fn two_volumes_over_one_tree_agree_on_keys() {
    let (vfs, scratch) = volume();
    let here = TestVolume::new(vfs).await;
    let there = TestVolume::new(scratch.volume()).await;
    let key = here.create_file(&here.root, "a", "shared").await;
    assert_eq!(there.root, here.root);
    assert_eq!(there.content(&there.root.child("a", key)).await, "shared");
}

#[tokio::test]
async fn attributes_are_kept_the_way_samba_keeps_them() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    file.set_attributes(FileAttributes::HIDDEN | FileAttributes::ARCHIVE).await.unwrap();
    let opened = std::fs::File::open(scratch.path().join("a")).unwrap();
    let value = FsObject::Open(opened.as_fd()).attribute(DOS_ATTRIBUTE).unwrap().unwrap();
    assert_eq!(value.len(), 24 + 16, "ChangeTime follows");
    assert_eq!(value[..16], [0, 0, 5, 0, 5, 0, 0, 0, 0x11, 0, 0, 0, 0x22, 0, 0, 0]);
}

#[tokio::test]
async fn descriptors_are_closed() {
    let (vfs, _scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "x").await;
    // Other tests open descriptors too: only what leads to this file itself is counted.
    let leads_here = |entry: std::io::Result<std::fs::DirEntry>| {
        let to = std::fs::read_link(entry.unwrap().path());
        to.is_ok_and(|to| to == _scratch.path().join("a"))
    };
    let count = || {
        std::fs::read_dir("/proc/self/fd")
            .unwrap()
            .filter_map(|e| leads_here(e).then_some(()))
            .count()
    };
    // The descriptor through which the file was written is closed by another thread.
    let started_at = tokio::time::Instant::now();
    while count() > 0 {
        assert!(started_at.elapsed() < Duration::from_secs(30), "the file stays open");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let open = fixture.open(&fixture.root.child("a", key)).await;
    assert_eq!(count(), 1);
    drop(open);
    for _ in 0..10 {
        fixture.content(&fixture.root.child("a", key)).await;
    }
    assert_eq!(count(), 0);
}

#[tokio::test]
async fn an_unusable_volume_is_refused_with_the_reason() {
    let refused = LocalVolume::open(Path::new("/nonexistent/holdfast"), VolumeId(1));
    assert!(refused.unwrap_err().to_string().contains("/nonexistent/holdfast"));
    // A file system without `user.*` attributes.
    if let Err(refusal) = LocalVolume::open(Path::new("/proc"), VolumeId(1)) {
        assert!(refusal.to_string().contains("staging directory"));
    }
}

#[tokio::test]
async fn long_paths_are_opened_in_pieces() {
    let (vfs, _scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let mut dir = fixture.root.clone();
    let name = "d".repeat(200);
    for _ in 0..30 {
        dir = fixture.create_dir(&dir, &name).await;
    }
    assert!(dir.path.as_str().len() > 6000);
    let key = fixture.create_file(&dir, "a", "deep").await;
    assert_eq!(fixture.content(&dir.child("a", key)).await, "deep");
    let path = vec![name.as_str(); 30];
    let found = fixture.vfs.resolve(ISSUER, &fixture.root, &path).await.unwrap();
    assert_eq!(found.leaf.unwrap().stat.key, dir.key);
}

/// One client writes block after block at the end of the file, while another client appends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_never_covers_what_was_written_a_moment_before() {
    const BLOCK: usize = 32;
    const BLOCKS: u64 = 50_000;
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let key = fixture.create_file(&fixture.root, "a", "").await;
    let location = fixture.root.child("a", key);
    let writing = fixture.open(&location).await;
    let appending = fixture.open(&location).await;
    let writer = tokio::spawn(async move {
        for number in 0..BLOCKS {
            let block = Bytes::from_static(&[b'w'; BLOCK]);
            writing.write_at(number * BLOCK as u64, block, false).await.unwrap();
        }
    });
    let mut appended = 0;
    while !writer.is_finished() {
        let end = appending.stat().await.unwrap().len;
        match appending.append_at(end, Bytes::from_static(b"a"), false).await {
            Ok(_) => appended += 1,
            Err(error) => assert_eq!(error, VfsError::EndMoved),
        }
    }
    writer.await.unwrap();
    assert!(appended > 100, "{appended}");
    // Data that was appended within the range of a block was there first, and the block has overwritten it.
    let content = std::fs::read(scratch.path().join("a")).unwrap();
    let covered = content[..BLOCKS as usize * BLOCK].iter().filter(|byte| **byte != b'w').count();
    assert_eq!(covered, 0, "of {appended} appends so many covered what had been written");
}

#[tokio::test]
async fn the_target_of_a_rename_is_found_or_has_no_path_while_its_directory_moves() {
    const MOVES: usize = 5_000;
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(Arc::clone(&vfs)).await;
    let here = scratch.path().join("d");
    let away = scratch.path().join("e");
    std::fs::create_dir(&here).unwrap();
    #[expect(clippy::disallowed_methods, reason = "the move must happen between two system calls")]
    let mover = std::thread::spawn(move || {
        for _ in 0..MOVES {
            std::fs::rename(&here, &away).unwrap();
            std::fs::rename(&away, &here).unwrap();
        }
    });
    while !mover.is_finished() {
        if let Err(error) = vfs.resolve_rename_target(ISSUER, &fixture.root, &["d", "new"]).await {
            assert_eq!(error, VfsError::PathNotFound);
        }
    }
    mover.join().unwrap();
}

#[tokio::test]
async fn streams_are_kept_the_way_samba_keeps_them() {
    let (vfs, scratch) = volume();
    std::fs::write(scratch.path().join("f"), "").unwrap();
    let opened = std::fs::File::open(scratch.path().join("f")).unwrap();
    let target = FsObject::Open(opened.as_fd());
    let attribute = "user.DosStream.Zone.Identifier:$DATA";
    let value = |attribute| target.attribute(attribute).unwrap();
    target.set_attribute(attribute, b"[Zone]\0", XattrFlags::empty()).unwrap();
    // Samba can spread a stream over several attributes.
    target.set_attribute("user.DosStream.b:$DATA", b"one \x01", XattrFlags::empty()).unwrap();
    target.set_attribute("user.DosStreamExt.1.b:$DATA", b"two", XattrFlags::empty()).unwrap();
    let fixture = TestVolume::new(vfs).await;
    let file = fixture.root.child_dir("f", fixture.key(&fixture.root, "f").await.unwrap());
    let found = fixture.key(&file, ":zone.identifier").await.unwrap();
    let location = file.child(":Zone.Identifier", found);
    assert_eq!(fixture.content(&location).await, "[Zone]");
    let stream = fixture.open(&location).await;
    stream.write_at(6, Bytes::from_static(b"!"), true).await.unwrap();
    assert_eq!(value(attribute).as_deref(), Some(&b"[Zone]!\0"[..]));
    let spread = file.child(":b", fixture.key(&file, ":b").await.unwrap());
    assert_eq!(fixture.content(&spread).await, "one two");
    fixture.open(&spread).await.set_len(3).await.unwrap();
    assert_eq!(value("user.DosStream.b:$DATA").as_deref(), Some(&b"one\0"[..]));
    assert_eq!(value("user.DosStreamExt.1.b:$DATA"), None);
    assert_eq!(stream.extended_attributes().await, Ok(vec![]));
}

#[tokio::test]
async fn nothing_is_left_of_a_large_stream() {
    let (vfs, scratch) = volume();
    let fixture = TestVolume::new(vfs).await;
    let count_external = || {
        let Ok(directories) = std::fs::read_dir(scratch.path().join(STREAMS_DIRECTORY)) else {
            return 0;
        };
        directories
            .map(|directory| 1 + std::fs::read_dir(directory.unwrap().path()).unwrap().count())
            .sum()
    };
    let file = async |name: &str| {
        let key = fixture.create_file(&fixture.root, name, "").await;
        let file = fixture.root.child_dir(name, key);
        for stream in [":a", ":b"] {
            let key = fixture.vfs.create_stream(ISSUER, &file, stream, None).await.unwrap();
            let open = fixture.open(&file.child(stream, key)).await;
            open.write_at(0, Bytes::from(vec![7; 4000]), false).await.unwrap();
        }
        file
    };
    let f = file("f").await;
    let g = file("g").await;
    assert_eq!(count_external(), 6);
    let stream = fixture.key(&f, ":a").await.unwrap();
    fixture.vfs.remove(ISSUER, entry_ref(&f, ":a", stream)).await.unwrap();
    assert_eq!(count_external(), 5);
    let from = entry_ref(&fixture.root, "f", f.key);
    let over = RenameMode::Replace(g.key);
    fixture.vfs.rename(ISSUER, from, &fixture.root, "g", over).await.unwrap();
    assert_eq!(count_external(), 2);
    // A pointer that was copied from another file leads to no content here.
    let copy = std::fs::File::create(scratch.path().join("copy")).unwrap();
    let original = std::fs::File::open(scratch.path().join("g")).unwrap();
    let attribute = "user.DosStream.b:$DATA";
    let value = FsObject::Open(original.as_fd()).attribute(attribute).unwrap().unwrap();
    FsObject::Open(copy.as_fd()).set_attribute(attribute, &value, XattrFlags::empty()).unwrap();
    let copy = fixture.root.child_dir("copy", fixture.key(&fixture.root, "copy").await.unwrap());
    assert_eq!(fixture.key(&copy, ":b").await, None);
    fixture.vfs.create_stream(ISSUER, &copy, ":b", None).await.unwrap();
    // A file that still has another name keeps its streams.
    std::fs::hard_link(scratch.path().join("g"), scratch.path().join("h")).unwrap();
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "g", f.key)).await.unwrap();
    assert_eq!(count_external(), 2);
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "h", f.key)).await.unwrap();
    assert_eq!(count_external(), 0);
    // The node that renamed the file failed right after. It is unknown whether the replaced file has another name.
    let from = file("from").await;
    let over = file("over").await;
    std::fs::rename(scratch.path().join("from"), scratch.path().join("over")).unwrap();
    let source = entry_ref(&fixture.root, "from", from.key);
    let mode = RenameMode::Replace(over.key);
    let again = fixture.vfs.rename(ISSUER, source, &fixture.root, "over", mode).await;
    assert_eq!((again, count_external()), (Ok(RenameResult::AlreadyMoved), 6));
}

#[tokio::test]
async fn the_lock_of_another_node_marks_a_directory_as_in_use() {
    let scratch = ScratchDirectory::new();
    let mut volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
    Arc::get_mut(&mut volume.state).unwrap().pool.lock_timeout = Duration::from_millis(100);
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let directory = fixture.create_dir(&fixture.root, "d").await;
    fixture.vfs.create_stream(ISSUER, &directory, ":a", None).await.unwrap();
    let own_files = std::fs::read_dir(scratch.path().join(".holdfast")).unwrap().flatten();
    let mut locks = own_files.filter(|file| file.file_name().to_string_lossy().contains("lock"));
    let lock_file = locks.next().expect("a lock file").path();
    let other = std::fs::File::open(lock_file).unwrap();
    flock(&other, FlockOperation::LockExclusive).unwrap();
    let created = fixture.vfs.create_stream(ISSUER, &directory, ":b", None).await;
    assert_eq!(created, Err(VfsError::Locked));
    // A child process that another test starts just now has a copy of the descriptor.
    flock(&other, FlockOperation::Unlock).unwrap();
    assert!(fixture.vfs.create_stream(ISSUER, &directory, ":b", None).await.is_ok());
}

#[tokio::test]
async fn a_file_that_another_process_has_locked_is_in_use() {
    let scratch = ScratchDirectory::new();
    let mut volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
    Arc::get_mut(&mut volume.state).unwrap().pool.lock_timeout = Duration::from_millis(10);
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let key = fixture.create_file(&fixture.root, "a", "a").await;
    let file = fixture.root.child_dir("a", key);
    fixture.vfs.create_stream(ISSUER, &file, ":a", None).await.unwrap();
    let open = fixture.open(&file.file_ref()).await;
    let other = std::fs::File::open(scratch.path().join("a")).unwrap();
    flock(&other, FlockOperation::LockShared).unwrap();
    let appended = open.append_at(1, Bytes::from_static(b"b"), false).await;
    assert_eq!(appended, Err(VfsError::Locked));
    let created = fixture.vfs.create_stream(ISSUER, &file, ":b", None).await;
    assert_eq!(created, Err(VfsError::Locked));
    let params = OverwriteParams {
        attributes: FileAttributes::NONE,
        supersede: false,
        allocation: 0,
        extended_attributes: Vec::new(),
        streams_in_use: Vec::new(),
        stable: false,
    };
    assert_eq!(open.overwrite(&params).await, Err(VfsError::Locked));
    assert_eq!(fixture.content(&file.file_ref()).await, "a");
    flock(&other, FlockOperation::Unlock).unwrap();
    assert_eq!(open.append_at(1, Bytes::from_static(b"b"), false).await, Ok(1));
}

#[test]
fn touching_the_access_time_leaves_the_write_time() {
    let file = tempfile::tempfile().unwrap();
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
    file.set_times(std::fs::FileTimes::new().set_accessed(old).set_modified(old)).unwrap();
    assert_eq!(super::metadata::is_access_time_current(file.as_fd()), Ok(false));
    super::metadata::touch_access_time(file.as_fd()).unwrap();
    let times = file.metadata().unwrap();
    assert!(times.accessed().unwrap() > old);
    assert_eq!(times.modified().unwrap(), old);
}
