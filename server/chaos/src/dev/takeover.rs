//! Reports the takeover after a node's process has exited: the fence proof, and the node's return.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::NodeId;
use tokio::time::sleep;

use super::screen;
use crate::child_nodes::fencing_events;
use crate::local_cluster::readiness::{is_in_service, own_entry, query_status};
use crate::timeline::{RoundTimeline, TimelineEvent};

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of polls before this gives up. If the node keeps ending, other lines report that.
const POLLS_MAX: usize = 300;

/// Prints a line when another node has the fence proof for process `pid`, and one when the node
/// serves again.
pub async fn report(
    directories: BTreeMap<NodeId, DataDirectory>,
    timeline: Arc<RoundTimeline>,
    node: NodeId,
    pid: u32,
) {
    let mut is_proven = false;
    for _ in 0..POLLS_MAX {
        for (other, directory) in &directories {
            let Some(status) = query_status(directory).await else { continue };
            if *other != node
                && !is_proven
                && let Some(fencing) = find_fencing(&status, pid)
            {
                screen::print_line(&screen::format_proof(*other, fencing));
                let current = HostClock.wall();
                for (at, event) in fencing_events(*other, fencing) {
                    timeline.record_past(event, current.saturating_sub(at));
                }
                is_proven = true;
            }
            if *other == node
                && is_in_service(&status)
                && own_pid(&status).is_some_and(|current| current != pid)
            {
                screen::print_line(&screen::format_node_back(&status));
                timeline.record(TimelineEvent::NodeRecovered { node });
                return;
            }
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

fn find_fencing(status: &pb::StatusReply, pid: u32) -> Option<&pb::Fencing> {
    status.fencings.iter().rev().find(|fencing| fencing.pid == pid)
}

/// Process id of the node that sent the status.
pub(super) fn own_pid(status: &pb::StatusReply) -> Option<u32> {
    own_entry(status).map(|node| node.pid)
}
