//! Reports what follows the end of a node: which node has proven it, and when the node serves
//! again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::ports::Clock;
use holdfast_host::clock::HostClock;
use holdfast_host::folder::NodeFolder;
use holdfast_proto::types::NodeId;
use tokio::time::sleep;

use super::screen;
use crate::child_nodes::fencing_events;
use crate::timeline::{Event, Timeline};

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of polls before this gives up. If the node keeps ending, other lines report that.
const POLLS_MAX: usize = 300;

/// Prints a line when another node has the proof that the process `pid` ended, and one when its
/// node serves again.
pub async fn tell(
    folders: BTreeMap<NodeId, NodeFolder>,
    timeline: Arc<Timeline>,
    node: NodeId,
    pid: u32,
) {
    let mut proved = false;
    for _ in 0..POLLS_MAX {
        for (other, folder) in &folders {
            let Some(status) = status(folder).await else { continue };
            if *other != node
                && !proved
                && let Some(fencing) = fencing_of(&status, pid)
            {
                println!("{}", screen::proof(*other, fencing));
                let now = HostClock.wall();
                for (at, event) in fencing_events(*other, fencing) {
                    timeline.note_past(event, now.saturating_sub(at));
                }
                proved = true;
            }
            if *other == node && status.serving && running_as(&status).is_some_and(|now| now != pid)
            {
                println!("{}", screen::back(node, running_as(&status)));
                timeline.note(Event::NodeBack { node });
                return;
            }
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

async fn status(folder: &NodeFolder) -> Option<pb::StatusReply> {
    AdminClient::connect(folder).await.ok()?.status().await.ok()
}

fn fencing_of(status: &pb::StatusReply, pid: u32) -> Option<&pb::Fencing> {
    status.fencings.iter().rev().find(|fencing| fencing.pid == pid)
}

/// Process id of the node that answered.
pub(super) fn running_as(status: &pb::StatusReply) -> Option<u32> {
    status.nodes.iter().find(|node| node.id == status.node).map(|node| node.pid)
}
