//! Once the log says that an open is not served in a generation any more, the storage applies none of its
//! operations in that generation. This holds for every reason: a close, a move to another node, or an
//! application that continues elsewhere.

use std::collections::BTreeSet;

use holdfast_proto::types::OpenId;

use super::moving_volumes::LateWriters;
use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{RecordedStorageOp, SimEvent, SimTime};

#[derive(Default)]
pub struct EndedOpenChecker {
    /// Opens that the log has ended, each with the generation that ended.
    ended_opens: BTreeSet<(OpenId, u64)>,
    late_writers: LateWriters,
}

impl Checker for EndedOpenChecker {
    fn name(&self) -> &'static str {
        "ended silence"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        self.late_writers.observe(event);
        match event {
            SimEvent::OpensEnded { opens } => self.ended_opens.extend(opens),
            SimEvent::StorageApplied { number, issuer, op, .. }
                if *op != RecordedStorageOp::Lookup && !self.late_writers.contains(issuer) =>
            {
                if let Some(open) = issuer.open.filter(|open| self.ended_opens.contains(open)) {
                    return Err(PropertyViolation(format!(
                        "operation {number} of {issuer:?} ({op:?}) was applied when {open:?} had ended"
                    )));
                }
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
    fn storage_calls_after_the_end_of_an_open_are_detected() {
        let applied = |generation| SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(1, 1, 5, generation),
            op: write_op(0),
            ok: true,
        };
        let ended = SimEvent::OpensEnded { opens: vec![(OpenId(5), 2)] };
        let mut checker = EndedOpenChecker::default();
        assert!(
            check_events(&mut checker, &[(1, applied(2)), (2, ended), (3, applied(3))]).is_ok()
        );
        assert!(check_events(&mut checker, &[(4, applied(2))]).is_err());
    }
}
