//! Listeners at the floating addresses of this node. The interface list names these addresses, so
//! the service has to listen there even if it is configured for one fixed address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::task;
use holdfast_host::config::WitnessSettings;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::WitnessServiceState;
use super::listener::{ListenerRole, RpcListener};

/// How often the listeners are compared with the addresses that the node holds.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Starts listeners for each floating address that the node gets, until the service stops.
pub(super) async fn run(service: Arc<WitnessServiceState>, settings: WitnessSettings) {
    let ports = [Some(settings.listen.port()), settings.endpoint_mapper_port];
    let mut listeners: BTreeMap<SocketAddr, JoinHandle<()>> = BTreeMap::new();
    while !service.stop.is_raised() {
        listeners.retain(|_, listener| !listener.is_finished());
        let held = service.node.addresses.assigned();
        for ip in held.into_iter().filter(|ip| !covers(settings.listen.ip(), *ip)) {
            for port in ports.into_iter().flatten() {
                let address = SocketAddr::new(ip, port);
                listeners.entry(address).or_insert_with(|| {
                    let role = ListenerRole::FloatingAddress;
                    task::spawn(RpcListener { service: Arc::clone(&service), address, role }.run())
                });
            }
        }
        sleep(SCAN_INTERVAL).await;
    }
}

/// True if a socket that is bound to `bound` accepts connections to `address`.
fn covers(bound: IpAddr, address: IpAddr) -> bool {
    bound == address || bound.is_unspecified() && (bound.is_ipv6() || address.is_ipv4())
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use holdfast_node::testing;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::witness::WitnessService;

    const FIXED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 77, 1));
    const FLOATING: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 77, 2));

    /// Waits until connections to all `ports` of the floating address are accepted, or until they
    /// are refused.
    async fn wait_until_open(ports: [u16; 2], is_open: bool) {
        let reached = async {
            for port in ports {
                while TcpStream::connect((FLOATING, port)).await.is_ok() != is_open {
                    sleep(SCAN_INTERVAL).await;
                }
            }
        };
        timeout(Duration::from_secs(60), reached).await.expect("listeners follow the address");
    }

    #[tokio::test]
    async fn the_service_answers_at_a_floating_address_while_the_node_holds_it() {
        let (node, _cluster) = testing::node(BTreeMap::new());
        let probe = async || TcpListener::bind((FIXED, 0)).await.unwrap();
        let ports = [probe().await, probe().await].map(|free| free.local_addr().unwrap().port());
        let listen = SocketAddr::new(FIXED, ports[0]);
        let settings = WitnessSettings { listen, endpoint_mapper_port: Some(ports[1]) };
        let _service = WitnessService::start(Arc::clone(&node), &settings);
        for _ in 0..2 {
            node.addresses.set_floating(BTreeSet::from([FLOATING]), BTreeSet::new());
            wait_until_open(ports, true).await;
            node.addresses.set_floating(BTreeSet::new(), BTreeSet::new());
            wait_until_open(ports, false).await;
        }
        assert!(node.witness.is_listening());
    }

    #[test]
    fn only_a_wildcard_of_the_right_family_covers_a_floating_address() {
        let ip = |text: &str| text.parse().unwrap();
        assert!(covers(ip("0.0.0.0"), FLOATING));
        assert!(covers(ip("::"), FLOATING));
        assert!(!covers(ip("0.0.0.0"), ip("2001:db8::1")));
        assert!(!covers(FIXED, FLOATING));
    }
}
