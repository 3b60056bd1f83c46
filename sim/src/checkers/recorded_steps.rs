//! If the log records a duty (a deletion or rename) as failed, the storage has not applied it. Otherwise the cluster
//! would keep using a name that the file has lost.

use holdfast_proto::types::FileKey;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{RecordedStorageOp, SimEvent, SimTime};

#[derive(Default)]
pub struct DutyOutcomeChecker {
    /// Deletions and renames that the storage has carried out and whose end the log has not recorded.
    applied_steps: Vec<RecordedStorageOp>,
}

impl DutyOutcomeChecker {
    /// Forgets the steps that have removed a name which now exists again. A duty reserves its names, so these steps have
    /// ended: under a delegation they do so without the log.
    fn on_name_added(&mut self, directory: FileKey, added: &str) {
        self.applied_steps.retain(|step| match step {
            RecordedStorageOp::Rename { from: (dir, name), .. }
            | RecordedStorageOp::Remove { dir, name, .. } => *dir != directory || name != added,
            _ => true,
        });
    }
}

impl Checker for DutyOutcomeChecker {
    fn name(&self) -> &'static str {
        "recorded steps"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::StorageApplied { op, ok: true, .. } => match op {
                RecordedStorageOp::Create { dir, name, .. } => self.on_name_added(*dir, name),
                RecordedStorageOp::Rename { to: (dir, name), .. } => {
                    self.on_name_added(*dir, name);
                    self.applied_steps.push(op.clone());
                }
                RecordedStorageOp::Remove { .. } => self.applied_steps.push(op.clone()),
                _ => {}
            },
            SimEvent::DutyEnded { step, done } => {
                let before = self.applied_steps.len();
                self.applied_steps.retain(|op| op != step);
                if !done && self.applied_steps.len() < before {
                    return Err(PropertyViolation(format!(
                        "{step:?} is recorded as failed in the log, but was carried out"
                    )));
                }
                // A link is such a duty too, and the storage's events do not show its name.
                if let (true, RecordedStorageOp::Rename { to: (dir, name), .. }) = (done, step) {
                    self.on_name_added(*dir, name);
                }
            }
            // An unsynced change may be undone. The step is then repeated, and may fail.
            SimEvent::StoragePowerCut => self.applied_steps.clear(),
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
    fn a_step_that_was_carried_out_and_counts_as_failed_is_detected() {
        let step = RecordedStorageOp::Remove { file: file(1), dir: file(9), name: "a".to_owned() };
        let applied = |ok| SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(1, 1, 1, 1),
            op: step.clone(),
            ok,
        };
        let ended = |done| SimEvent::DutyEnded { step: step.clone(), done };
        let judge = |ok, done| {
            check_events(&mut DutyOutcomeChecker::default(), &[(1, applied(ok)), (2, ended(done))])
        };
        assert!(judge(true, true).is_ok());
        assert!(judge(false, false).is_ok());
        assert!(judge(true, false).is_err());
    }

    #[test]
    fn a_promised_deletion_may_fail_once_a_link_has_taken_its_name() {
        let name = |name: &str| (file(9), name.to_owned());
        let step = RecordedStorageOp::Remove { file: file(1), dir: file(9), name: "a".to_owned() };
        let judge = |linked| {
            let issuer = issued_by(1, 1, 1, 1);
            let link =
                RecordedStorageOp::Rename { file: file(2), from: name("b"), to: name(linked) };
            let events = [
                (1, SimEvent::StorageApplied { number: 1, issuer, op: step.clone(), ok: true }),
                (2, SimEvent::DutyEnded { step: link, done: true }),
                (3, SimEvent::DutyEnded { step: step.clone(), done: false }),
            ];
            check_events(&mut DutyOutcomeChecker::default(), &events)
        };
        assert!(judge("a").is_ok() && judge("c").is_err());
    }

    #[test]
    fn a_rename_that_was_undone_may_fail_the_next_time() {
        let rename = |from: &str, to: &str| RecordedStorageOp::Rename {
            file: file(1),
            from: (file(9), from.to_owned()),
            to: (file(9), to.to_owned()),
        };
        let applied = |op| {
            (1, SimEvent::StorageApplied { number: 1, issuer: issued_by(1, 1, 1, 1), op, ok: true })
        };
        let judge = |next| {
            let failed = (2, SimEvent::DutyEnded { step: rename("a", "b"), done: false });
            check_events(
                &mut DutyOutcomeChecker::default(),
                &[applied(rename("a", "b")), applied(next), failed],
            )
        };
        assert!(judge(rename("b", "a")).is_ok());
        assert!(judge(rename("b", "c")).is_err());
    }
}
