//! The check that a directory is empty, on which its deletion rests ([MS-FSA] 2.1.5.15.3).

use holdfast_cluster::command::DirectoryVersion;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;

use super::file_access::{self, FileAccessError};
use crate::Node;
use crate::session::LocalOpen;

/// What an open directory contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryContent {
    /// Nothing at this version. If the log refuses the version, the check has to be repeated.
    Empty(Option<DirectoryVersion>),
    Entries,
}

/// Reads the directory. It counts as empty only if no create or rename that began before was still under way.
pub async fn check(node: &Node, open: &LocalOpen) -> Result<DirectoryContent, FileAccessError> {
    check_with(node, open, || file_access::is_empty(node, open)).await
}

/// Like [`check`], with the caller's own test of whether the directory counts as empty.
pub async fn check_with<E, F: Future<Output = Result<bool, E>>>(
    node: &Node,
    open: &LocalOpen,
    is_empty: impl Fn() -> F,
) -> Result<DirectoryContent, E> {
    loop {
        let state = node.cluster.state();
        if !is_empty().await? {
            return Ok(DirectoryContent::Entries);
        }
        if !state.has_storage_steps_in(open.file) {
            return Ok(DirectoryContent::Empty(state.directory_version(open.file)));
        }
        sometimes!("deletion_of_a_directory_waits_for_a_step_in_it");
        let version = state.directory_version(open.file);
        drop(state);
        // A step that has ended may have left an entry, while others keep beginning.
        let has_progressed = |state: &ClusterState| {
            !state.has_storage_steps_in(open.file) || state.directory_version(open.file) != version
        };
        node.cluster.wait_for_state(has_progressed).await;
    }
}
