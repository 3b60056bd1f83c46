//! The gate's checks against the replica.

use holdfast_cluster::command::{NodeIncarnation, OpenRef};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{FileKey, OpenId};

use super::{BreakStatus, GateError, IoKind};

/// True if the open, in this generation, is bound to this incarnation.
pub(super) fn owns(state: &ClusterState, open: OpenRef, incarnation: NodeIncarnation) -> bool {
    state
        .open_by_ref(open)
        .and_then(|open| open.bound_to())
        .is_some_and(|(owner, _session)| owner == incarnation)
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
    if let Some(range) = range {
        let length = range.end.saturating_sub(range.start);
        if state.lock_conflict(file, open, range.start, length, writes) {
            return Err(GateError::Locked);
        }
    }
    if writes && state.has_read_leases_to_break(file, open) {
        return Err(GateError::MustBreak);
    }
    if writes && breaks == BreakStatus::NotSubmitted && state.has_unsent_read_breaks(file, open) {
        return Err(GateError::MustBreak);
    }
    Ok(())
}
