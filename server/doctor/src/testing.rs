//! Environment of unit tests: a node that replies to its own administrative requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::testing::{self, SingleNodeCluster};
use holdfast_proto::types::VolumeId;
use holdfast_vfs::Vfs;

use crate::ExaminationSides;

/// Like [`holdfast_node::testing::node`], with the requests of [`crate::peer_requests`].
pub fn node(volumes: BTreeMap<VolumeId, Arc<dyn Vfs>>) -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let (node, cluster) = testing::node(volumes);
    testing::serve_peers(&node, &cluster, ExaminationSides::default());
    (node, cluster)
}
