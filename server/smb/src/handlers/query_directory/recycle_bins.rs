//! Which parts of recycle bins a listing shows. A program that copies a share must be able to read everything that is
//! listed, and to create it on another share.

use holdfast_node::recycle_bin;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, SearchState};
use holdfast_proto::types::Privileges;
use holdfast_vfs::{VfsFile, check_name};

use super::{ListedEntry, entry_descriptors};

/// Hides the bins that the server has created, and the directories of other users in a bin. Users who may restore a
/// backup see both, because they can create both.
pub(super) async fn hide(
    ctx: &RequestContext,
    open: &LocalOpen,
    directory: &dyn VfsFile,
    search: &SearchState,
    batch: &mut [ListedEntry],
) -> Result<(), RequestFailure> {
    let token = ctx.session.token();
    if token.has_privilege(Privileges::RESTORE) {
        return Ok(());
    }
    let is_bin = recycle_bin::is_bin_name(open.state.lock().location.name());
    // Windows checks a path that a user has typed by searching for each of its names.
    let is_search_for_one_name = check_name(&search.pattern).is_ok();
    for listed in batch {
        let name = listed.entry.name.as_str();
        if is_bin {
            let path = [recycle_bin::DIRECTORY_NAME, name];
            listed.is_hidden |= !recycle_bin::is_reachable(path.into_iter(), token);
        }
        if recycle_bin::is_bin_name(name) && !is_search_for_one_name {
            let stored = entry_descriptors(directory, vec![name.to_owned()]).await?;
            // A directory whose descriptor cannot be read may be a user's own, so it stays visible.
            listed.is_hidden |= matches!(
                stored.first(),
                Some(Ok(Some(descriptor))) if recycle_bin::is_created_by_server(descriptor)
            );
        }
    }
    Ok(())
}
