//! Merges the DFS links of a directory into its listing, in the order of the storage, so that a
//! listing can resume after a link as after any other name.

use holdfast_node::request::RequestContext;
use holdfast_node::session::LocalOpen;
use holdfast_node::wildcard;
use holdfast_proto::fsctl::dfs_get_referrals::DFS_REPARSE_TAG;
use holdfast_proto::types::{FileAttributes, FileKey, FoldedName};
use holdfast_vfs::{DirEntry, FileStat, VfsFile, VfsResult};

use super::{ListedEntry, SearchState, is_dot_entry};
use crate::dfs::DfsNamespace;
use crate::handlers::name_policy;

/// Adds the links that belong into a batch of entries, and hides the entries that have their names.
/// `search` is at the beginning of the batch, except that its `end` marks the last batch.
pub(super) async fn merge(
    ctx: &RequestContext,
    open: &LocalOpen,
    directory: &dyn VfsFile,
    search: &SearchState,
    batch: &mut Vec<ListedEntry>,
) -> VfsResult<()> {
    let mut links = links_in(ctx, open);
    if links.is_empty() || batch.first().is_some_and(|first| is_dot_entry(&first.entry.name)) {
        return Ok(());
    }
    for listed in batch.iter_mut() {
        let name = FoldedName::new(&listed.entry.name);
        listed.is_hidden |= links.iter().any(|(folded, _)| *folded == name);
    }
    let after = search.last_name.as_deref().filter(|name| !is_dot_entry(name)).map(FoldedName::new);
    let last = batch.last().filter(|_| !search.end).map(|last| FoldedName::new(&last.entry.name));
    links.retain(|(folded, name)| {
        after.as_ref().is_none_or(|after| folded > after)
            && last.as_ref().is_none_or(|last| folded <= last)
            && wildcard::matches(&search.pattern, name)
    });
    if links.is_empty() {
        return Ok(());
    }
    let directory_stat = directory.stat().await?;
    for (folded, name) in links {
        let index = batch.partition_point(|listed| FoldedName::new(&listed.entry.name) < folded);
        let stat = name_policy::stat_of_entry(&ctx.tree, &name, link_stat(directory_stat, &folded));
        batch.insert(index, ListedEntry::new(DirEntry::new(name, stat)));
    }
    Ok(())
}

/// The names of the links in an open directory, folded and as they are spelt.
fn links_in(ctx: &RequestContext, open: &LocalOpen) -> Vec<(FoldedName, String)> {
    let state = ctx.node.cluster.state();
    let namespace = DfsNamespace::of_share(&state, open.share);
    if namespace.is_empty() {
        return Vec::new();
    }
    let path = open.state.lock().location.path.clone();
    namespace
        .links_beneath(name_policy::components_below(&open.root, &path))
        .filter(|name| !name.contains('/'))
        .map(|name| (FoldedName::new(name), name.to_owned()))
        .collect()
}

/// A link has the times of its directory. Its file id is the FNV-1a hash of directory and name,
/// which is the same on every node.
fn link_stat(directory: FileStat, name: &FoldedName) -> FileStat {
    const FNV_PRIME: u128 = (1 << 88) + 0x13B;
    let hash = |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(FNV_PRIME);
    let file = name.as_str().bytes().fold(directory.key.file, hash);
    let key = FileKey { file, ..directory.key };
    FileStat {
        key,
        file_key: key,
        attributes: FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT,
        reparse_tag: DFS_REPARSE_TAG,
        ..directory
    }
}
