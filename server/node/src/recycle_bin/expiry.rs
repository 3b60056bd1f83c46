//! Removes the days of recycle bins whose retention is over.
//!
//! Every node does that, so that no failure stops it. Files are removed by their keys, so concurrent passes do no harm.
//!
//! A day expires only if the clock says so, and the cluster has counted that many dates since. One wrong clock therefore neither
//! empties the bins, nor lets a file stay for ever.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_cluster::version::RELEASE_0_6;
use holdfast_proto::types::{DateTime, FileTime};
use holdfast_vfs::{
    DirEntry, DirRef, EntryRef, FileKind, OpenAccess, VfsError, VfsResult, VolumePath,
};

use crate::volume::{Namespace, Volume};
use crate::{Node, managed_directories};

/// A node that has just started first serves the clients that reconnect.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(60);
const PASS_INTERVAL: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
const LISTING_BATCH: usize = 1_024;

/// Runs until the process exits.
pub async fn run(node: Arc<Node>) {
    tokio::time::sleep(FIRST_PASS_DELAY).await;
    loop {
        remove_expired(&node, node.clock.wall()).await;
        tokio::time::sleep(PASS_INTERVAL).await;
    }
}

/// Makes one pass over all recycle bins. `now` is the time since 1970.
pub async fn remove_expired(node: &Node, now: Duration) {
    let shares: Vec<ShareSettings> = node
        .cluster
        .state()
        .shares()
        .map(|share| &share.settings)
        .filter(|share| share.policy.recycle_days.is_some())
        .cloned()
        .collect();
    let today = (now.as_secs() / DAY.as_secs()) as u32;
    if !shares.is_empty() {
        days_counted_after(node, today).await;
    }
    for share in shares
        .iter()
        .filter(|share| node.storage_health.serves(share.volume) && !node.rejects_clients())
    {
        let (Some(volume), Some(days)) =
            (node.volume(share.volume), retention_days(share, &shares))
        else {
            continue;
        };
        let pass = ExpiryPass { node, volume: &volume, today, days };
        log_failure(&share.path, pass.clean_share(share).await);
    }
}

/// Counts `day` if it is new to the cluster. None during an update from a release that counts no days.
async fn days_counted_after(node: &Node, day: u32) -> Option<usize> {
    let state = node.cluster.state();
    let counted =
        state.cluster().filter(|_| state.version() >= RELEASE_0_6)?.days_counted_after(day);
    if counted.is_none()
        && let Err(error) =
            node.cluster.submit(Command::Cluster(ClusterCommand::CountDay { day })).await
    {
        tracing::warn!(%error, "cannot count a day for the recycle bins: trying again in an hour");
    }
    Some(counted.unwrap_or(0))
}

/// The days since 1970 of a name such as `2026-03-14`.
fn parse_day(name: &str) -> Option<u32> {
    if name.replace(|c: char| c.is_ascii_digit(), "0") != "0000-00-00" {
        return None;
    }
    let mut fields = name.split('-').map(|field| field.parse().ok());
    let year = fields.next()??;
    let month = fields.next()??;
    let day = fields.next()??;
    let midnight = DateTime { year, month, day, hour: 0, minute: 0, second: 0 }.to_file_time()?;
    let micros = midnight.0.checked_sub(FileTime::from_unix(0, 0).0)? / 10;
    u32::try_from(u128::from(micros) / DAY.as_micros()).ok()
}

/// Shares of one directory have one recycle bin. The longest retention applies to it.
fn retention_days(share: &ShareSettings, all: &[ShareSettings]) -> Option<u32> {
    let has_root = |outer: &ShareSettings, inner: &ShareSettings| {
        let root = outer.path.trim_matches('/');
        let path = inner.path.trim_matches('/');
        root == path
            || outer.policy.home_directories && path.rsplit_once('/').unwrap_or_default().0 == root
    };
    let sharing = all.iter().filter(|other| {
        other.volume == share.volume && (has_root(share, other) || has_root(other, share))
    });
    sharing.filter_map(|other| other.policy.recycle_days).max()
}

/// Another node may have removed an object first, and a directory stays while a file in it is open.
fn log_failure(path: &str, result: VfsResult<()>) {
    if let Err(error) = result
        && !error.is_gone()
        && error != VfsError::DirectoryNotEmpty
    {
        tracing::warn!(path, %error, "cannot remove expired files from a recycle bin: trying again in an hour");
    }
}

struct ExpiryPass<'a> {
    node: &'a Node,
    volume: &'a Volume,
    /// In days since 1970.
    today: u32,
    /// The retention.
    days: u32,
}

impl ExpiryPass<'_> {
    async fn clean_share(&self, share: &ShareSettings) -> VfsResult<()> {
        let root = self
            .namespace()
            .await?
            .share_root(self.node.issuer(), &VolumePath::parse(&share.path)?)
            .await?;
        let roots = if share.policy.home_directories {
            self.subdirectories(&root).await?
        } else {
            vec![root]
        };
        for root in roots {
            log_failure(root.path.as_str(), self.clean_bin(&root).await);
        }
        Ok(())
    }

    async fn clean_bin(&self, root: &DirRef) -> VfsResult<()> {
        let bin = managed_directories::find(
            self.node,
            &*self.namespace().await?,
            root,
            super::DIRECTORY_NAME,
        )
        .await?;
        let Some(bin) = bin else { return Ok(()) };
        // The directory may have been a user's own before it became a bin. What that user has stored never expires.
        let subdirectories = self.subdirectories(&bin).await?.into_iter();
        for user in subdirectories.filter(|user| super::is_recycled(user.path.as_str())) {
            for day in self.entries(&user).await? {
                if self.is_expired(&day.name).await {
                    log_failure(user.path.as_str(), self.remove_tree(&user, &day).await);
                }
            }
        }
        Ok(())
    }

    async fn is_expired(&self, name: &str) -> bool {
        let Some(day) = parse_day(name) else { return false };
        let age = self.today.checked_sub(day);
        match days_counted_after(self.node, day).await {
            Some(counted) => counted > self.days as usize && age.is_none_or(|age| age > self.days),
            None => age.is_some_and(|age| age > self.days),
        }
    }

    async fn remove_tree(&self, parent: &DirRef, entry: &DirEntry) -> VfsResult<()> {
        let key = entry.stat.key;
        if entry.stat.kind == FileKind::Directory {
            let directory = parent.child_dir(&entry.name, key);
            for child in self.entries(&directory).await? {
                log_failure(
                    directory.path.as_str(),
                    Box::pin(self.remove_tree(&directory, &child)).await,
                );
            }
        }
        // Opens in recycle bins are never delegated, so the replica has them.
        if self.node.cluster.state().file(key).is_some() {
            return Ok(());
        }
        let target = EntryRef { dir: parent, name: &entry.name, key };
        self.namespace().await?.remove(self.node.issuer(), target).await.map(drop)
    }

    async fn subdirectories(&self, parent: &DirRef) -> VfsResult<Vec<DirRef>> {
        let entries = self.entries(parent).await?.into_iter();
        let directories = entries.filter(|entry| entry.stat.kind == FileKind::Directory);
        Ok(directories.map(|entry| parent.child_dir(&entry.name, entry.stat.key)).collect())
    }

    async fn entries(&self, directory: &DirRef) -> VfsResult<Vec<DirEntry>> {
        let opened = self
            .namespace()
            .await?
            .open(self.node.issuer(), &directory.file_ref(), OpenAccess::METADATA)
            .await?;
        let mut entries: Vec<DirEntry> = Vec::new();
        loop {
            let after = entries.last().map(|entry| entry.name.as_str());
            let _permit = self.namespace().await?;
            let listing = opened.list(after, LISTING_BATCH).await?;
            entries.extend(listing.entries);
            if listing.is_at_end {
                return Ok(entries);
            }
        }
    }

    /// Each call takes a permit of its own, so that a long pass does not keep the node from draining.
    async fn namespace(&self) -> VfsResult<Namespace<'_>> {
        self.volume.enter(&self.node.gate).await.map_err(|_| VfsError::Unavailable)
    }
}
