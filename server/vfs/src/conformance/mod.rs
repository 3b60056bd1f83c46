//! Conformance tests of the storage port. Every back end must pass them.
//!
//! The tests of a back end use [`conformance_suite!`] once. Each case becomes a test of its own and
//! gets an empty volume.

pub(super) mod data;
pub(super) mod differential;
pub(super) mod listing;
pub(super) mod metadata;
pub(super) mod names;
pub(super) mod reparse_points;
pub(super) mod resolving;
pub(super) mod staging;
pub(super) mod streams;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{FileAttributes, FileKey, Incarnation, NodeId};

use super::{
    CreateParams, DirRef, EntryRef, FileKind, FileRef, IoIssuer, OpenAccess, Vfs, VfsFile,
    VolumePath,
};

/// Lists every case once. `$volume` is an empty volume with a value that must be kept alive.
macro_rules! conformance_suite {
    ($volume:expr) => {
        $crate::conformance::conformance_suite! { $volume,
            resolving: exact_and_folded short_names missing_parts_on_the_way refused_names hidden_staging
                trials_have_a_hidden_directory
                ancestors_reach_the_root_of_the_volume paths_have_a_depth
                a_moved_directory_is_not_taken_for_another;
            names: exclusive_creation rename_within_and_between rename_is_idempotent
                rename_replaces_only_what_was_meant rename_changes_case_alone
                a_name_that_exists_in_another_case_is_taken
                an_exclusive_name_collides_with_the_links_of_its_own_file
                directories_do_not_move_into_themselves remove_is_idempotent_and_checks_the_key
                a_full_directory_stays reopening_finds_the_same_file_or_none
                a_file_has_several_names a_nameless_file_is_found_again;
            staging: a_staged_file_is_put_in_place_once directories_are_staged_too
                marks_tell_who_made_a_file marks_are_cleared_once leftovers_are_found_and_discarded
                a_staged_file_is_complete;
            data: reads_and_writes appends copies holes_read_as_zeros zeroed_ranges sparse_files sizes
                allocation refused_offsets
                overwriting a_removed_file_lives_until_it_is_closed
                a_descriptor_for_reading_does_not_write directories_hold_no_data;
            metadata: attributes_and_times extended_attributes security_descriptors statistics;
            reparse_points: they_are_told_as_such what_is_sought_in_one_is_elsewhere
                overwriting_makes_an_ordinary_file;
            listing: stable_order_and_batches one_name resuming_by_name changes_while_listing
                restarting_looks_anew;
            streams: a_stream_is_an_object_of_its_own a_directory_and_its_streams_have_one_link
                zeroing_never_undoes_the_truncation_of_a_stream
                streams_hold_as_much_as_files
                a_renamed_stream_keeps_its_key streams_move_and_go_with_their_file
                streams_are_removed overwriting_takes_streams_that_nobody_has_open
                marks_tell_who_made_a_stream streams_share_what_is_about_their_file
                directories_have_named_streams_alone;
        }
    };
    ($volume:expr, $($topic:ident: $($case:ident)*;)*) => {
        $(mod $topic {
            #[allow(unused_imports)]
            use super::*;
            $(#[tokio::test]
            async fn $case() {
                let (volume, _kept) = $volume;
                $crate::conformance::$topic::$case(volume).await;
            })*
        })*
    };
}
pub(super) use conformance_suite;

/// The issuer of the suite's operations.
pub(super) const ISSUER: IoIssuer = IoIssuer::node(NodeId(1), Incarnation(1));

/// A volume under test, with its root.
pub(super) struct TestVolume {
    pub(super) vfs: Arc<dyn Vfs>,
    pub(super) root: DirRef,
}

impl TestVolume {
    pub(super) async fn new(vfs: Arc<dyn Vfs>) -> TestVolume {
        let root = vfs.share_root(ISSUER, &VolumePath::root()).await.unwrap();
        TestVolume { vfs, root }
    }

    /// Creates a file that holds `data`.
    pub(super) async fn create_file(&self, dir: &DirRef, name: &str, data: &str) -> FileKey {
        let new = CreateParams::new(FileKind::File, FileAttributes::ARCHIVE);
        let key = self.vfs.create_exclusive(ISSUER, dir, name, &new).await.unwrap();
        let file = self.open(&dir.child(name, key)).await;
        file.write_at(0, Bytes::copy_from_slice(data.as_bytes()), false).await.unwrap();
        key
    }

    /// Creates a directory.
    pub(super) async fn create_dir(&self, dir: &DirRef, name: &str) -> DirRef {
        let new = CreateParams::new(FileKind::Directory, FileAttributes::NONE);
        let key = self.vfs.create_exclusive(ISSUER, dir, name, &new).await.unwrap();
        dir.child_dir(name, key)
    }

    /// Opens a file for reading and writing.
    pub(super) async fn open(&self, location: &FileRef) -> Arc<dyn VfsFile> {
        self.vfs.open(ISSUER, location, OpenAccess::READ_WRITE).await.unwrap()
    }

    /// Opens a directory.
    pub(super) async fn open_dir(&self, dir: &DirRef) -> Arc<dyn VfsFile> {
        self.vfs.open(ISSUER, &dir.file_ref(), OpenAccess::METADATA).await.unwrap()
    }

    /// The key of what a name denotes.
    pub(super) async fn key(&self, dir: &DirRef, name: &str) -> Option<FileKey> {
        let entry = self.vfs.lookup(ISSUER, dir, name).await.unwrap();
        entry.map(|entry| entry.stat.key)
    }

    /// The whole content of a file.
    pub(super) async fn content(&self, location: &FileRef) -> String {
        let data = self.open(location).await.read_at(0, 1 << 16).await.unwrap();
        String::from_utf8(data.to_vec()).unwrap()
    }

    /// The names in a directory.
    pub(super) async fn names(&self, dir: &DirRef) -> Vec<String> {
        let listing = self.open_dir(dir).await.list(None, 1000).await.unwrap();
        assert!(listing.is_at_end);
        listing.entries.into_iter().map(|entry| entry.name).collect()
    }
}

/// A name with the key it must denote.
pub(super) fn entry_ref<'a>(dir: &'a DirRef, name: &'a str, key: FileKey) -> EntryRef<'a> {
    EntryRef { dir, name, key }
}
