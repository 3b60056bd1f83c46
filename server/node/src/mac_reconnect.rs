//! Lets a reconnecting Mac wait for the response to its NEGOTIATE until the rest of its reconnect can succeed.
//!
//! A Mac repeats NEGOTIATE for ten minutes, but has only one try for what follows. If the logon or the TREE_CONNECT fails, it
//! unmounts the share. If the connection ends during the reclaims, it revokes the remaining files.

use std::time::Duration;

use holdfast_cluster::state::{ClusterState, NodeStatus};
use holdfast_cluster::{shared_ticks, sometimes};
use holdfast_proto::types::{ClientGuid, VolumeId};

use crate::Node;
use crate::connection::Connection;

/// No signal covers all that is waited for: the log, the storage and an administrator's drain.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Returns once the Mac may get its response. Planned stops then wait for the end of its reconnect.
pub async fn admit(node: &Node, connection: &Connection, client: ClientGuid) {
    loop {
        // The node lease outlasts the loss of the quorum, so only the leader's confirmation shows that a logon can commit.
        if can_succeed(node, connection, client) && node.cluster.read_index().await.is_ok() {
            // Set before the check: a stop that begins now either sees the mark, or is seen.
            connection.set_mac_reconnecting(true);
            if can_succeed(node, connection, client) {
                return;
            }
            connection.set_mac_reconnecting(false);
        }
        sometimes!("mac_waits_at_negotiate");
        shared_ticks::sleep(CHECK_INTERVAL).await;
    }
}

fn can_succeed(node: &Node, connection: &Connection, client: ClientGuid) -> bool {
    let state = node.cluster.state();
    node.cluster.node_lease().is_valid_at(node.clock.boot())
        && !node.rejects_clients()
        && !node.is_stop_due_for(connection)
        && !awaits_fence(&state, client)
        && !awaits_volume(node, &state, connection, client)
}

/// True if the logon or a reclaim would have to wait for the fence of the client's previous node.
fn awaits_fence(state: &ClusterState, client: ClientGuid) -> bool {
    state.client_sessions(client).any(|(session, owner)| {
        if state.is_partially_fenced(owner) {
            // Its opens on the fenced volumes have left the session.
            return state.session_open_count(session) > 0;
        }
        let status = state.node(owner.node).map(|record| &record.status);
        !state.has_ended(owner) && matches!(status, Some(NodeStatus::Suspected { .. }))
    })
}

/// True if this node does not serve a volume that the client is likely to connect to.
fn awaits_volume(
    node: &Node,
    state: &ClusterState,
    connection: &Connection,
    client: ClientGuid,
) -> bool {
    let followed = connection.path.and_then(|path| node.volume_followed_by(path.address));
    // All mounts of a Mac have one ClientGuid. Another one reclaims its opens where their volume is.
    let has_moved = |volume: VolumeId| {
        let server = state.moving_volume(volume).and_then(|volume| volume.server());
        server.is_some_and(|server| server != node.cluster.incarnation().node)
    };
    let has_opens_on = |volume: VolumeId| {
        let mut files = state.disconnected_opens(client).filter_map(|id| state.file_of_open(id));
        files.any(|file| file.volume == volume)
    };
    let health = &node.storage_health;
    let mut unserved = health.volumes().into_iter().filter(|volume| !health.serves(*volume));
    unserved.any(|volume| followed == Some(volume) || !has_moved(volume) && has_opens_on(volume))
}
