//! Deletion of a directory that looks empty, but contains forbidden names: the setting `delete_forbidden_names`.
//!
//! They are removed just before the CLOSE of the deleting handle, because the user's rights are known then. The deletion
//! that the log decides removes only an empty directory. So a handle that ends in another way leaves everything in place.

use holdfast_node::opens::emptiness::{self, DirectoryContent};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_node::volume::Namespace;
use holdfast_node::{locations, recycle_bin};
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey};
use holdfast_vfs::name_translation::to_client_name;
use holdfast_vfs::{DirEntry, DirRef, EntryRef, FileKind, OpenAccess, VfsError, VfsResult};
use tracing::warn;

use super::create::rights::EffectiveRights;
use super::name_policy;

/// Files and directories that are deleted together with one directory. With more, it counts as not empty.
const ENTRIES_MAX: usize = 10_000;
const LISTING_BATCH: usize = 256;

struct ContainedEntry {
    directory: DirRef,
    name: String,
    key: FileKey,
}

/// Like [`emptiness::check`], but ignores what [`remove_before_close`] would remove.
pub async fn check_emptiness(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<DirectoryContent, RequestFailure> {
    let content = emptiness::check(&ctx.node, open).await?;
    if content != DirectoryContent::Entries || !ctx.tree.settings.policy.delete_forbidden_names {
        return Ok(content);
    }
    // A directory in which nothing is listed, but which is not empty, has entries that only the storage sees.
    let is_removable = || async {
        Ok(removable_content(ctx, open).await?.is_some_and(|content| !content.is_empty()))
    };
    Box::pin(emptiness::check_with(&ctx.node, open, is_removable)).await
}

/// Empties a directory that this open deletes, if it contains only forbidden names.
pub async fn remove_before_close(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<(), RequestFailure> {
    let applies = ctx.tree.settings.policy.delete_forbidden_names
        && open.directory
        && open.access.contains(AccessMask::DELETE)
        && (open.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            || ctx.node.cluster.state().delete_pending(open.file));
    if !applies {
        return Ok(());
    }
    match Box::pin(remove_content(ctx, open)).await {
        Ok(()) => Ok(()),
        // The client sends the CLOSE again, to a node that can use the storage.
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => Err(error.into()),
        // A CLOSE does not report that a directory stays.
        Err(error) => {
            let path = open.state.lock().location.path.clone();
            warn!(path, %error, "cannot delete the forbidden names in a directory");
            Ok(())
        }
    }
}

async fn remove_content(ctx: &RequestContext, open: &LocalOpen) -> VfsResult<()> {
    for entry in removable_content(ctx, open).await?.iter().flatten().rev() {
        let target = EntryRef { dir: &entry.directory, name: &entry.name, key: entry.key };
        namespace(ctx).await?.remove(ctx.node.issuer(), target).await?;
    }
    Ok(())
}

/// Everything beneath an open directory, parents first. `None` if anything of it has to stay.
async fn removable_content(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> VfsResult<Option<Vec<ContainedEntry>>> {
    let location = open.state.lock().location.clone();
    let top = locations::parent_dir(&location)?.child_dir(location.name(), open.file);
    let mut content = Vec::new();
    let mut unread = vec![top];
    while let Some(directory) = unread.pop() {
        let file_ref = directory.file_ref();
        let opened =
            namespace(ctx).await?.open(ctx.node.issuer(), &file_ref, OpenAccess::METADATA).await?;
        let mut last_name: Option<String> = None;
        loop {
            let permit = namespace(ctx).await?;
            let listing = opened.list(last_name.as_deref(), LISTING_BATCH).await?;
            drop(permit);
            for entry in listing.entries {
                let is_visible = directory.key == open.file
                    && !name_policy::is_forbidden(&ctx.tree, &entry.name);
                if is_visible
                    || content.len() == ENTRIES_MAX
                    || !may_remove(ctx, &directory, &entry).await?
                {
                    return Ok(None);
                }
                let key = entry.stat.key;
                if entry.stat.kind == FileKind::Directory {
                    unread.push(directory.child_dir(&entry.name, key));
                }
                last_name = Some(entry.name.clone());
                content.push(ContainedEntry {
                    directory: directory.clone(),
                    name: entry.name,
                    key,
                });
            }
            if listing.is_at_end {
                break;
            }
        }
    }
    Ok(Some(content))
}

/// True if the user could delete the entry if its name were not forbidden, and no client of another share has it open.
async fn may_remove(ctx: &RequestContext, directory: &DirRef, entry: &DirEntry) -> VfsResult<bool> {
    let is_open = ctx.node.cluster.state().file(entry.stat.key).is_some();
    if is_open || recycle_bin::contains(&entry.name) {
        return Ok(false);
    }
    // The walk begins at the share's root, because the directory at which it begins gets the rights of a root.
    let root = &ctx.tree.root;
    let name = to_client_name(&entry.name);
    let parents = name_policy::components_below(&root.path, directory.path.as_str());
    let parents: Vec<_> = parents.map(to_client_name).collect();
    let path: Vec<&str> = parents.iter().chain([&name]).map(AsRef::as_ref).collect();
    let resolved = namespace(ctx).await?.resolve(ctx.node.issuer(), root, &path).await?;
    let is_same_file = resolved.leaf.is_some_and(|leaf| leaf.stat.key == entry.stat.key);
    let rights = EffectiveRights::below_root(&resolved.security, ctx.session.token());
    Ok(is_same_file && rights.is_ok_and(|rights| rights.grantable().contains(AccessMask::DELETE)))
}

/// Each call takes a permit of its own, so that a large tree does not keep the node from draining.
async fn namespace(ctx: &RequestContext) -> VfsResult<Namespace<'_>> {
    ctx.namespace().await.map_err(|_| VfsError::Unavailable)
}
