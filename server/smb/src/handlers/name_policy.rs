//! What a share's hidden and forbidden names, DFS links, and recycle bins, mean for requests.

use holdfast_node::request::RequestContext;
use holdfast_node::session::{DiskTree, LocalOpen};
use holdfast_node::{recycle_bin, wildcard};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{FileAttributes, Privileges};
use holdfast_vfs::{FileKind, FileStat, ResolvedPath, VolumePath};

use crate::dfs::DfsNamespace;

/// Refuses a path below the share that the user must not reach. `creates`: the request may create the last name.
pub fn check_path<'a>(
    ctx: &RequestContext,
    path: impl DoubleEndedIterator<Item = &'a str> + Clone,
    creates: bool,
) -> Result<(), NtStatus> {
    if !recycle_bin::is_reachable(path.clone(), ctx.session.token()) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    // Renames, short names and symbolic links do not reach what a DFS link covers.
    let state = ctx.node.cluster.state();
    if DfsNamespace::of_share(&state, ctx.tree.share).link_on(path.clone()).is_some() {
        return Err(NtStatus::ACCESS_DENIED);
    }
    match path.rev().position(|name| is_forbidden(&ctx.tree, name)) {
        None => Ok(()),
        Some(0) if creates => Err(NtStatus::ACCESS_DENIED),
        Some(0) => Err(NtStatus::OBJECT_NAME_NOT_FOUND),
        Some(_) => Err(NtStatus::OBJECT_PATH_NOT_FOUND),
    }
}

/// Like [`check_path`], for the names that the storage has found: the client may have sent short names.
pub fn check_resolved(
    ctx: &RequestContext,
    resolved: &ResolvedPath,
    creates: bool,
) -> Result<(), NtStatus> {
    check_path(ctx, resolved_components(&ctx.tree, resolved), creates)
}

/// The components of a path of the volume that follow those of `root`.
pub fn components_below<'a>(
    root: &VolumePath,
    path: &'a str,
) -> impl DoubleEndedIterator<Item = &'a str> + Clone {
    path.strip_prefix(root.as_str()).unwrap_or(path).split('/').filter(|name| !name.is_empty())
}

fn resolved_components<'a>(
    tree: &DiskTree,
    resolved: &'a ResolvedPath,
) -> impl DoubleEndedIterator<Item = &'a str> + Clone {
    let name = resolved.leaf.as_ref().map_or(&resolved.name, |leaf| &leaf.name);
    components_below(&tree.root.path, resolved.parent.path.as_str()).chain([name.as_str()])
}

/// True if there are DFS links beneath a name. Clients find them only while it is a directory.
pub fn leads_to_dfs_link(ctx: &RequestContext, resolved: &ResolvedPath) -> bool {
    let state = ctx.node.cluster.state();
    let namespace = DfsNamespace::of_share(&state, ctx.tree.share);
    namespace.links_beneath(resolved_components(&ctx.tree, resolved)).next().is_some()
}

/// Refuses a name for a new file, a rename or a hard link. On the way to a DFS link, a file would
/// hide the link, and the link could hide the content of a directory that is moved there.
pub fn check_new_name(ctx: &RequestContext, resolved: &ResolvedPath) -> Result<(), NtStatus> {
    if leads_to_dfs_link(ctx, resolved) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    check_new_directory(ctx, resolved)
}

/// Only deletions add names to a recycle bin, and users who may restore a backup.
pub fn check_new_directory(ctx: &RequestContext, resolved: &ResolvedPath) -> Result<(), NtStatus> {
    let path = resolved.parent.path.join(&resolved.name);
    let state = ctx.node.cluster.state();
    let is_in_bin = recycle_bin::is_reserved(&state, ctx.tree.settings.volume, path.as_str());
    if is_in_bin && !ctx.session.token().has_privilege(Privileges::RESTORE) {
        Err(NtStatus::ACCESS_DENIED)
    } else {
        Ok(())
    }
}

/// True for a recycled file, or a stream of it, that has another hard link. Changing it would change that file, too.
pub fn is_recycled_hard_link(resolved: &ResolvedPath, stat: &FileStat) -> bool {
    stat.kind == FileKind::File
        && stat.links > 1
        && recycle_bin::is_recycled(resolved.parent.path.as_str())
}

pub fn is_in_recycle_bin(open: &LocalOpen) -> bool {
    recycle_bin::contains(&open.state.lock().location.path)
}

pub fn is_forbidden(tree: &DiskTree, name: &str) -> bool {
    wildcard::matches_any(&tree.settings.policy.forbidden_names, name)
}

/// True if the share shows every file of this name as hidden.
pub fn is_hidden(tree: &DiskTree, name: &str) -> bool {
    wildcard::matches_any(&tree.settings.policy.hidden_names, name)
}

fn with_hidden(stat: FileStat) -> FileStat {
    FileStat {
        attributes: stat.attributes.without(FileAttributes::NORMAL) | FileAttributes::HIDDEN,
        ..stat
    }
}

/// Adds FILE_ATTRIBUTE_HIDDEN if the share hides this name.
pub fn stat_of_entry(tree: &DiskTree, name: &str, stat: FileStat) -> FileStat {
    if is_hidden(tree, name) { with_hidden(stat) } else { stat }
}

/// Like [`stat_of_entry`], for the name by which a file is open.
pub fn stat_of_open(tree: &DiskTree, open: &LocalOpen, stat: FileStat) -> FileStat {
    if is_open_by_hidden_name(tree, open) { with_hidden(stat) } else { stat }
}

/// True if the share hides the name by which a file, or a stream of it, is open.
pub fn is_open_by_hidden_name(tree: &DiskTree, open: &LocalOpen) -> bool {
    if tree.settings.policy.hidden_names.is_empty() || open.file == tree.root.key {
        return false;
    }
    let state = open.state.lock();
    let name = state.location.path.rsplit('/').find(|name| !holdfast_vfs::is_stream(name));
    is_hidden(tree, name.unwrap_or_default())
}

/// The attributes to store for a file whose name the share hides. Clients send back the HIDDEN that they were shown. If
/// that were stored, the file would stay hidden under its next name. So they can keep or clear a stored HIDDEN, but not
/// add one.
pub fn without_derived_hidden(requested: FileAttributes, stored: FileAttributes) -> FileAttributes {
    if stored.contains(FileAttributes::HIDDEN) {
        requested
    } else {
        requested.without(FileAttributes::HIDDEN)
    }
}
