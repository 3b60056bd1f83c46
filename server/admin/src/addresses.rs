//! Administration of floating addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::Command;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{Destination, FloatingAddress, State};
use holdfast_node::doctor::answering;
use holdfast_proto::types::NodeId;
use tonic::Status;

use super::pb;

/// How long a node may take to ask its network whether an address is in use: about a second, and
/// the time for the request.
const SEARCH_WAIT: Duration = Duration::from_secs(3);

/// Parses an address, and refuses those that the cluster cannot hold.
pub(super) fn parse(text: &str) -> Result<IpAddr, Status> {
    let wrong = |why: &str| Status::invalid_argument(format!("\"{text}\" {why}"));
    let address: IpAddr = text.parse().map_err(|_| {
        wrong("is not an address such as 192.0.2.10 or 2001:db8::10, without port and prefix")
    })?;
    let address = address.to_canonical();
    if address.is_unspecified() || address.is_multicast() || address.is_loopback() {
        return Err(wrong("is no address at which clients could find a node"));
    }
    if matches!(address, IpAddr::V6(six) if six.is_unicast_link_local()) {
        return Err(wrong("is link-local: clients would have to name their own interface with it"));
    }
    Ok(address)
}

/// The command that adds an address. Refused if no node could take it.
pub(super) fn add(state: &State, text: &str) -> Result<Command, Status> {
    let address = parse(text)?;
    if state.addresses().carriers().next().is_none() {
        return Err(Status::failed_precondition(
            "no node in service takes floating addresses: write [addresses] interface = \"eth0\" \
             into the configuration of each that is to, and restart it \
             (`holdfast config check --help`)",
        ));
    }
    let mut nodes = state.nodes().map(|(node, record)| (node, &record.identity));
    let own =
        nodes.find(|(_, it)| is_at(&it.smb_address, address) || is_at(&it.peer_address, address));
    if let Some((node, _)) = own {
        return Err(Status::invalid_argument(format!(
            "{address} is node {}'s own address: another node that took it would cut that one off",
            node.0
        )));
    }
    Ok(Command::AddAddress { address })
}

/// Asks every node that may get a new address whether the address is free and fits its network.
///
/// # Errors
/// The reason against the address, or that no node could find out.
pub(super) async fn must_suit(cluster: &dyn Cluster, address: IpAddr) -> Result<(), Status> {
    let state = cluster.state();
    if state.addresses().get(address).is_some() {
        // The log refuses it with a better message.
        return Ok(());
    }
    let asked = state.fit_carriers().map(async |life| {
        let question = PeerRequest::Examine(answering::judge_address(address));
        let judged = match cluster.ask(life.node, question, SEARCH_WAIT).await {
            Ok(PeerReply::Examined(answer)) => answering::address_judged(&answer),
            Ok(_) => None,
            Err(silent) => Some(Err(silent.to_string())),
        };
        (life.node, judged.unwrap_or_else(|| Err("its program is too old to ask".to_owned())))
    });
    let mut unknown = Vec::new();
    let mut is_known = false;
    for (NodeId(node), judged) in join_all(asked).await {
        match judged {
            Ok(None) => is_known = true,
            Ok(Some(objection)) => {
                return Err(Status::failed_precondition(format!(
                    "{address} cannot be a floating address on node {node}: {objection}. Choose another one, \
                     or add it all the same with --force"
                )));
            }
            Err(why) => unknown.push(format!("node {node}: {why}")),
        }
    }
    match is_known {
        true => Ok(()),
        false => Err(Status::unavailable(format!(
            "no node could ask the network whether {address} is free ({}). If you know that it is, add \
             --force",
            unknown.join("; ")
        ))),
    }
}

/// True if the node listens at exactly that address.
fn is_at(socket: &str, address: IpAddr) -> bool {
    socket.parse::<SocketAddr>().is_ok_and(|socket| socket.ip().to_canonical() == address)
}

/// The command that moves an address to a node. Refused if the node takes no addresses.
pub(super) fn move_to(state: &State, text: &str, node: u64) -> Result<Command, Status> {
    let address = parse(text)?;
    let to = NodeId(node);
    must_be_settled(state, address)?;
    if !state.fit_carriers().any(|life| life.node == to) {
        let fit: Vec<String> = state.fit_carriers().map(|life| life.node.0.to_string()).collect();
        return Err(Status::failed_precondition(format!(
            "node {node} takes no floating addresses now; these do: {}",
            if fit.is_empty() { "none".to_owned() } else { fit.join(", ") }
        )));
    }
    Ok(Command::MoveAddress { address, to })
}

/// The command that removes an address from the cluster.
pub(super) fn remove(state: &State, text: &str) -> Result<Command, Status> {
    let address = parse(text)?;
    must_be_settled(state, address)?;
    Ok(Command::RemoveAddress { address })
}

fn must_be_settled(state: &State, address: IpAddr) -> Result<(), Status> {
    match state.addresses().get(address).and_then(|record| record.free_from) {
        Some(_) => Err(Status::failed_precondition(format!(
            "address {address} is on its way from a lost node to another; try again in a few seconds"
        ))),
        None => Ok(()),
    }
}

/// Every address and its holder.
pub(super) fn list(state: &State) -> Vec<pb::Address> {
    let of = |(address, record): (IpAddr, &FloatingAddress)| pb::Address {
        address: address.to_string(),
        node: record.holder.map_or(0, |life| life.node.0),
        clients: record.holder.map_or(0, |life| state.paths_through(address, life).count() as u64),
        detail: detail(record),
    };
    state.addresses().iter().map(of).collect()
}

fn detail(record: &FloatingAddress) -> String {
    match (record.holder, record.leaving) {
        (Some(_), Some(Destination::Nowhere)) => "is being removed".to_owned(),
        (Some(_), Some(Destination::Node(node))) => format!("goes to node {}", node.0),
        (Some(_), Some(Destination::Anywhere)) => "leaves".to_owned(),
        (Some(_), None) if record.doubted.is_some() => {
            "its node is suspected: it moves when there is a proof".to_owned()
        }
        (Some(_), None) => String::new(),
        (None, _) if record.free_from.is_some() => {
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
    use holdfast_host::addresses::frames::HardwareAddress;
    use holdfast_host::addresses::{AddressPort, AddressSearch};
    use holdfast_node::testing;
    use holdfast_smb::address_keeper::AddressKeeper;

    use super::*;

    #[test]
    fn a_nodes_own_address_is_recognised_by_its_socket() {
        let address = parse("192.0.2.10").unwrap();
        for (socket, own) in
            [("192.0.2.10:445", true), ("[::ffff:192.0.2.10]:445", true), ("0.0.0.0:445", false)]
        {
            assert_eq!(is_at(socket, address), own, "{socket}");
        }
    }

    #[test]
    fn only_addresses_that_clients_can_reach_are_accepted() {
        for good in ["192.0.2.10", "2001:db8::10", "fd00::1"] {
            assert_eq!(parse(good).unwrap().to_string(), good);
        }
        assert_eq!(parse("::ffff:192.0.2.10").unwrap().to_string(), "192.0.2.10");
        for wrong in ["", "192.0.2.10:445", "192.0.2.0/24", "0.0.0.0", "127.0.0.1", "fe80::1"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    /// An interface whose network answers at once.
    #[derive(Debug)]
    struct Answering(Option<HardwareAddress>);

    impl AddressSearch for Answering {
        fn ask(&self) -> io::Result<()> {
            Ok(())
        }

        fn answer(&self) -> io::Result<Option<HardwareAddress>> {
            Ok(self.0)
        }
    }

    impl AddressPort for Answering {
        fn usable(&self) -> io::Result<()> {
            Ok(())
        }

        fn present(&self) -> io::Result<Vec<IpAddr>> {
            Ok(Vec::new())
        }

        fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
            Ok(vec![(IpAddr::from([192, 0, 2, 1]), 24)])
        }

        fn search(&self, _address: IpAddr) -> io::Result<Box<dyn AddressSearch>> {
            Ok(Box::new(Answering(self.0)))
        }

        fn put(&self, _address: IpAddr, _lifetime: Duration) -> io::Result<()> {
            Ok(())
        }

        fn remove(&self, _address: IpAddr) -> io::Result<()> {
            Ok(())
        }

        fn announce(&self, _address: IpAddr) -> io::Result<()> {
            Ok(())
        }

        fn tickle(&self, _path: ClientPath) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn an_address_in_use_on_the_network_is_refused() {
        let told = async |answer, address: &str| {
            let (node, cluster) = testing::node(BTreeMap::new());
            let life = cluster.life();
            cluster.apply(Command::CarryAddresses { life, carries: true });
            let _keeper =
                AddressKeeper::new(node, Arc::new(Answering(answer)), &[], Arc::default());
            let suits = must_suit(&*cluster, address.parse().unwrap()).await;
            suits.map_err(|refused| refused.message().to_owned())
        };
        let taken = told(Some([2, 0, 0, 0, 0, 0xab]), "192.0.2.10").await.unwrap_err();
        assert!(taken.contains("02:00:00:00:00:ab") && taken.contains("--force"), "{taken}");
        assert!(told(None, "192.0.3.10").await.unwrap_err().contains("192.0.2.0/24"));
        assert_eq!(told(None, "192.0.2.10").await, Ok(()));

        let (_node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let life = cluster.state().node(NodeId(2)).unwrap().life(NodeId(2));
        cluster.apply(Command::CarryAddresses { life, carries: true });
        let silent = must_suit(&*cluster, "192.0.2.10".parse().unwrap()).await.unwrap_err();
        assert!(silent.message().contains("no node could ask"), "{silent}");
    }

    #[test]
    fn an_address_needs_a_node_that_can_hold_it() {
        let told = add(&State::default(), "192.0.2.10").unwrap_err();
        assert!(told.message().contains("[addresses] interface"), "{told:?}");
        assert!(move_to(&State::default(), "192.0.2.10", 1).is_err());
    }
}
