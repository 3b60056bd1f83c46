//! Exchanges witness reports with the other nodes, and notifies registered clients of changes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::task;
use holdfast_node::witness::exchange_reports;
use tokio::time::{Instant, sleep};

use super::WitnessServiceState;

/// How often the state of the nodes is compared with what clients were notified of.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often nodes exchange their reports if nothing changes.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the service stops.
pub(super) async fn run(service: Arc<WitnessServiceState>) {
    let node = &service.node;
    let mut reported = None;
    let mut next_exchange_at = Instant::now();
    while !service.stop.is_raised() {
        node.witness.update_registrations(&node.cluster.state(), node.clock.boot());
        let current = (node.witness.is_listening(), node.witness.is_leaving(node));
        if reported != Some(current) || Instant::now() >= next_exchange_at {
            reported = Some(current);
            next_exchange_at = Instant::now() + EXCHANGE_INTERVAL;
            let node = Arc::clone(node);
            task::spawn(async move { exchange_reports(&node).await });
        }
        sleep(POLL_INTERVAL).await;
    }
}
