//! A running node releases an open only after it has synced what was written through it. On a cluster file system, a
//! FLUSH on the next node would not reach the first node's page cache.

use std::collections::BTreeMap;

use holdfast_proto::types::{FileKey, OpenId};

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{RecordedStorageOp, SimEvent, SimTime, StorageIssuer};

#[derive(Default)]
pub struct SyncBeforeReleaseChecker {
    /// Opens with writes that their node has not synced.
    unsynced: BTreeMap<OpenId, (StorageIssuer, FileKey)>,
}

impl SyncBeforeReleaseChecker {
    fn check_use(&self, issuer: &StorageIssuer) -> CheckResult {
        match issuer.open.and_then(|(open, _)| self.unsynced.get_key_value(&open)) {
            Some((open, (writer, _))) if writer.incarnation != issuer.incarnation => {
                Err(PropertyViolation(format!(
                    "{:?} uses open {open} although {:?} has not synced its writes",
                    issuer.incarnation, writer.incarnation
                )))
            }
            _ => Ok(()),
        }
    }
}

impl Checker for SyncBeforeReleaseChecker {
    fn name(&self) -> &'static str {
        "stable moves"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::StorageSubmitted { issuer, .. } => return self.check_use(issuer),
            SimEvent::StorageApplied {
                issuer,
                op: RecordedStorageOp::Write { file, stable: false, .. },
                ok: true,
                ..
            } => {
                self.unsynced.extend(issuer.open.map(|(open, _)| (open, (*issuer, *file))));
            }
            SimEvent::StorageApplied {
                issuer,
                op: RecordedStorageOp::Sync { file },
                ok: true,
                ..
            } => {
                self.unsynced.retain(|_, (writer, written)| {
                    writer.incarnation != issuer.incarnation || written != file
                });
            }
            // Unsynced data may be lost with its node.
            SimEvent::IncarnationEnded { incarnation, .. } => {
                self.unsynced.retain(|_, (writer, _)| writer.incarnation != *incarnation);
            }
            SimEvent::VolumeFenced { incarnation, volume, .. } => {
                self.unsynced.retain(|_, (writer, _)| {
                    (writer.incarnation, writer.volume) != (*incarnation, *volume)
                });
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
        let applied = |node, op| SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(node, 1, 7, 1),
            op,
            ok: true,
        };
        let result_of = |stable, synced_by| {
            let write = RecordedStorageOp::Write { file: file(1), offset: 0, length: 512, stable };
            let issuer = issued_by(2, 1, 7, 2);
            let op = RecordedStorageOp::Lookup;
            let used = SimEvent::StorageSubmitted {
                number: 3,
                issuer,
                op,
                lease_held: true,
                was_frozen: false,
            };
            let sync = applied(synced_by, RecordedStorageOp::Sync { file: file(1) });
            check_events(
                &mut SyncBeforeReleaseChecker::default(),
                &[(1, applied(1, write)), (2, sync), (3, used)],
            )
        };
        assert!(result_of(false, 3).is_err());
        assert!(result_of(false, 1).is_ok());
        assert!(result_of(true, 3).is_ok());
    }
}
