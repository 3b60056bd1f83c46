//! Recovery after a fence: the host regains access to its storage, and gets new mounts, before its node joins again.
//!
//! Invariant: recovery starts only after the log has recorded the end of the node's earlier incarnation.
//!
//! The node cannot mount, because it does not run as root. It leaves a request file in its data directory for the
//! *mount helper*, a service with root that replaces the mount.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::{NodeIdentity, StorageClient};
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::cephfs::{CephFsFencer, UnusableMount};
use super::error::FenceMethodError;
use super::node_fencer::NodeFencer;
use crate::config::NodeConfig;
use crate::mounts::RemountRequest;

/// How often a mount is polled while the node waits for it, and while the node uses it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a mount of a fenced incarnation may hang before it is replaced without being identified.
const FENCED_MOUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two requests for a new mount of a volume.
const REMOUNT_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// How a volume becomes usable again after a fence.
enum RecoveryMethod {
    /// A new mount is a new client, which is not evicted.
    CephFs(Arc<CephFsFencer>),
    /// The mount helper runs the unfence command between unmounting and mounting.
    UnfenceCommand,
}

/// Restores the mounts of those volumes of this node that recover from a fence without an administrator.
pub struct FenceRecovery {
    data_directory: PathBuf,
    /// The mount point and the recovery method of each such volume.
    volumes: BTreeMap<VolumeId, (PathBuf, RecoveryMethod)>,
    /// Why each volume is not usable yet, for the status.
    wait_reasons: Mutex<BTreeMap<VolumeId, String>>,
}

impl FenceRecovery {
    /// `None` if no volume recovers without an administrator.
    pub fn new(config: &NodeConfig, fencer: &NodeFencer) -> Option<FenceRecovery> {
        let recovery = |volume: VolumeId| {
            let unfence =
                config.fence.unfence_command(volume).map(|_| RecoveryMethod::UnfenceCommand);
            fencer.cephfs(volume).map(RecoveryMethod::CephFs).or(unfence)
        };
        let volumes = config.volumes.iter();
        let volumes = volumes.filter_map(|(id, path)| Some((*id, (path.clone(), recovery(*id)?))));
        let volumes: BTreeMap<_, _> = volumes.collect();
        let data_directory = config.data_directory.clone();
        (!volumes.is_empty()).then(|| FenceRecovery {
            data_directory,
            volumes,
            wait_reasons: Mutex::default(),
        })
    }

    /// The volumes that [`FenceRecovery::restore_mounts`] still waits for, and why.
    pub fn wait_reasons(&self) -> Vec<(VolumeId, String)> {
        self.wait_reasons.lock().iter().map(|(volume, reason)| (*volume, reason.clone())).collect()
    }

    /// Waits until every volume has a mount that a new incarnation may use, and returns the CephFS clients of these
    /// mounts. `fenced_predecessor` is the node's previous incarnation, unless there was none or it has left the
    /// cluster in an orderly way.
    pub async fn restore_mounts(
        &self,
        fenced_predecessor: Option<&NodeIdentity>,
    ) -> Vec<StorageClient> {
        let restore = async |volume: VolumeId, path: &Path, recovery: &RecoveryMethod| {
            let request = RemountRequest::new(&self.data_directory, volume);
            let client = match recovery {
                RecoveryMethod::CephFs(fencer) => {
                    Some(self.await_usable_client(fencer, volume, path, fenced_predecessor).await)
                }
                RecoveryMethod::UnfenceCommand => {
                    self.await_unfence(&request, volume, path, fenced_predecessor.is_some()).await;
                    None
                }
            };
            self.wait_reasons.lock().remove(&volume);
            client
        };
        let per_volume =
            self.volumes.iter().map(|(id, (path, recovery))| restore(*id, path, recovery));
        join_all(per_volume).await.into_iter().flatten().collect()
    }

    /// The volumes that are fenced by evicting their clients. An incarnation that loses such a mount must be fenced, and
    /// must not leave: the client's writes may still arrive, and its session blocks other clients for a minute.
    pub fn evictable_volumes(&self) -> impl Iterator<Item = VolumeId> {
        let volumes = self.volumes.iter();
        volumes
            .filter(|(_, (_, recovery))| matches!(recovery, RecoveryMethod::CephFs(_)))
            .map(|(volume, _)| *volume)
    }

    /// Fails unless each client that [`FenceRecovery::restore_mounts`] has returned is still mounted, and responds.
    pub async fn check_mounts_unchanged(&self) -> Result<(), FenceMethodError> {
        let confirm =
            async |volume: VolumeId, path: &Path, recovery: &RecoveryMethod| match recovery {
                RecoveryMethod::CephFs(fencer) => fencer.check_mount_unchanged(volume, path).await,
                RecoveryMethod::UnfenceCommand => Ok(()),
            };
        let per_volume =
            self.volumes.iter().map(|(id, (path, recovery))| confirm(*id, path, recovery));
        futures::future::try_join_all(per_volume).await.map(drop)
    }

    /// Returns, with the reason, when [`FenceRecovery::check_mounts_unchanged`] fails. A mount that hangs is not lost.
    pub async fn await_mount_loss(&self) -> FenceMethodError {
        loop {
            if let Err(reason) = self.check_mounts_unchanged().await {
                return reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Requests a remount if `was_fenced`, and waits until no request is pending, not even one of an earlier process.
    async fn await_unfence(
        &self,
        request: &RemountRequest,
        volume: VolumeId,
        path: &Path,
        was_fenced: bool,
    ) {
        let mut must_submit = was_fenced;
        while must_submit || request.is_pending() {
            let submitted = if must_submit { request.submit() } else { Ok(()) };
            match submitted {
                Ok(()) => {
                    must_submit = false;
                    self.report_remount_wait(
                        request,
                        volume,
                        &format!("{} was fenced", path.display()),
                    );
                }
                Err(error) => self.set_wait_reason(volume, error.to_string()),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the mount at `path` has a client that was never fenced and no remount request is pending, and
    /// registers the client. Requests a remount where that may help.
    async fn await_usable_client(
        &self,
        fencer: &CephFsFencer,
        volume: VolumeId,
        path: &Path,
        fenced_predecessor: Option<&NodeIdentity>,
    ) -> StorageClient {
        let request = RemountRequest::new(&self.data_directory, volume);
        let mut last_request_at: Option<Instant> = None;
        self.wait_reasons
            .lock()
            .insert(volume, format!("{} or Ceph has not answered yet", path.display()));
        loop {
            // The helper may replace the mount at any time until the request is withdrawn.
            let was_pending = request.is_pending();
            let is_before_first_request = last_request_at.is_none();
            let (reason, needs_remount) = match unfenced_client(
                fencer,
                volume,
                path,
                fenced_predecessor,
                is_before_first_request,
            )
            .await
            {
                Ok(client) if !was_pending => {
                    fencer.register_own_client(client.clone());
                    return client;
                }
                Ok(_) => match request.withdraw() {
                    Ok(true) => continue,
                    Ok(false) => (format!("{} is being mounted", path.display()), false),
                    Err(error) => (error.to_string(), false),
                },
                Err(UnusableMount::Broken(reason)) => (reason, true),
                Err(UnusableMount::NoSession(reason)) => (reason, is_before_first_request),
                Err(UnusableMount::Other(error)) => (error.to_string(), false),
            };
            let may_request_again =
                last_request_at.is_none_or(|at| at.elapsed() >= REMOUNT_INTERVAL_MIN);
            // A failure that was observed during a remount says nothing about the new mount.
            let submitted = match needs_remount && may_request_again && !was_pending {
                true => request.submit().map(|()| last_request_at = Some(Instant::now())),
                false => Ok(()),
            };
            let reason = submitted.err().map_or(reason, |error| error.to_string());
            self.report_remount_wait(&request, volume, &reason);
            // Each check of a responsive mount sends requests to the monitors, which Ceph records in its audit log.
            sleep(if request.is_pending() { POLL_INTERVAL } else { POLL_INTERVAL * 5 }).await;
        }
    }

    fn report_remount_wait(&self, request: &RemountRequest, volume: VolumeId, reason: &str) {
        let remedy = match (request.is_in_progress(), request.is_pending()) {
            (true, _) => ". The mount helper is at work: journalctl -u holdfast-mount",
            (false, true) => ". Waiting for the mount helper: systemctl start holdfast-mount",
            (false, false) => "",
        };
        self.set_wait_reason(volume, format!("{reason}{remedy}"));
    }

    fn set_wait_reason(&self, volume: VolumeId, reason: String) {
        if self.wait_reasons.lock().insert(volume, reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!("volume {}: {reason}", volume.0);
        }
    }
}

/// The client of the mount at `path`. Fails if the `fenced` incarnation has used it, because an eviction of that client
/// may still be in flight.
///
/// `may_be_fenced_mount` is true until this process has requested a remount. A mount that hangs is then assumed to be
/// the fenced one.
async fn unfenced_client(
    fencer: &CephFsFencer,
    volume: VolumeId,
    path: &Path,
    fenced: Option<&NodeIdentity>,
    may_be_fenced_mount: bool,
) -> Result<StorageClient, UnusableMount> {
    let fenced_error =
        || UnusableMount::Broken(format!("the mount at {} was fenced", path.display()));
    let fenced_clients = fenced.map_or(&[][..], |identity| &identity.storage_clients);
    let client = match may_be_fenced_mount && !fenced_clients.is_empty() {
        true => timeout(FENCED_MOUNT_TIMEOUT, fencer.client_of_mount(volume, path))
            .await
            .map_err(|_| fenced_error())?,
        false => fencer.client_of_mount(volume, path).await,
    }?;
    match fenced_clients.iter().any(|fenced| fenced.address == client.address) {
        true => Err(fenced_error()),
        false => Ok(client),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn only_a_fenced_host_waits_for_its_unfence_command() {
        let directory = TempDir::new().unwrap();
        let volume = VolumeId(1);
        let recovery = FenceRecovery {
            data_directory: directory.path().to_owned(),
            volumes: [(volume, ("/srv/v".into(), RecoveryMethod::UnfenceCommand))].into(),
            wait_reasons: Mutex::default(),
        };
        let request = RemountRequest::new(directory.path(), volume);
        assert_eq!(recovery.restore_mounts(None).now_or_never(), Some(Vec::new()));
        assert!(!request.is_pending());

        let fenced = NodeIdentity::default();
        let mut restored = Box::pin(recovery.restore_mounts(Some(&fenced)));
        assert_eq!((&mut restored).now_or_never(), None);
        assert!(recovery.wait_reasons()[0].1.ends_with("systemctl start holdfast-mount"));
        assert!(request.claim().unwrap());
        request.finish().unwrap();
        restored.await;
        assert_eq!(recovery.wait_reasons(), []);
    }
}
