//! A living node gives an open up only after it has synced what was written through it. On a cluster file system, a FLUSH
//! on the next node would not reach the first node's page cache.

use std::collections::BTreeMap;

use holdfast_proto::types::{FileKey, OpenId};

use super::Checker;
use crate::event::{RecordedStorageOp, SimEvent, SimTime, StorageIssuer};

#[derive(Default)]
pub struct SyncBeforeReleaseChecker {
    /// Opens with writes that their node has not synced.
    unsynced: BTreeMap<OpenId, (StorageIssuer, FileKey)>,
}

impl SyncBeforeReleaseChecker {
    fn check_use(&self, by: &StorageIssuer) -> Result<(), String> {
        match by.open.and_then(|(open, _)| self.unsynced.get_key_value(&open)) {
            Some((open, (writer, _))) if writer.life != by.life => Err(format!(
                "{:?} uses open {open} although {:?} has not synced its writes",
                by.life, writer.life
            )),
            _ => Ok(()),
        }
    }
}

impl Checker for SyncBeforeReleaseChecker {
    fn name(&self) -> &'static str {
        "stable moves"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> Result<(), String> {
        match event {
            SimEvent::Submitted { by, .. } => return self.check_use(by),
            SimEvent::Applied {
                by,
                op: RecordedStorageOp::Write { file, stable: false, .. },
                ok: true,
                ..
            } => {
                self.unsynced.extend(by.open.map(|(open, _)| (open, (*by, *file))));
            }
            SimEvent::Applied { by, op: RecordedStorageOp::Sync { file }, ok: true, .. } => {
                self.unsynced
                    .retain(|_, (writer, written)| writer.life != by.life || written != file);
            }
            // Unsynced data may be lost with its node.
            SimEvent::LifeEnded { life, .. } => {
                self.unsynced.retain(|_, (writer, _)| writer.life != *life);
            }
            SimEvent::VolumeGivenUp { life, volume, .. } => {
                self.unsynced
                    .retain(|_, (writer, _)| (writer.life, writer.volume) != (*life, *volume));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn an_open_that_moves_with_unsynced_writes_is_detected() {
        let applied =
            |node, op| SimEvent::Applied { number: 1, by: by(node, 1, 7, 1), op, ok: true };
        let verdict = |stable, synced_by| {
            let write = RecordedStorageOp::Write { file: file(1), offset: 0, length: 512, stable };
            let by = by(2, 1, 7, 2);
            let op = RecordedStorageOp::Look;
            let used = SimEvent::Submitted { number: 3, by, op, lease_held: true, excused: false };
            let sync = applied(synced_by, RecordedStorageOp::Sync { file: file(1) });
            check_events(
                &mut SyncBeforeReleaseChecker::default(),
                &[(1, applied(1, write)), (2, sync), (3, used)],
            )
        };
        assert!(verdict(false, 3).is_err());
        assert!(verdict(false, 1).is_ok());
        assert!(verdict(true, 3).is_ok());
    }
}
