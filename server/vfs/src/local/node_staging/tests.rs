//! Nodes have separate staging directories, and still find what a lost node or an older release has left.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use holdfast_proto::types::FileAttributes;

use super::super::profile::FileSystemProfile;
use super::super::tests::{ScratchDirectory, backdate, long_ago};
use super::*;
use crate::local::staging::TakenSpellings;
use crate::name_rules::STAGING_DIRECTORY;
use crate::{CreateParams, IntentMarker};

const LOST: NodeId = NodeId(1);
const SURVIVOR: NodeId = NodeId(2);
const MARKER: IntentMarker = IntentMarker(7);
const STAGED_NAME: &str = "00000000000000000000000000000007";

fn new(kind: FileKind) -> CreateParams {
    CreateParams { stable: true, ..CreateParams::new(kind, FileAttributes::NONE) }
}

fn in_staging(scratch: &ScratchDirectory, path: &str) -> PathBuf {
    scratch.path().join(STAGING_DIRECTORY).join(path)
}

#[test]
fn creates_change_no_staging_directory_but_that_of_their_node() {
    let scratch = ScratchDirectory::new();
    let (volume, root) = scratch.volume_state_with_root();
    for node in [LOST, SURVIVOR] {
        volume.staging_of(node, None).unwrap();
    }
    let others = ["", "staging-1"].map(|name| in_staging(&scratch, name));
    others.iter().for_each(|path| backdate(path));
    for kind in [FileKind::File, FileKind::Directory] {
        volume.create_exclusive(SURVIVOR, &root, &format!("a{kind:?}"), &new(kind)).unwrap();
        let staged = volume.stage(SURVIVOR, MARKER, &root, &new(kind)).unwrap();
        volume
            .publish_staged(SURVIVOR, &staged, &root, &format!("b{kind:?}"), TakenSpellings::Exact)
            .unwrap();
    }
    for path in others {
        assert_eq!(fs::metadata(path).unwrap().modified().unwrap(), long_ago());
    }
}

#[test]
fn a_takeover_discards_what_a_lost_node_has_staged() {
    for kind in [FileKind::File, FileKind::Directory] {
        for is_older_program in [false, true] {
            let scratch = ScratchDirectory::new();
            let (lost, root) = scratch.volume_state_with_root();
            let _ = lost.stage(LOST, MARKER, &root, &new(kind)).unwrap();
            if is_older_program {
                let staged = in_staging(&scratch, "staging-1").join(STAGED_NAME);
                fs::rename(staged, in_staging(&scratch, STAGED_NAME)).unwrap();
            }
            let (survivor, _) = scratch.volume_state_with_root();
            assert_eq!(survivor.staged_markers(10), Ok(vec![MARKER]));
            survivor.discard_staged(SURVIVOR, MARKER).unwrap();
            assert_eq!(survivor.staged_markers(10), Ok(Vec::new()));
        }
    }
}

#[test]
fn a_file_that_a_lost_node_has_half_moved_ends_with_one_name() {
    for is_taken_over_by_older_program in [false, true] {
        let scratch = ScratchDirectory::new();
        let (lost, root) = scratch.volume_state_with_root();
        let staged = lost.stage(LOST, MARKER, &root, &new(FileKind::File)).unwrap();
        let path = scratch.path().join("file");
        fs::hard_link(in_staging(&scratch, "staging-1").join(STAGED_NAME), &path).unwrap();
        let (volume, root) = scratch.volume_state_with_root();
        if is_taken_over_by_older_program {
            volume.remove_leftovers();
        } else {
            volume.discard_staged(SURVIVOR, MARKER).unwrap();
        }
        let found = volume.find_marker(&root, "file").unwrap().unwrap();
        assert_eq!((found.marker, found.key), (MARKER, staged.key));
        assert_eq!(fs::metadata(path).unwrap().nlink(), 1);
    }
}

#[test]
fn only_old_remains_of_interrupted_creates_are_removed() {
    let scratch = ScratchDirectory::new();
    let (volume, _) = scratch.volume_state_with_root();
    volume.staging_of(LOST, None).unwrap();
    let of_intent = format!("staging-1/{STAGED_NAME}");
    let removed = ["new-1", "staging-1/new-1", &of_intent].map(|name| in_staging(&scratch, name));
    let young = ["new-2", "staging-1/new-2"].map(|name| in_staging(&scratch, name));
    let of_others = [STAGED_NAME, "nameless-1"].map(|name| in_staging(&scratch, name));
    for path in removed.iter().chain(&young).chain(&of_others) {
        fs::write(path, "").unwrap();
    }
    let directory = in_staging(&scratch, "new-3");
    fs::create_dir(&directory).unwrap();
    removed.iter().chain(&of_others).chain([&directory]).for_each(|path| backdate(path));
    volume.remove_leftovers();
    assert!(!removed.iter().chain([&directory]).any(|path| path.exists()));
    assert!(young.iter().chain(&of_others).all(|path| path.exists()));
}

#[test]
fn a_staging_directory_that_was_removed_is_created_again() {
    let scratch = ScratchDirectory::new();
    let (volume, root) = scratch.volume_state_with_root();
    volume.staging_of(LOST, None).unwrap();
    fs::remove_dir(in_staging(&scratch, "staging-1")).unwrap();
    volume.create_exclusive(LOST, &root, "a", &new(FileKind::Directory)).unwrap();
    assert!(scratch.path().join("a").is_dir());
}

#[test]
fn a_move_by_links_replaces_nothing() {
    let scratch = ScratchDirectory::new();
    let (volume, root) = scratch.volume_state_with_root();
    volume.staging_of(LOST, None).unwrap().moves_by_links.store(true, Ordering::Relaxed);
    for kind in [FileKind::File, FileKind::Directory] {
        let name = format!("{kind:?}");
        let create = || volume.create_exclusive(LOST, &root, &name, &new(kind));
        let key = create().unwrap();
        assert_eq!(create(), Err(VfsError::AlreadyExists));
        assert_eq!(volume.lookup(&root, &name).unwrap().unwrap().stat.key, key);
    }
    assert_eq!(fs::read_dir(in_staging(&scratch, "staging-1")).unwrap().count(), 0);
}

#[test]
fn on_cephfs_the_staging_directory_is_renewed_unless_it_has_an_object() {
    let scratch = ScratchDirectory::new();
    let (mut volume, root) = scratch.volume_state_with_root();
    volume.profile = FileSystemProfile::CephKernel;
    let staged = volume.stage(SURVIVOR, MARKER, &root, &new(FileKind::File)).unwrap();
    let first = fs::File::open(in_staging(&scratch, "staging-2")).unwrap();
    let create_until_renewal = |prefix: &str| {
        let params = CreateParams::new(FileKind::Directory, FileAttributes::NONE);
        for number in 0..renewal::CREATES_PER_RENEWAL {
            volume.create_new(SURVIVOR, &root, &format!("{prefix}{number}"), &params).unwrap();
        }
    };
    create_until_renewal("a");
    volume.publish_staged(SURVIVOR, &staged, &root, "staged", TakenSpellings::Exact).unwrap();
    assert_ne!(first.metadata().unwrap().nlink(), 0);
    create_until_renewal("b");
    assert_eq!(first.metadata().unwrap().nlink(), 0);
}
