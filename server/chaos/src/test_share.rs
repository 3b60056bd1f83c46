//! The share on which the command works.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_admin::{AdminError, pb};
use holdfast_host::folder::make_private_folder_like;
use holdfast_proto::types::AccessMask;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::nodes::Error;

/// Time limit for the share to get a new folder.
const EMPTY_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for the folders to be removed.
const REMOVE_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CA_TIMEOUT_MILLIS: u64 = 180_000;

/// Where the folders of the share are made.
pub struct Place {
    pub volume: u64,
    /// Root of the volume on this host.
    pub root: PathBuf,
    /// Folder within the volume. Empty: its root.
    pub folder: String,
    /// The folders get the owner of this one if this process runs as root.
    pub like: PathBuf,
}

impl Place {
    /// Makes a folder within the volume.
    fn make(&self, path: &str, mode: u32) -> Result<PathBuf, Error> {
        let folder = self.root.join(path);
        let made = make_private_folder_like(&folder, &self.like)
            .and_then(|()| fs::set_permissions(&folder, Permissions::from_mode(mode)));
        made.map_err(|error| format!("{}: {error}", folder.display()))?;
        Ok(folder)
    }

    /// Path of a folder in the place, within the volume.
    fn within(&self, name: &str) -> String {
        if self.folder.is_empty() { name.to_owned() } else { format!("{}/{name}", self.folder) }
    }
}

/// A share that gets a new folder for each round.
pub struct TestShare {
    cluster: Arc<Cluster>,
    place: Place,
    /// Settings of the share. Its path is filled in.
    settings: pb::Share,
    /// Number of folders that the share has had.
    folders: AtomicU32,
}

impl TestShare {
    /// `timed` must be the setting of the other shares of the volume.
    pub fn new(cluster: Arc<Cluster>, place: Place, timed: bool) -> TestShare {
        let settings = pb::Share {
            name: cluster.access.share.clone(),
            comment: "Belongs to a run of `holdfast chaos`".to_owned(),
            volume: place.volume,
            continuously_available: true,
            ca_timeout_millis: CA_TIMEOUT_MILLIS,
            timed,
            ..pb::Share::default()
        };
        TestShare { cluster, place, settings, folders: AtomicU32::new(0) }
    }

    /// Gives the share a new folder, so that each round finds what the first one found. Returns the folder.
    pub async fn empty(&self) -> Result<PathBuf, Error> {
        let number = self.folders.fetch_add(1, Ordering::Relaxed);
        if number == 0 && !self.place.folder.is_empty() {
            // Local users of this host stay out. Clients come through the share alone.
            self.place.make(&self.place.folder, 0o700)?;
        }
        let path = |number: u32| self.place.within(&format!("files-{number}"));
        let folder = self.place.make(&path(number), 0o777)?;
        let deadline = Instant::now() + EMPTY_LIMIT;
        loop {
            self.cluster.close_files().await;
            match self.try_empty(&path(number)).await {
                Ok(()) => {
                    let applied = self.keep_others_out().await?;
                    self.cluster.nodes.all_applied(applied).await;
                    if number > 0 {
                        // Whatever cannot be removed now goes with the whole place.
                        let _ = fs::remove_dir_all(self.place.root.join(path(number - 1)));
                    }
                    return Ok(folder);
                }
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn try_empty(&self, path: &str) -> Result<(), Error> {
        let mut client = self.cluster.admin().await;
        let name = &self.settings.name;
        if client.shares().await?.iter().any(|share| share.name == *name) {
            client.remove_share(name).await?;
        }
        let share = pb::Share { path: path.to_owned(), ..self.settings.clone() };
        Ok(client.put_share(pb::Put::Add, share).await?)
    }

    /// Lets only the user of the command use the share. Returns the index in the log up to which nodes must know it.
    async fn keep_others_out(&self) -> Result<u64, Error> {
        let change = pb::ChangeShareAccessRequest {
            share: self.settings.name.clone(),
            names: vec![self.cluster.access.user.clone()],
            access: AccessMask::FILE_ALL.0,
            ..pb::ChangeShareAccessRequest::default()
        };
        loop {
            let mut client = self.cluster.admin().await;
            match client.change_share_access(change.clone()).await {
                Ok(()) => return Ok(client.status().await?.applied),
                Err(AdminError::Refused(why)) => {
                    return Err(format!("other users cannot be kept out: {why}").into());
                }
                // The node has lost its quorum or has ended. Setting the entry twice does no harm.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Removes the share with its files.
    pub async fn remove(&self) -> Result<(), Error> {
        loop {
            self.cluster.close_files().await;
            let mut client = self.cluster.admin().await;
            match client.shares().await {
                Ok(shares) if shares.iter().all(|share| share.name != self.settings.name) => break,
                // Whatever cannot be removed yet is still there the next time.
                Ok(_) => drop(client.remove_share(&self.settings.name).await),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        if self.place.folder.is_empty() {
            // The volume belongs to a scratch cluster, and is removed with it.
            return Ok(());
        }
        let folder = self.place.root.join(&self.place.folder);
        let deadline = Instant::now() + REMOVE_LIMIT;
        loop {
            match fs::remove_dir_all(&folder) {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    return Err(format!("{}: {error}", folder.display()).into());
                }
                // A node may be about to finish its work there.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
