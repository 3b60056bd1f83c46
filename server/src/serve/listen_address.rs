//! Follows the DNS name in `cluster.listen` to the address at which this node listens for the others.
//!
//! A process keeps one address, because other nodes fence it by the address with which it joined.

use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use holdfast_host::config::NodeConfig;
use holdfast_host::own_address;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// After a boot, the network and its name servers may come up later than this node.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a running node looks its own name up.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

async fn look_up(config: &NodeConfig, current: Option<SocketAddr>) -> anyhow::Result<SocketAddr> {
    let config = config.clone();
    Ok(spawn_blocking(move || own_address::of_node(&config, current)).await??)
}

/// The address for a node that starts.
pub async fn find(config: &NodeConfig) -> anyhow::Result<SocketAddr> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match look_up(config, None).await {
            Ok(address) => return Ok(address),
            Err(error) if Instant::now() >= deadline => bail!("cluster.listen: {error}"),
            Err(error) => {
                tracing::warn!(%error, "waiting until the name in cluster.listen leads to this host")
            }
        }
        sleep(START_RETRY_INTERVAL).await;
    }
}

/// Resolves with the new address once the name leads to another address of this host. A failure of the name servers
/// changes nothing.
pub async fn wait_for_change(config: &NodeConfig, current: SocketAddr) -> SocketAddr {
    if config.peer_listen.dns_name().is_none() {
        return pending().await;
    }
    let mut has_warned = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        match look_up(config, Some(current)).await {
            Ok(address) if address != current => return address,
            Ok(_) => has_warned = false,
            Err(_) if has_warned => {}
            Err(error) => {
                tracing::warn!(%error, address = %current, "the name in cluster.listen does not lead to this host: the node keeps its address");
                has_warned = true;
            }
        }
    }
}
