//! Directories that the server itself creates in shares: home directories, and those of recycle bins.
//!
//! The log does not reserve their names. All nodes spell them alike, so the storage's exclusive create decides a race.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::Command;
use holdfast_cluster::task;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::security_descriptor::{
    Ace, AceFlags, Acl, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, FileAttributes, FileKey, FoldedName, Sid};
use holdfast_vfs::{CreateParams, DirRef, FileKind, Vfs, VfsError, VfsResult};

use crate::Node;

/// A descriptor that inherits nothing, and admits only `trustee` and administrators.
pub fn private_descriptor(owner: Sid, trustee: Sid, access: AccessMask) -> Bytes {
    let flags = AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT;
    let aces = [(trustee, access), (Sid::administrators(), AccessMask::FILE_ALL)];
    let aces = aces.map(|(sid, access)| Ace { flags, ..Ace::allow(sid, access) });
    let descriptor = SecurityDescriptor {
        control: SecurityControl::DACL_AUTO_INHERITED | SecurityControl::DACL_PROTECTED,
        owner: Some(owner),
        group: Some(Sid::administrators()),
        sacl: AclField::Absent,
        dacl: AclField::List(Acl::new(aces.into())),
    };
    descriptor.to_bytes()
}

/// The subdirectory of that name, in any case. A link, or the short name of another directory, is
/// [`VfsError::NotADirectory`].
pub async fn find(
    node: &Node,
    vfs: &dyn Vfs,
    parent: &DirRef,
    name: &str,
) -> VfsResult<Option<DirRef>> {
    let Some(entry) = vfs.lookup(node.issuer(), parent, name).await? else { return Ok(None) };
    let is_directory =
        entry.stat.kind == FileKind::Directory && entry.stat.reparse_tag == ReparseTag::NONE;
    if !is_directory || FoldedName::new(&entry.name) != FoldedName::new(name) {
        return Err(VfsError::NotADirectory);
    }
    Ok(Some(parent.child_dir(&entry.name, entry.stat.key)))
}

/// Like [`find`], but creates a missing directory. Its name is stable once the caller has synced `parent`.
pub async fn find_or_create(
    node: &Node,
    vfs: &dyn Vfs,
    parent: &DirRef,
    name: &str,
    security: &Bytes,
) -> VfsResult<DirRef> {
    match find(node, vfs, parent, name).await? {
        Some(existing) => Ok(existing),
        None => create(node, vfs, parent, name, &parameters(security.clone())).await,
    }
}

/// The parameters of a new directory with this descriptor.
pub fn parameters(security: Bytes) -> CreateParams {
    CreateParams {
        security: Some(security),
        stable: true,
        ..CreateParams::new(FileKind::Directory, FileAttributes::NONE)
    }
}

/// Creates a directory that [`find`] has not found, or returns the one that another node has created since.
pub async fn create(
    node: &Node,
    vfs: &dyn Vfs,
    parent: &DirRef,
    name: &str,
    params: &CreateParams,
) -> VfsResult<DirRef> {
    let created = vfs.create_exclusive(node.issuer(), parent, name, params).await;
    vfs.invalidate_names(Some(&[parent.key]));
    match created {
        Ok(key) => {
            break_leases_in_background(node, parent.key);
            Ok(parent.child_dir(name, key))
        }
        Err(VfsError::AlreadyExists) => {
            find(node, vfs, parent, name).await?.ok_or(VfsError::PathNotFound)
        }
        Err(error) => Err(error),
    }
}

/// Does not wait for the log, because the caller holds a permit of the gate.
fn break_leases_in_background(node: &Node, dir: FileKey) {
    let cluster = Arc::clone(&node.cluster);
    task::spawn(async move {
        if let Err(error) = cluster.submit(Command::BreakDirectoryLeases { dir }).await {
            tracing::warn!(%dir, %error, "clients may cache a listing that lacks a new directory");
        }
    });
}
