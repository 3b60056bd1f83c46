//! Follows symbolic links of the storage for clients, on shares that are set to do so. Links that
//! clients have made are left to the clients: programs on a Linux mount read back where their links
//! lead. The server follows such a link only if a link of the storage leads through it.
//!
//! Each path is resolved from the share's root, and stops at a link. The link is then replaced by
//! the path that it stands for. So no path leads out of the share, whatever is moved or replaced
//! meanwhile. At worst, another place in the share is found than was meant.

use holdfast_node::session::{LocalOpen, Tree};
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::FileAttributes;
use holdfast_vfs::{
    Entry, FileKind, FileStat, Issuer, LinkTarget, Resolved, VfsError, VfsResult, VolumePath,
    foreign_names,
};

/// Maximum number of links on one path, including those that other links lead to. Linux has the
/// same limit.
const LINKS_MAX: usize = 40;

/// What to do with a link at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AtTheEnd {
    Follow,
    /// Return the link itself.
    Stay,
}

/// A path below a share without links of the storage, except for one at its end that the client
/// asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Followed {
    pub path: Vec<String>,
    pub is_link: bool,
}

/// Follows the links on a path below the share. A path whose links lead out of the share, or in a
/// circle, is not found.
pub async fn follow(
    tree: &Tree,
    by: Issuer,
    path: &[String],
    at_the_end: AtTheEnd,
) -> VfsResult<Followed> {
    // Number of components at the end that are as the client sent them.
    let mut said = path.len();
    let mut path = path.to_vec();
    let mut links = 0;
    loop {
        // Links before a `..` decide which directory is above, so they are followed first.
        let up = path.iter().position(|part| part == "..");
        let walked = &path[..up.unwrap_or(path.len())];
        let found = first_link(tree, by, walked).await?;
        match (found, up) {
            (None, None) => return Ok(Followed { path, is_link: false }),
            // The path leads out of the share.
            (None, Some(0)) => return Err(VfsError::PathNotFound),
            (None, Some(up)) => {
                path.drain(up - 1..=up);
            }
            (Some((at, link)), None)
                if at + 1 == path.len()
                    && at_the_end == AtTheEnd::Stay
                    && is_of_the_storage(&link) =>
            {
                return Ok(Followed { path, is_link: true });
            }
            (Some((at, link)), _) if !is_of_the_storage(&link) && path.len() - at <= said => {
                return Ok(Followed { path, is_link: false });
            }
            (Some((at, link)), _) => {
                links += 1;
                said = said.min(path.len() - at - 1);
                let nowhere = match at + 1 == path.len() {
                    true => VfsError::NotFound,
                    false => VfsError::PathNotFound,
                };
                let target = target_of(tree, by, &link).await?;
                match target.filter(|_| links <= LINKS_MAX) {
                    Some(Target::FromHere(target)) => path.splice(at..=at, target),
                    Some(Target::FromRoot(target)) => path.splice(..=at, target),
                    None => return Err(nowhere),
                };
            }
        }
    }
}

/// Resolves a path at whose end a name is about to be created. Follows links if the share is set to
/// do so. A missing name is not certain: the storage checks it again once it is reserved.
pub async fn resolve_new_name(tree: &Tree, by: Issuer, path: &[String]) -> VfsResult<Resolved> {
    let parts: Vec<&str> = path.iter().map(String::as_str).collect();
    match tree.volume.resolve_rename_target(by, &tree.root, &parts).await {
        Err(VfsError::ReparsePointInPath { .. }) if tree.settings.follow_links => {
            let followed = follow(tree, by, path, AtTheEnd::Stay).await?;
            resolve(tree, by, &followed.path).await
        }
        resolved => resolved,
    }
}

/// Returns what a link in a directory leads to, under the link's own name. None if it leads to
/// nothing within the share. `dir` is the directory's path from the root of the volume.
pub async fn led_to(tree: &Tree, by: Issuer, dir: &str, link: &Entry) -> Option<Entry> {
    let dir = VolumePath::parse(dir).ok()?;
    let mut path = below(tree, dir.as_str())?;
    path.push(foreign_names::told(&link.name).into_owned());
    let path = follow(tree, by, &path, AtTheEnd::Follow).await.ok()?.path;
    let found = match path.is_empty() {
        true => {
            let stat = tree.volume.stat(by, &tree.root.place()).await.ok()?;
            Entry { name: String::new(), stat, ea_size: 0 }
        }
        false => resolve(tree, by, &path).await.ok()?.leaf?,
    };
    Some(Entry { name: link.name.clone(), ..found })
}

/// True if a path leads to a directory, through any number of links.
pub async fn is_to_dir(tree: &Tree, by: Issuer, path: &[String]) -> bool {
    let Ok(followed) = follow(tree, by, path, AtTheEnd::Follow).await else { return false };
    let is_dir = |leaf: Entry| leaf.stat.kind == FileKind::Directory;
    followed.path.is_empty()
        || resolve(tree, by, &followed.path).await.is_ok_and(|found| found.leaf.is_some_and(is_dir))
}

/// Metadata of an open link as its client gets it. A link to a directory is a directory, too, like
/// links of Windows: otherwise Windows would not enter it.
pub async fn as_told(tree: &Tree, by: Issuer, open: &LocalOpen, stat: FileStat) -> FileStat {
    if !tree.settings.follow_links || stat.kind != FileKind::Symlink {
        return stat;
    }
    let place = open.state.lock().place.path.clone();
    let Some(path) = below(tree, &place) else { return stat };
    match is_to_dir(tree, by, &path).await {
        true => FileStat { attributes: stat.attributes | FileAttributes::DIRECTORY, ..stat },
        false => stat,
    }
}

async fn resolve(tree: &Tree, by: Issuer, path: &[String]) -> VfsResult<Resolved> {
    let parts: Vec<&str> = path.iter().map(String::as_str).collect();
    tree.volume.resolve(by, &tree.root, &parts).await
}

/// The first link on a path, and the index of its component.
async fn first_link(
    tree: &Tree,
    by: Issuer,
    path: &[String],
) -> VfsResult<Option<(usize, Resolved)>> {
    if path.is_empty() {
        return Ok(None);
    }
    let (at, resolved) = match resolve(tree, by, path).await {
        Err(VfsError::ReparsePointInPath { component, .. }) => {
            (component, resolve(tree, by, &path[..=component]).await?)
        }
        resolved => (path.len() - 1, resolved?),
    };
    let is_link = |leaf: &Entry| leaf.stat.reparse_tag == ReparseTag::SYMLINK;
    Ok(resolved.leaf.as_ref().is_some_and(is_link).then_some((at, resolved)))
}

fn is_of_the_storage(link: &Resolved) -> bool {
    link.leaf.as_ref().is_some_and(|leaf| leaf.stat.kind == FileKind::Symlink)
}

/// Target of a link, as components of a path, which may contain `..`.
enum Target {
    /// Relative to the directory that contains the link.
    FromHere(Vec<String>),
    /// Relative to the root of the share.
    FromRoot(Vec<String>),
}

/// Reads the target of a link. `None` if it leads out of the share, or to a place that only clients
/// know.
async fn target_of(tree: &Tree, by: Issuer, link: &Resolved) -> VfsResult<Option<Target>> {
    let kind = link.leaf.as_ref().map(|leaf| leaf.stat.kind);
    let (Some(FileKind::Symlink), Some(place)) = (kind, link.place()) else {
        // Made by a client: a file that contains its target.
        let made = link.reparse_point.as_ref().and_then(|point| point.as_symbolic_link());
        let made = made.filter(|made| made.relative);
        return Ok(made.map(|made| Target::FromHere(parts(&made.substitute_name, '\\'))));
    };
    Ok(match tree.volume.read_link(by, &place).await? {
        LinkTarget::Relative(target) => Some(Target::FromHere(parts(&target, '/'))),
        LinkTarget::InVolume(target) => below(tree, &target).map(Target::FromRoot),
        LinkTarget::Elsewhere => None,
    })
}

/// Converts a path from the root of the volume to one from the root of the share, if it lies there.
fn below(tree: &Tree, path: &str) -> Option<Vec<String>> {
    let mut path = parts(path, '/').into_iter();
    let root = parts(tree.root.path.as_str(), '/');
    root.iter().all(|part| path.next().as_ref() == Some(part)).then(|| path.collect())
}

fn parts(path: &str, separator: char) -> Vec<String> {
    let parts = path.split(separator).filter(|part| !matches!(*part, "" | "."));
    parts.map(|part| foreign_names::told(part).into_owned()).collect()
}
