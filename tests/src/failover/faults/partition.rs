//! Common parts of the partition faults: some network paths of a node drop all packets for some time.

use std::time::Duration;

use tokio::time::sleep;

use super::super::checkers::Violation;
use super::super::history::RoundTime;
use super::freeze::{clients_of, premature_reclaims, watch_for_exit};
use super::{FaultContext, FaultReport};
use crate::network::NetworkEndpoint;

/// Duration of a partition, in milliseconds. Some heal before a node is fenced.
const DURATION_MS: std::ops::RangeInclusive<u64> = 500..=8_000;
/// Minimum duration if clients must notice the partition by themselves.
const SILENT_DURATION_MIN_MS: u64 = 3_000;

/// Description of a partition.
pub struct NetworkPartition {
    pub victim: u64,
    /// Paths to cut, each from its first member to its second.
    pub paths: Vec<(NetworkEndpoint, NetworkEndpoint)>,
    /// Which members are cut off from each other, in words.
    pub summary: String,
    /// True if clients get no notice of the partition. Their blackouts then count from their first attempt on
    /// another node.
    pub is_silent: bool,
    /// True if the victim cannot reply to other nodes. Its handles may then be reclaimed only after the proof of its
    /// end.
    pub is_victim_mute: bool,
}

/// Cuts the paths, waits and restores them.
pub async fn inject(
    context: &mut FaultContext<'_>,
    partition: NetworkPartition,
) -> anyhow::Result<Vec<FaultReport>> {
    let NetworkPartition { victim, paths, summary, is_silent, is_victim_mute } = partition;
    let shortest = if is_silent { SILENT_DURATION_MIN_MS } else { *DURATION_MS.start() };
    let duration = Duration::from_millis(context.random.between(shortest, *DURATION_MS.end()));
    let network = context.cluster.network()?;
    let process = context.cluster.process(victim)?;
    let history = &context.workload.history;
    let started_at = history.now();
    network.cut(&paths)?;
    let effective_at = history.now();
    let clients = clients_of(context, victim, effective_at);
    let ended = watch_for_exit(context, &process, duration).await;
    let healed_at = history.now();
    network.heal()?;
    let ended = ended?;
    let violations: Vec<Violation> = match is_victim_mute {
        true => premature_reclaims(
            context,
            victim,
            &clients,
            (effective_at, ended.unwrap_or(healed_at)),
        ),
        false => Vec::new(),
    };
    // A node that had lost its quorum needs a moment to learn that it has one again.
    sleep(Duration::from_millis(200)).await;
    let fenced = if ended.is_some() { ", fenced" } else { "" };
    let description = format!("{summary} for {} ms{fenced}", duration.as_millis());
    Ok(vec![FaultReport {
        victims: vec![victim],
        started_at,
        effective_at,
        blackout_start: started_at,
        from_first_attempt: is_silent,
        // A victim that its clients still reach may continue to serve for a while.
        measures_longest_operation: !is_silent,
        healed_at: if is_silent { RoundTime::ZERO } else { healed_at },
        description,
        violations,
        ..FaultReport::default()
    }])
}

/// All paths between a node and the other nodes, in both directions.
pub fn paths_to_other_nodes(
    context: &FaultContext<'_>,
    victim: u64,
) -> Vec<(NetworkEndpoint, NetworkEndpoint)> {
    let others = context.nodes().into_iter().filter(|node| *node != victim);
    others
        .flat_map(|other| {
            both_directions(NetworkEndpoint::Node(victim), NetworkEndpoint::Node(other))
        })
        .collect()
}

/// The path between two members in both directions.
pub fn both_directions(
    one: NetworkEndpoint,
    other: NetworkEndpoint,
) -> [(NetworkEndpoint, NetworkEndpoint); 2] {
    [(one, other), (other, one)]
}
