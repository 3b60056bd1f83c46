//! Has the node of a share's volume check or create its directory, whichever node the administrator has asked.

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::AdminService;
use crate::overlaps::contains;
use crate::pb::prepare_directory::Creation;
use crate::pb::share_storage_request::Kind;
use crate::share_storage::orders::directory_of;
use crate::status::status_after_join;
use crate::{forwarding, pb, share_storage, volumes};

/// A share that is added or changed, between two states.
#[derive(Clone, Copy)]
pub(super) struct ShareChange<'s> {
    pub before: &'s ClusterState,
    pub after: &'s ClusterState,
    pub settings: &'s ShareSettings,
    /// Counts only for a new share, so that a lost directory is never made again.
    pub creation: Creation,
}

impl AdminService {
    pub(super) async fn own_status(&self) -> Result<pb::StatusReply, Status> {
        Ok(status_after_join(self.joined()?, &self.fence_log).await)
    }

    /// See [`pb::StatusReply::acting_node`].
    pub(crate) async fn acting_node(&self, volume: VolumeId) -> Result<Option<NodeId>, Status> {
        Ok(self.own_status().await?.acting_node(volume.0).map(NodeId))
    }

    /// Checks what the change needs of the storage. Unless `dry_run` is set, creates the directory.
    pub(super) async fn prepare_directory(
        &self,
        change: ShareChange<'_>,
        dry_run: bool,
    ) -> Result<pb::ShareStorageReply, Status> {
        let ShareChange { before, after, settings, creation } = change;
        let former = before.share_by_name(&settings.name).map(|share| &share.settings);
        let unmoved = former.filter(|former| {
            (former.volume, directory_of(former)) == (settings.volume, directory_of(settings))
        });
        let limit = settings.policy.size_limit;
        let has_new_limit =
            limit.is_some() && unmoved.is_none_or(|former| former.policy.size_limit != limit);
        if unmoved.is_some() && !has_new_limit {
            return Ok(pb::ShareStorageReply::default());
        }
        let is_nested = after.configured_shares().any(|other| {
            contains(&other.settings, settings) && !contains(settings, &other.settings)
        });
        let wish = pb::PrepareDirectory {
            path: settings.path.clone(),
            creation: if former.is_none() { creation } else { Creation::Never }.into(),
            dry_run,
            // Clients of the enclosing share could not rename files across the border of a subvolume.
            prefers_subvolume: !is_nested || limit.or(settings.policy.home_limit).is_some(),
            has_new_limit,
            read_only: settings.read_only,
        };
        let node = &self.joined()?.node;
        let target = match volumes::mounted_volume(node, settings.volume) {
            Ok(_) => Ok(self.node),
            Err(absence) => self.acting_node(settings.volume).await?.ok_or(absence),
        };
        let is_known = unmoved.is_some() || directory_of(settings).is_empty();
        let asked = async { self.ask_storage(target?, settings.volume, Kind::Prepare(wish)).await };
        match asked.await {
            // The directory is known to exist, and a limit follows when the volume is served.
            Err(_) if is_known && node.volume(settings.volume).is_none() => Ok(Default::default()),
            reply => reply,
        }
    }

    pub(super) async fn ask_storage(
        &self,
        node: NodeId,
        volume: VolumeId,
        kind: Kind,
    ) -> Result<pb::ShareStorageReply, Status> {
        let joined = self.joined()?;
        let request = pb::ShareStorageRequest { volume: volume.0, kind: Some(kind) };
        if node == self.node {
            return share_storage::answer(joined, request).await;
        }
        let request = pb::forwarded_request::Kind::ShareStorage(request);
        forwarding::forward(&joined.node, node, request, share_storage::PEER_TIMEOUT).await
    }
}
