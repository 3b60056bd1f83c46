//! The gate's checks against the replica.

use holdfast_cluster::command::{NodeIncarnation, OpenRef};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_proto::types::{FileKey, OpenId};

use super::{BreakStatus, GateError, IoKind};

/// True if the open, in this generation, is bound to this incarnation.
pub(super) fn owns(state: &ClusterState, open: OpenRef, incarnation: NodeIncarnation) -> bool {
    state
        .open_by_ref(open)
        .and_then(|open| open.bound_to())
        .is_some_and(|(owner, _session)| owner == incarnation)
}

/// True if another open of the file is served by the same incarnation, and so maybe cached by its
/// client.
fn is_open_twice_on_same_node(state: &ClusterState, open: OpenId, file: FileKey) -> bool {
    let owner_of = |open: &Open| open.bound_to().map(|(owner, _)| owner);
    let own = state.open(open).and_then(owner_of);
    let mut opens = state.file(file).into_iter().flat_map(|file| file.opens());
    opens.any(|other| other.id != open && owner_of(other) == own)
}

/// Checks that no byte-range lock and no lease of another client conflicts with `io`.
pub(super) fn check_locks_and_leases(
    state: &ClusterState,
    open: OpenId,
    file: FileKey,
    io: &IoKind,
    breaks: BreakStatus,
) -> Result<(), GateError> {
    let (range, writes) = match io {
        IoKind::Read(range) => (Some(range), false),
        IoKind::Write(range) => (Some(range), true),
        IoKind::Resize => (None, true),
        IoKind::ChangeSecurity if state.has_handle_leases_to_break(file, open) => {
            return Err(GateError::MustBreak);
        }
        IoKind::ChangeSecurity | IoKind::Other => return Ok(()),
    };
    if let Some(range) = range.filter(|_| writes || !planted::is(PlantedBug::ReadsIgnoreLocks)) {
        let length = range.end.saturating_sub(range.start);
        if state.lock_conflict(file, open, range.start, length, writes) {
            return Err(GateError::Locked);
        }
    }
    if writes
        && planted::is(PlantedBug::ForeignWritesBreakNothing)
        && !is_open_twice_on_same_node(state, open, file)
    {
        return Ok(());
    }
    if writes && state.has_read_leases_to_break(file, open) {
        return Err(GateError::MustBreak);
    }
    if writes && breaks == BreakStatus::NotSubmitted && state.has_unsent_read_breaks(file, open) {
        return Err(GateError::MustBreak);
    }
    Ok(())
}
