//! Clients that register with one node of three, and their notifications.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_proto::types::Incarnation;

use super::*;
use crate::ports::Cluster;
use crate::testing::{self, ManualClock, SingleNodeCluster};

const KEY: Guid = Guid([7; 16]);
const OTHER: NodeId = NodeId(2);

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// The address at which clients reach a node.
fn address(node: NodeId) -> IpAddr {
    ip(&format!("192.0.2.{}", node.0))
}

fn client_of(address: IpAddr) -> WitnessClient {
    WitnessClient {
        group: 1,
        client: ip("198.51.100.1"),
        client_name: "client".to_owned(),
        user: Sid::everyone(),
        address,
        keep_alive: Some(Duration::from_millis(20)),
        wants_addresses: false,
        wants_share_moves: false,
    }
}

/// A node in a cluster of three.
fn cluster() -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let (node, cluster) = testing::node(BTreeMap::new());
    for other in [2, 3] {
        cluster.join(NodeId(other));
    }
    for (id, record) in cluster.state().nodes() {
        node.witness.record_report(id, report(record.incarnation, &[address(id)]));
    }
    (node, cluster)
}

fn report(incarnation: Incarnation, addresses: &[IpAddr]) -> WitnessReport {
    WitnessReport {
        incarnation,
        accepts_registrations: true,
        is_leaving: false,
        addresses: addresses.to_vec(),
    }
}

fn register(node: &Node, registrant: WitnessClient) -> Result<(), NetStatus> {
    node.witness.register(&node.cluster.state(), KEY, registrant, node.clock.boot())
}

/// The client's next notification, after the registrations were updated.
async fn next_notification(node: &Node) -> Result<Notification, NetStatus> {
    node.witness.update_registrations(&node.cluster.state(), node.clock.boot());
    node.witness.notification(KEY, &Sid::everyone(), &ManualClock).await
}

fn changed(address: IpAddr, available: bool) -> Result<Notification, NetStatus> {
    Ok(Notification::ResourceChange(vec![(address.to_string(), available)]))
}

#[tokio::test]
async fn clients_are_told_that_their_node_is_lost_and_then_register_anew() {
    let (node, cluster) = cluster();
    register(&node, client_of(address(OTHER))).unwrap();
    assert_eq!(next_notification(&node).await, Err(NetStatus::TIMEOUT));
    let peer = cluster.state().node(OTHER).unwrap().node_incarnation(OTHER);
    let waiting = {
        let node = node.clone();
        tokio::spawn(async move {
            let user = Sid::everyone();
            node.witness.notification(KEY, &user, &ManualClock).await
        })
    };
    tokio::task::yield_now().await;
    cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
        incarnation: peer,
        fencer: NodeId(1),
    }));
    node.witness.update_registrations(&cluster.state(), node.clock.boot());
    assert_eq!(waiting.await.unwrap(), changed(address(OTHER), false));
    testing::advance_clocks(Duration::from_secs(6));
    assert_eq!(next_notification(&node).await, Err(NetStatus::NOT_FOUND));
}

#[tokio::test]
async fn clients_of_a_drained_node_are_spread_over_the_others() {
    let (node, cluster) = cluster();
    register(&node, client_of(address(OTHER))).unwrap();
    let incarnation = cluster.state().node(OTHER).unwrap().incarnation;
    let standby = WitnessReport { is_leaving: true, ..report(incarnation, &[address(OTHER)]) };
    let leaving = WitnessReport { accepts_registrations: false, ..standby.clone() };
    node.witness.record_report(OTHER, leaving);
    assert_eq!(
        next_notification(&node).await,
        Ok(Notification::ClientMove(vec![address(NodeId(1))]))
    );
    let availability = |id| {
        let all = node.witness.interfaces(&cluster.state());
        all.into_iter()
            .find(|at| at.node == Some(id))
            .map(|at| (at.availability, at.accepts_registrations))
    };
    assert_eq!(availability(OTHER), Some((NodeAvailability::Leaving, false)));
    node.witness.record_report(OTHER, standby);
    assert_eq!(availability(OTHER), Some((NodeAvailability::Standby, true)));
    cluster.join(OTHER);
    assert_eq!(
        availability(OTHER),
        Some((NodeAvailability::Serving, false)),
        "a new incarnation has not reported yet"
    );
    let mut sent = BTreeMap::new();
    let all = node.witness.interfaces(&cluster.state());
    let mut next = || destination(&cluster.state(), &all, NodeId(1), &mut sent);
    assert_eq!([next(), next()], [[address(OTHER)], [address(NodeId(3))]]);
}

#[tokio::test]
async fn administrators_send_single_clients_elsewhere() {
    let (node, cluster) = cluster();
    register(&node, client_of(address(OTHER))).unwrap();
    let client = ip("198.51.100.1");
    let state = cluster.state();
    let send = |client, from| node.witness.move_client(&state, client, from, NodeId(3));
    assert_eq!(send(client, NodeId(1)), 0, "the client uses another node");
    assert_eq!(send(ip("198.51.100.2"), OTHER), 0, "it is another client");
    assert_eq!(send(client, OTHER), 1);
    assert_eq!(
        next_notification(&node).await,
        Ok(Notification::ClientMove(vec![address(NodeId(3))]))
    );
}

#[tokio::test]
async fn clients_learn_of_new_addresses_of_their_node_if_they_ask_for_it() {
    let (node, cluster) = cluster();
    register(&node, WitnessClient { wants_addresses: true, ..client_of(address(OTHER)) }).unwrap();
    let incarnation = cluster.state().node(OTHER).unwrap().incarnation;
    let new = ip("192.0.2.200");
    node.witness.record_report(OTHER, report(incarnation, &[address(OTHER), new]));
    assert_eq!(next_notification(&node).await, Ok(Notification::IpChange(vec![(new, true)])));
}

#[tokio::test]
async fn registrations_are_limited_and_end_with_their_connections() {
    let (node, _cluster) = cluster();
    let group = node.witness.join_group(0);
    assert_eq!(node.witness.join_group(group), group);
    for number in 0..=limits::WITNESS_REGISTRATIONS_PER_CLIENT_MAX {
        let state = node.cluster.state();
        let now = node.clock.boot();
        let registrant = WitnessClient { group, ..client_of(address(OTHER)) };
        let registered = node.witness.register(&state, Guid([number as u8; 16]), registrant, now);
        let fits = number < limits::WITNESS_REGISTRATIONS_PER_CLIENT_MAX;
        assert_eq!(registered, if fits { Ok(()) } else { Err(NetStatus::NO_SYSTEM_RESOURCES) });
    }
    assert!(!node.witness.unregister(KEY, &Sid::users()), "it belongs to another user");
    assert!(node.witness.unregister(KEY, &Sid::everyone()));
    node.witness.leave_group(group);
    assert!(!node.witness.registrants().is_empty());
    node.witness.leave_group(group);
    assert!(node.witness.registrants().is_empty());
    register(&node, client_of(address(OTHER))).unwrap();
    testing::advance_clocks(Duration::from_secs(31));
    node.witness.update_registrations(&node.cluster.state(), node.clock.boot());
    assert!(node.witness.registrants().is_empty(), "no call has waited for notifications");
}

#[tokio::test]
async fn an_unknown_address_is_reported_only_after_a_node_has_had_it() {
    let (node, cluster) = cluster();
    let unknown = ip("203.0.113.1");
    register(&node, client_of(unknown)).unwrap();
    assert_eq!(next_notification(&node).await, Err(NetStatus::TIMEOUT));
    let peer = cluster.state().node(OTHER).unwrap().node_incarnation(OTHER);
    node.witness.record_report(OTHER, report(peer.number, &[address(OTHER), unknown]));
    assert_eq!(next_notification(&node).await, Err(NetStatus::TIMEOUT));
    cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
        incarnation: peer,
        fencer: NodeId(1),
    }));
    assert_eq!(next_notification(&node).await, changed(unknown, false));
}

#[tokio::test]
async fn changes_of_addresses_accumulate_until_the_client_fetches_them() {
    let (node, cluster) = cluster();
    register(&node, WitnessClient { wants_addresses: true, ..client_of(address(OTHER)) }).unwrap();
    let incarnation = cluster.state().node(OTHER).unwrap().incarnation;
    let kept = ip("192.0.2.200");
    let removed = ip("192.0.2.201");
    node.witness.record_report(OTHER, report(incarnation, &[address(OTHER), kept, removed]));
    node.witness.update_registrations(&cluster.state(), node.clock.boot());
    node.witness.record_report(OTHER, report(incarnation, &[address(OTHER), kept]));
    let changes = vec![(kept, true), (removed, false)];
    assert_eq!(next_notification(&node).await, Ok(Notification::IpChange(changes)));
}
