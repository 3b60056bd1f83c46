//! The live page of a dev cluster, and the proxy in front of its nodes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::fault_injector::FaultInjector;
use crate::live::{FailoverBoard, FaultControls, LivePage};
use crate::proxy::FaultProxy;
use crate::timeline::RoundTimeline;

/// The proxy's address. Nodes have lower ones.
const PROXY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 100);

/// A page that shows the cluster and has a button for each fault. Stops when this is dropped.
pub struct DevPage {
    /// The page's URL, which contains a secret token.
    pub address: String,
    /// Connections to this address are forwarded to a serving node, and are subject to connection
    /// faults.
    pub proxy_address: SocketAddr,
    _page: LivePage,
}

impl DevPage {
    /// `password` is that of the cluster's user. If it is empty, the proxy cannot change encrypted
    /// messages.
    pub async fn start(
        cluster: Arc<FaultInjector>,
        timeline: Arc<RoundTimeline>,
        password: &str,
    ) -> io::Result<DevPage> {
        let port = cluster.nodes.addresses().values().next().map_or(0, SocketAddr::port);
        let start = async |address: SocketAddr| {
            let cluster = Arc::clone(&cluster);
            let timeline = Arc::clone(&timeline);
            FaultProxy::start(address, cluster, timeline, password).await
        };
        let proxy = match start((PROXY_IP, port).into()).await {
            Ok(proxy) => proxy,
            // The port is in use.
            Err(_) => start((PROXY_IP, 0).into()).await?,
        };
        let proxy_address = proxy.address;
        let board = Arc::new(FailoverBoard::without_rounds(Arc::clone(&timeline)));
        let controls =
            FaultControls { cluster: Arc::clone(&cluster), proxy: Arc::new(proxy), timeline };
        let page = LivePage::start(cluster, board, Some(controls)).await?;
        Ok(DevPage { address: page.address.clone(), proxy_address, _page: page })
    }
}
