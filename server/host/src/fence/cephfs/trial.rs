//! Proves that the fence works, by evicting a client that exists only for this purpose.

use std::path::Path;
use std::time::Duration;

use holdfast_cephfs::TrialFile;
use holdfast_proto::types::VolumeId;
use tokio::time::{Instant, timeout};

use super::connection::client_settings;
use super::{CephFsFencer, NAMESPACE};
use crate::config::CephFsFenceSettings;
use crate::fence::error::{FenceMethodError, method_error};
use crate::fence::method::{FenceContext, MethodFencer};

/// The trial client does not outlive this process, so its blocklist entry may expire.
const BLOCKLIST_LIFETIME: Duration = Duration::from_secs(600);

/// Creates a client that writes to the file system of a volume, evicts it as a node would be evicted, and checks that a
/// second write fails. Returns how long the eviction took.
///
/// # Errors
/// A step failed, or the evicted client could write.
pub async fn fence_trial_client(
    fence: &CephFsFenceSettings,
    context: FenceContext,
    volume: VolumeId,
    path: &Path,
) -> Result<Duration, FenceMethodError> {
    let fencer = CephFsFencer::new(fence, context);
    fencer.check().await?;
    let result = timeout(fence.timeout, run_trial(&fencer, fence, volume, path)).await;
    result.unwrap_or_else(|_| Err(fencer.timeout_error()))
}

async fn run_trial(
    fencer: &CephFsFencer,
    fence: &CephFsFenceSettings,
    volume: VolumeId,
    path: &Path,
) -> Result<Duration, FenceMethodError> {
    let calls = &fencer.mount_calls;
    let mount_session = fencer.session_of_mount(path).await?;
    let process = &fencer.context.process;
    let name = format!(".holdfast-fence-{}-{}", process.boot_id, process.pid);
    let trial_path = format!("{}/{name}", mount_session.root().trim_end_matches('/'));
    let settings = client_settings(fence);
    let file_system = fence.file_system.clone();
    let create = move || {
        let file = TrialFile::create(&settings, &file_system, &trial_path, NAMESPACE)?;
        file.write_and_sync().map(|()| file)
    };
    let file = calls.run(create).await?.map_err(|error| {
        method_error!("a trial client cannot write: {error}. The Ceph user needs osd 'allow rw namespace={NAMESPACE}'")
    })?;

    let session = fencer.file_system.find_session(file.client_id()).await?;
    let session = session
        .ok_or_else(|| method_error!("the metadata servers do not list the trial client"))?;
    let client = fencer.file_system.storage_client(volume, &session).await?;
    let started_at = Instant::now();
    fencer.file_system.evict(&client, BLOCKLIST_LIFETIME).await?;
    let duration = started_at.elapsed();

    let write_again = move || {
        let written = file.write_and_sync();
        (written, file.abort())
    };
    match calls.run(write_again).await? {
        (Ok(()), _) => {
            Err(method_error!("client {} could write after it was evicted", client.address))
        }
        (Err(_), Err(error)) => Err(method_error!("the trial client cannot be ended: {error}")),
        (Err(_), Ok(())) => Ok(duration),
    }
}
