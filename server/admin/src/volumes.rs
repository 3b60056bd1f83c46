//! Finds a volume for a request of an administrator, and checks that a share leads to an existing directory.

use holdfast_cluster::command::ShareSettings;
use holdfast_node::Node;
use holdfast_node::volume::Volume;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{VfsError, VolumePath};
use tonic::Status;

/// How the refusal of a share without its directory begins.
pub const MISSING_DIRECTORY: &str = "there is no directory";

/// The volume, or else where to run a command that needs it.
pub(super) fn mounted_volume(node: &Node, id: VolumeId) -> Result<Volume, Status> {
    node.volume(id).ok_or_else(|| {
        let state = node.cluster.state();
        let VolumeId(number) = id;
        Status::failed_precondition(match (state.moving_volume(id), state.volume_server(id)) {
            (_, Some(server)) => {
                format!(
                    "node {} has volume {number} now: run the command on its host",
                    server.node.0
                )
            }
            (Some(_), None) => format!("no node serves volume {number} now: see `holdfast status`"),
            (None, None) => {
                format!("this node has no volume {number}: run the command on a host that has it")
            }
        })
    })
}

/// Refuses a share whose directory this node does not find: clients would not find it either.
pub(super) async fn ensure_share_directory_exists(
    node: &Node,
    settings: &ShareSettings,
) -> Result<(), Status> {
    let id = settings.volume.0;
    let path = &settings.path;
    // A standby knows that the root exists.
    if path.is_empty() && node.storage_health.moving_volumes().contains(&settings.volume) {
        return Ok(());
    }
    let volume = mounted_volume(node, settings.volume)?;
    let directory =
        VolumePath::parse(path).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let namespace = volume.enter(&node.gate).await.map_err(|_| {
        Status::unavailable(
            "this node cannot use the storage now: try again, or run the command on another host",
        )
    })?;
    match namespace.share_root(node.issuer(), &directory).await {
        Ok(_) => Ok(()),
        Err(VfsError::PathNotFound | VfsError::NotFound | VfsError::NotADirectory) => {
            Err(Status::failed_precondition(format!(
                "{MISSING_DIRECTORY} \"{path}\" in volume {id}. --path is relative to the root of the volume, not \
                 to that of this host, and is case-sensitive. Create the directory first, or use \
                 `holdfast share add --create-directory`"
            )))
        }
        Err(error) => Err(Status::failed_precondition(format!(
            "the directory \"{path}\" of volume {id} cannot be opened: {error}"
        ))),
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
            let volume = VolumeId(volume);
            let path = path.to_owned();
            let settings = ShareSettings { volume, path, ..ShareSettings::default() };
            let result = ensure_share_directory_exists(&node, &settings).await;
            result.err().map(|status| status.message().to_owned()).unwrap_or_default()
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
