//! The addresses at which clients reach the cluster, and the state of their nodes
//! ([MS-SWN] 3.1.1.2).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use holdfast_cluster::state::{ClusterState, NodeRecord, NodeStatus};
use holdfast_proto::types::{Incarnation, NodeId};

/// What a node reports about itself to the other nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WitnessReport {
    /// The incarnation of the node that the report is about.
    pub incarnation: Incarnation,
    /// Clients can register with the node.
    pub accepts_registrations: bool,
    /// The node is about to stop serving clients, is drained, or is a standby.
    pub is_leaving: bool,
    /// Addresses at which clients reach the node, without floating ones.
    pub addresses: Vec<IpAddr>,
}

/// Whether clients can use a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeAvailability {
    Serving,
    /// The node has announced that it stops serving clients.
    Leaving,
    /// The node is a witness, while other nodes have all its volumes.
    Standby,
    /// The node does not respond, or its incarnation has ended. Floating addresses without a holder
    /// are lost, too.
    Lost,
}

/// An address at which clients reach a node, or did so.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WitnessInterface {
    pub address: IpAddr,
    /// The node that has the address. None for a floating address between two nodes.
    pub node: Option<NodeId>,
    /// Name of that node.
    pub name: String,
    pub floating: bool,
    pub availability: NodeAvailability,
    /// Clients can register with the node.
    pub accepts_registrations: bool,
}

/// Every address of the cluster. The reports are those of all nodes that have sent one.
pub(super) fn of_cluster(
    state: &ClusterState,
    reports: &BTreeMap<NodeId, WitnessReport>,
) -> Vec<WitnessInterface> {
    let interface = |address, node: Option<NodeId>, floating| {
        let record = node.and_then(|node| state.node(node));
        let report = node.and_then(|node| reports.get(&node));
        let report = report
            .filter(|report| record.is_some_and(|record| record.incarnation == report.incarnation));
        let availability = match record {
            Some(record) if record.status == NodeStatus::Live => match report {
                Some(report) if report.is_leaving && report.accepts_registrations => {
                    NodeAvailability::Standby
                }
                Some(report) if report.is_leaving => NodeAvailability::Leaving,
                _ => NodeAvailability::Serving,
            },
            _ => NodeAvailability::Lost,
        };
        let name = record.map(|record| record.identity.name.clone()).unwrap_or_default();
        let accepts_registrations = availability != NodeAvailability::Lost
            && report.is_some_and(|report| report.accepts_registrations);
        WitnessInterface { address, node, name, floating, availability, accepts_registrations }
    };
    // An arbiter serves no clients: it joins without an address for them, and reports none.
    let serving = state.nodes().filter(|(id, record)| {
        let joined_with_one = !record.identity.smb_address.is_empty();
        (joined_with_one || reports.contains_key(id)) && !state.is_removed(*id)
    });
    let fixed = serving.flat_map(|(id, record)| {
        let own = fixed_addresses(record, reports.get(&id));
        own.into_iter().map(move |address| (address, Some(id), false))
    });
    let floating = state
        .addresses()
        .iter()
        .map(|(address, record)| (address, record.holder.map(|holder| holder.node), true));
    let all = fixed
        .chain(floating)
        .map(|(address, node, is_floating)| interface(address, node, is_floating));
    all.collect()
}

/// The fixed addresses of a node. Until it reports them, those that it gave when it joined.
fn fixed_addresses(record: &NodeRecord, report: Option<&WitnessReport>) -> Vec<IpAddr> {
    if let Some(report) = report.filter(|report| !report.addresses.is_empty()) {
        return report.addresses.clone();
    }
    let ip = |text: &str| text.parse::<SocketAddr>().ok().map(|address| address.ip());
    let own = ip(&record.identity.smb_address).filter(|address| !address.is_unspecified());
    own.or_else(|| ip(&record.identity.peer_address)).into_iter().collect()
}

/// The addresses that a client is to use instead of its own when it moves to a node. A floating
/// address outlives the node, so that clients get no others if there is one.
pub(super) fn move_targets(interfaces: &[WitnessInterface], node: NodeId) -> Vec<IpAddr> {
    let of_node = |floating| {
        let fits = move |interface: &&WitnessInterface| {
            interface.node == Some(node) && interface.floating == floating
        };
        interfaces.iter().filter(fits).map(|interface| interface.address).collect::<Vec<_>>()
    };
    let floating = of_node(true);
    if floating.is_empty() { of_node(false) } else { floating }
}
