//! The live page of a dev cluster, and the address that all of its nodes share.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::fault_injector::FaultInjector;
use crate::live::{FailoverBoard, FaultControls, LivePage};
use crate::proxy::FaultProxy;
use crate::timeline::RoundTimeline;

/// The shared address. Nodes have lower ones.
const PROXY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 100);

/// A page that shows the cluster and has a button for each fault. It ends when this is dropped.
pub struct DevPage {
    /// The page's whole address, which contains a secret.
    pub address: String,
    /// Connections to this address reach a node that serves. Faults of connections happen there.
    pub proxy_address: SocketAddr,
    _page: LivePage,
}

impl DevPage {
    /// `password` is that of the cluster's user. Empty if nobody knows it; then encrypted messages cannot be changed.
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
            // Another program has this one.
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
