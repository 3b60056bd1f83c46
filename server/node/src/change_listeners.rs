//! Receivers of the directory changes that the log reports: watches of clients, the volumes' caches
//! of names, and the tunnel cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_cluster::change::{Change, ChangeListener};
use holdfast_cluster::command::Place;
use holdfast_proto::types::{FileKey, VolumeId};
use holdfast_vfs::{NameChange, Vfs};

use crate::change_notify::Watches;
use crate::tunnel_cache::TunnelCache;

/// All receivers of directory changes on one node.
pub struct ChangeListeners {
    pub watches: Arc<Watches>,
    pub volumes: BTreeMap<VolumeId, Arc<dyn Vfs>>,
    pub tunnel: Arc<TunnelCache>,
}

impl ChangeListener for ChangeListeners {
    fn changed(&self, changes: &[Change]) {
        self.watches.changed(changes);
        for change in changes {
            if let Change::Unknown { parents, .. } = change {
                for (id, volume) in &self.volumes {
                    let of_volume = parents.iter().filter(|parent| parent.volume == *id);
                    volume.names_unknown(Some(&of_volume.copied().collect::<Vec<FileKey>>()));
                }
            }
            if let Change::Returned { dir } = change
                && let Some(volume) = self.volumes.get(&dir.volume)
            {
                volume.names_unknown(Some(&[*dir]));
            }
            for name in names(change).into_iter().flatten() {
                self.tunnel.record_change(&name);
                if let Some(volume) = self.volumes.get(&name.dir.volume) {
                    volume.name_changed(&name);
                }
            }
        }
    }

    fn missed(&self) {
        self.watches.missed();
        self.volumes.values().for_each(|volume| volume.names_unknown(None));
    }
}

/// The name that was removed and the name that was added, if any.
fn names(change: &Change) -> [Option<NameChange>; 2] {
    let told = |place: &Place, is_there| {
        Some(NameChange { dir: place.parent, name: place.name().to_owned(), is_there })
    };
    match change {
        Change::Added { place, .. } => [None, told(place, true)],
        Change::Removed { place, .. } => [told(place, false), None],
        Change::Renamed { from, to, .. } => [told(from, false), told(to, true)],
        Change::Modified { .. }
        | Change::Doomed { .. }
        | Change::Returned { .. }
        | Change::Unknown { .. } => [None, None],
    }
}
