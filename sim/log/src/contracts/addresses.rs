//! Floating addresses: never served by two nodes, evenly spread, and not taken from clients without a reason
//! (`docs/addresses.md`).

use std::net::IpAddr;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{ClientPath, ClusterCommand, Command, FenceProof, NodeIncarnation};
use holdfast_cluster::outcome::CommandRefusal::{Exists, InUse, InvalidParameter, NotFound};
use holdfast_cluster::state::AddressDestination::{Anywhere, Node, Nowhere};
use holdfast_cluster::state::{ClusterState, FloatingAddress, NodeStatus};

use super::{LogTransition, Obstacles};
use crate::since;

/// How long a host may keep an address after its node was suspected.
const EXPIRY_MILLIS: u64 = 4_000;

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    let (incarnation, address) = match step.command() {
        Command::Cluster(ClusterCommand::AddAddress { address, .. }) => {
            obstacles.add_if(
                !matches!(address, IpAddr::V4(address) if address.is_documentation()),
                InvalidParameter,
            );
            return obstacles.add_if(state.addresses().get(*address).is_some(), Exists);
        }
        Command::Cluster(ClusterCommand::SetAddressEligibility { incarnation, .. }) => {
            return obstacles.add_if(*incarnation != step.submitter(), InvalidParameter);
        }
        Command::Cluster(
            ClusterCommand::RemoveAddress { address } | ClusterCommand::MoveAddress { address, .. },
        ) => (None, address),
        Command::Cluster(
            ClusterCommand::ReleaseAddress { incarnation, address }
            | ClusterCommand::ConnectionsReset { incarnation, address },
        ) => (Some(*incarnation), address),
        _ => return,
    };
    let Some(record) = state.addresses().get(*address) else {
        return obstacles.add_if(true, NotFound);
    };
    obstacles.add_if(
        incarnation.is_some_and(|node| node != step.submitter() || record.holder != Some(node)),
        InvalidParameter,
    );
    match step.command() {
        Command::Cluster(ClusterCommand::RemoveAddress { .. }) => {
            obstacles.add_if(record.assignable_at.is_some(), InUse)
        }
        Command::Cluster(ClusterCommand::ReleaseAddress { .. }) => {
            obstacles.add_if(record.moving_to.is_none(), InvalidParameter)
        }
        Command::Cluster(ClusterCommand::MoveAddress { to, .. }) => {
            obstacles.add_if(record.moving_to == Some(Nowhere), NotFound);
            obstacles.add_if(!candidates(state).any(|node| node.node == *to), InvalidParameter);
            obstacles.add_if(record.holder.is_none(), InUse);
        }
        _ => {}
    }
}

fn is_live(state: &ClusterState, node: NodeIncarnation) -> bool {
    state.node(node.node).is_some_and(|record| record.status == NodeStatus::Live)
}

fn candidates(state: &ClusterState) -> impl Iterator<Item = NodeIncarnation> {
    let nodes = state.nodes().map(|(node, record)| record.node_incarnation(node));
    nodes.filter(|node| is_live(state, *node) && state.addresses().is_eligible(*node))
}

/// The number of addresses that a node will have after all moves.
fn load_of(state: &ClusterState, node: NodeIncarnation) -> usize {
    let goes_there = |record: &FloatingAddress| {
        record.moving_to.or(record.holder.map(|holder| Node(holder.node))) == Some(Node(node.node))
    };
    state.addresses().iter().filter(|(_, record)| goes_there(record)).count()
}

fn connections(state: &ClusterState, address: IpAddr, node: NodeIncarnation) -> Vec<ClientPath> {
    let sessions = state.sessions().filter(|(_, session)| session.incarnation == node);
    sessions
        .filter_map(|(_, session)| session.path)
        .filter(|path| path.address == address)
        .collect()
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let after = step.after.addresses();
    match step.successful_command() {
        Some(Command::Cluster(ClusterCommand::SetAddressEligibility { incarnation, eligible })) => {
            ensure!(after.is_eligible(*incarnation) == *eligible)
        }
        Some(Command::Cluster(ClusterCommand::AddAddress { address, .. })) => {
            let least_loaded =
                candidates(step.before).min_by_key(|node| load_of(step.before, *node));
            ensure!(after.get(*address).map(|record| record.holder) == Some(least_loaded));
        }
        _ => {}
    }
    for (address, record) in step.before.addresses().iter() {
        let mut expected = expected_record(step, address, record.clone());
        if let Some((expected, actual)) = expected.as_mut().zip(after.get(address)) {
            if expected.holder.is_none() && expected.assignable_at.is_none() {
                let mut possible = candidates(step.after);
                expected.holder = possible
                    .find(|node| Some(*node) == actual.holder)
                    .or(candidates(step.after).next());
            }
            if let Some(holder) = expected.holder.filter(|_| expected.moving_to.is_none())
                && may_rebalance(step, address, holder)
            {
                let load = load_of(step.after, holder);
                let is_balanced = match actual.moving_to {
                    Some(_) => candidates(step.after)
                        .any(|node| load_of(step.before, node) + 1 < load_of(step.before, holder)),
                    None => {
                        candidates(step.after).all(|node| load <= load_of(step.after, node) + 1)
                    }
                };
                ensure!(is_balanced, "{address} stays on a busy node, or moves without need");
                expected.moving_to = actual.moving_to;
            }
        }
        ensure!(
            after.get(address) == expected.as_ref(),
            "{address} is {:?}, not {expected:?}",
            after.get(address)
        );
    }
    Ok(())
}

fn may_rebalance(step: &LogTransition<'_>, address: IpAddr, holder: NodeIncarnation) -> bool {
    match step.successful_command() {
        Some(Command::Cluster(ClusterCommand::SpreadAddresses)) => true,
        Some(Command::Cluster(ClusterCommand::SetAddressEligibility {
            eligible: true, ..
        })) => connections(step.before, address, holder).is_empty(),
        _ => false,
    }
}

/// The record before free addresses are assigned and the load is balanced. None if the address is removed.
fn expected_record(
    step: &LogTransition<'_>,
    address: IpAddr,
    mut record: FloatingAddress,
) -> Option<FloatingAddress> {
    let now = step.after.time();
    match record.holder {
        Some(holder) if !step.after.is_active(holder) => {
            return after_loss_of_holder(step, address, holder, record);
        }
        Some(holder) if !is_live(step.after, holder) => {
            record.holder_suspected_at = record.holder_suspected_at.or(Some(now))
        }
        _ => record.holder_suspected_at = None,
    }
    record.stale_connections.extend(left_behind(step, address, &record));
    match step.successful_command() {
        Some(Command::Tick)
            if !step.before.has_lost_sessions()
                && record.assignable_at.is_some_and(|at| at <= now) =>
        {
            return released(step.after, record);
        }
        Some(Command::Cluster(ClusterCommand::ReleaseAddress { address: named, .. }))
            if *named == address =>
        {
            return released(step.after, record);
        }
        Some(Command::Cluster(ClusterCommand::RemoveAddress { address: named }))
            if *named == address =>
        {
            return record.holder.map(|_| FloatingAddress { moving_to: Some(Nowhere), ..record });
        }
        Some(Command::Cluster(ClusterCommand::MoveAddress { address: named, to }))
            if *named == address =>
        {
            record.moving_to =
                record.holder.is_some_and(|holder| holder.node != *to).then_some(Node(*to));
        }
        Some(Command::Cluster(ClusterCommand::ConnectionsReset { address: named, .. }))
            if *named == address =>
        {
            record.stale_connections.clear()
        }
        Some(Command::Cluster(ClusterCommand::SetAddressEligibility {
            incarnation,
            eligible: false,
        })) if record.holder == Some(*incarnation) => {
            record.moving_to.get_or_insert(Anywhere);
        }
        _ => {}
    }
    Some(record)
}

/// The connections of a moving address that the step gives to its next holder.
fn left_behind(
    step: &LogTransition<'_>,
    address: IpAddr,
    record: &FloatingAddress,
) -> Vec<ClientPath> {
    let is_moving = record.holder == Some(step.submitter()) && record.moving_to.is_some();
    match step.successful_command().filter(|_| is_moving && step.has_version(since::QUIET_FAILOVER))
    {
        Some(Command::EndSession { session, .. }) => Vec::from_iter(
            step.before
                .session(*session)
                .and_then(|it| it.path)
                .filter(|path| path.address == address),
        ),
        Some(Command::Cluster(ClusterCommand::ReleaseAddress { address: named, .. }))
            if *named == address =>
        {
            connections(step.before, address, step.submitter())
        }
        _ => Vec::new(),
    }
}

fn after_loss_of_holder(
    step: &LogTransition<'_>,
    address: IpAddr,
    holder: NodeIncarnation,
    mut record: FloatingAddress,
) -> Option<FloatingAddress> {
    let now = step.after.time();
    record.stale_connections.extend(connections(step.before, address, holder));
    let may_run = match step.command() {
        Command::Cluster(
            ClusterCommand::FenceNode { proof, .. } | ClusterCommand::JoinNode { proof, .. },
        ) => {
            matches!(proof, FenceProof::Command { .. } | FenceProof::LeaseExpired)
        }
        _ => false,
    };
    let expiry = record.holder_suspected_at.take().unwrap_or(now).plus_millis(EXPIRY_MILLIS);
    let is_removed = record.moving_to == Some(Nowhere);
    if !may_run
        || step.has_version(since::ADDRESS_MOVES_AT_FENCE)
        || expiry <= now
        || is_removed && !step.has_version(since::REMOVAL_AWAITS_ADDRESS_EXPIRY)
    {
        return released(step.after, record);
    }
    Some(FloatingAddress {
        holder: None,
        moving_to: is_removed.then_some(Nowhere),
        assignable_at: Some(expiry),
        ..record
    })
}

fn released(state: &ClusterState, record: FloatingAddress) -> Option<FloatingAddress> {
    let holder = candidates(state).find(|node| record.moving_to == Some(Node(node.node)));
    let free = FloatingAddress {
        holder,
        stale_connections: record.stale_connections,
        ..FloatingAddress::default()
    };
    (record.moving_to != Some(Nowhere)).then_some(free)
}
