//! What shares need on the storage: their directories and quotas. See `docs/design/share-storage.md`.
//!
//! The node that has a volume creates the directory of a new share (`directory`), and compares the storage with the log
//! (`observation`). The root service of its host sets the quotas (`orders`, `watch`). Other nodes ask that node.

mod directory;
pub(crate) mod homes;
pub(crate) mod observation;
pub(crate) mod orders;
pub(crate) mod watch;

use std::time::Duration;

use holdfast_proto::types::VolumeId;
use tokio::time::timeout;
use tonic::Status;

use crate::pb;
use crate::pb::share_storage_request::Kind;
use crate::service::JoinedNode;

/// Shorter than the time for which another node waits, because a request that times out resets its link.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// Carries out a request of this node or another one.
pub(crate) async fn answer(
    joined: &JoinedNode,
    request: pb::ShareStorageRequest,
) -> Result<pb::ShareStorageReply, Status> {
    let volume = VolumeId(request.volume);
    let work = async {
        match request.kind.ok_or("the node of that volume is too old for this: update it")? {
            Kind::Prepare(mut wish) => {
                // A snapshot that snapper takes of the volume would lack the files of a subvolume.
                wish.prefers_subvolume &=
                    wish.has_new_limit || !joined.volumes_with_named_snapshots.contains(&volume);
                directory::prepare(&joined.node, volume, joined.volume_paths.get(&volume), wish)
                    .await
            }
            Kind::Change(changes) => {
                orders::take_changes(joined, volume, changes.changes).await;
                Ok(pb::ShareStorageReply::default())
            }
            Kind::Check(_) => Ok(observation::check(joined, volume).await),
        }
    };
    let silence = |_| format!("volume {} does not respond: see `holdfast status`", volume.0);
    timeout(ANSWER_TIMEOUT, work)
        .await
        .map_err(silence)
        .flatten()
        .map_err(Status::failed_precondition)
}

impl pb::StatusReply {
    /// The one node whose host does root's work for a volume.
    ///
    /// For a moving volume, the log names its server. Otherwise it is the first node that is live in the log and serves the
    /// volume, and one whose maintenance service runs comes before the others.
    pub fn acting_node(&self, volume: u64) -> Option<u64> {
        if let Some(moving) = self.moving_volumes.iter().find(|moving| moving.volume == volume) {
            return (moving.state == crate::moving_volumes::state::SERVED).then_some(moving.owner);
        }
        let serves_volume = |node: &&pb::Node| {
            node.standing() == pb::node::Standing::Live
                && !node.withdrawn
                && node.volume_conditions.iter().any(|condition| condition.volume == volume)
        };
        let candidates = self.nodes.iter().filter(serves_volume);
        let first = candidates.min_by_key(|node| (node.running_maintenance().is_none(), node.id));
        first.map(|node| node.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_live_node_acts_for_a_shared_volume_and_the_server_for_a_moving_one() {
        let node = |id| pb::Node {
            id,
            standing: pb::node::Standing::Live.into(),
            volume_conditions: vec![pb::VolumeCondition { volume: 1, ..Default::default() }],
            ..Default::default()
        };
        let mut status =
            pb::StatusReply { nodes: [1, 2, 3].map(node).into(), ..Default::default() };
        assert_eq!((status.acting_node(1), status.acting_node(2)), (Some(1), None));
        status.nodes[0].withdrawn = true;
        assert_eq!(status.acting_node(1), Some(2));
        status.nodes[2].maintenance = Some(pb::MaintenanceReport::default());
        assert_eq!(status.acting_node(1), Some(3));
        status.nodes[2].set_standing(pb::node::Standing::Suspected);
        assert_eq!(status.acting_node(1), Some(2));
        for (state, expected) in [("served", Some(1)), ("moving", None)] {
            let state = state.to_owned();
            status.moving_volumes =
                vec![pb::MovingVolume { volume: 1, owner: 1, state, ..Default::default() }];
            assert_eq!(status.acting_node(1), expected);
        }
    }
}
