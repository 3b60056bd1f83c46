//! Arms the host's watchdog device before a node serves, and disarms it at a graceful shutdown.

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering;

use anyhow::anyhow;
use holdfast_host::config::NodeConfig;
use holdfast_host::fence::WatchdogFeeder;
use holdfast_node::Node;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Arms the configured device, if there is one. The node has joined, and serves no client yet.
pub(super) fn arm(
    config: &NodeConfig,
    declared_seconds: u32,
    node: &Node,
) -> anyhow::Result<Option<WatchdogFeeder>> {
    let Some(settings) = &config.fence.watchdog else { return Ok(None) };
    let lease = node.cluster.node_lease().clone();
    let feeder = WatchdogFeeder::arm(settings, declared_seconds, lease, node.clock.clone())
        .map_err(|error| {
            let remedy = match error.kind() {
                io::ErrorKind::ResourceBusy => {
                    "; stop the other program that uses it, such as systemd"
                }
                _ => "",
            };
            anyhow!("cannot arm the watchdog {}: {error}{remedy}", settings.device.display())
        })?;
    Ok(Some(feeder))
}

/// Disarms the device if the node, which has stopped serving, has no write left on this host.
/// Otherwise the host is reset, as the other nodes expect.
pub(super) async fn disarm(feeder: Option<WatchdogFeeder>, config: &NodeConfig, node: &Node) {
    let (Some(feeder), Some(settings)) = (feeder, &config.fence.watchdog) else { return };
    // The last nodes of a cluster that is being stopped have no quorum to record that they leave.
    let has_left = node.cluster.state().has_ended(node.cluster.incarnation());
    let flushed = match has_left {
        true => Ok(Ok(())),
        false => timeout(settings.timeout, flush_volumes(config, node)).await,
    };
    let flushed = flushed.unwrap_or_else(|elapsed| Err(elapsed.into()));
    match flushed.and_then(|()| feeder.disarm()) {
        Ok(()) => tracing::info!("the watchdog device is disarmed"),
        Err(error) => {
            tracing::error!(%error, "the watchdog device stays armed, and will reset this host")
        }
    }
}

async fn flush_volumes(config: &NodeConfig, node: &Node) -> io::Result<()> {
    node.gate.close();
    if node.gate.operation_count().load(Ordering::SeqCst) > 0 {
        return Err(io::Error::other("storage operations are in flight"));
    }
    for path in config.volumes.values().cloned() {
        spawn_blocking(move || io::Result::Ok(rustix::fs::syncfs(File::open(path)?)?)).await??;
    }
    Ok(())
}
