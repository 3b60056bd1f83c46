//! The CPU time that nodes use without clients.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::process_usage::UsageSample;
use crate::cluster::TestCluster;

/// How long the nodes are watched.
const SAMPLE_DURATION: Duration = Duration::from_secs(10);

/// Watches all nodes. Returns a sentence with the share of a core that each one has used.
pub async fn measure(cluster: &TestCluster, leader: u64) -> anyhow::Result<String> {
    let times = || {
        let of_node = |node| UsageSample::take(cluster.process(node)?.pid);
        cluster.nodes().map(of_node).collect::<anyhow::Result<Vec<_>>>()
    };
    let before = times()?;
    let started_at = Instant::now();
    sleep(SAMPLE_DURATION).await;
    let after = times()?;
    let elapsed = started_at.elapsed();
    let share = |(node, (before, after)): (u64, (&UsageSample, &UsageSample))| {
        let percent = after.since(before).cpu_time.div_duration_f64(elapsed) * 100.0;
        format!("{percent:.2} %{}", if node == leader { " (leader)" } else { "" })
    };
    let shares: Vec<String> = cluster.nodes().zip(before.iter().zip(&after)).map(share).collect();
    Ok(format!("Without clients, the nodes use {} of a core.", shares.join(", ")))
}
