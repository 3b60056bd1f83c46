//! The gate's checks against the replica.

use holdfast_cluster::command::{NodeLife, OpenRef};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::state::{Open, State};
use holdfast_proto::types::{FileKey, OpenId};

use super::{GateError, Io};

/// True if the open, in this generation, is bound to this incarnation.
pub(super) fn owns(state: &State, open: OpenRef, life: NodeLife) -> bool {
    state
        .open_at(open)
        .and_then(|open| open.bound_to())
        .is_some_and(|(owner, _session)| owner == life)
}

/// True if another open of the file is served by the same life, and so maybe cached by its client.
fn is_cached_here(state: &State, open: OpenId, file: FileKey) -> bool {
    let life = |open: &Open| open.bound_to().map(|(life, _)| life);
    let own = state.open(open).and_then(life);
    let mut opens = state.file(file).into_iter().flat_map(|file| file.opens());
    opens.any(|other| other.id != open && life(other) == own)
}

/// Checks byte-range locks and leases. `told` is set if the caller itself waits until the clients
/// whose leases are breaking were notified.
pub(super) fn check(
    state: &State,
    open: OpenId,
    file: FileKey,
    io: &Io,
    told: bool,
) -> Result<(), GateError> {
    let (range, writes) = match io {
        Io::Read(range) => (Some(range), false),
        Io::Write(range) => (Some(range), true),
        Io::Resize => (None, true),
        Io::Other => return Ok(()),
    };
    if let Some(range) = range.filter(|_| writes || !planted::is(PlantedBug::ReadsIgnoreLocks)) {
        let length = range.end.saturating_sub(range.start);
        if state.lock_conflict(file, open, range.start, length, writes) {
            return Err(GateError::Locked);
        }
    }
    if writes
        && planted::is(PlantedBug::ForeignWritesBreakNothing)
        && !is_cached_here(state, open, file)
    {
        return Ok(());
    }
    if writes && state.foreign_read_leases(file, open) {
        return Err(GateError::MustBreak);
    }
    if writes && !told && state.foreign_untold_leases(file, open) {
        return Err(GateError::MustBreak);
    }
    Ok(())
}
