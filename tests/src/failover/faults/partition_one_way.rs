//! Packets between a node and one or all of the other nodes pass in one direction only. Data on a connection
//! then arrives, but the sender gets no acknowledgement.

use anyhow::Context;

use super::partition::{self, NetworkPartition};
use super::{FaultContext, FaultReport};
use crate::network::NetworkEndpoint;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let mut others = context.nodes();
    context.random.shuffle(&mut others);
    let victim = others.pop().context("no nodes")?;
    let drops_incoming = context.random.percent(50);
    let affects_all = context.random.percent(50);
    if !affects_all {
        others.truncate(1);
    }
    let own = NetworkEndpoint::Node(victim);
    let paths = others.iter().map(|other| match drops_incoming {
        true => (NetworkEndpoint::Node(*other), own),
        false => (own, NetworkEndpoint::Node(*other)),
    });
    let paths = paths.collect();
    let peers = match (affects_all, others.first()) {
        (false, Some(other)) => format!("node {other}"),
        _ => "the other nodes".to_owned(),
    };
    let summary = match drops_incoming {
        true => format!("node {victim} cannot receive from {peers}"),
        false => format!("node {victim} cannot send to {peers}"),
    };
    let partition =
        NetworkPartition { victim, paths, summary, is_silent: false, is_victim_mute: false };
    partition::inject(context, partition).await
}
