//! The space that Time Machine's backups use on a share. Macs ask for it every few seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use holdfast_vfs::VfsResult;
use holdfast_vfs::{DirRef, Vfs};
use parking_lot::Mutex;

use crate::Node;

/// A measurement is reused for this many times as long as it took, which bounds the storage's load.
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
struct UsageMeasurement {
    bytes: u64,
    /// On the boot clock.
    valid_until: Duration,
}

/// The last measurement for each root of a share or home directory.
#[derive(Default)]
pub(crate) struct BackupUsageCache(
    Mutex<BTreeMap<FileKey, Arc<tokio::sync::Mutex<UsageMeasurement>>>>,
);

/// Bytes that the backups in the root of a tree connect use.
pub async fn backup_usage(node: &Node, vfs: &dyn Vfs, root: &DirRef) -> VfsResult<u64> {
    let entry = Arc::clone(node.backup_usage.0.lock().entry(root.key).or_default());
    // Concurrent requests share one measurement.
    let mut measurement = entry.lock().await;
    let started_at = node.clock.boot();
    if started_at >= measurement.valid_until {
        measurement.bytes = vfs.sparse_bundle_usage(node.issuer(), &root.path).await?;
        let now = node.clock.boot();
        measurement.valid_until =
            now + (now.saturating_sub(started_at) * REUSE_FACTOR).min(REUSE_MAX);
    }
    Ok(measurement.bytes)
}
