//! Once the storage has applied an operation of an open in one generation, it applies none of an earlier generation.
//! This finds takeovers before the fence, and writes that were in flight when their open moved.

use std::collections::BTreeMap;

use holdfast_proto::types::OpenId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

#[derive(Default)]
pub struct SingleIssuerChecker {
    /// For each open, the highest generation of which the storage has applied an operation.
    newest_generations: BTreeMap<OpenId, u64>,
}

impl Checker for SingleIssuerChecker {
    fn name(&self) -> &'static str {
        "single issuer"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::StorageApplied { number, issuer, op, .. } = event else { return Ok(()) };
        let Some((open, generation)) = issuer.open else { return Ok(()) };
        let newest = self.newest_generations.entry(open).or_insert(generation);
        if generation < *newest {
            return Err(PropertyViolation(format!(
                "operation {number} of {issuer:?} ({op:?}) was applied after one of generation {newest}"
            )));
        }
        *newest = generation;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    fn applied(node: u64, generation: u64) -> SimEvent {
        SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(node, 1, 5, generation),
            op: write_op(0),
            ok: true,
        }
    }

    #[test]
    fn a_late_operation_of_an_older_generation_is_detected() {
        let mut checker = SingleIssuerChecker::default();
        let events = [(1, applied(1, 10)), (2, applied(2, 20)), (3, applied(1, 10))];
        assert!(check_events(&mut checker, &events).is_err());
    }
}
