//! Finds a volume for a request of an administrator.

use holdfast_node::Node;
use holdfast_node::volume::Volume;
use holdfast_proto::types::VolumeId;
use tonic::Status;

use crate::hosts::describe_logged_host;

/// The volume, or else where to run a command that needs it.
pub(super) fn mounted_volume(node: &Node, id: VolumeId) -> Result<Volume, Status> {
    node.volume(id).ok_or_else(|| {
        let state = node.cluster.state();
        let VolumeId(number) = id;
        Status::failed_precondition(match (state.moving_volume(id), state.volume_server(id)) {
            (_, Some(server)) => {
                format!(
                    "node {} has volume {number} now: run the command on {}",
                    server.node.0,
                    describe_logged_host(&state, server.node)
                )
            }
            (Some(_), None) => format!("no node serves volume {number} now: see `holdfast status`"),
            (None, None) => {
                format!("this node has no volume {number}: run the command on a host that has it")
            }
        })
    })
}
