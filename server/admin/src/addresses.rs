//! Administration of floating addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{AddressDestination, ClusterState, FloatingAddress};
use holdfast_doctor::peer_requests::{self, AddressCheck};
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::pb;

/// Timeout for a node to probe its network for an address: about a second, plus the round trip.
const CONFLICT_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Parses an address, and refuses those that the cluster cannot hold.
pub(super) fn parse_address(text: &str) -> Result<IpAddr, Status> {
    let invalid = |reason: &str| Status::invalid_argument(format!("\"{text}\" {reason}"));
    let address: IpAddr = text.parse().map_err(|_| {
        invalid("is not an address such as 192.0.2.10 or 2001:db8::10, without port and prefix")
    })?;
    let address = address.to_canonical();
    if address.is_unspecified() || address.is_multicast() || address.is_loopback() {
        return Err(invalid("is no address at which clients could find a node"));
    }
    if matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
        return Err(invalid(
            "is link-local: clients would have to name their own interface with it",
        ));
    }
    Ok(address)
}

/// The command that adds an address. Refused if no node could take it.
pub(super) fn add_command(
    state: &ClusterState,
    text: &str,
    volume: Option<VolumeId>,
) -> Result<ClusterCommand, Status> {
    let address = parse_address(text)?;
    if state.addresses().eligible_holders().next().is_none() {
        return Err(Status::failed_precondition(
            "no node in service takes floating addresses: write [addresses] interface = \"eth0\" \
             into the configuration of each node that should, and restart it \
             (`holdfast config check --help`)",
        ));
    }
    let mut nodes = state.nodes().map(|(node, record)| (node, &record.identity));
    let owner = nodes.find(|(_, it)| {
        is_bound_to(&it.smb_address, address) || is_bound_to(&it.peer_address, address)
    });
    if let Some((node, _)) = owner {
        return Err(Status::invalid_argument(format!(
            "{address} is node {}'s own address: another node that took it would cut that one off",
            node.0
        )));
    }
    Ok(ClusterCommand::AddAddress { address, volume })
}

/// Has every eligible node check that a new address is unused and belongs to its network.
///
/// # Errors
/// A node reports a conflict, or no node could run the probe.
pub(super) async fn probe_for_conflicts(
    cluster: &dyn Cluster,
    address: IpAddr,
) -> Result<(), Status> {
    let state = cluster.state();
    if state.addresses().get(address).is_some() {
        // The state machine refuses a duplicate with a better message.
        return Ok(());
    }
    let probes = state.live_eligible_holders().map(async |incarnation| {
        let request = PeerRequest::Examine(peer_requests::check_address_request(address));
        let verdict =
            match cluster.request_peer(incarnation.node, request, CONFLICT_PROBE_TIMEOUT).await {
                Ok(PeerReply::Examined(reply)) => peer_requests::decode_address_check(&reply),
                Ok(_) => None,
                Err(error) => Some(AddressCheck::Failed(error.to_string())),
            };
        let is_starting = || AddressCheck::Failed("it does not serve yet".to_owned());
        (incarnation.node, verdict.unwrap_or_else(is_starting))
    });
    let mut probe_errors = Vec::new();
    let mut has_verdict = false;
    for (NodeId(node), verdict) in join_all(probes).await {
        match verdict {
            AddressCheck::Usable => has_verdict = true,
            AddressCheck::Conflict(objection) => {
                return Err(Status::failed_precondition(format!(
                    "{address} cannot be a floating address on node {node}: {objection}. Choose another one, \
                     or add it anyway with --force"
                )));
            }
            AddressCheck::Failed(reason) => probe_errors.push(format!("node {node}: {reason}")),
        }
    }
    match has_verdict {
        true => Ok(()),
        false => Err(Status::unavailable(format!(
            "no node could ask the network whether {address} is free ({}). If you know that it is, add \
             --force",
            probe_errors.join("; ")
        ))),
    }
}

/// True if the node listens at exactly that address.
fn is_bound_to(socket: &str, address: IpAddr) -> bool {
    socket.parse::<SocketAddr>().is_ok_and(|socket| socket.ip().to_canonical() == address)
}

/// The command that moves an address to a node. Refused if the node takes no addresses.
pub(super) fn move_command(
    state: &ClusterState,
    text: &str,
    node: u64,
) -> Result<ClusterCommand, Status> {
    let address = parse_address(text)?;
    let to = NodeId(node);
    ensure_not_in_transit(state, address)?;
    if let Some(VolumeId(volume)) =
        state.addresses().get(address).and_then(|it| state.followed_volume(it))
    {
        return Err(Status::failed_precondition(format!(
            "address {address} follows volume {volume}: move both with `holdfast volume move {volume}`"
        )));
    }
    if !state.live_eligible_holders().any(|incarnation| incarnation.node == to) {
        let eligible: Vec<String> = state
            .live_eligible_holders()
            .map(|incarnation| incarnation.node.0.to_string())
            .collect();
        return Err(Status::failed_precondition(format!(
            "node {node} takes no floating addresses now; these do: {}",
            if eligible.is_empty() { "none".to_owned() } else { eligible.join(", ") }
        )));
    }
    Ok(ClusterCommand::MoveAddress { address, to })
}

/// The command that removes an address from the cluster.
pub(super) fn remove_command(state: &ClusterState, text: &str) -> Result<ClusterCommand, Status> {
    let address = parse_address(text)?;
    ensure_not_in_transit(state, address)?;
    Ok(ClusterCommand::RemoveAddress { address })
}

fn ensure_not_in_transit(state: &ClusterState, address: IpAddr) -> Result<(), Status> {
    match state.addresses().get(address).and_then(|record| record.assignable_at) {
        Some(_) => Err(Status::failed_precondition(format!(
            "address {address} is on its way from a lost node to another; try again in a few seconds"
        ))),
        None => Ok(()),
    }
}

/// Every address and its holder.
pub(super) fn list(state: &ClusterState) -> Vec<pb::Address> {
    let to_proto = |(address, record): (IpAddr, &FloatingAddress)| pb::Address {
        address: address.to_string(),
        node: record.holder.map_or(0, |incarnation| incarnation.node.0),
        clients: record.holder.map_or(0, |incarnation| {
            state.connections_through(address, incarnation).count() as u64
        }),
        detail: describe_state(record),
        volume: state.followed_volume(record).map_or(0, |volume| volume.0),
    };
    state.addresses().iter().map(to_proto).collect()
}

fn describe_state(record: &FloatingAddress) -> String {
    match (record.holder, record.moving_to) {
        (Some(_), Some(AddressDestination::Nowhere)) => "is being removed".to_owned(),
        (Some(_), Some(AddressDestination::Node(node))) => format!("goes to node {}", node.0),
        (Some(_), Some(AddressDestination::Anywhere)) => "leaves".to_owned(),
        (Some(_), None) if record.holder_suspected_at.is_some() => {
            "its node does not respond: it moves once that node is fenced".to_owned()
        }
        (Some(_), None) => String::new(),
        (None, _) if record.assignable_at.is_some() => {
            "the node that was cut off may have it for some seconds yet".to_owned()
        }
        (None, _) => "no node in service takes it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io;
    use std::sync::Arc;

    use holdfast_cluster::command::ClientPath;
    use holdfast_doctor::testing;
    use holdfast_host::addresses::frames::HardwareAddress;
    use holdfast_host::addresses::{AddressProbe, FloatingAddressPort};
    use holdfast_smb::address_keeper::AddressKeeper;

    use super::*;

    #[test]
    fn a_nodes_own_address_is_recognised_by_its_socket() {
        let address = parse_address("192.0.2.10").unwrap();
        for (socket, own) in
            [("192.0.2.10:445", true), ("[::ffff:192.0.2.10]:445", true), ("0.0.0.0:445", false)]
        {
            assert_eq!(is_bound_to(socket, address), own, "{socket}");
        }
    }

    #[test]
    fn only_addresses_that_clients_can_reach_are_accepted() {
        for good in ["192.0.2.10", "2001:db8::10", "fd00::1"] {
            assert_eq!(parse_address(good).unwrap().to_string(), good);
        }
        assert_eq!(parse_address("::ffff:192.0.2.10").unwrap().to_string(), "192.0.2.10");
        for wrong in ["", "192.0.2.10:445", "192.0.2.0/24", "0.0.0.0", "127.0.0.1", "fe80::1"] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }

    /// An interface whose network answers at once.
    #[derive(Debug)]
    struct FakeInterface(Option<HardwareAddress>);

    impl AddressProbe for FakeInterface {
        fn send(&self) -> io::Result<()> {
            Ok(())
        }

        fn poll_reply(&self) -> io::Result<Option<HardwareAddress>> {
            Ok(self.0)
        }
    }

    impl FloatingAddressPort for FakeInterface {
        fn check_usable(&self) -> io::Result<()> {
            Ok(())
        }

        fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>> {
            Ok(Vec::new())
        }

        fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
            Ok(vec![(IpAddr::from([192, 0, 2, 1]), 24)])
        }

        fn open_probe(&self, _address: IpAddr) -> io::Result<Box<dyn AddressProbe>> {
            Ok(Box::new(FakeInterface(self.0)))
        }

        fn add(&self, _address: IpAddr, _lifetime: Duration) -> io::Result<()> {
            Ok(())
        }

        fn remove(&self, _address: IpAddr) -> io::Result<()> {
            Ok(())
        }

        fn announce(&self, _address: IpAddr) -> io::Result<()> {
            Ok(())
        }

        fn send_tickle_ack(&self, _path: ClientPath) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn an_address_in_use_on_the_network_is_refused() {
        let probe = async |reply, address: &str| {
            let (node, cluster) = testing::node(BTreeMap::new());
            let incarnation = cluster.incarnation();
            cluster.apply(
                ClusterCommand::SetAddressEligibility { incarnation, eligible: true }.into(),
            );
            let _keeper =
                AddressKeeper::new(node, Arc::new(FakeInterface(reply)), &[], Arc::default());
            let result = probe_for_conflicts(&*cluster, address.parse().unwrap()).await;
            result.map_err(|status| status.message().to_owned())
        };
        let taken = probe(Some([2, 0, 0, 0, 0, 0xab]), "192.0.2.10").await.unwrap_err();
        assert!(taken.contains("02:00:00:00:00:ab") && taken.contains("--force"), "{taken}");
        assert!(probe(None, "192.0.3.10").await.unwrap_err().contains("192.0.2.0/24"));
        assert_eq!(probe(None, "192.0.2.10").await, Ok(()));

        let (_node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let incarnation = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        cluster.apply(ClusterCommand::SetAddressEligibility { incarnation, eligible: true }.into());
        let error =
            probe_for_conflicts(&*cluster, "192.0.2.10".parse().unwrap()).await.unwrap_err();
        assert!(error.message().contains("no node could ask"), "{error}");
    }

    #[test]
    fn an_address_needs_a_node_that_can_hold_it() {
        let probe = add_command(&ClusterState::default(), "192.0.2.10", None).unwrap_err();
        assert!(probe.message().contains("[addresses] interface"), "{probe:?}");
        assert!(move_command(&ClusterState::default(), "192.0.2.10", 1).is_err());
    }
}
