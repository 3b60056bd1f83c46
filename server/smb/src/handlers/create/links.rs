//! Follows symbolic links of the storage for clients, on shares that are set to do so. Links that
//! clients have made are left to the clients: programs on a Linux mount read back where their links
//! lead. The server follows such a link only if a link of the storage leads through it.
//!
//! Each path is resolved from the share's root, and stops at a link. The link is then replaced by
//! the path that it stands for. So no path leads out of the share, whatever is moved or replaced
//! meanwhile. At worst, another location in the share is found than was meant.

use holdfast_node::gate::GateError;
use holdfast_node::recycle_bin;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{DiskTree, LocalOpen};
use holdfast_proto::fsctl::{ReparsePoint, ReparseTag};
use holdfast_proto::types::FileAttributes;
use holdfast_vfs::Vfs;
use holdfast_vfs::{
    DirEntry, FileKind, FileRef, FileStat, LinkTarget, ResolvedPath, VfsError, VfsResult,
    VolumePath, name_translation, symlink_reparse_point,
};

/// Maximum number of links on one path, including those that other links lead to. Linux has the
/// same limit.
const LINKS_MAX: usize = 40;

/// What to do with a link at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FinalLink {
    Follow,
    /// Return the link itself.
    NoFollow,
}

/// A path below a share without links of the storage, except for one at its end that the client
/// has requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkFreePath {
    pub path: Vec<String>,
    pub ends_in_link: bool,
}

/// Follows the links on a path below the share. A path whose links lead out of the share, or in a
/// circle, is not found.
pub async fn follow(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    path: &[String],
    final_link: FinalLink,
) -> VfsResult<LinkFreePath> {
    // Number of components at the end that are as the client sent them.
    let mut client_components = path.len();
    let mut path = path.to_vec();
    let mut links_followed = 0;
    loop {
        // Links before a `..` decide which directory is above, so they are followed first.
        let parent_index = path.iter().position(|part| part == "..");
        let walked = &path[..parent_index.unwrap_or(path.len())];
        let found = first_link(ctx, vfs, walked).await?;
        match (found, parent_index) {
            (None, None) => return Ok(LinkFreePath { path, ends_in_link: false }),
            // The path leads out of the share.
            (None, Some(0)) => return Err(VfsError::PathNotFound),
            (None, Some(_)) if !is_directory(ctx, vfs, walked).await? => {
                return Err(VfsError::PathNotFound);
            }
            (None, Some(parent_index)) => {
                path.drain(parent_index - 1..=parent_index);
            }
            (Some((index, link)), None)
                if index + 1 == path.len()
                    && final_link == FinalLink::NoFollow
                    && is_host_symlink(&link) =>
            {
                return Ok(LinkFreePath { path, ends_in_link: true });
            }
            (Some((index, link)), _)
                if !is_host_symlink(&link) && path.len() - index <= client_components =>
            {
                return Ok(LinkFreePath { path, ends_in_link: false });
            }
            (Some((index, link)), _) => {
                links_followed += 1;
                client_components = client_components.min(path.len() - index - 1);
                let not_found = match index + 1 == path.len() {
                    true => VfsError::NotFound,
                    false => VfsError::PathNotFound,
                };
                let target = read_target(ctx, vfs, &link).await?;
                match target.filter(|_| links_followed <= LINKS_MAX) {
                    Some(TargetPath::Relative(target)) => path.splice(index..=index, target),
                    Some(TargetPath::FromShareRoot(target)) => path.splice(..=index, target),
                    None => return Err(not_found),
                };
            }
        }
    }
}

/// Resolves a path at whose end a name is about to be created. Follows links if the share is set to
/// do so. A missing name is not certain: the storage checks it again once it is reserved.
pub async fn resolve_new_name(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    path: &[String],
) -> VfsResult<ResolvedPath> {
    let parts: Vec<&str> = path.iter().map(String::as_str).collect();
    match vfs.resolve_rename_target(ctx.node.issuer(), &ctx.tree.root, &parts).await {
        Err(VfsError::ReparsePointInPath { .. }) if ctx.tree.settings.follow_links => {
            let followed = follow(ctx, vfs, path, FinalLink::NoFollow).await?;
            resolve(ctx, vfs, &followed.path).await
        }
        resolved => resolved,
    }
}

/// Returns what a link in a directory leads to, under the link's own name, and where that is. Fails
/// if it leads to nothing within the share. `dir` is the directory's path from the root of the
/// volume.
pub async fn target_entry(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    dir: &str,
    link: &DirEntry,
) -> VfsResult<(DirEntry, FileRef)> {
    let dir = VolumePath::parse(dir)?;
    let mut path = relative_to_share(&ctx.tree, dir.as_str()).ok_or(VfsError::PathNotFound)?;
    path.push(name_translation::to_client_name(&link.name).into_owned());
    let path = follow(ctx, vfs, &path, FinalLink::Follow).await?.path;
    let (found, location) = match path.is_empty() {
        true => {
            let stat = vfs.stat(ctx.node.issuer(), &ctx.tree.root.file_ref()).await?;
            (DirEntry::new(String::new(), stat), ctx.tree.root.file_ref())
        }
        false => {
            let resolved = resolve(ctx, vfs, &path).await?;
            let location = resolved.file_ref();
            resolved.leaf.zip(location).ok_or(VfsError::NotFound)?
        }
    };
    Ok((DirEntry { name: link.name.clone(), ..found }, location))
}

/// True if a path leads to a directory, through any number of links.
pub async fn leads_to_directory(ctx: &RequestContext, vfs: &dyn Vfs, path: &[String]) -> bool {
    let Ok(followed) = follow(ctx, vfs, path, FinalLink::Follow).await else { return false };
    followed.path.is_empty() || is_directory(ctx, vfs, &followed.path).await.unwrap_or(false)
}

/// True if a path without links is a directory below the share's root.
async fn is_directory(ctx: &RequestContext, vfs: &dyn Vfs, path: &[String]) -> VfsResult<bool> {
    let found = resolve(ctx, vfs, path).await?.leaf;
    Ok(found.is_some_and(|leaf| leaf.stat.kind == FileKind::Directory))
}

/// Metadata of an open link as its client gets it. A link to a directory is a directory, too, like
/// links of Windows: otherwise Windows would not enter it.
pub async fn client_stat(
    ctx: &RequestContext,
    open: &LocalOpen,
    stat: FileStat,
) -> Result<FileStat, GateError> {
    if !ctx.tree.settings.follow_links || stat.kind != FileKind::Symlink {
        return Ok(stat);
    }
    let volume_path = open.state.lock().location.path.clone();
    let Some(path) = relative_to_share(&ctx.tree, &volume_path) else { return Ok(stat) };
    let is_directory = leads_to_directory(ctx, &*ctx.namespace().await?, &path).await;
    Ok(if is_directory { as_directory_link(ctx, stat) } else { stat })
}

/// The metadata of a link that leads to a directory. Linux would take it for that directory by the attribute.
pub fn as_directory_link(ctx: &RequestContext, link: FileStat) -> FileStat {
    if ctx.connection.is_linux_client() {
        return link;
    }
    FileStat { attributes: link.attributes | FileAttributes::DIRECTORY, ..link }
}

/// The reparse point of an open link whose own target is not disclosed, because it is a path of the host. It has the relative path
/// to what the server would find, so that Macs can follow the link. `None` if the server would not follow it.
pub async fn relative_reparse_point(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<Option<ReparsePoint>, RequestFailure> {
    let volume_path = open.state.lock().location.path.clone();
    let path = relative_to_share(&ctx.tree, &volume_path);
    let Some(path) = path.filter(|_| ctx.tree.settings.follow_links) else { return Ok(None) };
    Ok(reparse_point_to_target(ctx, &*ctx.namespace().await?, &path).await?)
}

/// The reparse point by which Linux follows a link to a directory itself. `None` unless `path` ends in such a link.
///
/// Linux takes the kind of a name from an open. If the server followed the link, `rm -r` would empty its target.
pub async fn reparse_point_for_linux(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    path: &[String],
) -> VfsResult<Option<ReparsePoint>> {
    let link = follow(ctx, vfs, path, FinalLink::NoFollow).await?;
    if !link.ends_in_link || !leads_to_directory(ctx, vfs, &link.path).await {
        return Ok(None);
    }
    reparse_point_to_target(ctx, vfs, &link.path).await
}

/// A relative link to what the server finds by following the link at `path`.
async fn reparse_point_to_target(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    path: &[String],
) -> VfsResult<Option<ReparsePoint>> {
    let target = match follow(ctx, vfs, path, FinalLink::Follow).await {
        Ok(followed) if followed.path != path => followed.path,
        Err(error) if error.is_transient() => return Err(error),
        _ => return Ok(None),
    };
    let directory = &path[..path.len().saturating_sub(1)];
    Ok(symlink_reparse_point(&relative_path(directory, &target)))
}

/// The path from one directory of a share to `target`, with `/` as its separator.
fn relative_path(directory: &[String], target: &[String]) -> String {
    let common = directory.iter().zip(target).take_while(|(one, other)| one == other).count();
    let upwards = directory[common..].iter().map(|_| "..");
    let steps: Vec<&str> = upwards.chain(target[common..].iter().map(String::as_str)).collect();
    if steps.is_empty() { ".".to_owned() } else { steps.join("/") }
}

async fn resolve(ctx: &RequestContext, vfs: &dyn Vfs, path: &[String]) -> VfsResult<ResolvedPath> {
    let parts: Vec<&str> = path.iter().map(String::as_str).collect();
    vfs.resolve(ctx.node.issuer(), &ctx.tree.root, &parts).await
}

/// The first link on a path, and the index of its component.
async fn first_link(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    path: &[String],
) -> VfsResult<Option<(usize, ResolvedPath)>> {
    if path.is_empty() {
        return Ok(None);
    }
    let (index, resolved) = match resolve(ctx, vfs, path).await {
        Err(VfsError::ReparsePointInPath { component, .. }) => {
            (component, resolve(ctx, vfs, &path[..=component]).await?)
        }
        resolved => (path.len() - 1, resolved?),
    };
    let is_link = |leaf: &DirEntry| leaf.stat.reparse_tag == ReparseTag::SYMLINK;
    Ok(resolved.leaf.as_ref().is_some_and(is_link).then_some((index, resolved)))
}

/// True for a link that the server would follow if it were not in a recycle bin. It is opened itself, so that programs
/// that do not know links can walk through the bin.
pub fn is_recycled_link(tree: &DiskTree, resolved: &ResolvedPath) -> bool {
    tree.settings.follow_links
        && is_host_symlink(resolved)
        && recycle_bin::is_recycled(resolved.parent.path.as_str())
}

/// True for a symbolic link of the storage, false for a reparse point that a client has set.
fn is_host_symlink(link: &ResolvedPath) -> bool {
    link.leaf.as_ref().is_some_and(|leaf| leaf.stat.kind == FileKind::Symlink)
}

/// Target of a link, as components of a path, which may contain `..`.
enum TargetPath {
    /// Relative to the directory that contains the link.
    Relative(Vec<String>),
    /// Relative to the root of the share.
    FromShareRoot(Vec<String>),
}

/// Reads the target of a link. `None` if it leads out of the share, or to a path that only clients
/// can resolve, or if it was deleted.
async fn read_target(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    link: &ResolvedPath,
) -> VfsResult<Option<TargetPath>> {
    // Clients take a followed link for its target, so emptying a recycle bin would empty the target.
    if recycle_bin::is_recycled(link.parent.path.as_str()) {
        return Ok(None);
    }
    let kind = link.leaf.as_ref().map(|leaf| leaf.stat.kind);
    let (Some(FileKind::Symlink), Some(location)) = (kind, link.file_ref()) else {
        // Made by a client: a file that contains its target.
        let client_link = link.reparse_point.as_ref().and_then(|point| point.as_symbolic_link());
        let client_link = client_link.filter(|client_link| client_link.relative);
        return Ok(client_link
            .map(|client_link| TargetPath::Relative(parts(&client_link.substitute_name, '\\'))));
    };
    Ok(match vfs.read_link(ctx.node.issuer(), &location).await? {
        LinkTarget::Relative(target) => Some(TargetPath::Relative(parts(&target, '/'))),
        LinkTarget::InVolume(target) => {
            relative_to_share(&ctx.tree, &target).map(TargetPath::FromShareRoot)
        }
        LinkTarget::OutsideVolume => None,
    })
}

/// Converts a path from the root of the volume to one from the root of the share, if it lies there.
fn relative_to_share(tree: &DiskTree, path: &str) -> Option<Vec<String>> {
    let mut path = parts(path, '/').into_iter();
    let root = parts(tree.root.path.as_str(), '/');
    root.iter().all(|part| path.next().as_ref() == Some(part)).then(|| path.collect())
}

fn parts(path: &str, separator: char) -> Vec<String> {
    let parts = path.split(separator).filter(|part| !matches!(*part, "" | "."));
    parts.map(|part| name_translation::to_client_name(part).into_owned()).collect()
}
