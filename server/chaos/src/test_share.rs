//! The share on which the command works.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_admin::{AdminError, pb};
use holdfast_host::data_directory::create_private_directory_owned_like;
use holdfast_proto::types::AccessMask;
use tokio::time::{Instant, sleep};

use crate::fault_injector::FaultInjector;

/// Timeout for the share to get a new directory.
const RESET_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the directories to be removed.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CA_TIMEOUT_MILLIS: u64 = 180_000;

/// Where the directories of the share are made.
pub struct ShareLocation {
    pub volume: u64,
    /// Root of the volume on this host.
    pub root: PathBuf,
    /// Directory within the volume. Empty: its root.
    pub directory: String,
    /// The directories get the owner of this one if this process runs as root.
    pub owner_template: PathBuf,
}

impl ShareLocation {
    /// Makes a directory within the volume.
    fn create_directory(&self, path: &str, mode: u32) -> anyhow::Result<PathBuf> {
        let directory = self.root.join(path);
        let created = create_private_directory_owned_like(&directory, &self.owner_template)
            .and_then(|()| fs::set_permissions(&directory, Permissions::from_mode(mode)));
        created.map_err(|error| anyhow!("{}: {error}", directory.display()))?;
        Ok(directory)
    }

    /// The path of a subdirectory, relative to the volume's root.
    fn path_in_volume(&self, name: &str) -> String {
        if self.directory.is_empty() {
            name.to_owned()
        } else {
            format!("{}/{name}", self.directory)
        }
    }
}

/// A share that gets a new directory for each round.
pub struct TestShare {
    cluster: Arc<FaultInjector>,
    location: ShareLocation,
    /// Settings of the share. Its path is filled in.
    settings: pb::Share,
    /// Number of directories that the share has had.
    directory_count: AtomicU32,
}

impl TestShare {
    /// `timed` must be the setting of the other shares of the volume. `command` is the subcommand that uses the share.
    pub fn new(
        cluster: Arc<FaultInjector>,
        location: ShareLocation,
        timed: bool,
        command: &str,
    ) -> TestShare {
        let settings = pb::Share {
            name: cluster.login.share.clone(),
            comment: format!("Belongs to a run of `holdfast {command}`"),
            volume: location.volume,
            continuously_available: true,
            ca_timeout_millis: CA_TIMEOUT_MILLIS,
            timed,
            // A share of the whole volume must not stop a run.
            policy: Some(pb::SharePolicy { allow_overlap: true, ..Default::default() }),
            ..pb::Share::default()
        };
        TestShare { cluster, location, settings, directory_count: AtomicU32::new(0) }
    }

    /// True if the share's volume is fenced by time alone.
    pub fn is_timed(&self) -> bool {
        self.settings.timed
    }

    /// Gives the share a new directory, so that each round finds what the first one found. Returns
    /// the directory.
    pub async fn reset(&self) -> anyhow::Result<PathBuf> {
        let number = self.directory_count.fetch_add(1, Ordering::Relaxed);
        if number == 0 && !self.location.directory.is_empty() {
            // Local users of this host stay out. Clients come through the share alone.
            self.location.create_directory(&self.location.directory, 0o700)?;
        }
        let path = |number: u32| self.location.path_in_volume(&format!("files-{number}"));
        let directory = self.location.create_directory(&path(number), 0o777)?;
        let deadline = Instant::now() + RESET_TIMEOUT;
        loop {
            self.cluster.close_files().await;
            match self.try_recreate(&path(number)).await {
                Ok(()) => {
                    let applied = self.restrict_to_test_user().await?;
                    self.cluster.nodes.wait_until_applied(applied).await;
                    if number > 0 {
                        // Leftovers are removed with the parent directory at the end of the run.
                        let _ = fs::remove_dir_all(self.location.root.join(path(number - 1)));
                    }
                    return Ok(directory);
                }
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Shares the root of the volume, for a volume that this host has not mounted.
    pub async fn share_volume_root(&self) -> anyhow::Result<()> {
        self.try_recreate("").await?;
        let applied = self.restrict_to_test_user().await?;
        self.cluster.nodes.wait_until_applied(applied).await;
        Ok(())
    }

    async fn try_recreate(&self, path: &str) -> anyhow::Result<()> {
        let mut client = self.cluster.admin().await;
        let name = &self.settings.name;
        if client.shares().await?.iter().any(|share| share.name == *name) {
            client.remove_share(name).await?;
        }
        let share = pb::Share { path: path.to_owned(), ..self.settings.clone() };
        Ok(client.put_share(pb::Put::Add, share).await?)
    }

    /// Restricts the share to the test user. Returns the log index that the nodes must have
    /// applied.
    async fn restrict_to_test_user(&self) -> anyhow::Result<u64> {
        let change = pb::ChangeShareAccessRequest {
            share: self.settings.name.clone(),
            names: vec![self.cluster.login.user.clone()],
            access: AccessMask::FILE_ALL.0,
            ..pb::ChangeShareAccessRequest::default()
        };
        loop {
            let mut client = self.cluster.admin().await;
            match client.change_share_access(change.clone()).await {
                Ok(()) => return Ok(client.status().await?.applied),
                Err(AdminError::Refused(reason)) => {
                    bail!("other users cannot be kept out: {reason}");
                }
                // The node has lost its quorum or has exited. Setting the entry is idempotent.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Removes the share with its files.
    pub async fn remove(&self) -> anyhow::Result<()> {
        loop {
            self.cluster.close_files().await;
            let mut client = self.cluster.admin().await;
            match client.shares().await {
                Ok(shares) if shares.iter().all(|share| share.name != self.settings.name) => break,
                // A failed removal is retried in the next iteration.
                Ok(_) => drop(client.remove_share(&self.settings.name).await),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        if self.location.directory.is_empty() {
            // The volume of a scratch cluster is removed with it, and a drill's file when it is closed.
            return Ok(());
        }
        let directory = self.location.root.join(&self.location.directory);
        let deadline = Instant::now() + REMOVE_TIMEOUT;
        loop {
            match fs::remove_dir_all(&directory) {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    bail!("{}: {error}", directory.display());
                }
                // A node may be about to finish its work there.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
