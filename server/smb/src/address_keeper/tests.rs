//! The keeper with an interface that only records its calls.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_host::addresses::AddressProbe;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;

const LISTEN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 445);

#[derive(Default, Debug)]
struct MockInterfaceState {
    present: BTreeSet<IpAddr>,
    calls: Vec<String>,
    is_broken: bool,
    /// The host does not support IPv6.
    lacks_ipv6: bool,
}

#[derive(Default, Debug)]
struct MockInterface(Mutex<MockInterfaceState>);

impl MockInterface {
    fn has(&self, address: IpAddr) -> bool {
        self.0.lock().present.contains(&address)
    }
}

impl FloatingAddressPort for MockInterface {
    fn check_usable(&self) -> io::Result<()> {
        match self.0.lock().is_broken {
            true => Err(io::Error::other("its cable is pulled")),
            false => Ok(()),
        }
    }

    fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>> {
        Ok(self.0.lock().present.iter().copied().collect())
    }

    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
        Ok(Vec::new())
    }

    fn open_probe(&self, _address: IpAddr) -> io::Result<Box<dyn AddressProbe>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn add(&self, address: IpAddr, _lifetime: Duration) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.lacks_ipv6 && address.is_ipv6() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        state.present.insert(address);
        state.calls.push(format!("put {address}"));
        Ok(())
    }

    fn remove(&self, address: IpAddr) -> io::Result<()> {
        let mut state = self.0.lock();
        state.present.remove(&address);
        state.calls.push(format!("remove {address}"));
        Ok(())
    }

    fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.0.lock().calls.push(format!("announce {address}"));
        Ok(())
    }

    fn send_tickle_ack(&self, path: ClientPath) -> io::Result<()> {
        self.0.lock().calls.push(format!("tickle {}", path.client));
        Ok(())
    }
}

fn address() -> IpAddr {
    IpAddr::from([192, 0, 2, 10])
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(10), waiting).await.is_ok(), "{what}");
}

#[tokio::test]
async fn an_address_is_added_and_removed_as_the_log_decides() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    // An earlier incarnation was killed and has left the address.
    port.0.lock().present.insert(address());
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    let stop = Arc::<OnceSignal>::default();
    let keeper = AddressKeeper::new(node.clone(), port.clone(), &[], stop.clone());
    let keeper = tokio::spawn(keeper.run());
    wait_until("it is put there", || !node.addresses.is_empty()).await;
    wait_until("it is announced", || port.0.lock().calls.iter().any(|d| d.starts_with("announce")))
        .await;
    let first: Vec<String> = port.0.lock().calls.iter().take(2).cloned().collect();
    assert_eq!(first, ["remove 192.0.2.10", "put 192.0.2.10"], "what was left there goes first");

    drop(listening);
    wait_until("it leaves a node that serves nobody", || !port.has(address())).await;
    let holder = || cluster.state().address_holder(address());
    wait_until("the log hears of it", || holder().is_none()).await;
    assert!(cluster.state().addresses().get(address()).is_some(), "it waits for another node");

    stop.raise();
    assert!(tokio::time::timeout(Duration::from_secs(10), keeper).await.is_ok());
}

#[tokio::test]
async fn a_node_without_rights_or_work_has_no_address() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let _listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    let stop = Arc::<OnceSignal>::default();
    tokio::spawn(AddressKeeper::new(node.clone(), port.clone(), &[], stop.clone()).run());
    wait_until("it is put there", || port.has(address())).await;
    // The node is fenced and has no leader: it removes the address without the log.
    cluster.set_leaderless(true);
    node.cluster.node_lease().set_fenced();
    wait_until("it is taken off", || !port.has(address())).await;
    wait_until("nothing is held", || node.addresses.is_empty()).await;
}

#[tokio::test]
async fn a_node_that_stops_gives_its_addresses_up() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let _listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    let stop = Arc::<OnceSignal>::default();
    let keeper =
        tokio::spawn(AddressKeeper::new(node.clone(), port.clone(), &[], stop.clone()).run());
    wait_until("it is put there", || port.has(address())).await;
    stop.raise();
    assert!(tokio::time::timeout(Duration::from_secs(10), keeper).await.is_ok());
    assert!(!port.has(address()));
    wait_until("the log hears of it", || cluster.state().address_holder(address()).is_none()).await;
}

#[tokio::test]
async fn a_node_that_is_about_to_leave_adds_no_address() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let port = Arc::<MockInterface>::default();
    let incarnation = cluster.incarnation();
    cluster.apply(Command::Cluster(ClusterCommand::SetAddressEligibility {
        incarnation,
        eligible: true,
    }));
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    assert_eq!(cluster.state().address_holder(address()), Some(incarnation));
    node.gate.close();
    AddressKeeper::new(node.clone(), port.clone(), &[], Arc::default()).reconcile().await;
    assert!(!port.has(address()));
}

#[tokio::test]
async fn an_address_is_not_added_while_its_release_is_under_way() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let _listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    let incarnation = cluster.incarnation();
    let set_eligible = |eligible| {
        cluster.apply(Command::Cluster(ClusterCommand::SetAddressEligibility {
            incarnation,
            eligible,
        }))
    };
    set_eligible(true);
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    set_eligible(false);
    cluster.set_leaderless(true);
    let mut keeper = AddressKeeper::new(node.clone(), port.clone(), &[], Arc::default());
    keeper.reconcile().await;

    set_eligible(true);
    cluster.apply(Command::Cluster(ClusterCommand::MoveAddress {
        address: address(),
        to: incarnation.node,
    }));
    keeper.reconcile().await;
    assert!(!port.has(address()));
    cluster.set_leaderless(false);
    tokio::spawn(keeper.run());
    wait_until("it is added after the release was refused", || port.has(address())).await;
}

#[tokio::test]
async fn a_node_with_a_broken_interface_takes_no_addresses() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let _listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    port.0.lock().is_broken = true;
    cluster
        .apply(Command::Cluster(ClusterCommand::AddAddress { address: address(), volume: None }));
    let mut keeper = AddressKeeper::new(node.clone(), port.clone(), &[], Arc::default());
    for _ in 0..5 {
        keeper.reconcile().await;
        tokio::task::yield_now().await;
    }
    assert!(
        !cluster.state().addresses().is_eligible(cluster.incarnation()) && !port.has(address())
    );
}

#[tokio::test]
async fn an_address_that_the_host_does_not_support_does_not_affect_others() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let _listening = node.service.register_listener(LISTEN_ADDRESS);
    let port = Arc::<MockInterface>::default();
    port.0.lock().lacks_ipv6 = true;
    let strange = IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x10]);
    for address in [strange, address()] {
        cluster.apply(Command::Cluster(ClusterCommand::AddAddress { address, volume: None }));
    }
    let mut keeper = AddressKeeper::new(node.clone(), port.clone(), &[], Arc::default());
    for _ in 0..5 {
        keeper.reconcile().await;
        tokio::task::yield_now().await;
    }
    assert!(port.has(address()) && !port.has(strange));
    assert!(cluster.state().addresses().is_eligible(cluster.incarnation()));
}

#[tokio::test]
async fn clients_of_a_moved_address_are_told_when_somebody_answers_there() {
    let next_holder = tokio::net::TcpSocket::new_v4().unwrap();
    next_holder.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let at = next_holder.local_addr().unwrap();
    let client = ClientPath { address: at.ip(), port: 443, client: address(), client_port: 9 };
    let port = Arc::<MockInterface>::default();
    let moved = MovedClients { port: port.clone(), tcp_port: Some(at.port()), paths: vec![client] };
    let telling = tokio::spawn(moved.tickle_once_served(watch::channel(()).1));
    sleep(Duration::from_millis(20)).await;
    assert!(port.0.lock().calls.is_empty(), "nobody answers yet");
    let _listening = next_holder.listen(1).unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(10), telling).await.is_ok());
    assert_eq!(port.0.lock().calls, ["tickle 192.0.2.10"]);
}
