//! Planted bugs: parts of the state that a snapshot leaves out.

use std::sync::Arc;

use crate::planted::{self, PlantedBug};
use crate::state::{ClusterState, StateIndexes};

/// Removes from a decoded state what the planted bugs leave out.
pub(super) fn drop_planted_omissions(mut state: ClusterState) -> ClusterState {
    let guids = planted::is(PlantedBug::SnapshotWithoutCreateGuids);
    let breaks = planted::is(PlantedBug::SnapshotWithoutBreaks);
    let ids = planted::is(PlantedBug::OpenIdsUsedAgain);
    if !(guids || breaks || ids) {
        return state;
    }
    let keys: Vec<_> = state.files.keys().copied().collect();
    for key in keys {
        let Some(file) = state.files.get_mut(&key).map(Arc::make_mut) else { continue };
        let opens: Vec<_> = file.opens().map(|open| open.id).collect();
        for open in opens.into_iter().filter(|_| guids) {
            if let Some(open) = file.open_mut(open) {
                open.create_guid = None;
            }
        }
        let leases: Vec<_> = file.leases().map(|(id, _)| id).collect();
        for lease in leases.into_iter().filter(|_| breaks) {
            if let Some(lease) = file.lease_mut(lease) {
                *lease.breaking = None;
                *lease.unsent_notification = None;
            }
        }
    }
    if ids {
        state.counters.open = state.opens().map(|(_, open)| open.id.0).max().unwrap_or(0);
    }
    state.indexes = StateIndexes::rebuild(&state);
    state
}
