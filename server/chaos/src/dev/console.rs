//! One address for the consoles of all nodes, which stays usable through faults as a floating address does.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow};
use holdfast_admin::{AdminError, pb};
use holdfast_proto::types::NodeId;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use crate::local_cluster::layout::{ClusterLayout, PROXY_IP};
use crate::local_cluster::readiness::{connect_to_node_with_leader, query_status};

const TOKEN_NAME: &str = "dev";
/// The kernel accepts connections for a frozen node, so only a reply shows that a node works.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// A cluster of an earlier release raises its state version shortly after its nodes have started.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves the console until the runtime ends. Returns its URL, with a new token that administers.
pub async fn start(layout: &Arc<ClusterLayout>) -> anyhow::Result<String> {
    let port = layout.console_address(NodeId(1)).context("the nodes have no console")?.port();
    let listener =
        TcpListener::bind(&[port, 0].map(|port| SocketAddr::from((PROXY_IP, port)))[..]).await?;
    let address = listener.local_addr()?;
    holdfast_cluster::task::spawn(accept(listener, Arc::clone(layout)));
    let deadline = Instant::now() + TOKEN_TIMEOUT;
    loop {
        match replace_token(layout).await {
            Ok(secret) => return Ok(format!("http://{address}/#token={secret}")),
            Err(error) if Instant::now() >= deadline => {
                return Err(anyhow!("the console gets no token: {error}"));
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

/// The cluster keeps only a digest, so the token of an earlier run cannot be shown again.
async fn replace_token(layout: &ClusterLayout) -> Result<String, AdminError> {
    let mut client = connect_to_node_with_leader(&layout.data_directories()).await;
    let name = TOKEN_NAME.to_owned();
    if client.list_console_tokens().await?.iter().any(|token| token.name == name) {
        client.remove_console_token(name.clone()).await?;
    }
    client
        .add_console_token(pb::ConsoleToken { name, administers: true, ..Default::default() })
        .await
}

async fn accept(listener: TcpListener, layout: Arc<ClusterLayout>) {
    let preferred = Arc::new(AtomicUsize::new(0));
    loop {
        let Ok((mut browser, _)) = listener.accept().await else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let layout = Arc::clone(&layout);
        let preferred = Arc::clone(&preferred);
        holdfast_cluster::task::spawn(async move {
            if let Some(mut node) = connect(&layout, &preferred).await {
                // The page reports a request that has failed, and repeats it.
                let _ = copy_bidirectional(&mut browser, &mut node).await;
            }
        });
    }
}

/// Connects to the first node that replies. The search begins at the last one, because each node has its own history.
async fn connect(layout: &ClusterLayout, preferred: &AtomicUsize) -> Option<TcpStream> {
    let nodes: Vec<NodeId> = layout.nodes().collect();
    let first = preferred.load(Ordering::Relaxed);
    for index in (0..nodes.len()).map(|step| (first + step) % nodes.len()) {
        let directory = layout.data_directory(nodes[index]);
        if let Ok(Some(_)) = timeout(REPLY_TIMEOUT, query_status(&directory)).await
            && let Ok(stream) = TcpStream::connect(layout.console_address(nodes[index])?).await
        {
            preferred.store(index, Ordering::Relaxed);
            return Some(stream);
        }
    }
    None
}
