//! The second half of a fence: the host gets its storage back, and new mounts, before its node joins again.
//!
//! Invariant: all of this begins only after the log has recorded the end of the node's earlier incarnation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::{NodeIdentity, StorageClient};
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::cephfs::{CephFsFencer, MountProblem};
use super::node_fencer::NodeFencer;
use crate::config::NodeConfig;
use crate::mounts::RemountRequest;

/// How often a mount is looked at while the node waits for it, and while it uses it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a mount of a fenced incarnation may hang before it is replaced without being identified.
const FENCED_MOUNT_PATIENCE: Duration = Duration::from_secs(1);
/// The shortest time between two requests for a new mount of a volume.
const REMOUNT_PAUSE: Duration = Duration::from_secs(5);

/// How a volume becomes usable again after a fence.
enum Recovery {
    /// A new mount is a new client, which is not evicted.
    CephFs(Arc<CephFsFencer>),
    /// The mount helper runs the site's command between unmounting and mounting.
    UnfenceCommand,
}

/// The volumes of this node that come back by themselves after a fence.
pub struct FenceCycle {
    folder: PathBuf,
    volumes: BTreeMap<VolumeId, (PathBuf, Recovery)>,
    /// What each volume waits for.
    troubles: Mutex<BTreeMap<VolumeId, String>>,
}

impl FenceCycle {
    /// `None` if no volume comes back by itself.
    pub fn new(config: &NodeConfig, fencer: &NodeFencer) -> Option<FenceCycle> {
        let recovery = |volume: VolumeId| {
            let unfence = config.fence.unfence_command(volume).map(|_| Recovery::UnfenceCommand);
            fencer.cephfs(volume).map(Recovery::CephFs).or(unfence)
        };
        let volumes = config.volumes.iter();
        let volumes = volumes.filter_map(|(id, path)| Some((*id, (path.clone(), recovery(*id)?))));
        let volumes: BTreeMap<_, _> = volumes.collect();
        let folder = config.folder.clone();
        (!volumes.is_empty()).then(|| FenceCycle { folder, volumes, troubles: Mutex::default() })
    }

    /// The volumes that [`FenceCycle::restore`] still waits for, and why.
    pub fn troubles(&self) -> Vec<(VolumeId, String)> {
        self.troubles.lock().iter().map(|(volume, why)| (*volume, why.clone())).collect()
    }

    /// Waits until every volume has a mount that a new incarnation may use, and returns the clients among them. `fenced`
    /// is the earlier incarnation, unless there was none or it has left in order.
    pub async fn restore(&self, fenced: Option<&NodeIdentity>) -> Vec<StorageClient> {
        let restore = async |volume: VolumeId, path: &Path, recovery: &Recovery| {
            let request = RemountRequest::new(&self.folder, volume);
            let client = match recovery {
                Recovery::CephFs(fencer) => {
                    Some(self.find_client(fencer, volume, path, fenced).await)
                }
                Recovery::UnfenceCommand => {
                    self.await_unfence(&request, volume, path, fenced.is_some()).await;
                    None
                }
            };
            self.troubles.lock().remove(&volume);
            client
        };
        let all = self.volumes.iter().map(|(id, (path, recovery))| restore(*id, path, recovery));
        join_all(all).await.into_iter().flatten().collect()
    }

    /// True if a volume is fenced by evicting its client. An incarnation that loses such a mount must be fenced, and
    /// must not leave: the client's writes may still arrive, and its session blocks other clients for a minute.
    pub fn evicts_clients(&self) -> bool {
        self.volumes.values().any(|(_, recovery)| matches!(recovery, Recovery::CephFs(_)))
    }

    /// Fails unless each client that [`FenceCycle::restore`] has returned is still mounted, and answers.
    pub async fn confirm_mounts(&self) -> Result<(), String> {
        let confirm = async |volume: VolumeId, path: &Path, recovery: &Recovery| match recovery {
            Recovery::CephFs(fencer) => fencer.confirm_mount(volume, path).await,
            Recovery::UnfenceCommand => Ok(()),
        };
        let all = self.volumes.iter().map(|(id, (path, recovery))| confirm(*id, path, recovery));
        futures::future::try_join_all(all).await.map(drop)
    }

    /// Returns, with the reason, when [`FenceCycle::confirm_mounts`] fails. A mount that hangs is not lost.
    pub async fn mount_lost(&self) -> String {
        loop {
            if let Err(why) = self.confirm_mounts().await {
                return why;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn await_unfence(
        &self,
        request: &RemountRequest,
        volume: VolumeId,
        path: &Path,
        was_fenced: bool,
    ) {
        let mut is_due = was_fenced;
        while is_due || request.is_pending() {
            match if is_due { request.submit() } else { Ok(()) } {
                Ok(()) => {
                    is_due = false;
                    self.report_wait(request, volume, &format!("{} was fenced", path.display()));
                }
                Err(why) => self.report(volume, why),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn find_client(
        &self,
        fencer: &CephFsFencer,
        volume: VolumeId,
        path: &Path,
        fenced: Option<&NodeIdentity>,
    ) -> StorageClient {
        let request = RemountRequest::new(&self.folder, volume);
        let mut last_request: Option<Instant> = None;
        self.troubles
            .lock()
            .insert(volume, format!("{} or Ceph has not answered yet", path.display()));
        loop {
            // The helper may replace the mount at any time until the request is withdrawn.
            let was_pending = request.is_pending();
            let is_first = last_request.is_none();
            let (why, needs_remount) = match examine(fencer, volume, path, fenced, is_first).await {
                Ok(client) if !was_pending => {
                    fencer.adopt(client.clone());
                    return client;
                }
                Ok(_) => match request.withdraw() {
                    Ok(true) => continue,
                    Ok(false) => (format!("{} is being mounted", path.display()), false),
                    Err(why) => (why, false),
                },
                Err(MountProblem::Dead(why)) => (why, true),
                Err(MountProblem::NoSession(why)) => (why, is_first),
                Err(MountProblem::Other(why)) => (why, false),
            };
            let is_due = last_request.is_none_or(|at| at.elapsed() >= REMOUNT_PAUSE);
            // What was found during a remount says nothing about its result.
            let submitted = match needs_remount && is_due && !was_pending {
                true => request.submit().map(|()| last_request = Some(Instant::now())),
                false => Ok(()),
            };
            self.report_wait(&request, volume, &submitted.err().unwrap_or(why));
            // Each look at a mount that answers asks the monitors, and enters Ceph's audit log.
            sleep(if request.is_pending() { POLL_INTERVAL } else { POLL_INTERVAL * 5 }).await;
        }
    }

    fn report_wait(&self, request: &RemountRequest, volume: VolumeId, why: &str) {
        let remedy = match (request.is_begun(), request.is_pending()) {
            (true, _) => ". The mount helper is at work: journalctl -u holdfast-mount",
            (false, true) => ". Waiting for the mount helper: systemctl start holdfast-mount",
            (false, false) => "",
        };
        self.report(volume, format!("{why}{remedy}"));
    }

    fn report(&self, volume: VolumeId, why: String) {
        if self.troubles.lock().insert(volume, why.clone()).as_ref() != Some(&why) {
            tracing::warn!("volume {}: {why}", volume.0);
        }
    }
}

/// The client at `path`, unless a fenced incarnation has used it: an eviction of that one may still be on its way.
/// `may_be_old`: this process has not asked for a new mount yet.
async fn examine(
    fencer: &CephFsFencer,
    volume: VolumeId,
    path: &Path,
    fenced: Option<&NodeIdentity>,
    may_be_old: bool,
) -> Result<StorageClient, MountProblem> {
    let was_fenced = || MountProblem::Dead(format!("the mount at {} was fenced", path.display()));
    let fenced_clients = fenced.map_or(&[][..], |identity| &identity.storage_clients);
    let client = match may_be_old && !fenced_clients.is_empty() {
        true => timeout(FENCED_MOUNT_PATIENCE, fencer.client_of(volume, path))
            .await
            .map_err(|_| was_fenced())?,
        false => fencer.client_of(volume, path).await,
    }?;
    match fenced_clients.iter().any(|fenced| fenced.address == client.address) {
        true => Err(was_fenced()),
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
        let folder = TempDir::new().unwrap();
        let volume = VolumeId(1);
        let cycle = FenceCycle {
            folder: folder.path().to_owned(),
            volumes: [(volume, ("/srv/v".into(), Recovery::UnfenceCommand))].into(),
            troubles: Mutex::default(),
        };
        let request = RemountRequest::new(folder.path(), volume);
        assert_eq!(cycle.restore(None).now_or_never(), Some(Vec::new()));
        assert!(!request.is_pending());

        let fenced = NodeIdentity::default();
        let mut restored = Box::pin(cycle.restore(Some(&fenced)));
        assert_eq!((&mut restored).now_or_never(), None);
        assert!(cycle.troubles()[0].1.ends_with("systemctl start holdfast-mount"));
        assert_eq!(request.begin(), Ok(true));
        request.finish().unwrap();
        restored.await;
        assert_eq!(cycle.troubles(), []);
    }
}
