//! The storage step that moves a deleted file into a recycle bin.
//!
//! One rename removes the old name and adds the new one, so the file has a name whenever its node fails.

use bytes::Bytes;
use futures::future::join_all;
use holdfast_auth::sid_of_user;
use holdfast_cluster::command::DutyId;
use holdfast_cluster::outcome::RecycleRequest;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_vfs::name_rules::MAX_NAME_BYTES;
use holdfast_vfs::name_translation::to_client_name;
use holdfast_vfs::{DirRef, EntryRef, MAX_DEPTH, RenameMode, Vfs, VfsError, VfsResult, VolumePath};

use crate::access::SHARE_READ;
use crate::managed_directories::{find_or_create, private_descriptor};
use crate::{Node, home_directories, recycle_bin, wildcard};

/// How often the move starts again because a client has removed an empty directory of the bin.
const ATTEMPTS_MAX: usize = 8;
/// Directories that the bin adds to a path: its own, the user's and the day's.
const ADDED_DEPTH: usize = 3;
/// Bytes after the last dot of a name that still count as its extension.
const EXTENSION_BYTES_MAX: usize = 16;

pub enum RecycleResult {
    /// The file does not have its old name any more. The caller has to sync its new directory.
    Moved(DirRef),
    /// The caller has to remove the file.
    Bypassed,
}

/// Moves a file into its recycle bin. Idempotent. With `stable`, the path to its new directory is stable on return.
pub async fn recycle(
    node: &Node,
    vfs: &dyn Vfs,
    file: EntryRef<'_>,
    request: &RecycleRequest,
    duty: DutyId,
    stable: bool,
) -> VfsResult<RecycleResult> {
    let root = VolumePath::parse(&request.root)?;
    let directories: Vec<&str> =
        file.dir.path.components().skip(root.components().count()).collect();
    let is_excluded = node.cluster.state().share(request.share).is_some_and(|share| {
        let patterns = &share.settings.policy.recycle_exclude;
        directories.iter().chain([&file.name]).any(|name| wildcard::matches_any(patterns, name))
    });
    let is_in_share =
        file.dir.path.is_within(&root) && !recycle_bin::is_recycled(file.dir.path.as_str());
    if is_excluded || !is_in_share {
        return Ok(RecycleResult::Bypassed);
    }
    let mut step =
        RecycleStep { node, vfs, file, root, directories, user: &request.deleted_by, duty, stable };
    let mut attempts = 1;
    loop {
        match step.run().await {
            Err(error) if error.is_gone() && attempts < ATTEMPTS_MAX => attempts += 1,
            Err(VfsError::LeavesVolume) if step.use_inner_bin() => {}
            // Otherwise users could never delete these files, or make room on a full share.
            Err(
                error @ (VfsError::LeavesVolume
                | VfsError::TooDeep
                | VfsError::NoSpace
                | VfsError::QuotaExceeded),
            ) => {
                let path = file.dir.path.join(file.name);
                tracing::warn!(%path, %error, "deleting a file permanently: it cannot move to the recycle bin");
                return Ok(RecycleResult::Bypassed);
            }
            result => return result.map(RecycleResult::Moved),
        }
    }
}

struct RecycleStep<'a> {
    node: &'a Node,
    vfs: &'a dyn Vfs,
    file: EntryRef<'a>,
    root: VolumePath,
    /// The path from `root` to the file's directory.
    directories: Vec<&'a str>,
    user: &'a Sid,
    duty: DutyId,
    stable: bool,
}

impl RecycleStep<'_> {
    /// Switches to the next bin on the way to the file: that of a home directory, or of a share within this one. No file can be
    /// moved out of such a directory if it has a quota. False if there is no such bin.
    fn use_inner_bin(&mut self) -> bool {
        let state = self.node.cluster.state();
        let mut root = self.root.clone();
        for (index, name) in self.directories.iter().enumerate() {
            root = root.join(name);
            let bin = root.join(recycle_bin::DIRECTORY_NAME);
            if recycle_bin::is_reserved(&state, self.file.key.volume, bin.as_str()) {
                self.directories.drain(..=index);
                self.root = root;
                return true;
            }
        }
        false
    }

    /// Returns the new directory of the file.
    async fn run(&self) -> VfsResult<DirRef> {
        if self.file.dir.depth() + ADDED_DEPTH >= MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        let target = self.create_directories().await?;
        let name = to_client_name(self.file.name);
        let issuer = self.node.issuer();
        let mut moved =
            self.vfs.rename(issuer, self.file, &target, &name, RenameMode::NeverReplace).await;
        if matches!(moved, Err(VfsError::AlreadyExists | VfsError::InvalidName(_))) {
            sometimes!("name_is_taken_in_the_recycle_bin");
            let name = unique_name(&name, self.duty);
            moved =
                self.vfs.rename(issuer, self.file, &target, &name, RenameMode::NeverReplace).await;
        }
        match moved {
            // An earlier attempt may have moved the file, and its old directory may be gone since.
            Err(error) if !error.is_gone() || self.has_old_name().await? => Err(error),
            Ok(_) | Err(_) => Ok(target),
        }
    }

    async fn has_old_name(&self) -> VfsResult<bool> {
        match self.vfs.lookup(self.node.issuer(), self.file.dir, self.file.name).await {
            Err(error) if error.is_gone() => Ok(false),
            entry => Ok(entry?.is_some_and(|entry| entry.stat.key == self.file.key)),
        }
    }

    /// Returns the directory that the file moves to.
    async fn create_directories(&self) -> VfsResult<DirRef> {
        let root = self.vfs.share_root(self.node.issuer(), &self.root).await?;
        let public = recycle_bin::bin_descriptor();
        let access = SHARE_READ | AccessMask::DELETE | AccessMask::DELETE_CHILD;
        let private = private_descriptor(Sid::administrators(), self.user.clone(), access);
        let mut directory =
            find_or_create(self.node, self.vfs, &root, recycle_bin::DIRECTORY_NAME, &public)
                .await?;
        let mut parents = vec![root];
        let user = user_directory_name(&self.node.cluster.state(), self.user);
        let day = recycle_bin::day_name(self.node.clock.wall());
        for name in [&[&*user, &*day], &self.directories[..]].concat() {
            let child = self.subdirectory(&directory, &to_client_name(name), &private).await?;
            parents.push(std::mem::replace(&mut directory, child));
        }
        // Also directories that exist: the node that created them may not have synced them yet.
        join_all(parents.iter().map(|parent| self.sync(parent)))
            .await
            .into_iter()
            .collect::<VfsResult<()>>()?;
        Ok(directory)
    }

    async fn subdirectory(
        &self,
        parent: &DirRef,
        name: &str,
        security: &Bytes,
    ) -> VfsResult<DirRef> {
        match find_or_create(self.node, self.vfs, parent, name, security).await {
            Err(VfsError::NotADirectory | VfsError::InvalidName(_)) => {
                find_or_create(self.node, self.vfs, parent, &unique_name(name, self.duty), security)
                    .await
            }
            found => found,
        }
    }

    async fn sync(&self, directory: &DirRef) -> VfsResult<()> {
        if self.stable { self.vfs.sync_dir(self.node.issuer(), directory).await } else { Ok(()) }
    }
}

/// The name is for people. The SID decides about access, because a name can pass to another user.
fn user_directory_name(state: &ClusterState, sid: &Sid) -> String {
    let name = state.domain_user(sid).or_else(|| {
        let cluster_id = state.cluster()?.cluster_id;
        let user = state.users().find(|user| sid_of_user(cluster_id, user) == *sid)?;
        Some(&user.settings.name)
    });
    let name = name.and_then(|name| home_directories::directory_name(name).ok());
    let name = name.as_deref().filter(|name| name.len() < MAX_NAME_BYTES / 2).unwrap_or("user");
    format!("{name} ({sid})")
}

/// `plan (17).odt`: the same for every attempt of one deletion, and different for all others.
fn unique_name(name: &str, duty: DutyId) -> String {
    let dot = name.rfind('.').filter(|dot| *dot > 0 && name.len() - dot <= EXTENSION_BYTES_MAX);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let suffix = format!(" ({}){extension}", duty.0);
    format!("{}{suffix}", &stem[..stem.floor_char_boundary(MAX_NAME_BYTES - suffix.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unique_name_keeps_its_extension_and_fits_the_storage() {
        assert_eq!(unique_name("plan.odt", DutyId(17)), "plan (17).odt");
        assert_eq!(unique_name(".profile", DutyId(17)), ".profile (17)");
        let long = unique_name(&format!("{}.odt", "ä".repeat(125)), DutyId(17));
        assert!(long.len() <= MAX_NAME_BYTES && long.ends_with("ä (17).odt"), "{long}");
    }
}
