//! Receivers of the directory changes that the log reports: watches of clients, the volumes' caches
//! of names, and the tunnel cache.

use std::sync::Arc;

use holdfast_cluster::change::{ChangeListener, DirectoryChange};
use holdfast_cluster::command::FileLocation;
use holdfast_cluster::state::DelegationScope;
use holdfast_proto::types::{CompletionFilter, FileKey};
use holdfast_vfs::NameChange;

use crate::change_notify::DirectoryWatches;
use crate::tunnel_cache::TunnelCache;
use crate::volume::VolumeTable;

/// All receivers of directory changes on one node.
pub struct ChangeListeners {
    pub watches: Arc<DirectoryWatches>,
    pub volumes: Arc<VolumeTable>,
    pub tunnel_cache: Arc<TunnelCache>,
}

impl ChangeListener for ChangeListeners {
    fn on_changes(&self, changes: &[DirectoryChange]) {
        self.watches.on_changes(changes);
        for change in changes {
            if let DirectoryChange::Unknown { parents, filter, .. } = change
                && filter.intersects(CompletionFilter::NAMES)
            {
                for volume in self.volumes.all() {
                    let of_volume = parents.iter().filter(|parent| parent.volume == volume.id());
                    volume.invalidate_names(Some(&of_volume.copied().collect::<Vec<FileKey>>()));
                }
            }
            if let DirectoryChange::DelegationReturned { dir, scope } = change
                && let Some(volume) = self.volumes.get(dir.volume)
            {
                // The cache does not know which of its directories lie in a tree.
                let directories = [*dir];
                volume.invalidate_names(
                    (*scope == DelegationScope::Directory).then_some(&directories),
                );
            }
            if let DirectoryChange::TreeRestored { dir } = change
                && let Some(volume) = self.volumes.get(dir.volume)
            {
                volume.invalidate_names(None);
            }
            for name in name_changes(change).into_iter().flatten() {
                self.tunnel_cache.record_change(&name);
                if let Some(volume) = self.volumes.get(name.dir.volume) {
                    volume.notify_name_change(&name);
                }
            }
        }
    }

    fn on_changes_missed(&self) {
        self.watches.on_changes_missed();
        self.volumes.all().iter().for_each(|volume| volume.invalidate_names(None));
    }
}

/// The name that was removed and the name that was added, if any.
fn name_changes(change: &DirectoryChange) -> [Option<NameChange>; 2] {
    let name_change = |location: &FileLocation, exists| {
        Some(NameChange { dir: location.parent, name: location.name().to_owned(), exists })
    };
    match change {
        DirectoryChange::Added { location, .. } => [None, name_change(location, true)],
        DirectoryChange::Removed { location, .. } => [name_change(location, false), None],
        DirectoryChange::Renamed { from, to, .. } => {
            [name_change(from, false), name_change(to, true)]
        }
        DirectoryChange::Modified { .. }
        | DirectoryChange::DeletePending { .. }
        | DirectoryChange::DelegationReturned { .. }
        | DirectoryChange::TreeRestored { .. }
        | DirectoryChange::Unknown { .. } => [None, None],
    }
}
