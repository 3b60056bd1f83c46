//! Checks the directory of a new or changed share, and creates that of a new one. Runs on a node that has the volume.

use std::path::{Path, PathBuf};

use holdfast_node::Node;
use holdfast_proto::types::VolumeId;
use holdfast_system::input::printable;
use holdfast_vfs::local::share_directory::{self, NewDirectory};
use holdfast_vfs::local::{QuotaMeans, subvolumes};
use holdfast_vfs::{QuotaError, VfsError, VolumePath};

use crate::directory_access;
use crate::pb::{self, prepare_directory::Creation};
use crate::service::run_blocking;
use crate::volumes::mounted_volume;

/// A refusal is the error. `root` is the path of the volume on this host.
pub(super) async fn prepare(
    node: &Node,
    id: VolumeId,
    root: Option<&PathBuf>,
    wish: pb::PrepareDirectory,
) -> Result<pb::ShareStorageReply, String> {
    let path = VolumePath::parse(&wish.path).map_err(|error| error.to_string())?;
    // The permit and the volume are held until the end, so that the volume does not move meanwhile.
    let permit = node.gate.enter_for_lookup().await.map_err(
        |_| "this node cannot use the storage now: try again, or run the command on another host",
    )?;
    let volume = mounted_volume(node, id).map_err(|status| status.message().to_owned())?;
    let exists = match volume.with(&permit).share_root(node.issuer(), &path).await {
        Ok(_) => true,
        Err(error) if is_missing(&error) => false,
        Err(error) => {
            return Err(format!(
                "the directory \"{}\" of volume {} cannot be opened: {error}",
                wish.path, id.0
            ));
        }
    };
    if !exists && wish.creation() == Creation::Never {
        return Err(format!(
            "there is no directory \"{}\" in volume {}. The path is relative to the root of the volume, not to that of the \
             host, and is case-sensitive. To create the directory, add --create-directory, or `create_directory = true` in a \
             settings file",
            wish.path, id.0
        ));
    }
    let mut reply = pb::ShareStorageReply::default();
    if exists
        && wish.has_new_limit
        && let Err(error @ QuotaError::NoSubvolume) =
            volume.with(&permit).quota(node.issuer(), &path).await
    {
        reply.limit_refusal = format!("size limit of \"/{}\": {error}", path.as_str());
    }
    let Some(root) = root.cloned() else {
        return exists.then_some(reply).ok_or_else(|| format!("volume {} has no path here", id.0));
    };
    let state = node.cluster.state();
    let neighbors = state.configured_shares().filter(|share| share.settings.volume == id);
    let shares = neighbors.filter_map(|share| VolumePath::parse(&share.settings.path).ok());
    let directory = ShareDirectory { id, root, path, exists, shares: shares.collect(), wish };
    let prepared = run_blocking(move || directory.prepare(reply)).await;
    prepared.map_err(|status| status.message().to_owned())?
}

pub(super) fn is_missing(error: &VfsError) -> bool {
    matches!(error, VfsError::PathNotFound | VfsError::NotFound | VfsError::NotADirectory)
}

struct ShareDirectory {
    id: VolumeId,
    root: PathBuf,
    path: VolumePath,
    exists: bool,
    /// The directories of the volume's present shares.
    shares: Vec<VolumePath>,
    wish: pb::PrepareDirectory,
}

impl ShareDirectory {
    fn prepare(&self, mut reply: pb::ShareStorageReply) -> Result<pb::ShareStorageReply, String> {
        if self.wish.creation() == Creation::DefaultPath {
            self.ensure_default_is_unambiguous()?;
        }
        let on_host = self.root.join(self.path.as_str());
        if !self.exists {
            reply.creation = self.create(&on_host)?;
        }
        if self.wish.has_new_limit
            && let Ok(QuotaMeans::Missing(reason)) = QuotaMeans::of(&self.root, &self.path)
        {
            reply.limit_obstacle = reason.to_owned();
        }
        if self.exists || !self.wish.dry_run {
            let account = directory_access::own_account();
            let problem = directory_access::node_problem(&account, &on_host, self.wish.read_only);
            reply.access_problem = problem.map_or_else(String::new, |problem| {
                let remedy = directory_access::write_remedy(&account, &on_host);
                format!("{}: {problem}: {remedy}", on_host.display())
            });
            reply.access_rule = directory_access::explain(&account, &on_host);
        }
        Ok(reply)
    }

    /// Up to release 0.5.0, a share without a path was the whole volume. Whoever has files there may still mean that.
    fn ensure_default_is_unambiguous(&self) -> Result<(), String> {
        let volume = self.id.0;
        let name = printable(self.path.as_str());
        let unshared = share_directory::first_unshared_entry(&self.root, &self.shares)
            .map_err(|error| format!("cannot list volume {volume}: {error}. Pass --path"))?;
        let (cause, option) = match (unshared, self.exists) {
            (_, true) => (format!("volume {volume} has a directory \"{name}\" already"), ""),
            (Some(entry), false) => (
                format!(
                    "volume {volume} has files outside its shares, such as \"{}\"",
                    printable(&entry)
                ),
                " --create-directory",
            ),
            (None, false) => return Ok(()),
        };
        Err(format!(
            "{cause}, so say what to share: `--path {name}{option}` for that directory, or `--path /` for the whole volume"
        ))
    }

    /// Returns what is created, in words.
    fn create(&self, on_host: &Path) -> Result<String, String> {
        let is_subvolume = self.wish.prefers_subvolume && subvolumes::is_on_btrfs(&self.root);
        let kind = match (self.wish.dry_run, is_subvolume) {
            (true, _) => NewDirectory::Nothing,
            (false, true) => NewDirectory::Subvolume,
            (false, false) => NewDirectory::Plain,
        };
        share_directory::create(&self.root, &self.path, kind).map_err(|error| {
            let account = directory_access::own_account();
            let remedy = match error.kind() {
                std::io::ErrorKind::PermissionDenied => {
                    format!(
                        ". Create it yourself, and {}",
                        directory_access::write_remedy(&account, on_host)
                    )
                }
                _ => String::new(),
            };
            format!("user {account} cannot create {}: {error}{remedy}", on_host.display())
        })?;
        let noun = if is_subvolume { "subvolume" } else { "directory" };
        Ok(format!("the {noun} \"{}\" is created in volume {}", self.path.as_str(), self.id.0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::sync::Arc;

    use holdfast_node::testing;
    use holdfast_vfs::Vfs;
    use holdfast_vfs::local::LocalVolume;
    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn a_share_needs_an_existing_directory() {
        let scratch = TempDir::new().unwrap();
        fs::create_dir_all(scratch.path().join("projects/plans")).unwrap();
        fs::write(scratch.path().join("file"), "").unwrap();
        let volume: Arc<dyn Vfs> =
            Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
        let (node, _) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
        let error_for = async |volume: u64, path: &str| {
            let wish = pb::PrepareDirectory { path: path.to_owned(), ..Default::default() };
            prepare(&node, VolumeId(volume), None, wish).await.err().unwrap_or_default()
        };
        for existing in ["", "projects", "projects/plans", "/projects/"] {
            assert_eq!(error_for(1, existing).await, "");
        }
        let host = scratch.path().join("projects").display().to_string();
        for missing in ["nowhere", "Projects", "file", host.as_str()] {
            assert!(error_for(1, missing).await.contains("there is no directory"), "{missing}");
        }
        assert!(error_for(2, "projects").await.contains("no volume 2"));
    }
}
