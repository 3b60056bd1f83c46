//! The number of links of an open's file ([MS-FSA] 2.1.5.12.27): those on the storage, less those that are to be deleted.
//!
//! While a name changes, storage and replicated state disagree. A file that is being replaced has a further link in the
//! hidden directory, some storage renames by `link` and `unlink`, and a removed name counts as pending until its duty ends.

use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;

/// What the replicated state says about the names of an open's file.
pub(super) struct NameStatus {
    /// The open's stream, or the name by which it was opened, is to be deleted.
    pub is_delete_pending: bool,
    pub delete_pending_count: u32,
    /// A node is renaming, linking, replacing or removing a name.
    is_changing: bool,
}

impl NameStatus {
    pub fn of(state: &ClusterState, open: &LocalOpen) -> NameStatus {
        let record = state.open_by_ref(open.open_ref).or_else(|| state.open(open.stands_for?));
        // A stream has the links of its file.
        let key = record
            .filter(|record| record.location.is_stream())
            .map_or(open.file, |record| record.location.parent);
        let file = state.file(key);
        NameStatus {
            is_delete_pending: record
                .is_some_and(|record| state.is_delete_pending_at(open.file, &record.location)),
            delete_pending_count: file.map_or(0, |file| file.delete_pending_name_count()),
            is_changing: file.is_some_and(|file| file.duty().is_some()),
        }
    }

    /// True if the same deletions are pending in both.
    pub fn has_same_deletions(&self, other: &NameStatus) -> bool {
        self.is_delete_pending == other.is_delete_pending
            && self.delete_pending_count == other.delete_pending_count
    }

    /// True if the storage's count `links` shows no half-done change. `earlier_links` is the count from before the last
    /// [`wait_for_name_change`].
    ///
    /// A change may have begun and ended while the storage was read. So a count that such a change could have caused is
    /// believed only if it was the same before and after a moment without one.
    pub fn confirms(&self, links: u32, earlier_links: Option<u32>) -> bool {
        let has_only_own_name =
            links <= 1 && self.delete_pending_count <= u32::from(self.is_delete_pending);
        !self.is_changing && (has_only_own_name || earlier_links == Some(links))
    }
}

/// Returns once this replica has what any node has decided about the file. `links`: its number of names on the storage.
pub(super) async fn catch_up(
    ctx: &RequestContext,
    open: &LocalOpen,
    links: u32,
) -> Result<(), RequestFailure> {
    let cluster = &ctx.node.cluster;
    if links != 1 || !cluster.delegation_covers_open(open.open_ref.open) {
        cluster.read_index().await?;
    }
    Ok(())
}

/// Returns once this replica shows no change of the file's names.
pub(super) async fn wait_for_name_change(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<(), RequestFailure> {
    ctx.wait_for_state(|state| {
        let is_changing = NameStatus::of(state, open).is_changing;
        sometimes!("query_waits_for_a_change_of_names", is_changing);
        !is_changing
    })
    .await
}
