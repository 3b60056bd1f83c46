//! If the log records a duty (a deletion or rename) as failed, the storage has not applied it. Otherwise the cluster
//! would keep using a name that the file has lost.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{RecordedStorageOp, SimEvent, SimTime};

#[derive(Default)]
pub struct DutyOutcomeChecker {
    /// Deletions and renames that the storage has carried out and whose end the log has not recorded.
    applied_steps: Vec<RecordedStorageOp>,
}

impl Checker for DutyOutcomeChecker {
    fn name(&self) -> &'static str {
        "recorded steps"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::StorageApplied { op, ok: true, .. }
                if matches!(
                    op,
                    RecordedStorageOp::Rename { .. } | RecordedStorageOp::Remove { .. }
                ) =>
            {
                self.applied_steps.push(op.clone());
            }
            SimEvent::DutyEnded { step, done } => {
                let before = self.applied_steps.len();
                self.applied_steps.retain(|op| op != step);
                if !done && self.applied_steps.len() < before {
                    return Err(PropertyViolation(format!(
                        "{step:?} is recorded as failed in the log, but was carried out"
                    )));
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
}
