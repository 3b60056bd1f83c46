//! The storage has the complete snapshot of a committed shadow copy set, until the backup program releases the set.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::SnapshotId;
use holdfast_proto::types::Guid;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{BackupEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct ShadowCopyChecker {
    stored: BTreeSet<SnapshotId>,
    committed: BTreeMap<Guid, SnapshotId>,
    /// A frozen node can report a commit after another has released the set.
    released: BTreeSet<Guid>,
}

impl Checker for ShadowCopyChecker {
    fn name(&self) -> &'static str {
        "backups"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Backup(event) = event else { return Ok(()) };
        match *event {
            BackupEvent::SnapshotStored(id) => _ = self.stored.insert(id),
            BackupEvent::SnapshotErased(id) => _ = self.stored.remove(&id),
            BackupEvent::SetReleased(set) => _ = self.released.insert(set),
            BackupEvent::SetCommitted { set, snapshot } => {
                if self.committed.insert(set, snapshot).is_some() {
                    return Err(PropertyViolation(format!(
                        "shadow copy set {set} was committed twice"
                    )));
                }
            }
        }
        match self
            .committed
            .iter()
            .find(|(set, id)| !self.released.contains(set) && !self.stored.contains(id))
        {
            Some((set, id)) => Err(PropertyViolation(format!(
                "shadow copy set {set} is committed, but the storage lacks {id:?}"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{FileTime, VolumeId};

    use super::super::testing::check_events;
    use super::BackupEvent::*;
    use super::*;

    #[test]
    fn a_snapshot_may_be_erased_only_after_its_set_is_released() {
        let snapshot = SnapshotId { volume: VolumeId(1), time: FileTime(1) };
        let set = Guid([1; 16]);
        let check = |released| {
            let events = [
                SnapshotStored(snapshot),
                SetCommitted { set, snapshot },
                SetReleased(released),
                SnapshotErased(snapshot),
            ];
            check_events(
                &mut ShadowCopyChecker::default(),
                &events.map(|event| (1, SimEvent::Backup(event))),
            )
        };
        assert!(check(set).is_ok());
        assert!(check(Guid::ZERO).is_err());
    }
}
