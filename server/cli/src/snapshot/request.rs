//! Asks a node to create, delete or schedule snapshots, and waits for the storage.

use std::pin::pin;
use std::time::Duration;

use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_admin::{AdminClient, pb};
use holdfast_terminal::node_selector::NodeSelector;

/// Longer than two runs of a snapshot command may take.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1_800);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the name of a snapshot that the change has created.
pub async fn change(node: &NodeSelector, volume: u64, change: Change) -> anyhow::Result<String> {
    let request = pb::ChangeSnapshotsRequest { volume, change: Some(change) };
    let mut client =
        AdminClient::connect_with_timeout(&node.data_directory()?, REPLY_TIMEOUT).await?;
    let mut reply = pin!(client.change_snapshots(request));
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut reply).await {
            Ok(reply) => return Ok(reply?),
            Err(_) => eprintln!("Waiting for the storage…"),
        }
    }
}
