//! Ends the pause of connections: on the target after a handover, and on the source if they stay.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::Node;
use crate::connection::Connection;

/// How long all clients wait for requests to take their places again.
const QUEUEING_MAX: Duration = Duration::from_millis(250);

/// Restarts the suspended requests in the order in which they had waited, and then the readers. No unlock that was sent during the
/// pause can overtake them.
pub(super) async fn resume_all(node: &Arc<Node>, connections: &[Arc<Connection>]) {
    let mut compounds = Vec::new();
    for connection in connections {
        let suspended = connection.transit.take_suspended();
        compounds.extend(suspended.into_iter().map(|compound| (connection, compound)));
    }
    compounds.sort_by_key(|(_, compound)| compound.place);
    let started_at = Instant::now();
    for (connection, compound) in compounds {
        let has_place = compound.place.is_some();
        let queued = node.handovers.ports().transport.restart(node, connection, compound);
        if has_place && let Some(time_left) = QUEUEING_MAX.checked_sub(started_at.elapsed()) {
            // The limit ends only the wait. The request goes on, and takes its place later.
            let _ = timeout(time_left, queued).await;
        }
    }
    connections.iter().for_each(|connection| resume(node, connection));
}

pub(super) fn resume(node: &Arc<Node>, connection: &Arc<Connection>) {
    for compound in connection.transit.resume_reading() {
        drop(node.handovers.ports().transport.restart(node, connection, compound));
    }
}
